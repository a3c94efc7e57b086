//! The Redis store, on servers that fall silent, restart, fail over, move slots, or can't keep records.
//!
//! `PUSHONCE_TEST_REDIS` is the URL of a shared server, as `redis://host:port`. Tests that damage a server start their
//! own, so `redis-server` must be installed.

use functional::{fake_redis, forwarder, redis_server, report};
use pushonce::Store;

mod cluster;
mod connections;
mod layout;
mod lists;
mod races;
mod restarted;
mod startup_errors;
mod timers;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use pushonce::key::Key;
use pushonce::store::record::{Id, Record};
use pushonce::store::{StoreError, Swap, Version};
use pushonce_redis::Redis;

use crate::support::{assert_duplicate, existing, key};

/// The URL of the shared server.
pub(crate) fn shared() -> String {
    let url = std::env::var("PUSHONCE_TEST_REDIS").ok().filter(|url| !url.is_empty());
    url.expect("set PUSHONCE_TEST_REDIS=redis://host:port of a server that does not evict")
}

/// A unique prefix.
pub(crate) fn fresh() -> String {
    format!("t-{:016x}", RandomState::new().hash_one(0))
}

/// The store for a URL, with this prefix.
pub(crate) fn with_prefix(url: impl Into<String>, prefix: &str) -> Redis {
    let url = url.into();
    let separator = if url.contains('?') { '&' } else { '?' };
    Redis::new(format!("{url}{separator}prefix={prefix}")).unwrap()
}

fn at(url: impl Into<String>) -> Redis {
    with_prefix(url, &fresh())
}

/// A store and its prefix, for a test that also reads or writes its records directly.
fn store_and_prefix(url: impl Into<String>) -> (Redis, String) {
    let prefix = fresh();
    (with_prefix(url, &prefix), prefix)
}

fn store_at(url: impl Into<String>) -> Store {
    Arc::new(at(url)).into()
}

/// A new claim that is kept for 100 seconds.
fn record(token: u128) -> Record {
    let document = r#"{"format":100,"state":"claimed","verb":"lock","fence":7,"holder":"0a","token":"01",
        "lease_us":900000000,"ttl_us":604800000000,"ended":"fresh","written_us":1700000000000000,
        "expires_us":1700000100000000}"#;
    let mut record = Record::decode(document.as_bytes()).unwrap();
    record.token = Id::from_bits(token);
    record
}

#[track_caller]
fn written(swap: Result<Swap, StoreError>) -> Version {
    match swap.unwrap() {
        Swap::Written(version) => version,
        lost => panic!("nothing was written: {lost:?}"),
    }
}

/// The Redis key of a record.
pub(crate) fn name(prefix: &str, key: &Key) -> String {
    let name = key.stored_name(256);
    format!("{prefix}:{{{}}}{}", &name[..4], &name[4..])
}

/// Checks that the error is transient, and whether the write may have happened.
#[track_caller]
fn assert_transient(error: &StoreError, may_have_written: bool) {
    assert!(error.is_transient(), "{error:?}");
    assert_eq!(error.may_have_written(), may_have_written, "{error:?}");
}

#[track_caller]
fn assert_refused(error: &StoreError, remedy: &str) {
    let text = error.to_string();
    assert!(matches!(error, StoreError::Refused { .. }) && text.contains(remedy), "{error:?}");
}
