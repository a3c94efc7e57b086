//! A store whose writes share their requests with those of other messages.

use futures_util::future::{Either, join_all, select};
use pushonce::Store;
use pushonce::key::IntoKey as _;
use pushonce::store::Record;
use pushonce_core::random;
use pushonce_testing::support::faulty_store::FaultyStore;

/// The first ones are sent at once, and the rest together with the write of the test.
const OTHERS: usize = 6;

pub(crate) fn among_others(store: Store) -> Store {
    let store = FaultyStore::over(store).on_swap(async |write| {
        let other = |_| async {
            let key = ("others", random::id().to_string()).into_key().expect("a key");
            // Of the same kind, because only such writes are batched. An update finds no row.
            write
                .store
                .swap(&key, write.seen.as_ref(), &Record { token: random::id(), ..write.next.clone() })
                .await
        };
        match select(Box::pin(join_all((0..OTHERS).map(other))), Box::pin(write.send())).await {
            Either::Left((_, write)) => write.await,
            Either::Right((written, _)) => written,
        }
    });
    store.build()
}
