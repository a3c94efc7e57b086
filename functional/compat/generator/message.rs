//! A Pub/Sub message, as a subscription pushes it and as Pub/Sub forwards it to a dead-letter topic.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use pushonce_testing::support::payload::Push;
use serde_json::{Value, json};

use crate::recording::{Handler, Request};
use crate::requests::post;

/// The time that the shop's clock shows.
const NOW: &str = "2026-12-17T09:00:00.000Z";

#[derive(Clone)]
pub(crate) struct Message {
    pub(crate) id: String,
    pub(crate) data: String,
    pub(crate) attributes: Value,
    pub(crate) published_at: &'static str,
    /// Its short name.
    pub(crate) subscription: &'static str,
    pub(crate) path: &'static str,
}

impl Message {
    /// The message has `id` as its id, and at `/id` in its data.
    pub(crate) fn new(subscription: &'static str, path: &'static str, id: &str) -> Self {
        let data = json!({ "id": id }).to_string();
        Self { id: id.to_owned(), data, attributes: json!({}), published_at: NOW, subscription, path }
    }

    pub(crate) fn push(&self, handler: Handler) -> Request {
        let message = json!({
            "messageId": self.id,
            "publishTime": self.published_at,
            "data": BASE64_STANDARD.encode(&self.data),
            "attributes": self.attributes,
        });
        let body = json!({ "message": message, "subscription": full_name(self.subscription) });
        Request { handler, ..post(self.path, Push::json(body.to_string())) }
    }

    /// Pub/Sub gives up at once, and gives the dead letter the new id `id`.
    pub(crate) fn forward(&self, id: &str) -> Request {
        let mut attributes = self.attributes.clone();
        attributes["CloudPubSubDeadLetterSourceDeliveryCount"] = "12".into();
        attributes["CloudPubSubDeadLetterSourceSubscription"] = self.subscription.into();
        attributes["CloudPubSubDeadLetterSourceSubscriptionProject"] = "p1".into();
        attributes["CloudPubSubDeadLetterSourceTopicPublishTime"] = self.published_at.into();
        let data = BASE64_STANDARD.encode(&self.data);
        let message = json!({ "messageId": id, "publishTime": self.published_at, "data": data, "attributes": attributes });
        post("/dead-letters", Push::wrapped(&message))
    }
}

pub(crate) fn full_name(subscription: &str) -> String {
    format!("projects/p1/subscriptions/{subscription}")
}
