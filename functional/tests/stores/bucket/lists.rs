//! Lists of records in pages, filtered by consumer and state.

use std::sync::Arc;

use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use object_store::path::Path;
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::record::{Record, State};
use pushonce::store::{Backend as _, Filter, Page, StoreError};
use pushonce_bucket::Bucket;

use crate::bucket::s3::{S3, name};
use crate::bucket::{record, report, written};
use crate::support::list_all;

/// Writes ten records of one consumer and three of others. Every third one is done.
async fn filled(store: &Bucket) -> Vec<Key> {
    let orders = (0..10).map(|at| ("orders", at.to_string()));
    let others = ["orders-2", "..", "mail"].map(|consumer| (consumer, "a".to_owned()));
    let keys: Vec<Key> = orders.chain(others).map(|key| key.into_key().unwrap()).collect();
    for (at, key) in keys.iter().enumerate() {
        let state = if at % 3 == 0 { State::Done } else { State::Claimed };
        let _ = written(store.swap(key, None, &Record { state, ..record(1) }).await.unwrap());
    }
    keys
}

/// Lists all matching keys in pages of `limit`, and sorts them.
async fn pages(store: &Bucket, filter: &Filter, limit: usize) -> Vec<String> {
    let all = list_all(store, filter, limit).await.into_iter().map(|found| {
        assert_eq!(found.stored.unwrap().record.token, record(1).token);
        found.key
    });
    let mut keys: Vec<_> = all.collect();
    keys.sort();
    keys
}

async fn lists(store: &Bucket) {
    let keys = filled(store).await;
    let shown = |takes: &dyn Fn(usize, &Key) -> bool| {
        let taken = keys.iter().enumerate().filter(|(at, key)| takes(*at, key));
        let mut shown: Vec<_> = taken.map(|(_, key)| key.to_string()).collect();
        shown.sort();
        shown
    };
    let prefix = |prefix: &str| Filter { prefix: prefix.to_owned(), ..Filter::default() };
    for limit in [1, 4, 13, 100] {
        assert_eq!(pages(store, &Filter::default(), limit).await, shown(&|_, _| true), "{limit}");
        let orders = shown(&|_, key| key.consumer().as_str() == "orders");
        assert_eq!(pages(store, &prefix("orders:"), limit).await, orders, "{limit}");
    }
    assert_eq!(pages(store, &prefix("orders:7"), 4).await, ["orders:7"]);
    assert_eq!(pages(store, &prefix("..:"), 4).await, ["..:a"]);
    assert_eq!(pages(store, &prefix("order"), 4).await, shown(&|at, _| at < 11));
    let done = Filter { state: Some(State::Done), ..prefix("orders:") };
    assert_eq!(pages(store, &done, 4).await, shown(&|at, _| at < 10 && at % 3 == 0));
    assert!(pages(store, &prefix("nobody:"), 4).await.is_empty());
}

#[tokio::test]
async fn pages_list_every_record_once() {
    let s3 = S3::start().await;
    lists(&s3.store()).await;
    report::test("s3", "pages_list_every_record_once");
}

#[tokio::test]
async fn an_unreadable_object_does_not_hide_others() {
    let objects = Arc::new(InMemory::new());
    let store = Bucket::new(objects.clone(), "lists").unwrap();
    lists(&store).await;
    // Two objects that are not records, and one broken record.
    objects.put(&Path::from("lists/orders/readme.txt"), "hello".into()).await.unwrap();
    objects.put(&Path::from("elsewhere/orders/0.json"), "{}".into()).await.unwrap();
    let broken = name("lists", &("orders", "broken").into_key().unwrap());
    objects.put(&broken, "no record".into()).await.unwrap();
    let listing = store.list(&Filter::default(), &Page::default()).await.unwrap();
    assert_eq!(listing.found.len(), 14);
    let unread: Vec<_> = listing.found.iter().filter(|found| found.stored.is_err()).collect();
    assert_eq!(unread.len(), 1, "{unread:?}");
    assert_eq!(unread[0].key, broken.as_ref());
    assert!(matches!(unread[0].stored, Err(StoreError::Corrupt { .. })));
    report::test("object-store-memory", "an_unreadable_object_does_not_hide_others");
}

#[tokio::test]
async fn a_purge_is_refused_with_a_hint_to_lifecycle_rules() {
    let store = Bucket::new(Arc::new(InMemory::new()), "purge").unwrap();
    let keys = filled(&store).await;
    let refused = store.purge_expired(100).await.unwrap_err();
    assert!(matches!(refused, StoreError::Refused { .. }), "{refused:?}");
    assert!(refused.to_string().contains("lifecycle rule"), "{refused}");
    for key in &keys {
        assert!(store.read(key).await.unwrap().is_some(), "{key}");
    }
    report::test("object-store-memory", "a_purge_is_refused_with_a_hint_to_lifecycle_rules");
}
