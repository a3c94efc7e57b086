//! Helpers for the tests of any store: keys, listings, polling, a clock and common assertions.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use pushonce::guard::{RunError, Skip};
use pushonce::key::{IntoKey, Key};
use pushonce::publish::Message;
use pushonce::store::{Backend, Clock, Filter, Found, Page, Record, Stored};
use pushonce::{Store, lock};
use pushonce_testing::Push;
use pushonce_testing::support::deadline::Deadline;

pub(crate) use functional::sql::written;

pub(crate) const WAIT_TIMEOUT: Duration = functional::wait::DEADLINE;
/// A lease that neither expires nor is renewed during a test.
pub(crate) const LONG_LEASE: Duration = Duration::from_hours(1);

/// A key of the consumer `orders`.
pub(crate) fn key(text: impl AsRef<str>) -> Key {
    ("orders", text).into_key().unwrap()
}

pub(crate) async fn existing(store: &dyn Backend, key: &Key) -> Stored {
    store.read(key).await.unwrap().expect("the key has a record")
}

/// Lists all matching records in pages, and checks that no page exceeds `limit`.
pub(crate) async fn list_all(store: &dyn Backend, filter: &Filter, limit: usize) -> Vec<Found> {
    let (mut all, mut page) = (Vec::new(), Page { after: None, limit });
    let deadline = Deadline::until("the listing ends");
    loop {
        deadline.check();
        let listing = store.list(filter, &page).await.unwrap();
        assert!(listing.found.len() <= limit, "{} of at most {limit}", listing.found.len());
        all.extend(listing.found);
        let Some(next) = listing.next else { return all };
        page.after = Some(next);
    }
}

/// The keys of [`list_all`], in the store's order.
pub(crate) async fn list_keys(store: &dyn Backend, filter: &Filter, limit: usize) -> Vec<String> {
    list_all(store, filter, limit).await.into_iter().map(|found| found.key).collect()
}

/// Polls until the condition returns something.
pub(crate) async fn poll<T>(
    what: &str,
    timeout: Duration,
    interval: Duration,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    let polling = async {
        loop {
            if let Some(found) = condition().await {
                return found;
            }
            tokio::time::sleep(interval).await;
        }
    };
    tokio::time::timeout(timeout, polling).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"))
}

/// Polls until the condition holds, for at most [`WAIT_TIMEOUT`].
pub(crate) async fn wait_until(what: &str, interval_ms: u64, mut condition: impl AsyncFnMut() -> bool) {
    let interval = Duration::from_millis(interval_ms);
    poll(what, WAIT_TIMEOUT, interval, async || condition().await.then_some(())).await;
}

/// Awaits a call that gets no response, and lets its timeout fire once the request has arrived.
pub(crate) async fn time_out<T>(
    timeout: Duration,
    call: impl Future<Output = T>,
    mut has_arrived: impl FnMut() -> bool,
) -> T {
    let fire = async {
        wait_until("the request has arrived", 5, async || has_arrived()).await;
        crate::clock::skip(timeout).await;
    };
    tokio::join!(call, fire).0
}

/// Checks that another run of the key is skipped as a duplicate.
pub(crate) async fn assert_duplicate(store: &Store, key: &Key) {
    let again = lock(key, store).run(async { Ok(()) }).await;
    assert!(matches!(again, Err(RunError::Skipped(Skip::Duplicate { .. }))), "{key}: {again:?}");
}

/// Keys that a store might cut, fold, trim, normalize or read as a path.
pub(crate) fn awkward_keys() -> Vec<Key> {
    let short = ["__x__", "a/b", "..", ".", "nul\0", "nul", "a", "A", "a ", "\u{e9}", "e\u{301}"];
    let stem = "x".repeat(1999);
    let long = [
        "k".repeat(1500),
        "k".repeat(1501),
        "\u{20ac}".repeat(600),
        format!("{stem}a"),
        format!("{stem}b"),
        "z".repeat(300_000),
    ];
    short.map(key).into_iter().chain(long.map(key)).collect()
}

/// Creates a different record for each key, and then reads them all back.
pub(crate) async fn assert_round_trips(store: &dyn Backend, keys: &[Key], record: fn(u128) -> Record) {
    for (token, key) in (1..).zip(keys) {
        written(store.swap(key, None, &record(token)).await.unwrap());
    }
    for (token, key) in (1..).zip(keys) {
        assert_eq!(existing(store, key).await.record, record(token), "{:?}", key.stored_name(255));
    }
}

/// The message as Pub/Sub pushes it to its worker.
pub(crate) fn pushed(message: &Message, id: &str) -> Push {
    let push = Push::bytes(message.data.clone()).id(id);
    message.attributes.iter().fold(push, |push, (name, value)| push.attribute(name, value))
}

/// A wall clock that a test sets.
#[derive(Debug, Clone)]
pub(crate) struct SetClock(Arc<Mutex<SystemTime>>);

impl SetClock {
    pub(crate) fn to(time: SystemTime) -> Self {
        Self(Arc::new(Mutex::new(time)))
    }

    pub(crate) fn set(&self, time: SystemTime) {
        *self.0.lock().unwrap() = time;
    }
}

impl Clock for SetClock {
    fn wall(&self) -> SystemTime {
        *self.0.lock().unwrap()
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}
