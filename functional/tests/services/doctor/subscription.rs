//! The checks of a subscription on the Pub/Sub emulator, and of its grants on a fake.

use functional::client;
use http::Method;
use serde_json::json;

use super::fake_google::emulator;
use super::report::Report;
use super::setup::{AGENT, PROJECT_PATH, SERVICE, Setup};

#[tokio::test]
async fn what_the_emulator_lacks_is_not_checked() {
    let setup = Setup::new().await;
    setup
        .check_on_emulator()
        .await
        .assert("dead-letter.publisher", "not_checked", "")
        .assert("dead-letter.subscriber", "not_checked", "")
        .assert_passed_except(&["dead-letter.publisher", "dead-letter.subscriber"]);
    let report =
        Report::of(&["--subscription", &setup.create().await, "--service", SERVICE], Vec::new()).await;
    report.assert("service.state", "not_checked", "");
}

#[tokio::test]
async fn each_broken_setting_is_reported() {
    let mut setup = Setup::new().await;
    let sound = setup.subscription.clone();
    let unwrapped = json!({ "pushEndpoint": "https://127.0.0.1:1", "noWrapper": {} });
    for (field, value, id, status, words) in [
        ("/pushConfig", json!({}), "subscription.endpoint", "failed", "not a push"),
        ("/pushConfig", unwrapped, "subscription.endpoint", "warning", "write_metadata"),
        ("/pushConfig/pushEndpoint", json!("http://127.0.0.1:1"), "subscription.endpoint", "warning", "TLS"),
        ("/pushConfig/oidcToken", json!(null), "subscription.token", "failed", "no token"),
        ("/expirationPolicy", json!(null), "subscription.expiration", "warning", "31 idle days"),
        ("/ackDeadlineSeconds", json!(0), "subscription.ack-deadline", "warning", "after 10s"),
        ("/retryPolicy", json!(null), "subscription.retry-policy", "failed", "--min-retry-delay"),
        ("/deadLetterPolicy/maxDeliveryAttempts", json!(5), "subscription.attempts", "warning", "least 15"),
        ("/messageRetentionDuration", json!("600s"), "subscription.retention", "failed", "raise it"),
        ("/deadLetterPolicy", json!(null), "dead-letter.policy", "failed", "--dead-letter-topic"),
        ("/deadLetterPolicy/deadLetterTopic", sound["topic"].clone(), "dead-letter.policy", "failed", "own"),
    ] {
        setup.subscription = sound.clone();
        *setup.subscription.pointer_mut(field).unwrap() = value;
        setup.check_on_emulator().await.assert(id, status, words);
    }
}

#[tokio::test]
async fn each_deleted_resource_is_reported() {
    let setup = Setup::new().await;
    let subscription = setup.create().await;
    for (kind, name, id, words) in [
        ("subscriptions", "dead", "dead-letter.topic", "no subscription"),
        ("topics", "orders", "subscription.state", "deleted"),
        ("subscriptions", "push", "subscription.state", "doesn't exist"),
    ] {
        client::json(emulator(), Method::DELETE, &setup.path(kind, name), None).await.unwrap();
        Report::of(&["--subscription", &subscription], Vec::new()).await.assert(id, "failed", words);
    }
}

/// The emulator lists no subscriptions for a missing topic, instead of returning an error.
#[tokio::test]
async fn a_missing_dead_letter_topic_fails() {
    let mut setup = Setup::new().await;
    *setup.google.at(&(setup.path("topics", "dead") + "/subscriptions")) =
        json!({ "error": { "code": 404, "status": "NOT_FOUND", "message": "not found" } });
    setup.check().await.assert("dead-letter.topic", "failed", "doesn't exist");
}

#[tokio::test]
async fn a_denied_read_is_not_checked() {
    let mut setup = Setup::new().await;
    setup.google.deny(&(setup.path("topics", "dead") + "/subscriptions"));
    setup.google.deny(&(setup.path("topics", "dead") + ":getIamPolicy"));
    let report = setup.check().await;
    report.assert("dead-letter.topic", "not_checked", "pubsub.topics.get");
    assert_eq!(report.assert("dead-letter.publisher", "not_checked", "denied").code, 0);

    setup.google.deny(&setup.path("subscriptions", "push"));
    let report = setup.check().await;
    report.assert("subscription.state", "not_checked", "pubsub.subscriptions.get");
    assert_eq!(report.assert("subscription.token", "not_checked", "").code, 1);
}

#[tokio::test]
async fn a_missing_grant_fails_only_if_it_cannot_be_inherited() {
    let mut setup = Setup::new().await;
    let topic = setup.path("topics", "dead");
    setup.google.bind(&topic, "roles/pubsub.publisher", &AGENT.replace("42", "43"));
    *setup.google.policy(&setup.path("subscriptions", "push")) = json!({ "etag": "ACAB" });
    setup
        .check()
        .await
        .assert("dead-letter.publisher", "failed", &format!("--member={AGENT} --role=roles/pubsub.publisher"))
        .assert("dead-letter.subscriber", "failed", "--role=roles/pubsub.subscriber");

    setup.google.at(PROJECT_PATH)["parent"] = "folders/7".into();
    *setup.google.at("/v3/folders/7") = json!({ "name": "folders/7", "parent": "organizations/8" });
    *setup.google.policy("/v3/folders/7") = json!({});
    setup.google.deny("/v3/organizations/8:getIamPolicy");
    setup.check().await.assert("dead-letter.publisher", "not_checked", "organizations/8");
    setup.google.bind("/v3/organizations/8", "roles/pubsub.editor", AGENT);
    setup.check().await.assert("dead-letter.publisher", "passed", "organizations/8");
}

#[tokio::test]
async fn a_grant_through_a_group_a_custom_role_or_a_condition_is_not_checked() {
    let mut setup = Setup::new().await;
    for binding in [
        json!({ "role": "roles/pubsub.publisher", "members": ["group:agents@example.com"] }),
        json!({ "role": "projects/pushonce/roles/custom", "members": [AGENT] }),
        json!({ "role": "roles/pubsub.publisher", "members": [AGENT], "condition": { "expression": "false" } }),
    ] {
        *setup.google.policy(&setup.path("topics", "dead")) = json!({ "bindings": [binding] });
        setup.check().await.assert("dead-letter.publisher", "not_checked", "may grant it");
    }
}
