//! Leases that expire only when a test ages them, after it has killed or paused their holder.

use std::time::{Duration, SystemTime};

use functional::aging::expire_lease;
use functional::listing::all_pages;
use pushonce::Store;
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::record::State;
use pushonce::store::{Filter, Found};
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Status;

/// Longer than any wait of a test.
pub(crate) const LONG_LEASE: Duration = Duration::from_mins(10);
/// The same for a process.
pub(crate) const LONG_LEASE_VARIABLE: (&str, &str) = ("PUSHONCE_LEASE_SECONDS", "600");

/// Expires the lease of the key `consumer:text`, which may be one of pushonce's own.
pub(crate) async fn expire(store: &Store, key: &str) {
    expire_lease(store, &parse_key(key)).await;
}

/// Expires the leases of the keys with this prefix that were claimed before this time.
pub(crate) async fn expire_claims(store: &Store, prefix: &str, before: SystemTime) {
    let filter = Filter { prefix: prefix.to_owned(), state: Some(State::Claimed) };
    let list = async |page| store.list(&filter, &page).await.map(|it| (it.found, it.next)).unwrap();
    for Found { key, stored } in all_pages(list).await {
        let stored = stored.unwrap();
        // A fence is the time of its claim.
        let claimed = SystemTime::UNIX_EPOCH + Duration::from_micros(stored.record.fence);
        if claimed < before && matches!(Status::of(&stored), Status::Held { .. }) {
            expire(store, &key).await;
        }
    }
}

fn parse_key(key: &str) -> Key {
    let (consumer, text) = key.split_once(':').unwrap();
    match Space::of(consumer) {
        Some(space) => space.key(text).unwrap(),
        None => (consumer, text).into_key().unwrap(),
    }
}
