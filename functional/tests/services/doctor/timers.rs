//! The checks of the timers' queue, on a fake.

use serde_json::json;

use super::setup::{ACCOUNT, AGENT, SERVICE_URL, Setup};

const QUEUE: &str = "/v2/projects/pushonce/locations/europe-west1/queues/orders-timers";
const OWN_QUEUE: &str = "/v2/projects/pushonce/locations/europe-west1/queues/orders-timers-builds";
const RUNNER: &str = "orders-run@pushonce.iam.gserviceaccount.com";

fn account_path() -> String {
    format!("/v1/projects/pushonce/serviceAccounts/{ACCOUNT}")
}

pub(super) async fn with_timers() -> Setup {
    let (mut setup, runner) = (Setup::new().await, format!("serviceAccount:{RUNNER}"));
    setup.set_variable("PUSHONCE_TIMER_QUEUE", &QUEUE[4..]);
    setup.set_variable("PUSHONCE_SERVICE_URL", SERVICE_URL);
    setup.set_variable("PUSHONCE_TIMER_SERVICE_ACCOUNT", ACCOUNT);
    setup.google.service()["template"]["serviceAccount"] = RUNNER.into();
    *setup.google.at(QUEUE) = json!({ "state": "RUNNING", "retryConfig": { "maxAttempts": -1 } });
    setup.google.bind(QUEUE, "roles/cloudtasks.enqueuer", &runner);
    let agent = AGENT.replace("pubsub", "cloudtasks");
    *setup.google.policy(&account_path()) =
        json!({ "bindings": [{ "role": "roles/iam.serviceAccountUser", "members": [runner, agent] }] });
    setup.set_variable("PUSHONCE_ROUTE_QUEUES", &format!("builds={}", &OWN_QUEUE[4..]));
    let limits = json!({ "maxDispatchesPerSecond": 0.5, "maxConcurrentDispatches": 3 });
    *setup.google.at(OWN_QUEUE) =
        json!({ "state": "RUNNING", "retryConfig": { "maxAttempts": -1 }, "rateLimits": limits });
    setup.google.bind(OWN_QUEUE, "roles/cloudtasks.enqueuer", &runner);
    setup
}

#[tokio::test]
async fn a_sound_queue_passes() {
    with_timers()
        .await
        .check()
        .await
        .assert("timers.routes", "passed", "builds has at most 0.5 wakes a second and 3 at once")
        .assert_passed_except(&[]);
}

#[tokio::test]
async fn a_queue_that_would_drop_or_hold_wakes_fails() {
    for (queue, words) in [
        (json!({ "state": "PAUSED", "retryConfig": { "maxAttempts": -1 } }), "queues resume"),
        (json!({ "state": "RUNNING", "retryConfig": { "maxAttempts": 100 } }), "--max-attempts=-1"),
        (
            json!({ "state": "RUNNING", "retryConfig": { "maxAttempts": -1, "maxRetryDuration": "60s" } }),
            "limits",
        ),
        (json!({ "error": { "code": 404, "status": "NOT_FOUND" } }), "doesn't exist"),
    ] {
        let mut setup = with_timers().await;
        *setup.google.at(QUEUE) = queue.clone();
        *setup.google.at(OWN_QUEUE) = queue;
        setup.check().await.assert("timers.queue", "failed", words).assert("timers.routes", "failed", words);
    }
}

#[tokio::test]
async fn each_missing_grant_or_variable_is_named() {
    let mut setup = with_timers().await;
    *setup.google.policy(QUEUE) = json!({});
    *setup.google.policy(OWN_QUEUE) = json!({});
    *setup.google.policy(&account_path()) = json!({});
    setup.set_variable("PUSHONCE_SERVICE_URL", "https://other.example");
    (setup.check().await)
        .assert("timers.enqueuer", "failed", "--role=roles/cloudtasks.enqueuer")
        .assert("timers.token", "failed", "--role=roles/iam.serviceAccountUser")
        .assert("timers.agent", "warning", "@gcp-sa-cloudtasks.iam.gserviceaccount.com")
        .assert("timers.routes", "failed", "builds: found no grant")
        .assert("timers.url", "warning", "none of the service's");
    setup.set_variable("PUSHONCE_ROUTE_QUEUES", "builds");
    setup.check().await.assert("timers.routes", "failed", "expected CONSUMER=QUEUE");
}
