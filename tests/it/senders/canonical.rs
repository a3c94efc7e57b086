//! A retry that was serialized again is the same request, and nothing else is.

use axum::routing::post;
use pushonce::layer::PayloadCheck;
use pushonce::sender::IdempotencyKey;

use crate::fixture::{World, app, http, message, send, with_data};

async fn is_replayed(first: (&str, &str), retry: (&str, &str)) -> bool {
    let app = app(post(async || ()), World::new().layer().sender(IdempotencyKey::of_anyone()));
    let request = |(media, body)| http("POST /", &[("idempotency-key", "k"), ("content-type", media)], body);
    assert_eq!(send(&app, request(first)).await.outcome(), "ran");
    let response = send(&app, request(retry)).await;
    assert!(matches!(response.result(), (200, "duplicate") | (422, "conflict")), "{response:?}");
    response.status == 200
}

#[tokio::test]
async fn json_is_compared_by_its_exact_value() {
    let deep = |leaf| format!("{}{leaf}{}", "[".repeat(5000), "]".repeat(5000));
    for (first, retry, is_same) in [
        (r#"{"a":1.50,"b":"é"}"#, "{ \"b\": \"\\u00e9\",\n\"a\": 1.5 }", true),
        ("[1,2]", "[2,1]", false),
        ("9007199254740993", "9007199254740992", false),
        ("0.1", "0.10000000000000000001", false),
        (r#"{"a":1,"a":2}"#, r#"{"a":2}"#, false),
        (r#"[{"a":1,"\u0061":2}]"#, r#"[{"a":3,"a":2}]"#, false),
        (r#""\ud800""#, r#""\ud801""#, false),
        (&*deep(1), &*deep(2), false),
        (&*deep(1), &*deep(1), true),
    ] {
        let json = "application/json; charset=utf-8";
        assert_eq!(is_replayed((json, first), (json, retry)).await, is_same, "{retry:.40}");
    }
    assert!(!is_replayed(("text/plain", "1.10"), ("text/plain", "1.1")).await);
}

#[tokio::test]
async fn an_upload_is_compared_without_its_boundary() {
    let upload = |boundary, file, content| {
        format!(
            "--{boundary}\r\nContent-Disposition: form-data; name=f; filename={file}\r\n\r\n{content}\r\n--{boundary}--"
        )
    };
    let first = upload("one", "a", "one");
    for (file, content, is_same) in [("a", "one", true), ("b", "one", false), ("a", "two", false)] {
        let retry = upload("two", file, content);
        let replayed = is_replayed(
            ("multipart/form-data; boundary=one", &first),
            ("multipart/form-data;boundary=\"two\"", &retry),
        );
        assert_eq!(replayed.await, is_same, "{retry}");
    }
}

#[tokio::test]
async fn the_payload_check_of_a_push_ignores_member_order() {
    let app = app(post(async || ()), World::new().layer().key("/id").payload_check(PayloadCheck::Refuse));
    for (data, status) in
        [(r#"{"id":1,"n":2}"#, 200), (r#"{"n": 2, "id": 1}"#, 204), (r#"{"n":3,"id":1}"#, 409)]
    {
        assert_eq!(message(&app, &with_data("m", data)).await.status, status, "{data}");
    }
}
