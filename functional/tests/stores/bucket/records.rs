//! The objects of records: names, contents, and conditional writes.

use std::collections::HashSet;

use http::Method;
use object_store::{Attribute, ObjectStore as _, ObjectStoreExt as _};
use pushonce::key::{Consumer, Key};
use pushonce::lock;
use pushonce::store::{Backend as _, StoreError};
use serde_json::{Value, json};

use crate::bucket::fake_answers::FakeAnswers;
use crate::bucket::s3::{S3, name};
use crate::bucket::{existing, is_lost, key, record, report, shared, written};
use crate::support::{assert_round_trips, awkward_keys};

#[tokio::test]
async fn a_record_is_a_readable_object_at_the_documented_path() {
    let s3 = S3::start().await;
    lock(key("po-1"), shared(s3.store())).run(async { Ok(()) }).await.unwrap();
    let place = name(&s3.prefix, &key("po-1"));
    let object = s3.raw().get(&place).await.unwrap();
    let attribute = |name| object.attributes.get(&name).map(|value| value.as_ref().to_owned());
    assert_eq!(attribute(Attribute::ContentType).as_deref(), Some("application/json"));
    assert_eq!(attribute(Attribute::CacheControl).as_deref(), Some("no-store"));
    let document: Value = serde_json::from_slice(&object.bytes().await.unwrap()).unwrap();
    assert_eq!(document["key"], json!("orders:po-1"));
    let hash = place.filename().unwrap().trim_end_matches(".json").to_owned();
    assert_eq!(document["key_hash"], json!(format!("sha256:{hash}")));
    assert_eq!(document["state"], json!("done"));
    for (shown, counted) in [("written_at", "written_us"), ("expires_at", "expires_us")] {
        let time = chrono::DateTime::parse_from_rfc3339(document[shown].as_str().unwrap()).unwrap();
        assert_eq!(Some(time.timestamp_micros()), document[counted].as_i64(), "{shown}");
    }
    report::test("s3", "a_record_is_a_readable_object_at_the_documented_path");
}

#[tokio::test]
async fn a_swap_needs_the_current_version() {
    let s3 = S3::start().await;
    let (store, key) = (s3.store(), key("po-1"));
    assert!(store.read(&key).await.unwrap().is_none());
    let first = written(store.swap(&key, None, &record(1)).await.unwrap());
    let stored = existing(&store, &key).await;
    assert_eq!((stored.record, &stored.version), (record(1), &first));
    assert!(is_lost(&store.swap(&key, None, &record(2)).await.unwrap()));
    let second = written(store.swap(&key, Some(&first), &record(3)).await.unwrap());
    assert!(is_lost(&store.swap(&key, Some(&first), &record(4)).await.unwrap()));
    let stored = existing(&store, &key).await;
    assert_eq!((stored.record, &stored.version), (record(3), &second));

    // Updates of a deleted object, and of one that was created again.
    s3.delete(&key).await;
    assert!(is_lost(&store.swap(&key, Some(&second), &record(5)).await.unwrap()));
    assert!(store.read(&key).await.unwrap().is_none());
    let _ = written(store.swap(&key, None, &record(6)).await.unwrap());
    assert!(is_lost(&store.swap(&key, Some(&second), &record(7)).await.unwrap()));
    assert_eq!(existing(&store, &key).await.record, record(6));
    report::test("s3", "a_swap_needs_the_current_version");
}

#[tokio::test]
async fn a_message_costs_two_requests() {
    let s3 = S3::start().await;
    let wire = FakeAnswers::before(&s3.host).await;
    let store = shared(s3.builder(&wire.host()).build().unwrap());
    let once = || lock(key("po-1"), &store).run(async { Ok(()) });
    let methods = || wire.take().into_iter().map(|(method, _)| method).collect::<Vec<_>>();
    once().await.unwrap();
    assert_eq!(methods(), [Method::PUT, Method::PUT], "a first message");
    once().await.unwrap_err();
    assert_eq!(methods(), [Method::PUT, Method::GET], "a duplicate");
    let fails = async { Err::<(), _>("no".into()) };
    lock(key("po-2"), &store).run(fails).await.unwrap_err();
    assert_eq!(methods(), [Method::PUT, Method::PUT], "a failure");
    report::test("s3", "a_message_costs_two_requests");
}

#[tokio::test]
async fn every_key_round_trips_and_distinct_keys_stay_distinct() {
    let s3 = S3::start().await;
    let consumers = ["Orders", "..", ".", "check.json"];
    let mut keys = awkward_keys();
    keys.extend(consumers.map(|name| Key::new(Consumer::new(name).unwrap(), "a").unwrap()));
    assert_round_trips(&s3.store(), &keys, record).await;
    let names: HashSet<_> = keys.iter().map(|key| name(&s3.prefix, key).to_string()).collect();
    assert_eq!(names.len(), keys.len());
    report::test("s3", "every_key_round_trips_and_distinct_keys_stay_distinct");
}

#[tokio::test]
async fn a_foreign_object_is_corrupt_not_absent() {
    let s3 = S3::start().await;
    let store = s3.store();
    let _ = written(store.swap(&key("other"), None, &record(1)).await.unwrap());
    let raw = s3.raw();
    let others = raw.get(&name(&s3.prefix, &key("other"))).await.unwrap().bytes().await.unwrap();
    for body in ["", "{}", "no JSON", std::str::from_utf8(&others).unwrap()] {
        raw.put(&name(&s3.prefix, &key("po-1")), body.to_owned().into()).await.unwrap();
        let read = store.read(&key("po-1")).await;
        assert!(matches!(read, Err(StoreError::Corrupt { .. })), "{body}: {read:?}");
        assert!(is_lost(&store.swap(&key("po-1"), None, &record(2)).await.unwrap()), "{body}");
    }
    raw.put(&name(&s3.prefix, &key("po-1")), r#"{"format":200}"#.into()).await.unwrap();
    let read = store.read(&key("po-1")).await;
    assert!(matches!(read, Err(StoreError::NewerFormat { .. })), "{read:?}");
    let whole = raw.get_opts(&name(&s3.prefix, &key("po-1")), object_store::GetOptions::default()).await;
    assert_eq!(whole.unwrap().bytes().await.unwrap(), r#"{"format":200}"#);
    report::test("s3", "a_foreign_object_is_corrupt_not_absent");
}
