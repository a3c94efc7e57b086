//! Messages that Pub/Sub gives up on: one before its dead letter is received, one after that, and one after its redrive.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use pushonce::inbox::Inbox;
use pushonce::publish::Publisher;
use pushonce_testing::support::payload::Push;
use serde_json::{Value, json};

use crate::inbox::request_id;
use crate::recording::{Handler, Request};
use crate::requests::{Script, post};

const PUBLISHED: &str = "2026-12-17T09:00:00.000Z";
const SUBSCRIPTION: &str = "projects/p1/subscriptions/linked-push";
const SIBLING: &str = "projects/p1/subscriptions/sibling-push";

fn push(id: &str, data: &str, attributes: &Value, attempt: u32, handler: Handler) -> Request {
    let data = BASE64_STANDARD.encode(data);
    let message = json!({ "messageId": id, "publishTime": PUBLISHED, "data": data, "attributes": attributes });
    let body = json!({ "message": message, "subscription": SUBSCRIPTION, "deliveryAttempt": attempt });
    Request { handler, ..post("/linked", Push::json(body.to_string())) }
}

fn forward(name: &str) -> Request {
    let attributes = json!({
        "CloudPubSubDeadLetterSourceDeliveryCount": "12",
        "CloudPubSubDeadLetterSourceSubscription": "linked-push",
        "CloudPubSubDeadLetterSourceSubscriptionProject": "p1",
        "CloudPubSubDeadLetterSourceTopicPublishTime": PUBLISHED,
    });
    let (id, data) = (format!("letter-{name}"), BASE64_STANDARD.encode(name));
    post("/dead-letters", Push::wrapped(&json!({ "messageId": id, "data": data, "attributes": attributes })))
}

impl Script {
    pub(crate) async fn add_links(&mut self) {
        for name in ["unreceived", "received", "redriven"] {
            let last = push(name, name, &json!({}), 12, Handler::FailInStep);
            self.send(&format!("last attempt, {name}"), last).await;
        }
        for name in ["received", "redriven"] {
            self.send_without_run(&format!("linked letter, {name}"), forward(name)).await;
        }
        self.send_later("linked letter, unreceived", forward("unreceived"));

        let publisher: Arc<dyn Publisher> = self.shop.journal.clone();
        let redrive = Inbox::new(&self.shop.store).redrive(request_id(&self.shop, "redriven").await);
        let of_topic = [SUBSCRIPTION, SIBLING].map(str::to_owned);
        let _ = redrive.among(of_topic.into()).to(&publisher, "projects/p1/topics/linked").await.unwrap();
        self.shop.take_effects();
        let attributes = json!(self.shop.journal.published.lock().unwrap().pop().unwrap().attributes);
        for id in ["copy-1", "copy-2"] {
            self.send_later(&format!("redriven {id}"), push(id, "redriven", &attributes, 1, Handler::RunSteps));
        }
        let copy = push("copy-1", "redriven", &attributes, 1, Handler::RunSteps);
        let (path, body) = ("/pubsub".to_owned(), copy.body.replace(SUBSCRIPTION, SIBLING));
        self.send_later("redriven copy on a sibling", Request { path, body, ..copy });
    }
}
