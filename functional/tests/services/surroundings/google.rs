//! Tests faults at Google: the metadata server, missing permissions, and an overloaded Datastore.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use functional::process::rerun;
use functional::wait::DEADLINE;
use futures_util::future::join_all;
use gcloud_sdk::tonic::Code;
use pushonce::publish::{Message, PublishError, Publisher as _};
use pushonce::{Outcome, Store};
use pushonce_datastore::{Datastore, DatastoreBuilder};
use pushonce_submit::publish::CloudPubSub;
use pushonce_testing::Push;

use crate::surroundings::emulator::{Emulator, PROJECT};
use crate::surroundings::fake_metadata::{FakeMetadata, Fault};
use crate::surroundings::fake_pubsub::FakePubSub;
use crate::surroundings::refusing::Refusing;
use crate::surroundings::report;
use crate::surroundings::service::Service;

/// Set in the processes that a test starts.
const CHILD: &str = "PUSHONCE_TEST_CHILD";

fn open(store: DatastoreBuilder) -> Store {
    Arc::new(store.build().unwrap()).into()
}

fn push(id: &str) -> Push {
    Push::json("order").id(id)
}

/// A store that uses the emulator as if it were Google Cloud.
fn production(emulator: &Emulator) -> DatastoreBuilder {
    Datastore::builder(PROJECT).namespace(&emulator.namespace).emulator("")
}

/// Runs the body once for each fault of the metadata server, which recovers after three answers. Each run has its own
/// process, because the environment decides where credentials come from.
async fn with_faulty_metadata(test: &str, faults: &[Fault], body: impl Future<Output = ()>) {
    if std::env::var_os(CHILD).is_some() {
        return body.await;
    }
    let children = faults.iter().map(async |&fault| {
        let fake = FakeMetadata::start([fault; 3]).await;
        let mut child = rerun(test);
        child.envs(std::env::vars_os().filter(|(name, _)| name == "PUSHONCE_TEST_FIRESTORE"));
        child.env(CHILD, "1").env("HOME", "/nonexistent").env_remove("GOOGLE_APPLICATION_CREDENTIALS");
        let output = child.env("GCE_METADATA_HOST", fake.host()).kill_on_drop(true).output().await.unwrap();
        let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && said.contains("1 passed"), "{fault:?}: {said}");
    });
    join_all(children).await;
}

const REFUSALS: [Fault; 4] = [
    Fault::Status(StatusCode::FORBIDDEN),
    Fault::Status(StatusCode::NOT_FOUND),
    Fault::Status(StatusCode::INTERNAL_SERVER_ERROR),
    Fault::Garbage,
];

#[tokio::test]
async fn pushes_run_again_once_the_metadata_server_answers() {
    let name = "surroundings::google::pushes_run_again_once_the_metadata_server_answers";
    with_faulty_metadata(name, &REFUSALS, async {
        let emulator = Emulator::firestore();
        let store = production(&emulator).google_at(format!("http://{}", emulator.host));
        let service = Service::on(open(store));
        let (refused, outcome) = service.acks_after_outage(&push("1")).await;
        assert!(refused > 0 && outcome == Outcome::Ran, "{refused} times refused, then {outcome:?}");
        assert_eq!(service.runs(), 1);
    })
    .await;
    report::test("firestore-emulator", "pushes_run_again_once_the_metadata_server_answers");
}

#[tokio::test]
async fn a_push_waits_for_a_late_token() {
    let name = "surroundings::google::a_push_waits_for_a_late_token";
    with_faulty_metadata(name, &[Fault::Late(Duration::from_secs(5))], async {
        let emulator = Emulator::firestore();
        let store = production(&emulator).google_at(format!("http://{}", emulator.host));
        let service = Service::on(open(store.request_timeout(Duration::from_secs(4))));
        assert_eq!(service.acks_after_outage(&push("1")).await, (0, Outcome::Ran));
    })
    .await;
    report::test("firestore-emulator", "a_push_waits_for_a_late_token");
}

#[tokio::test]
async fn publishing_works_again_once_the_metadata_server_answers() {
    let name = "surroundings::google::publishing_works_again_once_the_metadata_server_answers";
    with_faulty_metadata(name, &REFUSALS, async {
        let fake = FakePubSub::start([]).await;
        let publisher = CloudPubSub::builder().google_at(format!("http://{}", fake.host())).build().unwrap();
        let message = Message { data: "order".into(), ..Message::default() };
        let (began, mut refused) = (Instant::now(), 0);
        while let Err(error) = publisher.publish("projects/p/topics/t", &message).await {
            assert!(matches!(error, PublishError::Unavailable { .. }), "{error:?}");
            assert!(began.elapsed() < DEADLINE, "{error:?}");
            refused += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(refused > 0, "no publish was refused, so the test proves nothing");
        assert_eq!(fake.asked().len(), 1);
    })
    .await;
}

/// Tests a Datastore that refuses every call with this code for a while.
async fn refused_for_a_while(code: Code) {
    let emulator = Emulator::firestore();
    let datastore = Refusing::before(&emulator.host).await;
    let service = Service::on(open(production(&emulator).endpoint(datastore.url())));
    assert_eq!(service.acks_after_outage(&push("before")).await, (0, Outcome::Ran));

    datastore.refuse(code);
    for _ in 0..3 {
        service.refuses_all(vec![push("meanwhile")]).await;
    }
    assert_eq!(service.runs(), 1);

    datastore.refuse(None);
    assert_eq!(service.acks_after_outage(&push("meanwhile")).await.1, Outcome::Ran);
    assert_eq!(service.runs(), 2);
}

#[tokio::test]
async fn a_restored_permission_needs_no_restart() {
    refused_for_a_while(Code::PermissionDenied).await;
    report::test("firestore-emulator", "a_restored_permission_needs_no_restart");
}

#[tokio::test]
async fn pushes_are_refused_only_while_datastore_is_overloaded() {
    refused_for_a_while(Code::ResourceExhausted).await;
    refused_for_a_while(Code::Aborted).await;
    report::test("firestore-emulator", "pushes_are_refused_only_while_datastore_is_overloaded");
}

#[tokio::test]
async fn a_success_without_permission_is_recorded_later() {
    let emulator = Emulator::firestore();
    let datastore = Arc::new(Refusing::before(&emulator.host).await);
    let store = production(&emulator).endpoint(datastore.url());
    let taken = datastore.clone();
    let service = Service::with(open(store), move || taken.refuse(Code::PermissionDenied));
    assert_eq!(service.acks_after_outage(&push("1")).await, (0, Outcome::Uncertain));
    datastore.refuse(None);
    assert_eq!(service.acks_after_outage(&push("1")).await.1, Outcome::Duplicate);
    assert_eq!(service.runs(), 1);
    report::test("firestore-emulator", "a_success_without_permission_is_recorded_later");
}
