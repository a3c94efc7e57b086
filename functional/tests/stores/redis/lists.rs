//! Lists of keys on a single server and on a cluster.

use std::collections::BTreeSet;

use pushonce::key::IntoKey;
use pushonce::store::record::{Record, State};
use pushonce::store::{Backend as _, Filter, Page, StoreError};
use pushonce_redis::Redis;

use crate::redis::redis_server::{RedisCluster, RedisServer};
use crate::redis::{at, key, name, record, report, store_and_prefix, written};
use crate::support::list_keys;

/// Lists all matching keys in pages, and checks that no page exceeds its limit.
async fn all(store: &Redis, filter: &Filter, limit: usize) -> BTreeSet<String> {
    list_keys(store, filter, limit).await.into_iter().collect()
}

async fn lists(server: &str, url: String) {
    let store = at(&url);
    assert!(store.list(&Filter::default(), &Page::default()).await.unwrap().found.is_empty());
    let mut expected = BTreeSet::new();
    for number in 0..30_u128 {
        let (state, consumer) = (
            if number % 2 == 0 { State::Done } else { State::Claimed },
            if number < 20 { "orders" } else { "mails" },
        );
        let key = (consumer, format!("{number}")).into_key().unwrap();
        let _ = written(store.swap(&key, None, &Record { state, ..record(number + 1) }).await);
        expected.insert(key.to_string());
    }
    // A record with another prefix, which must not be listed.
    let other = at(&url);
    let _ = written(other.swap(&key("other"), None, &record(1)).await);
    for limit in [1, 3, 7, 1000] {
        assert_eq!(all(&store, &Filter::default(), limit).await, expected, "by {limit}");
    }
    let done = Filter { prefix: "orders:".to_owned(), state: Some(State::Done) };
    let found = all(&store, &done, 4).await;
    assert_eq!(found, (0..20).step_by(2).map(|number| format!("orders:{number}")).collect());
    assert_eq!(store.purge_expired(10).await.unwrap(), 0);
    let page = Page { after: Some("nonsense".to_owned()), limit: 1 };
    crate::redis::assert_refused(
        &store.list(&Filter::default(), &page).await.unwrap_err(),
        "a `next` that this store returned",
    );
    report::test(server, "pages_list_every_key_within_their_limit");
}

#[tokio::test]
async fn pages_list_every_key_within_their_limit() {
    // A private server, because a page's limit also counts the keys of others.
    let server = RedisServer::start(&[]);
    lists("redis", server.url()).await;
    let cluster = RedisCluster::start();
    lists("redis-cluster", cluster.url()).await;
}

#[tokio::test]
async fn an_unreadable_record_does_not_hide_others() {
    let server = RedisServer::start(&[]);
    let (store, prefix) = store_and_prefix(server.url());
    let _ = written(store.swap(&key("good"), None, &record(1)).await);
    let _ = written(store.swap(&key("newer"), None, &Record { format: 200, ..record(2) }).await);
    let _: u8 = server.ask(&["HSET", &name(&prefix, &key("foreign")), "colour", "blue"]);
    let _: redis::Value = server.ask(&["SET", &name(&prefix, &key("text")), "text"]);
    let mut found = store.list(&Filter::default(), &Page::default()).await.unwrap().found;
    found.sort_by(|one, other| one.key.cmp(&other.key));
    let keys: Vec<_> = found.iter().map(|found| &*found.key).collect();
    assert_eq!(keys, ["orders:foreign", "orders:good", "orders:newer", "orders:text"]);
    assert!(matches!(found[0].stored, Err(StoreError::Corrupt { .. })));
    assert!(found[1].stored.as_ref().is_ok_and(|stored| stored.record == record(1)));
    assert!(matches!(found[2].stored, Err(StoreError::NewerFormat { found: 200, .. })));
    assert!(matches!(found[3].stored, Err(StoreError::Corrupt { .. })));
    report::test("redis", "an_unreadable_record_does_not_hide_others");
}
