//! What is special about the Firestore store: its documents, their names, its listing and the database's mode.

use std::collections::BTreeSet;

use functional::emulator::{Emulator, key, record};
use functional::firestore::Native;
use functional::refusing::Refusing;
use gcloud_sdk::tonic::Code;
use pushonce::key::IntoKey as _;
use pushonce::store::{Backend as _, Filter, Page, StoreError, Swap};
use pushonce_datastore::firestore::v1;
use pushonce_datastore::firestore::v1::value::ValueType;
use pushonce_datastore::firestore::v1::write::Operation;

use crate::support::list_keys;

#[tokio::test]
async fn a_record_is_one_document_with_a_timestamp_for_the_ttl_policy() {
    let native = Native::start();
    let _ = native.store().swap(&key(), None, &record(1)).await.unwrap();
    let [document] = &native.records().await[..] else { panic!("expected one document") };
    assert_eq!(document.name, native.name(&key().stored_name(1500)));
    let fields: BTreeSet<_> = document.fields.keys().map(String::as_str).collect();
    assert_eq!(fields, ["expires_at", "key", "record"].into());
    let Some(ValueType::TimestampValue(expires)) = document.fields["expires_at"].value_type else { panic!() };
    assert_eq!((expires.seconds, expires.nanos), (1_800_000_000, 1_000));
}

/// The emulator takes longer ids than Google does, so the test checks Google's rules itself.
#[tokio::test]
async fn every_key_is_a_valid_document_id_and_is_listed_in_pages() {
    let (native, long) =
        (Native::start(), ["é".repeat(744), "x".repeat(1488), "x".repeat(1489), "/".repeat(900)]);
    let store = native.store();
    let texts = ["a/b", "a%2Fb", "a/b/c", "/", ".", "..", "__id__", "a b?#", "a\0b", "😀"];
    let mut keys = BTreeSet::new();
    for (token, text) in (1..).zip(texts.into_iter().chain(long.iter().map(String::as_str))) {
        let key = ("orders", text).into_key().unwrap();
        assert!(matches!(store.swap(&key, None, &record(token)).await.unwrap(), Swap::Written(_)), "{text}");
        assert_eq!(store.read(&key).await.unwrap().unwrap().record, record(token));
        keys.insert(key.shown());
    }
    let documents = native.records().await;
    assert_eq!(documents.len(), keys.len());
    for document in documents {
        let id = document.name.strip_prefix(&native.name("")).unwrap();
        assert!(id.len() <= 1500 && !id.contains('/') && !id.starts_with(['.', '_']), "{id}");
    }
    let mut listed = list_keys(&store, &Filter::default(), 4).await;
    listed.sort();
    assert_eq!(listed, Vec::from_iter(keys));
    let page = Page { limit: 4, after: Some("YS9i".to_owned()) };
    assert!(matches!(store.list(&Filter::default(), &page).await, Err(StoreError::Refused { .. })));
}

#[tokio::test]
async fn a_purge_takes_only_expired_records_and_leaves_foreign_documents() {
    let native = Native::start();
    let store = native.store();
    for number in 0..310 {
        let mut record = record(1);
        record.expires = if number < 305 { 1 } else { u64::MAX };
        let _ = store.swap(&("orders", number.to_string()).into_key().unwrap(), None, &record).await.unwrap();
    }
    native
        .write(Operation::Update(v1::Document { name: native.name("foreign"), ..Default::default() }))
        .await;
    assert_eq!(store.purge_expired(2).await.unwrap(), 2);
    assert_eq!(store.purge_expired(1000).await.unwrap(), 303);
    let left = store.list(&Filter::default(), &Page { limit: 100, after: None }).await.unwrap().found;
    let unreadable: Vec<_> =
        left.iter().filter(|found| found.stored.is_err()).map(|found| &*found.key).collect();
    assert_eq!((left.len(), unreadable), (6, vec!["foreign"]));
}

#[tokio::test]
async fn security_rules_stop_a_client_app_but_not_the_store() {
    let native = Native::start();
    let store = native.store();
    store.check().await.unwrap();
    assert!(native.records().await.is_empty());
    let _ = store.swap(&key(), None, &record(1)).await.unwrap();
    let request =
        v1::GetDocumentRequest { name: native.name(&key().stored_name(1500)), ..Default::default() };
    assert_eq!(native.raw().get_document(request).await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn named_databases_keep_their_keys_apart() {
    let native = Native::start();
    let shop = native.builder(&native.host).database("shop").build().unwrap();
    assert!(matches!(shop.swap(&key(), None, &record(1)).await.unwrap(), Swap::Written(_)));
    assert!(
        shop.read(&key()).await.unwrap().is_some() && native.store().read(&key()).await.unwrap().is_none()
    );
}

#[tokio::test]
async fn a_database_in_the_other_mode_fails_the_check_with_its_url() {
    let (native, datastore) = (Native::start(), Emulator::firestore());
    let errors = [
        (
            native.builder(&datastore.host).database("shop").build().unwrap().check().await,
            "`datastore://p1/shop`",
        ),
        (
            datastore.builder(&native.host).database("shop").build().unwrap().check().await,
            "`firestore://p1/shop`",
        ),
    ];
    let is_named = |(checked, url): &(Result<(), StoreError>, &str)| {
        checked.as_ref().is_err_and(|error| !error.is_transient() && error.to_string().contains(url))
    };
    assert!(errors.iter().all(is_named), "{errors:#?}");
}

#[tokio::test]
async fn a_denied_call_names_the_role() {
    let native = Native::start();
    let refusing = Refusing::before(&native.host).await;
    refusing.refuse(Code::PermissionDenied);
    let store = native.builder(&refusing.url()).build().unwrap();
    let error = store.swap(&key(), None, &record(1)).await.unwrap_err();
    assert!(store.is_access_denied(&error) && !error.may_have_written(), "{error:?}");
    assert!(error.to_string().contains("roles/datastore.user"), "{error}");
}
