//! Ordinary bodies, damaged envelopes, and the error if a body has no key.

use axum::routing::post;
use pushonce::key::header;
use pushonce::{Delivery, sender};

use crate::fixture::{World, app, http, message, posted, send, with_data};

#[tokio::test]
async fn ordinary_json_runs_once() {
    for (rule, body) in [
        ("/id", r#"{"id":"po-1","message":"leave at the door"}"#),
        ("/id", r#"{"id":1,"message":null}"#),
        ("/id", r#"{"id":1,"message":{"data":"x"}}"#),
        ("/id", r#"{"id":1,"message":{"message_id":7,"text":"hi"}}"#),
        ("/id", r#"{"id":1,"message":{"messageId":"m","text":"hi"},"subscription":"gold"}"#),
        ("/id", r#"{"id":1,"subscription":{"plan":"gold"}}"#),
        ("/subscription", r#"{"subscription":"sub_1"}"#),
        ("/message/id", r#"{"message":{"id":1}}"#),
        ("/0/id", r#"[{"id":1}]"#),
    ] {
        let app =
            app(post(async |delivery: Delivery| delivery.data().unwrap()), World::new().layer().key(rule));
        let first = send(&app, posted(body)).await;
        assert_eq!((first.status, first.text()), (200, body));
        assert_eq!(send(&app, posted(body)).await.status, 204, "{body}");
    }
}

#[tokio::test]
async fn a_damaged_envelope_is_rejected_even_if_the_rule_finds_a_key() {
    let app = app(post(async || ()), World::new().layer().key(header("x-id")));
    for body in [
        r#"{"message":{"data":"e30="}}"#,
        r#"{"message":{"messageId":5,"data":"e30=","new":1},"new":1}"#,
        r#"{"message":null}"#,
        r#"{"id":1,"message":"x","subscription":"projects\/p\/subscriptions\/s"}"#,
        r#"{"message":{"messageId":"1","da"#,
    ] {
        assert_eq!(
            send(&app, http("POST /", &[("x-id", "1")], body)).await.result(),
            (400, "refused"),
            "{body}"
        );
    }
    assert_eq!(send(&app, http("POST /", &[("x-id", "1"), ("ce-id", "1")], "{}")).await.status, 400);
}

#[tokio::test]
async fn a_missing_key_is_explained_without_quoting_the_data() {
    let pushes = app(post(async || ()), World::new().layer().key("/id"));
    let events = app(post(async || ()), World::new().layer().sender(sender::header("x-id")).key("/id"));
    for (data, cause) in [
        (r#"{"id":"secret","n":NaN}"#, "line 1, column 20"),
        (r#"["secret",]"#, "line 1, column 11"),
        (r#""{\"id\":\"secret\"}""#, "encoded twice"),
        (r#"{"ID":"secret"}"#, "members: ID"),
    ] {
        let event = send(&events, http("POST /", &[("x-id", "1")], data)).await;
        for response in [event, message(&pushes, &with_data("1", data)).await] {
            let text = response.text();
            assert!(text.contains("\"/id\"") && text.contains(cause) && !text.contains("secret"), "{text}");
        }
    }
}

#[tokio::test]
async fn a_fallback_to_the_message_id_does_not_make_json_an_envelope() {
    let rule = pushonce::key::json_pointer("/id").or(pushonce::key::message_id());
    let app = app(post(async || ()), World::new().layer().key(rule));
    for id in [1, 2] {
        let body = format!(r#"{{"id":{id},"message":{{"message_id":"5","chat":{id}}}}}"#);
        assert_eq!(send(&app, posted(body)).await.result(), (200, "ran"));
    }
}
