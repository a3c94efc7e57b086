//! Which deliveries have the same key, and which have none.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use pushonce::key::{Consumer, Key, KeyRule, KeyRuleError, attribute, json_pointer, key_fn, message_id};
use serde_json::{Value, json};

use super::Push;

/// The push of a file with another message id.
fn republished(file: &str, id: &str) -> Push {
    let mut body: Value = serde_json::from_slice(&Push::file(file).body).unwrap();
    body["message"]["messageId"] = id.into();
    body["message"].as_object_mut().unwrap().remove("message_id");
    Push::json(body.to_string())
}

fn data(data: impl AsRef<[u8]>) -> Push {
    Push::wrapped(&json!({ "messageId": "5", "data": BASE64_STANDARD.encode(data) }))
}

fn attributes(attributes: &Value) -> Push {
    Push::wrapped(&json!({ "messageId": "5", "attributes": attributes }))
}

#[test]
fn a_storage_change_published_twice_has_one_business_key() {
    let file = "01-gcs-object-finalize.json";
    let (first, second) = (Push::file(file), republished(file, "2"));
    let change = attribute("bucketId")
        .and(attribute("objectId"))
        .and(attribute("objectGeneration"))
        .and(attribute("eventType"));
    assert_ne!(first.key(&message_id()), second.key(&message_id()));
    assert_eq!(first.key(&change), second.key(&change));
    assert!(first.key(&change).is_some());
    assert_ne!(first.key(&change), Push::file("02-gcs-object-delete-no-data.json").key(&change));
}

#[test]
fn joined_parts_do_not_run_together() {
    let rule = attribute("bucket").and(attribute("object"));
    let key = |bucket: &str, object: &str| {
        attributes(&json!({ "bucket": bucket, "object": object })).key(&rule).unwrap()
    };
    assert_ne!(key("a", "b/c"), key("a/b", "c"));
    assert_ne!(key("a", "bc"), key("ab", "c"));
    let (long, other) = (key("b", &"é".repeat(1024)), key("b", &format!("{}x", "é".repeat(1023))));
    let name = |text: &str| Key::new(Consumer::new("files").unwrap(), text).unwrap().stored_name(1500);
    assert_ne!(name(&long), name(&other));
}

#[test]
fn a_key_needs_the_state_to_tell_states_apart() {
    let states = ["04a-cloud-build-queued.json", "04b-cloud-build-success.json"].map(Push::file);
    let entity = attribute("buildId");
    assert_eq!(states[0].key(&entity), states[1].key(&entity), "by design");
    for rule in
        [attribute("buildId").and(attribute("status")), json_pointer("/id").and(json_pointer("/status"))]
    {
        assert_ne!(states[0].key(&rule), states[1].key(&rule));
        assert_eq!(states[0].key(&rule), republished("04a-cloud-build-queued.json", "2").key(&rule));
    }
}

#[test]
fn equal_bodies_are_different_messages() {
    let file = "03-scheduler-tick.json";
    let (first, second) = (Push::file(file), republished(file, "2"));
    assert_eq!(first.delivery().data().unwrap(), second.delivery().data().unwrap());
    assert_ne!(first.key(&KeyRule::default()), second.key(&KeyRule::default()));
}

#[test]
fn a_producers_retry_has_the_same_business_key() {
    let push = |id| Push::wrapped(&json!({ "messageId": id, "attributes": { "po_id": "PO-1" } }));
    assert_ne!(push("1").key(&message_id()), push("2").key(&message_id()));
    assert_eq!(push("1").key(&attribute("po_id")), push("2").key(&attribute("po_id")));
}

#[test]
fn a_dead_letter_keeps_its_business_key() {
    let (order, dead) =
        (Push::file("10-eventarc-pubsub-binary.http"), Push::file("19-dead-letter-forwarded.json"));
    assert_ne!(order.key(&message_id()), dead.key(&message_id()));
    assert_eq!(order.key(&attribute("po_id")), dead.key(&attribute("po_id")));
    assert_eq!(dead.delivery().attribute("CloudPubSubDeadLetterSourceDeliveryCount"), Some("10"));
}

#[test]
fn blanks_around_an_attribute_are_ignored() {
    // HTTP removes them from the headers of an unwrapped push.
    let unwrapped = Push::json("{}").header("x-goog-pubsub-message-id", "5").header("po_id", "PO 1");
    for rule in [attribute("po_id"), attribute("po_id").scope("orders")] {
        for value in ["PO 1", "PO 1 ", " PO 1\t"] {
            assert_eq!(attributes(&json!({ "po_id": value })).key(&rule), unwrapped.key(&rule), "{value:?}");
        }
    }
    let other = attributes(&json!({ "po_id": "PO 1\u{a0}" }));
    assert_ne!(other.key(&attribute("po_id")), unwrapped.key(&attribute("po_id")));
}

#[test]
fn a_missing_part_means_no_key() {
    let blank_id = Push::file("negative/n03-empty-message-id.json");
    for rule in [message_id(), attribute("po_id"), attribute("none"), message_id().and(attribute("po_id"))] {
        assert_eq!(blank_id.key(&rule), None, "{rule:?}");
        assert_eq!(blank_id.key(&rule.clone().scope("orders")), None, "{rule:?}");
    }
    for part in ["", "  ", "\t\n", "\u{a0}"] {
        let push = attributes(&json!({ "region": "eu", "po_id": part }));
        for rule in [
            attribute("po_id"),
            attribute("region").and(attribute("po_id")),
            attribute("po_id").and(attribute("region")),
            key_fn(|delivery| Ok(delivery.attribute("po_id").map(str::to_owned))),
        ] {
            assert_eq!(push.key(&rule), None, "{part:?} {rule:?}");
        }
    }
    assert_eq!(attributes(&json!({})).key(&key_fn(|_| Ok(None))), None);
}

#[test]
fn a_failing_closure_is_an_error() {
    let delivery = attributes(&json!({})).delivery();
    let failing = key_fn(|_| Err("no such order".into()));
    let error = failing.resolve(&delivery).unwrap_err();
    assert!(matches!(error, KeyRuleError::Failed { .. }));
    assert_eq!(std::error::Error::source(&error).unwrap().to_string(), "no such order");
    let panicking = key_fn(|delivery| Ok(Some(delivery.attribute("none").unwrap().to_owned())));
    assert!(matches!(panicking.resolve(&delivery), Err(KeyRuleError::Panicked)));
    assert!(
        matches!(attribute("none").and(panicking).resolve(&delivery), Ok(None)),
        "the closure is not called"
    );
}

#[test]
fn an_invalid_rule_is_an_error() {
    let delivery = attributes(&json!({})).delivery();
    for rule in [json_pointer("order/id"), json_pointer("/a~2"), attribute(" "), message_id().scope(" ")] {
        assert!(matches!(rule.resolve(&delivery), Err(KeyRuleError::Rule { .. })), "{rule:?}");
    }
}

#[test]
fn a_pointer_finds_strings_numbers_and_booleans() {
    let push =
        data(r#"{"order":{"id":"PO-1","n":5,"f":5.0,"yes":true,"none":null,"lines":[{"sku":"é"}]},"n":"5"}"#);
    let at = |pointer: &str| push.key(&json_pointer(pointer));
    assert_eq!(at("/order/id").as_deref(), Some("PO-1"));
    assert_eq!(at("/order/lines/0/sku").as_deref(), Some("é"));
    assert_eq!(at("/order/yes").as_deref(), Some("true"));
    assert_eq!(at("/order/n"), at("/n"), "a number and a string of the same digits name the same thing");
    assert_eq!(at("/order/n"), at("/order/f"));
    for pointer in ["", "/order", "/order/none", "/order/lines", "/order/lines/1/sku", "/missing", "/n/x"] {
        assert_eq!(at(pointer), None, "{pointer}");
    }
}

#[test]
fn a_pointer_finds_nothing_in_invalid_json() {
    for bytes in [&b""[..], b"plain", b"\xff\x00", b"{\"a\":1", b"{\"a\":1}}"] {
        assert_eq!(data(bytes).key(&json_pointer("/a")), None, "{bytes:?}");
    }
    assert_eq!(Push::wrapped(&json!({ "messageId": "5", "data": "!" })).key(&json_pointer("/a")), None);
    let deep = format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000));
    assert_eq!(data(deep).key(&json_pointer("/0/0")), None);
}

#[test]
fn keys_of_different_scopes_differ() {
    let push = attributes(&json!({ "po_id": "PO-1" }));
    let keys = [
        push.key(&attribute("po_id")),
        push.key(&attribute("po_id").scope("orders")),
        push.key(&attribute("po_id").scope("refunds")),
    ];
    assert!(keys.iter().all(Option::is_some));
    assert!(keys[0] != keys[1] && keys[1] != keys[2] && keys[0] != keys[2], "{keys:?}");
    assert_eq!(keys[1], push.key(&attribute("po_id").scope("orders")));
    // The scope of a part applies to the whole rule.
    let whole = attribute("po_id").and(message_id()).scope("orders");
    assert_eq!(push.key(&whole), push.key(&attribute("po_id").and(message_id().scope("orders"))));
}

#[test]
fn debug_shows_the_parts_of_a_rule() {
    let rule = attribute("po_id").and(json_pointer("/a")).and(key_fn(|_| Ok(None))).and(message_id());
    let text = format!("{rule:?}");
    for part in ["attribute(\"po_id\")", "json_pointer(\"/a\")", "key_fn(..)", "message_id()"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_rule_reads_the_attributes_of_a_cloudevent_without_changing_a_key() {
    use pushonce::Delivery;
    use pushonce::key::{attribute, event_time, json_pointer};
    let event = |kind: &str, body: &'static str| {
        let headers = [
            ("specversion", "1.0"),
            ("id", "1"),
            ("source", "s"),
            ("type", kind),
            ("subject", "users/1"),
            ("time", "t"),
        ];
        let headers =
            headers.map(|(name, value)| (format!("ce-{name}").parse().unwrap(), value.parse().unwrap()));
        Delivery::decode(&http::HeaderMap::from_iter(headers), body.into()).unwrap()
    };
    let direct = event("updated", r#"{"id":"7"}"#);
    let published =
        event("google.cloud.pubsub.topic.v1.messagePublished", r#"{"message":{"messageId":"m"}}"#);
    for (rule, delivery, expected) in [
        (attribute("subject"), &direct, Some("users/1")),
        (attribute("ce-subject"), &direct, Some("users/1")),
        (attribute("type").and(json_pointer("/id")), &direct, Some("7.updated|1.7")),
        (event_time(), &direct, Some("t")),
        (attribute("subject").or(json_pointer("/id")), &direct, Some("7")),
        (attribute("subject").with_fallback(json_pointer("/id")), &direct, Some("users/1")),
        (attribute("type"), &published, None),
        (attribute("ce-subject"), &published, Some("users/1")),
    ] {
        assert_eq!(rule.resolve(delivery).unwrap().as_deref(), expected, "{rule:?}");
    }
}
