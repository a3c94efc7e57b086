//! Tests `CloudPubSub` with the real emulator: the received messages, also after a lost answer.

use std::env;

use functional::wait::DEADLINE;
use futures_util::future::join_all;
use pushonce::publish::{Message, PublishError, Publisher};
use pushonce_submit::publish::CloudPubSub;
use serde_json::Value;

use crate::publish::proxy::{Proxy, Speech};
use crate::publish::pubsub::PubSub;
use crate::publish::report;

/// A topic with an ordered pull subscription.
struct Site {
    pubsub: PubSub,
    topic: String,
}

impl Site {
    async fn new(test: &str) -> Self {
        let pubsub = PubSub::from_env(test).await;
        pubsub.topic("t").await;
        pubsub.pull_in_order_from("s", "t").await;
        Self { topic: pubsub.resource("topics", "t"), pubsub }
    }

    /// Pulls this many messages.
    async fn pulled(&self, count: usize) -> Vec<Value> {
        let mut pulled = Vec::new();
        while pulled.len() < count {
            pulled.push(self.pubsub.pull("s", DEADLINE).await);
        }
        pulled
    }
}

/// A proxy in front of the emulator, and a publisher that connects through it.
async fn proxied() -> (Proxy, CloudPubSub) {
    let proxy = Proxy::start(&env::var("PUBSUB_EMULATOR_HOST").unwrap(), Speech::Streams).await.unwrap();
    let publisher = CloudPubSub::builder().emulator(proxy.address()).build().unwrap();
    (proxy, publisher)
}

fn ordered(data: &'static str) -> Message {
    Message { data: data.into(), ordering_key: Some("customer-7".to_owned()), ..Message::default() }
}

fn data(message: &Value) -> String {
    use base64::Engine as _;
    let bytes = base64::prelude::BASE64_STANDARD.decode(message["data"].as_str().unwrap()).unwrap();
    String::from_utf8(bytes).unwrap()
}

#[tokio::test]
async fn a_message_arrives_complete_under_the_returned_id() {
    let site = Site::new("publish-whole").await;
    let mut message = ordered("{\"order\":\"PO-1\"}");
    message.attributes.insert("po_id".to_owned(), "PO-1".to_owned());
    message.attributes.insert("task-type".to_owned(), "charge".to_owned());
    let id = CloudPubSub::from_env().unwrap().publish(&site.topic, &message).await.unwrap();

    let pulled = site.pulled(1).await.remove(0);
    assert_eq!(data(&pulled), "{\"order\":\"PO-1\"}");
    assert_eq!(pulled["attributes"], serde_json::json!({ "po_id": "PO-1", "task-type": "charge" }));
    assert_eq!(pulled["orderingKey"], "customer-7");
    assert_eq!(pulled["messageId"], *id);
    report::test("pubsub-emulator", "a_message_arrives_complete_under_the_returned_id");
}

#[tokio::test]
async fn binary_data_and_attributes_without_data_arrive() {
    let site = Site::new("publish-bytes").await;
    let publisher = CloudPubSub::from_env().unwrap();
    let bytes = Message { data: vec![0, 255, 254, 10].into(), ..Message::default() };
    let bare = Message { attributes: [("only".to_owned(), "this".to_owned())].into(), ..Message::default() };
    publisher.publish(&site.topic, &bytes).await.unwrap();
    publisher.publish(&site.topic, &bare).await.unwrap();
    let mut pulled = site.pulled(2).await;
    pulled.sort_by_key(|message| message.get("data").is_some());
    assert_eq!(pulled[0]["attributes"]["only"], "this");
    assert_eq!(pulled[1]["data"], "AP/+Cg==");
    report::test("pubsub-emulator", "binary_data_and_attributes_without_data_arrive");
}

#[tokio::test]
async fn publishing_to_a_missing_topic_is_refused() {
    let site = Site::new("publish-no-topic").await;
    let elsewhere = site.pubsub.resource("topics", "elsewhere");
    let error = CloudPubSub::from_env().unwrap().publish(&elsewhere, &ordered("x")).await.unwrap_err();
    assert!(matches!(error, PublishError::Refused { .. }), "{error:?}");
    report::test("pubsub-emulator", "publishing_to_a_missing_topic_is_refused");
}

/// The subscription is ordered, so a copy would arrive between the two messages.
#[tokio::test]
async fn a_lost_answer_leaves_one_message_and_a_working_key() {
    let site = Site::new("publish-answer-lost").await;
    let (proxy, publisher) = proxied().await;
    proxy.cut_after("lost-answer");
    let error = publisher.publish(&site.topic, &ordered("lost-answer")).await.unwrap_err();
    assert!(!proxy.is_waiting(), "the proxy must have cut off the answer");
    assert!(matches!(error, PublishError::Unanswered { .. }), "{error:?}");
    publisher.publish(&site.topic, &ordered("next")).await.unwrap();

    let pulled = site.pulled(2).await;
    assert_eq!([data(&pulled[0]), data(&pulled[1])], ["lost-answer", "next"]);
    report::test("pubsub-emulator", "a_lost_answer_leaves_one_message_and_a_working_key");
}

#[tokio::test]
async fn a_lost_request_is_not_sent_again() {
    let site = Site::new("publish-request-lost").await;
    let (proxy, publisher) = proxied().await;
    publisher.publish(&site.topic, &ordered("first")).await.unwrap();
    proxy.cut_before("lost-request");
    let error = publisher.publish(&site.topic, &ordered("lost-request")).await.unwrap_err();
    assert!(!proxy.is_waiting(), "the proxy must have cut off the request");
    // The request was on its way, so the publisher can't know.
    assert!(matches!(error, PublishError::Unanswered { .. }), "{error:?}");
    publisher.publish(&site.topic, &ordered("next")).await.unwrap();

    let pulled = site.pulled(2).await;
    assert_eq!([data(&pulled[0]), data(&pulled[1])], ["first", "next"]);
    report::test("pubsub-emulator", "a_lost_request_is_not_sent_again");
}

#[tokio::test]
async fn concurrent_publishes_share_one_connection() {
    let site = Site::new("publish-many").await;
    let (proxy, publisher) = proxied().await;
    let messages: Vec<_> =
        (0..50).map(|n: usize| Message { data: n.to_string().into(), ..Message::default() }).collect();
    let published = join_all(messages.iter().map(|message| publisher.publish(&site.topic, message))).await;
    let mut ids: Vec<_> = published.into_iter().map(|id| id.unwrap().to_string()).collect();
    let pulled = site.pulled(50).await;
    let mut pulled: Vec<_> = pulled.iter().map(|message| message["messageId"].as_str().unwrap()).collect();
    ids.sort();
    pulled.sort();
    assert_eq!(ids, pulled);
    assert_eq!(proxy.connections(), 1);
    report::test("pubsub-emulator", "concurrent_publishes_share_one_connection");
}
