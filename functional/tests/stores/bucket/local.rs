//! URLs and settings, and what the builder refuses.

use std::sync::Arc;

use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use pushonce::guard::RunError;
use pushonce::lock;
use pushonce::store::{Backend as _, StoreError, connect};
use pushonce_bucket::{Bucket, InvalidBucket};
use serde_json::Value;

use crate::bucket::{full_text, key, shared};

#[tokio::test]
async fn a_local_folder_is_refused_before_the_first_claim() {
    let folder = std::env::temp_dir().join(format!("pushonce-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let objects = Arc::new(LocalFileSystem::new_with_prefix(&folder).unwrap());
    let store = Bucket::new(objects, "pushonce").unwrap();
    let refused = store.check().await.unwrap_err();
    assert!(matches!(refused, StoreError::Refused { .. }), "{refused:?}");
    assert!(refused.to_string().contains("two holders could both win"), "{refused}");

    let ran = lock(key("po-1"), shared(store)).run(async { Ok(()) }).await;
    assert!(matches!(ran, Err(RunError::Store(StoreError::Refused { .. }))), "{ran:?}");
    let left: Vec<_> = std::fs::read_dir(&folder).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
    std::fs::remove_dir(&folder).unwrap();
}

#[test]
fn a_file_url_is_refused_with_the_reason() {
    let refused = pushonce_core::chain::chain(&connect("file:///var/lib/orders").unwrap_err());
    assert!(
        refused.contains("a folder can't be a store") && refused.contains("`sqlite://file`"),
        "{refused}"
    );
}

#[test]
fn a_url_has_a_bucket_a_prefix_and_parameters() {
    for (url, parts) in [
        ("s3://orders-ledger", ["AmazonS3(orders-ledger)", "prefix: pushonce,"]),
        ("s3://b-1/ledger/eu?region=eu-central-1", ["AmazonS3(b-1)", "prefix: ledger/eu,"]),
        ("s3://b-1/?endpoint=http://127.0.0.1:9000", ["AmazonS3(b-1)", "prefix: pushonce,"]),
        ("gs://b_1/ledger", ["GoogleCloudStorage(b_1)", "prefix: ledger,"]),
        ("gs://b_1?endpoint=http://127.0.0.1:9000", ["GoogleCloudStorage(b_1)", "prefix: pushonce,"]),
    ] {
        let shown = format!("{:?}", connect(url).unwrap_or_else(|error| panic!("{url}: {error:?}")));
        assert!(parts.iter().all(|part| shown.contains(part)), "{url}: {shown}");
    }
}

#[test]
fn an_invalid_url_is_explained_without_its_secrets() {
    for (url, expected) in [
        ("s3:bucket", "two slashes"),
        ("s3://", "invalid bucket"),
        ("s3://Orders/x", "invalid bucket"),
        ("gs://a/x", "invalid bucket"),
        ("s3://b-1/a//b", "invalid prefix"),
        ("s3://b-1/../b", "invalid prefix"),
        ("s3://b-1?region=EU", "invalid region"),
        ("gs://b_1?region=eu", "the parameter `region` is unknown"),
        ("s3://b-1?endpoint=host:9000", "invalid endpoint"),
        ("s3://b-1?endpoint=http://u:pa55w0rd@host", "invalid endpoint"),
        ("gs://b_1?endpoint=https://pa55w0rd@host", "invalid endpoint"),
        ("s3://u:pa55w0rd@b-1", "no user and no password"),
        ("s3://b-1?secret=pa55w0rd", "the parameter `secret` is unknown"),
    ] {
        let text = full_text(&connect(url).expect_err(url));
        assert!(text.contains(expected) && !text.contains("pa55w0rd"), "{url}: {text}");
    }
}

#[test]
fn the_builder_refuses_invalid_bucket_settings() {
    let builder = || Bucket::builder(Arc::new(InMemory::new()));
    assert!(matches!(builder().prefix("a//b").build(), Err(InvalidBucket::Prefix { .. })));
    assert!(matches!(builder().prefix("").build(), Err(InvalidBucket::Prefix { .. })));
    let s3 = object_store::aws::AmazonS3Builder::new().with_bucket_name("b");
    let endpoint = s3.clone().with_endpoint("http://user:pa55w0rd@host");
    let refused = Bucket::s3(endpoint).build().unwrap_err();
    assert!(matches!(refused, InvalidBucket::Endpoint), "{refused:?}");
    let keys = s3.with_access_key_id("id").with_secret_access_key("pa55w0rd");
    let shown = format!("{:?}{:?}", Bucket::s3(keys.clone()), Bucket::s3(keys).build().unwrap());
    assert!(!shown.contains("pa55w0rd") && shown.contains("AmazonS3(b)"), "{shown}");
}

/// A rule must keep a record longer than its default lease, its ttl and a day.
#[test]
fn the_documented_lifecycle_rules_outlive_every_record() {
    let least = (pushonce_core::execution::DEFAULT_LEASE + pushonce_core::execution::DEFAULT_TTL).as_secs()
        / (24 * 60 * 60)
        + 2;
    let s3: Value =
        serde_json::from_str(include_str!("../../../../crates/bucket/src/lifecycle-s3.json")).unwrap();
    let rule = &s3["Rules"][0];
    assert_eq!((&rule["Status"], &rule["Filter"]["Prefix"]), (&"Enabled".into(), &"pushonce/".into()));
    assert!(rule["Expiration"]["Days"].as_u64().unwrap() >= least, "{rule}");
    let gcs: Value =
        serde_json::from_str(include_str!("../../../../crates/bucket/src/lifecycle-gcs.json")).unwrap();
    let rule = &gcs["rule"][0];
    assert_eq!(rule["action"]["type"], "Delete");
    assert_eq!(rule["condition"]["matchesPrefix"][0], "pushonce/");
    assert!(rule["condition"]["age"].as_u64().unwrap() >= least, "{rule}");
}
