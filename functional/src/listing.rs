//! Reads every page of a list. On a shared Redis, the first page may have none of a test's records.

use pushonce::store::Page;
use pushonce_testing::support::deadline::Deadline;

/// `list` returns the items of a page, and where the next page begins.
pub async fn all_pages<T>(list: impl AsyncFn(Page) -> (Vec<T>, Option<String>)) -> Vec<T> {
    let (mut all, mut after) = (Vec::new(), None);
    let deadline = Deadline::until("the listing ends");
    loop {
        deadline.check();
        let (found, next) = list(Page { after, ..Page::default() }).await;
        all.extend(found);
        if next.is_none() {
            return all;
        }
        after = next;
    }
}
