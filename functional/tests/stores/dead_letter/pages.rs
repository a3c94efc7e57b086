//! Listings among large records.

use futures_util::future::join_all;
use pushonce::store::{Filter, Page};
use pushonce_testing::Push;
use pushonce_testing::support::deadline::Deadline;

use crate::dead_letter::fixture::keep;
use crate::dead_letter::site::Site;
use functional::on_servers;

on_servers! {
    [sqlite object_store_memory datastore_emulator firestore_emulator firestore_native redis postgres mariadb] {
        a_page_has_no_chunks_and_a_bounded_size
    }
}

async fn a_page_has_no_chunks_and_a_bounded_size(site: &Site) {
    let store = site.store();
    let sizes: Vec<_> = [200_000].into_iter().chain([36_000; 110]).enumerate().collect();
    for some in sizes.chunks(8) {
        let keep = async |&(id, size): &(usize, usize)| {
            keep(
                &store,
                &Push::bytes(vec![0xff; size])
                    .id(id.to_string())
                    .subscription("projects/p/subscriptions/dead"),
            )
            .await
        };
        join_all(some.iter().map(keep)).await;
    }
    let (mut page, mut letters) = (Page { after: None, limit: 1000 }, 0);
    let deadline = Deadline::until("the listing ends");
    loop {
        deadline.check();
        let listing = store.list(&Filter::default(), &page).await.unwrap();
        let count = |prefix| listing.found.iter().filter(|found| found.key.starts_with(prefix)).count();
        assert!(count("pushonce-chunks:") == 0 && count("pushonce-dead-letters:") < 100);
        letters += count("pushonce-dead-letters:");
        let Some(next) = listing.next else { break };
        page.after = Some(next);
    }
    assert_eq!(letters, sizes.len());
}
