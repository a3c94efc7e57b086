//! What `examples/existing-app` runs on: a store, the Pub/Sub emulator and its downstream services.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use functional::process::Instance;
use functional::pubsub::PubSub;
use functional::site::Site;
use functional::wait::DEADLINE;
use http::Request;
use pushonce_testing::Push;
use serde_json::{Value, json};

use super::fake_services::FakeServices;

pub(super) struct Shop {
    pub(super) services: Arc<FakeServices>,
    pubsub: PubSub,
    variables: Vec<(&'static str, String)>,
    pub(super) site: Site,
}

impl Shop {
    pub(super) async fn new(services: FakeServices) -> Self {
        let (services, site) = (Arc::new(services), Site::sqlite().await);
        let pubsub = PubSub::from_env("existing-app").await;
        let mut variables = site.variables();
        variables.push(("SERVICES_URL", services.clone().serve().await));
        for (variable, topic) in [("EVENTS_TOPIC", "events"), ("DEAD_LETTER_TOPIC", "dead")] {
            pubsub.topic(topic).await;
            pubsub.pull_from(topic, topic).await;
            variables.push((variable, pubsub.resource("topics", topic)));
        }
        Self { services, pubsub, variables, site }
    }

    pub(super) async fn start(&self, more: &[(&str, &str)]) -> Instance {
        let mut variables: Vec<_> =
            self.variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
        variables.extend(more);
        Instance::start("existing-app", "existing-app", &variables).await
    }

    /// The data of the topic's message. Fails if it has another one.
    pub(super) async fn only_message(&self, topic: &str) -> Value {
        let message = self.pubsub.pull(topic, DEADLINE).await;
        assert_eq!(self.pubsub.left(topic).await, [Value::Null; 0]);
        serde_json::from_slice(&BASE64_STANDARD.decode(message["data"].as_str().unwrap()).unwrap()).unwrap()
    }
}

pub(super) fn order(tenant: &str, cents: u32) -> Request<Bytes> {
    Push::json(&json!({ "id": "1", "cents": cents })).path(format!("/t/{tenant}/orders")).request()
}

/// Returns the outcome.
pub(super) async fn deliver(app: &Instance, request: Request<Bytes>) -> String {
    app.push(request).await.1
}
