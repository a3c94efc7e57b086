//! Unwrapped pushes, as real senders write them.

use pushonce::key::{attribute, json_pointer, message_id};
use pushonce::pubsub::{Refused, Shape};
use serde_json::{Value, json};

use super::Push;

const ID: &str = "x-goog-pubsub-message-id";
const SUBSCRIPTION: &str = "x-goog-pubsub-subscription-name";

fn unwrapped(body: &'static str) -> Push {
    Push::json(body).header(SUBSCRIPTION, "projects/p1/subscriptions/s1").header(ID, "11")
}

#[test]
fn metadata_comes_from_headers_and_the_data_is_the_body() {
    let push = Push::file("13-unwrapped-with-metadata.http");
    let delivery = push.delivery();
    assert_eq!(delivery.message_id(), Some("10947777888899990"));
    assert_eq!(delivery.subscription(), Some("projects/kestrel-orders-demo/subscriptions/orders-unwrapped"));
    assert_eq!(delivery.ordering_key(), Some("PO-2026-000419"));
    assert_eq!(delivery.publish_time().unwrap().to_rfc3339(), "2026-01-02T12:05:00.500+00:00");
    assert_eq!(delivery.data().unwrap(), push.body);
    // The header has raw UTF-8, and its name has lost its case.
    assert_eq!(delivery.attribute("Origin"), Some("Zürich"));
    let all: Vec<_> = delivery.attributes().collect();
    assert_eq!(all, [("po_id", "PO-2026-000419"), ("origin", "Zürich")]);
    // The emulator's spelling.
    assert_eq!(unwrapped("{}").header("x-goog-ordering-key", "PO").delivery().ordering_key(), Some("PO"));
}

#[test]
fn no_content_type_is_needed() {
    let push = Push::file("14-unwrapped-no-content-type.http");
    assert!(!push.headers.contains_key("content-type"));
    assert_eq!(push.delivery().json::<Value>().unwrap()["status"], "SHIPPED");
}

#[test]
fn a_hundred_attributes_of_a_kilobyte_are_read() {
    let long = "v".repeat(1024);
    let push = (0..100).fold(unwrapped("{}"), |push, n| push.header(&format!("attr-{n:03}"), &long));
    assert_eq!(push.delivery().attributes().count(), 100);
    assert_eq!(push.key(&attribute("attr-099")).as_deref(), Some(&*long));
    let many = (0..1001).fold(unwrapped("{}"), |push, n| push.header(&format!("attr-{n}"), "v"));
    assert_eq!(many.refused(), Refused::TooMany { limit: 1000 });
}

#[test]
fn without_metadata_only_a_business_key_works() {
    let recorded = Push::file("negative/n06-unwrapped-no-metadata.http");
    let emulators = Push::json(r#"{"po":"1"}"#).replace("content-type", "application/x-www-form-urlencoded");
    for push in [recorded, emulators] {
        let delivery = push.delivery();
        assert_eq!((delivery.shape(), delivery.message_id()), (Shape::Bare, None));
        assert_eq!(delivery.data().unwrap(), push.body);
        assert_eq!(push.key(&message_id()), None);
        assert!(push.key(&json_pointer("/po")).is_some());
    }
    // Without metadata only a JSON object is accepted. The error names the setting.
    let text = Push::json("plain text").refused().to_string();
    assert!(text.contains("write_metadata"), "{text}");
}

#[test]
fn attributes_cannot_change_shape_or_key() {
    let push = Push::file("15-unwrapped-ce-attributes.http");
    let plain = push.key(&message_id());
    let delivery = push.delivery();
    assert_eq!(delivery.shape(), Shape::Unwrapped);
    assert!(delivery.event().is_none());
    assert_eq!(delivery.data().unwrap(), push.body, "a body that looks like an envelope is data");
    assert_eq!(delivery.attribute("ce-id"), Some("spaces/AAAAkestrel/messages/m1"));
    for (name, value) in [
        ("ce-id", "other"),
        ("ce-type", "google.cloud.pubsub.topic.v1.messagePublished"),
        ("content-type", "application/cloudevents+json"),
        ("authorization", "Bearer other"),
        ("idempotency-key", "other"),
        ("traceparent", "00-0-0-00"),
        ("messageid", "other"),
    ] {
        let changed = push.clone().replace(name, value);
        assert_eq!(changed.key(&message_id()), plain, "{name}");
        assert_eq!(changed.delivery().shape(), Shape::Unwrapped, "{name}");
        assert_eq!(changed.delivery().subscription(), delivery.subscription(), "{name}");
    }
    for name in ["content-type", "authorization", "host", "user-agent", "Traceparent", ID] {
        assert_eq!(delivery.attribute(name), None, "{name}");
    }
}

/// A push with the headers that Cloud Run adds.
fn through_cloud_run() -> Push {
    [
        ("accept", "application/json"),
        ("accept-encoding", "gzip, deflate, br"),
        ("authorization", "Bearer x"),
        ("forwarded", "for=\"66.102.6.169\";proto=https"),
        ("from", "noreply@google.com"),
        ("host", "orders-uc.a.run.app"),
        ("traceparent", "00-99f400597336e627f680986c0835f115-950a9ed6f3b4fa9f-01"),
        ("user-agent", "APIs-Google; (+https://developers.google.com/webmasters/APIs-Google.html)"),
        ("x-cloud-trace-context", "99f400597336e627f680986c0835f115/10739301396915309367;o=1"),
        ("x-forwarded-for", "66.102.6.169"),
        ("x-forwarded-proto", "https"),
    ]
    .into_iter()
    .fold(unwrapped("{}"), |push, (name, value)| push.header(name, value))
}

#[test]
fn transport_headers_are_not_attributes() {
    let push = through_cloud_run();
    assert_eq!(push.delivery().attributes().count(), 0);
    assert_eq!(push.key(&attribute("from")), None);
}

#[test]
fn an_attribute_named_like_a_header_is_hidden() {
    let push = through_cloud_run().header("from", "alice@example.com").header("po_id", "1");
    assert_eq!(push.delivery().attributes().collect::<Vec<_>>(), [("po_id", "1")]);
    // A header with two values is hidden too, because a proxy may have added one.
    let push = push.header("x-new-proxy", "a").header("x-new-proxy", "b");
    assert_eq!(push.key(&attribute("x-new-proxy")), None);
    assert_eq!(push.key(&message_id()).as_deref(), Some("11"));
}

#[test]
fn two_values_of_a_pubsub_header_are_refused() {
    let push = unwrapped("{}").header("x-goog-pubsub-ordering-key", "k");
    for name in [ID, SUBSCRIPTION, "x-goog-pubsub-ordering-key"] {
        let refused = push.clone().header(name, "other").refused();
        assert_eq!(refused, Refused::Twice { name: name.to_owned() });
        let same = push.headers[name].clone();
        push.clone().header(name, same).delivery();
    }
    push.clone().header("x-goog-ordering-key", "other").refused();
    // Headers of proxies may have several values.
    push.header("x-forwarded-for", "1.1.1.1").header("x-forwarded-for", "2.2.2.2").delivery();
}

#[test]
fn headers_must_be_utf8() {
    for name in [ID, "po_id"] {
        let refused = Push::json("{}").header(SUBSCRIPTION, "s").header(name, b"\xff\xfe").refused();
        assert_eq!(refused, Refused::Header { name: name.to_owned() });
    }
}

#[test]
fn an_attribute_with_a_similar_name_is_shown() {
    for name in ["accepted_by", "content-id", "hostname", "via-depot", "x-cloud-trace", "authorization-id"] {
        assert_eq!(unwrapped("{}").header(name, "v").delivery().attribute(name), Some("v"), "{name}");
    }
}

#[test]
fn one_pubsub_header_marks_an_unwrapped_push() {
    let only_subscription =
        Push::wrapped(&json!({ "messageId": "chosen-by-the-publisher" })).header(SUBSCRIPTION, "s");
    assert_eq!(only_subscription.delivery().shape(), Shape::Unwrapped);
    assert_eq!(only_subscription.key(&message_id()), None);
    let blank = Push::json("{}").header(ID, " ");
    assert_eq!(blank.key(&message_id()), None);
    // The body may be empty.
    assert_eq!(unwrapped("").delivery().data().unwrap(), "");
    assert_eq!(unwrapped("{}").header("x-goog-pubsub-publish-time", "soon").delivery().publish_time(), None);
}
