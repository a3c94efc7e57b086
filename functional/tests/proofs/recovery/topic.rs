//! A fake of one topic, its push subscriptions and its dead-letter subscription, in production's formats.

use std::collections::BTreeMap;

use axum::body::Body;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat, Utc};
use http::{HeaderMap, Request};
use pushonce::Delivery;
use serde_json::{Value, json};

pub(super) const TOPIC: &str = "projects/p/topics/orders";
pub(super) const MAX_ATTEMPTS: u32 = 5;

pub(super) fn subscription(route: usize) -> String {
    format!("projects/p/subscriptions/route-{route}")
}

pub(super) fn order_in(data: &[u8]) -> usize {
    serde_json::from_slice::<Value>(data).unwrap()["order"].as_u64().unwrap() as usize
}

#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) id: u64,
    pub(super) data: Bytes,
    pub(super) attributes: BTreeMap<String, String>,
    pub(super) published: DateTime<Utc>,
}

impl Message {
    fn envelope(&self, subscription: &str) -> Value {
        let message = json!({
            "messageId": self.id.to_string(),
            "data": BASE64_STANDARD.encode(&self.data),
            "attributes": self.attributes,
            "publishTime": self.published.to_rfc3339_opts(SecondsFormat::Millis, true),
        });
        json!({ "message": message, "subscription": subscription })
    }

    pub(super) fn as_dead_letter(&self) -> Delivery {
        let envelope = self.envelope("projects/p/subscriptions/dead-letter");
        Delivery::decode(&HeaderMap::new(), envelope.to_string().into()).unwrap()
    }
}

/// A message that a subscription has yet to deliver.
#[derive(Debug)]
pub(super) struct Unacked {
    pub(super) route: usize,
    pub(super) message: Message,
    pub(super) attempt: u32,
}

impl Unacked {
    pub(super) fn push(&self, path: &str) -> Request<Body> {
        let mut envelope = self.message.envelope(&subscription(self.route));
        envelope["deliveryAttempt"] = self.attempt.into();
        let request = Request::post(path).header("content-type", "application/json");
        request.body(envelope.to_string().into()).unwrap()
    }
}

#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) unacked: Vec<Unacked>,
    pub(super) dead_letters: Vec<Message>,
    count: u64,
}

impl Topic {
    fn next_id(&mut self) -> u64 {
        self.count += 1;
        17_000_000_000_000_000 + self.count
    }

    /// Gives the message its id, and a copy to the subscription of each route.
    pub(super) fn publish(&mut self, message: Message, routes: usize) -> u64 {
        let message = Message { id: self.next_id(), ..message };
        self.unacked.extend((0..routes).map(|route| Unacked { route, message: message.clone(), attempt: 1 }));
        message.id
    }

    pub(super) fn forward(&mut self, given_up: &Unacked, now: DateTime<Utc>) {
        let source = [
            ("DeliveryCount", MAX_ATTEMPTS.to_string()),
            ("Subscription", format!("route-{}", given_up.route)),
            ("SubscriptionProject", "p".to_owned()),
            ("TopicPublishTime", given_up.message.published.to_rfc3339_opts(SecondsFormat::Millis, false)),
        ];
        let mut letter = Message { id: self.next_id(), published: now, ..given_up.message.clone() };
        letter
            .attributes
            .extend(source.map(|(name, value)| (format!("CloudPubSubDeadLetterSource{name}"), value)));
        self.dead_letters.push(letter);
    }
}
