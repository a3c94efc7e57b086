//! A deployment like the Terraform module's, for a test to break. Nothing is published, so nothing is pushed.

use functional::client;
use functional::pubsub::PubSub;
use http::Method;
use serde_json::{Value, json};

use super::fake_google::{FakeGoogle, emulator};
use super::report::{Report, SECRET};

pub(super) const SERVICE: &str = "projects/pushonce/locations/europe-west1/services/orders";
pub(super) const PROJECT_PATH: &str = "/v3/projects/pushonce";
pub(super) const AGENT: &str = "serviceAccount:service-42@gcp-sa-pubsub.iam.gserviceaccount.com";
pub(super) const ACCOUNT: &str = "orders-push@pushonce.iam.gserviceaccount.com";
const AUDIENCE: &str = "https://orders.internal";
pub(super) const SERVICE_URL: &str = "https://127.0.0.1:1";

pub(super) struct Setup {
    pub(super) pubsub: PubSub,
    pub(super) subscription: Value,
    pub(super) google: FakeGoogle,
}

impl Setup {
    pub(super) async fn new() -> Self {
        let pubsub = PubSub::from_env("doctor").await;
        pubsub.topic("orders").await;
        pubsub.topic("dead").await;
        pubsub.pull_from("dead", "dead").await;
        let (name, dead) = (pubsub.resource("subscriptions", "push"), pubsub.resource("topics", "dead"));
        let subscription = json!({
            "name": name,
            "topic": pubsub.resource("topics", "orders"),
            "pushConfig": {
                "pushEndpoint": format!("{SERVICE_URL}/{SECRET}?token={SECRET}"),
                "oidcToken": { "serviceAccountEmail": ACCOUNT, "audience": AUDIENCE },
            },
            "ackDeadlineSeconds": 600,
            "messageRetentionDuration": "604800s",
            "expirationPolicy": {},
            "retryPolicy": { "minimumBackoff": "10s", "maximumBackoff": "600s" },
            "deadLetterPolicy": { "deadLetterTopic": dead, "maxDeliveryAttempts": 26 },
        });
        let mut google = FakeGoogle::default();
        *google.at(PROJECT_PATH) = json!({ "name": "projects/42" });
        google.bind(PROJECT_PATH, "roles/pubsub.serviceAgent", AGENT);
        google.bind(&format!("/v1/{dead}"), "roles/pubsub.publisher", AGENT);
        google.bind(&format!("/v1/{name}"), "roles/pubsub.subscriber", AGENT);
        google.bind(&format!("/v2/{SERVICE}"), "roles/run.invoker", &format!("serviceAccount:{ACCOUNT}"));
        *google.service() = json!({
            "uri": SERVICE_URL,
            "ingress": "INGRESS_TRAFFIC_INTERNAL_ONLY",
            "customAudiences": [AUDIENCE],
            "terminalCondition": { "state": "CONDITION_SUCCEEDED" },
            "latestCreatedRevision": format!("{SERVICE}/revisions/orders-2"),
            "trafficStatuses": [{ "type": "TRAFFIC_TARGET_ALLOCATION_TYPE_LATEST", "percent": 100 }],
            "template": {
                "timeout": "570s",
                "containers": [{ "name": "proxy", "ports": [{ "containerPort": 8080 }], "env": [] }, { "name": "service" }],
            },
        });
        let mut setup = Self { pubsub, subscription, google };
        setup.set_variable("PUSHONCE_PUSH_AUTH", "platform");
        setup.set_variable("PUSHONCE_PUSH_AUDIENCE", &format!("other, {AUDIENCE}"));
        setup.set_variable("PUSHONCE_PUSH_SERVICE_ACCOUNT", ACCOUNT);
        setup.set_variable("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "26");
        setup.set_variable("PUSHONCE_STORE", &format!("postgres://app:{SECRET}@127.0.0.1/orders"));
        setup
    }

    pub(super) fn set_variable(&mut self, name: &str, value: &str) -> &mut Value {
        let variables = self.google.service()["template"]["containers"][0]["env"].as_array_mut().unwrap();
        variables.retain(|variable| variable["name"] != name);
        variables.push(json!({ "name": name, "value": value }));
        variables.last_mut().unwrap()
    }

    pub(super) fn path(&self, kind: &str, name: &str) -> String {
        format!("/v1/{}", self.pubsub.resource(kind, name))
    }

    /// Creates or replaces the subscription on the emulator, and returns its name.
    pub(super) async fn create(&self) -> String {
        let path = self.path("subscriptions", "push");
        client::json(emulator(), Method::DELETE, &path, None).await.unwrap();
        let (status, body) =
            client::json(emulator(), Method::PUT, &path, Some(&self.subscription)).await.unwrap();
        assert!(status.is_success(), "{body}");
        self.pubsub.resource("subscriptions", "push")
    }

    /// Checks the subscription on the emulator alone, without the fake.
    pub(super) async fn check_on_emulator(&self) -> Report {
        Report::of(&["--subscription", &self.create().await], Vec::new()).await
    }

    pub(super) async fn check(&self) -> Report {
        self.check_with(&[]).await
    }

    pub(super) async fn check_with(&self, arguments: &[&str]) -> Report {
        let (name, (_server, fake)) = (self.create().await, self.google.start().await);
        Report::of(&[&["--subscription", &name, "--service", SERVICE], arguments].concat(), fake).await
    }
}
