//! Errors and exact requests of the Datastore store, shown with a fake server.

use functional::emulator::key;
use functional::fake_datastore;

use std::process::Command;
use std::time::Duration;

use fake_datastore::{Answer, FakeDatastore};
use gcloud_sdk::google::datastore::v1 as pb;
use gcloud_sdk::google::datastore::v1::mutation::{
    ConflictDetectionStrategy, ConflictResolutionStrategy, Operation,
};
use gcloud_sdk::google::datastore::v1::value::ValueType;
use gcloud_sdk::prost_types::Timestamp;
use gcloud_sdk::tonic::Code;
use pushonce::key::IntoKey;
use pushonce::store::record::Record;
use pushonce::store::{Backend, Standing, StoreError, Swap, Version};
use pushonce_datastore::Datastore;

use crate::clock::skip;
use crate::support::{WAIT_TIMEOUT, time_out, wait_until};

const NATIVE: &str =
    "The Cloud Datastore API is not available for Firestore in Native Mode database p1/orders.";

fn record() -> Record {
    functional::sql::record(1)
}

fn production(fake: &FakeDatastore) -> Datastore {
    // Without an emulator setting, the store treats the fake as Google Cloud.
    let named = Datastore::builder("p1").database("orders").emulator("").endpoint(fake.url());
    named.request_timeout(WAIT_TIMEOUT).build().unwrap()
}

fn written(version: i64) -> Answer {
    let result = pb::MutationResult { version, ..pb::MutationResult::default() };
    Answer::Commit(pb::CommitResponse { mutation_results: vec![result], ..pb::CommitResponse::default() })
}

/// The answer to a read, with these server times.
async fn found(read: Option<i64>, updated: Option<i64>) -> Answer {
    let fake = FakeDatastore::start([written(1)]).await;
    let _ = production(&fake).swap(&key(), None, &record()).await.unwrap();
    let commit: pb::CommitRequest = fake.asked()[0].message();
    let Some(Operation::Insert(entity)) = commit.mutations[0].operation.clone() else { panic!("{commit:?}") };
    let at = |seconds| Timestamp { seconds, nanos: 0 };
    let found = pb::EntityResult {
        entity: Some(entity),
        version: 1,
        update_time: updated.map(at),
        ..pb::EntityResult::default()
    };
    Answer::Lookup(pb::LookupResponse {
        found: vec![found],
        read_time: read.map(at),
        ..pb::LookupResponse::default()
    })
}

#[tokio::test]
async fn the_check_explains_how_to_fix_a_permanent_error() {
    for (code, message, remedy) in [
        (Code::PermissionDenied, "Missing or insufficient permissions.", "roles/datastore.user"),
        (Code::FailedPrecondition, NATIVE, "If it is in Native mode, use `firestore://p1"),
        (
            Code::NotFound,
            "The database orders does not exist for project p1",
            "check the project and the database",
        ),
        (
            Code::Unauthenticated,
            "Request had invalid authentication credentials.",
            "Application Default Credentials",
        ),
    ] {
        let fake = FakeDatastore::start([Answer::Status(code, message)]).await;
        let error = production(&fake).check().await.unwrap_err();
        assert!(matches!(error, StoreError::Refused { .. }) && !error.is_transient(), "{error:?}");
        let text = error.to_string();
        for part in [remedy, message, "project `p1`", "database `orders`"] {
            assert!(text.contains(part), "{part} is not in: {text}");
        }
    }
}

#[tokio::test]
async fn a_service_without_permission_does_not_start() {
    let denied = Answer::Status(Code::PermissionDenied, "Missing or insufficient permissions.");
    let fake = FakeDatastore::start([denied]).await;
    let mut orders = tokio::process::Command::new(functional::programs::program("orders"));
    orders
        .env("PORT", "0")
        .env("PUSHONCE_STORE", "datastore://p1/orders")
        .env("DATASTORE_EMULATOR_HOST", fake.url())
        .kill_on_drop(true);
    let output = tokio::time::timeout(WAIT_TIMEOUT, orders.output()).await;
    let output = output.expect("the service ends").expect("the service starts");
    let line = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), line.trim_end().lines().count()), (Some(1), 1), "{line}");
    assert!(line.starts_with("Error: ") && line.contains("roles/datastore.user"), "{line}");
}

#[tokio::test]
async fn a_database_in_native_mode_refuses_writes() {
    let refuse = || Answer::Status(Code::FailedPrecondition, NATIVE);
    let fake = FakeDatastore::start([refuse(), refuse()]).await;
    let store = production(&fake);
    for seen in [None, Some(Version::number(1))] {
        let error = store.swap(&key(), seen.as_ref(), &record()).await.unwrap_err();
        assert!(matches!(error, StoreError::Refused { .. }), "{error:?}");
    }
}

#[tokio::test]
async fn an_outage_leaves_a_write_uncertain() {
    let outages =
        [Answer::Status(Code::Unavailable, "try later"), Answer::Status(Code::Aborted, "contention")];
    let fake = FakeDatastore::start(outages.into_iter().chain([written(9)])).await;
    let store = production(&fake);
    for _ in 0..2 {
        let error = store.swap(&key(), None, &record()).await.unwrap_err();
        assert!(error.is_transient() && error.may_have_written(), "{error:?}");
    }
    let swap = store.swap(&key(), None, &record()).await.unwrap();
    assert!(matches!(&swap, Swap::Written(version) if *version == Version::number(9)), "{swap:?}");
    assert_eq!(fake.asked().len(), 3, "one attempt for each call");
}

#[tokio::test]
async fn a_failed_read_has_not_written() {
    let fake = FakeDatastore::start([Answer::Status(Code::Unavailable, "try later")]).await;
    let error = production(&fake).read(&key()).await.unwrap_err();
    assert!(error.is_transient() && !error.may_have_written(), "{error:?}");
}

#[tokio::test]
async fn a_conflict_in_a_successful_answer_loses() {
    let result = pb::MutationResult { version: 5, conflict_detected: true, ..pb::MutationResult::default() };
    let conflict = pb::CommitResponse { mutation_results: vec![result], ..pb::CommitResponse::default() };
    let fake = FakeDatastore::start([Answer::Commit(conflict)]).await;
    let swap = production(&fake).swap(&key(), Some(&Version::number(4)), &record()).await.unwrap();
    assert!(matches!(swap, Swap::Lost(Standing::Unknown)), "{swap:?}");
}

#[tokio::test]
async fn a_production_server_must_report_its_time() {
    for (read, updated) in [(None, Some(100)), (Some(100), None), (None, None)] {
        let fake = FakeDatastore::start([found(read, updated).await]).await;
        let error = production(&fake).read(&key()).await.unwrap_err();
        assert!(error.to_string().contains("returned no time"), "{read:?} {updated:?}: {error}");
    }
    let fake = FakeDatastore::start([found(Some(107), Some(100)).await]).await;
    let stored = production(&fake).read(&key()).await.unwrap().unwrap();
    assert_eq!((stored.age, stored.record), (Duration::from_secs(7), record()));
}

#[tokio::test]
async fn a_silent_server_fails_after_the_request_timeout() {
    let fake = FakeDatastore::start([Answer::Silence, Answer::Silence]).await;
    let store = production(&fake);
    let (key, record) = (key(), record());
    let swap = store.swap(&key, None, &record);
    let error = time_out(WAIT_TIMEOUT, swap, || fake.asked().len() == 1).await.unwrap_err();
    assert!(error.is_transient() && error.may_have_written(), "{error:?}");
    let error = time_out(WAIT_TIMEOUT, store.read(&key), || fake.asked().len() == 2).await.unwrap_err();
    assert!(error.is_transient() && !error.may_have_written(), "{error:?}");
}

#[tokio::test]
async fn a_timeout_on_a_live_connection_does_not_replace_it() {
    let fake =
        FakeDatastore::start([Answer::Silence, written(1), written(1), Answer::Silence, written(1)]).await;
    let store = production(&fake);
    // Only this call gets no answer, as if a transaction had locked its key.
    let (key, record) = (key(), record());
    let others = async {
        wait_until("the server has a request", 5, async || !fake.asked().is_empty()).await;
        let answered = store.swap(&key, None, &record).await;
        skip(WAIT_TIMEOUT).await;
        answered
    };
    let (unanswered, answered) = tokio::join!(store.swap(&key, None, &record), others);
    assert!(unanswered.is_err_and(|error| error.may_have_written()) && answered.is_ok());
    assert!(store.swap(&key, None, &record).await.is_ok());
    assert_eq!(fake.connections(), 1);
    // A connection without any answer is replaced.
    assert!(
        time_out(WAIT_TIMEOUT, store.swap(&key, None, &record), || fake.asked().len() == 4).await.is_err()
    );
    assert!(store.swap(&key, None, &record).await.is_ok());
    assert_eq!(fake.connections(), 2);
}

#[tokio::test]
async fn a_swap_writes_one_whole_entity_without_a_transaction() {
    let fake = FakeDatastore::start([written(1), written(2)]).await;
    let store = production(&fake);
    let _ = store.swap(&key(), None, &record()).await.unwrap();
    let _ = store.swap(&key(), Some(&Version::number(1)), &record()).await.unwrap();
    let asked = fake.asked();
    for asked in &asked {
        assert_eq!(asked.path, "/google.datastore.v1.Datastore/Commit");
        assert_eq!(asked.headers["x-goog-request-params"], "project_id=p1&database_id=orders");
        let commit: pb::CommitRequest = asked.message();
        assert_eq!(commit.mode(), pb::commit_request::Mode::NonTransactional);
        assert_eq!((commit.mutations.len(), commit.transaction_selector), (1, None));
        let mutation = &commit.mutations[0];
        assert!(mutation.property_mask.is_none() && mutation.property_transforms.is_empty());
        let Some(Operation::Insert(entity) | Operation::Update(entity)) = &mutation.operation else {
            panic!("{mutation:?}")
        };
        assert!(entity.properties.values().all(|value| value.exclude_from_indexes), "{entity:?}");
        let expires = &entity.properties["expires_at"].value_type;
        assert!(
            matches!(expires, Some(ValueType::TimestampValue(at)) if at.seconds == 1_800_000_000),
            "{expires:?}"
        );
    }
    let insert = &asked[0].message::<pb::CommitRequest>().mutations[0];
    assert_eq!(insert.conflict_detection_strategy, None);
    let update = &asked[1].message::<pb::CommitRequest>().mutations[0];
    assert_eq!(update.conflict_detection_strategy, Some(ConflictDetectionStrategy::BaseVersion(1)));
    assert_eq!(update.conflict_resolution_strategy(), ConflictResolutionStrategy::Fail);
}

/// Runs the test in a child process, because the environment decides where credentials come from.
fn in_a_child(test: &str, environment: &[(&str, &str)]) {
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env("PUSHONCE_TEST_CHILD", "1")
        .env_remove("GOOGLE_APPLICATION_CREDENTIALS")
        .env_remove("DATASTORE_EMULATOR_HOST")
        .env("HOME", "/nonexistent")
        .envs(environment.iter().copied())
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&child.stdout) + String::from_utf8_lossy(&child.stderr);
    assert!(child.status.success() && output.contains("1 passed"), "{output}");
}

fn is_child() -> bool {
    std::env::var_os("PUSHONCE_TEST_CHILD").is_some()
}

#[tokio::test]
async fn the_first_call_reports_missing_credentials() {
    if !is_child() {
        // Nothing listens on port 1, like a missing metadata server.
        let nowhere = [("GCE_METADATA_HOST", "127.0.0.1:1")];
        return in_a_child("datastore_faults::the_first_call_reports_missing_credentials", &nowhere);
    }
    let store = Datastore::builder("p1").request_timeout(Duration::from_secs(2)).build().unwrap();
    let error = store.swap(&key(), None, &record()).await.unwrap_err();
    eprintln!("{error}: {error:?}");
    assert!(!error.may_have_written(), "{error:?}");
    assert!(error.to_string().contains("no access token"), "{error}");
}

#[tokio::test]
async fn unreadable_credentials_are_refused() {
    if !is_child() {
        let missing = [("GOOGLE_APPLICATION_CREDENTIALS", "/nonexistent/key.json")];
        return in_a_child("datastore_faults::unreadable_credentials_are_refused", &missing);
    }
    let store = Datastore::builder("p1").build().unwrap();
    let error = store.check().await.unwrap_err();
    assert!(matches!(error, StoreError::Refused { .. }), "{error:?}");
    assert!(error.to_string().contains("no credentials"), "{error}");
}

fn missing() -> Answer {
    Answer::Lookup(pb::LookupResponse::default())
}

#[tokio::test]
async fn a_read_only_role_fails_the_check() {
    let fake = FakeDatastore::start([missing(), Answer::Status(Code::PermissionDenied, "")]).await;
    let store = production(&fake);
    assert!(store.is_access_denied(&store.check().await.unwrap_err()));
}

#[tokio::test]
async fn the_check_passes_with_any_status_for_a_false_condition() {
    for code in
        [Code::NotFound, Code::FailedPrecondition, Code::InvalidArgument, Code::Aborted, Code::Internal]
    {
        let fake = FakeDatastore::start([missing(), Answer::Status(code, ""), missing()]).await;
        assert!(production(&fake).check().await.is_ok(), "{code:?}");
    }
}

#[tokio::test]
async fn a_read_decides_whether_an_unexpected_status_is_permanent() {
    let version_1 = found(Some(1), Some(1)).await;
    for code in [Code::InvalidArgument, Code::OutOfRange] {
        for (seen, read, expected) in [
            (Some(2), version_1.clone(), "Ok(Lost"),
            (Some(1), missing(), "Ok(Lost"),
            (None, version_1.clone(), "Ok(Lost"),
            (Some(1), version_1.clone(), "Err(Refused"),
            (None, missing(), "Err(Refused"),
            (Some(1), Answer::Status(Code::Unavailable, ""), "Err(Unavailable"),
        ] {
            let fake = FakeDatastore::start([Answer::Status(code, ""), read]).await;
            let swapped = production(&fake).swap(&key(), seen.map(Version::number).as_ref(), &record()).await;
            assert!(format!("{swapped:?}").starts_with(expected), "{code:?} {seen:?}: {swapped:?}");
        }
    }
}

#[tokio::test]
async fn more_calls_than_one_connection_has_streams_are_in_flight_at_once() {
    const CALLS: usize = 250;
    let fake = FakeDatastore::start([written(1)].into_iter().chain(vec![Answer::Silence; CALLS])).await;
    let (store, record) = (production(&fake), record());
    let _ = store.swap(&key(), None, &record).await.unwrap();
    assert_eq!(fake.connections(), 1);
    let keys: Vec<_> = (0..CALLS).map(|at| ("orders", at).into_key().unwrap()).collect();
    let calls = futures_util::future::select_all(keys.iter().map(|key| store.swap(key, None, &record)));
    let all_arrived = async {
        while fake.asked().len() <= CALLS {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        _ = calls => panic!("only {} calls have reached the server", fake.asked().len() - 1),
        () = all_arrived => {}
    }
    assert_eq!(fake.connections(), 3);
}
