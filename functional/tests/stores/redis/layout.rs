//! How records are stored in Redis: names, fields, expiry, and the round trips of each call.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use pushonce::guard::Skip;
use pushonce::lock;
use pushonce::store::{Backend as _, Standing, StoreError, Swap, Version};

use crate::redis::redis_server::RedisServer;
use crate::redis::{at, existing, key, name, record, report, shared, store_and_prefix, store_at, written};

/// Sends a command to the shared server without the store.
async fn ask<T: redis::FromRedisValue>(command: &[&str]) -> T {
    let client = redis::Client::open(shared()).unwrap();
    let mut connection = client.get_multiplexed_async_connection().await.unwrap();
    redis::cmd(command[0]).arg(&command[1..]).query_async(&mut connection).await.unwrap()
}

#[tokio::test]
async fn a_record_is_a_hash_with_document_token_and_server_time() {
    let (store, prefix) = store_and_prefix(shared());
    let version = written(store.swap(&key("po-1"), None, &record(0xab)).await);
    assert_eq!(version, Version::text(format!("{:032x}", 0xab)));
    let hash: BTreeMap<String, String> = ask(&["HGETALL", &name(&prefix, &key("po-1"))]).await;
    assert_eq!(hash.keys().collect::<Vec<_>>(), ["document", "token", "written_us"]);
    assert!(hash["document"].contains(r#""key":"orders:po-1""#) && hash["document"].contains(r#""fence":7"#));
    assert_eq!(hash["token"], format!("{:032x}", 0xab));
    let (seconds, _): (u64, u64) = ask(&["TIME"]).await;
    let at: u64 = hash["written_us"].parse().unwrap();
    assert!((seconds - 60..=seconds).contains(&(at / 1_000_000)), "{at} is not the server's time");
    report::test("redis", "a_record_is_a_hash_with_document_token_and_server_time");
}

#[tokio::test]
async fn each_write_sets_the_expiry_anew() {
    let (store, prefix) = store_and_prefix(shared());
    let (key, left) = (key("po-1"), |name: String| async move { ask::<i64>(&["PTTL", &name]).await });
    // `record` was written by a clock in 2023.
    let first = written(store.swap(&key, None, &record(1)).await);
    assert!((1..=100_000).contains(&left(name(&prefix, &key)).await));
    let longer = pushonce::store::Record { expires: record(2).written + 500_000_000_000, ..record(2) };
    let _ = written(store.swap(&key, Some(&first), &longer).await);
    assert!((400_000_000..=500_000_000).contains(&left(name(&prefix, &key)).await));
    report::test("redis", "each_write_sets_the_expiry_anew");
}

#[tokio::test]
async fn braces_in_a_key_do_not_choose_its_slot() {
    let (store, prefix) = store_and_prefix(shared());
    // A node computes slots even if it has none.
    let bus = functional::process::free_port().to_string();
    let node = RedisServer::start(&["--cluster-enabled", "yes", "--cluster-port", &bus]);
    let mut slots = std::collections::BTreeSet::new();
    for text in ["{same}1", "{same}2", "{same}3", "{same}4", "}{", "{}"] {
        let _ = written(store.swap(&key(text), None, &record(1)).await);
        let name = name(&prefix, &key(text));
        assert_eq!(ask::<u8>(&["EXISTS", &name]).await, 1, "{name}");
        let digits = key(text).stored_name(256)[..4].to_owned();
        let slot_of = |text: &str| node.ask::<u16>(&["CLUSTER", "KEYSLOT", text]);
        assert_eq!(slot_of(&name), slot_of(&digits), "{name}");
        slots.insert(slot_of(&name));
    }
    assert!(slots.len() > 3, "{slots:?}");
    report::test("redis", "braces_in_a_key_do_not_choose_its_slot");
}

#[tokio::test]
async fn an_unreadable_record_is_corrupt_not_absent() {
    let (store, prefix) = store_and_prefix(shared());
    let other = written(store.swap(&key("other"), None, &record(1)).await);
    let others: String = ask(&["HGET", &name(&prefix, &key("other")), "document"]).await;
    let complete: &[&str] = &["document", &others, "token", "01", "written_us", "1"];
    for fields in [
        &["SET", "text"] as &[&str],
        &["HSET", "colour", "blue"],
        &["HSET", "document", "{}", "token", "01", "written_us", "1"],
        &["HSET", "document", &others, "token", "01"],
        &["HSET", "document", &others, "token", "01", "written_us", "today"],
        &[&["HSET"], complete].concat(),
    ] {
        let key = key(format!("{fields:?}"));
        let name = name(&prefix, &key);
        let _: redis::Value = ask(&[&[fields[0], &name], &fields[1..]].concat()).await;
        for _ in 0..2 {
            let error = store.read(&key).await.unwrap_err();
            assert!(matches!(error, StoreError::Corrupt { .. }), "{fields:?}: {error:?}");
            let error = store.swap(&key, None, &record(2)).await.unwrap_err();
            assert!(matches!(error, StoreError::Corrupt { .. }), "{fields:?}: {error:?}");
        }
    }
    assert_eq!(existing(&store, &key("other")).await.version, other);
    report::test("redis", "an_unreadable_record_is_corrupt_not_absent");
}

#[tokio::test]
async fn an_unreadable_record_fails_only_its_own_write() {
    let (store, prefix) = store_and_prefix(shared());
    let keys: Vec<_> = (0..16).map(|text| key(text.to_string())).collect();
    let _: redis::Value = ask(&["SET", &name(&prefix, &keys[10]), "text"]).await;
    // The first writes are sent alone, and the others together.
    let answers = join_all(keys.iter().map(|key| async { store.swap(key, None, &record(1)).await })).await;
    for (at, answer) in answers.into_iter().enumerate() {
        match at {
            10 => assert!(matches!(answer, Err(StoreError::Corrupt { .. })), "{answer:?}"),
            _ => drop(written(answer)),
        }
    }
    report::test("redis", "an_unreadable_record_fails_only_its_own_write");
}

#[tokio::test]
async fn a_version_of_another_store_creates_nothing() {
    let store = at(shared());
    for foreign in [Version::number(1), Version::text("")] {
        let error = store.swap(&key("po-1"), Some(&foreign), &record(1)).await.unwrap_err();
        crate::redis::assert_refused(&error, "another store");
    }
    assert!(store.read(&key("po-1")).await.unwrap().is_none());
    report::test("redis", "a_version_of_another_store_creates_nothing");
}

#[tokio::test]
async fn every_call_is_one_round_trip() {
    let server = RedisServer::start(&[]);
    let store = at(server.url());
    // The first call also connects and loads the script.
    store.check().await.unwrap();
    let asked = || -> u64 {
        let commands: redis::InfoDict = server.ask(&["INFO", "commandstats"]);
        // Commands inside the script and those of this function are not round trips of the store.
        let inside =
            ["time", "hdel", "exists", "hmget", "hset", "pexpire", "info", "client", "client|setinfo"];
        let trips = commands.keys().filter_map(|name| {
            let command = name.strip_prefix("cmdstat_").filter(|command| !inside.contains(command))?;
            let stats: String = commands.get(name)?;
            Some((
                command.to_owned(),
                stats.strip_prefix("calls=")?.split(',').next()?.parse::<u64>().unwrap(),
            ))
        });
        trips.map(|(_, calls)| calls).sum()
    };
    let (one, none) = (key("one"), key("none"));
    let before = asked();
    let version = written(store.swap(&one, None, &record(1)).await);
    assert_eq!(asked() - before, 1, "a create");
    let lost = store.swap(&one, None, &record(2)).await.unwrap();
    assert!(matches!(lost, Swap::Lost(Standing::Is(stored)) if stored.version == version));
    assert_eq!(asked() - before, 2, "a lost create, which returns the record");
    let lost = store.swap(&none, Some(&version), &record(3)).await.unwrap();
    assert!(matches!(lost, Swap::Lost(Standing::Absent)));
    assert_eq!(asked() - before, 3, "an update of an absent record");
    let _ = written(store.swap(&one, Some(&version), &record(4)).await);
    assert_eq!(asked() - before, 4, "an update");
    let _ = (existing(&store, &one).await, store.read(&none).await.unwrap());
    assert_eq!(asked() - before, 6, "two reads");

    let store = pushonce::Store::new(store);
    let before = asked();
    lock("first", &store).run(async { Ok(()) }).await.unwrap();
    assert_eq!(asked() - before, 2, "a first message");
    let again = lock("first", &store).run(async { Ok(()) }).await.unwrap_err();
    assert!(matches!(again, pushonce::guard::RunError::Skipped(Skip::Duplicate { .. })));
    assert_eq!(asked() - before, 3, "its duplicate");
    report::test("redis", "every_call_is_one_round_trip");
}

#[tokio::test]
async fn ages_use_the_servers_clock_and_are_never_negative() {
    let (store, prefix) = store_and_prefix(shared());
    let _ = written(store.swap(&key("po-1"), None, &record(1)).await);
    let young = existing(&store, &key("po-1")).await.age;
    assert!(young < Duration::from_secs(60), "{young:?}, though the record says 2023");
    // Like after a failover to a server whose clock is behind.
    let _: u8 = ask(&["HSET", &name(&prefix, &key("po-1")), "written_us", "9000000000000000"]).await;
    assert_eq!(existing(&store, &key("po-1")).await.age, Duration::ZERO);
    report::test("redis", "ages_use_the_servers_clock_and_are_never_negative");
}

#[tokio::test]
async fn a_store_works_once_redis_starts() {
    let server = RedisServer::start(&[]);
    server.kill();
    let store = store_at(server.url());
    for _ in 0..2 {
        crate::redis::assert_transient(&store.swap(&key("po-1"), None, &record(1)).await.unwrap_err(), false);
        crate::redis::assert_transient(&store.read(&key("po-1")).await.unwrap_err(), false);
    }
    server.restart();
    let _ = written(store.swap(&key("po-1"), None, &record(1)).await);
    report::test("redis", "a_store_works_once_redis_starts");
}
