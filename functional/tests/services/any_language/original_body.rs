//! Webhooks whose service checks the signature again.

use pushonce_testing::support::hmac::signed;
use serde_json::json;

use super::{Pair, header, outcome, request};

const SECRET: &str = "kestrel-webhook-secret";

async fn start(sender: &str, original_body: bool, code: u16) -> Pair {
    let routes = format!(
        "[[route]]\nconsumer = 'hooks'\nsender = '{sender}'\nsecret-from = 'SECRET'\noriginal-body = {original_body}"
    );
    Pair::responding(code, &[("PUSHONCE_ROUTES", &routes), ("SECRET", SECRET)]).await
}

fn github_form() -> http::Request<bytes::Bytes> {
    let body = "payload=%7B%22zen%22%3A+%22ship%22%7D";
    let headers = [
        ("content-type", "application/x-www-form-urlencoded"),
        ("x-github-event", "push"),
        ("x-github-delivery", "72d3162e"),
        ("x-hub-signature-256", &format!("sha256={}", signed(SECRET, body))),
    ];
    request("POST", "/", &headers, body)
}

#[tokio::test]
async fn the_service_gets_the_signed_bytes_once() {
    let (pair, sent) = (start("github", true, 200).await, github_form());
    assert_eq!(outcome(&pair.send(sent.clone()).await), (200, "ran"));
    assert_eq!(outcome(&pair.send(sent.clone()).await).1, "duplicate");
    let [got] = &pair.seen()[..] else { panic!("one request") };
    assert_eq!(got.body(), sent.body());
    for name in ["content-type", "x-hub-signature-256"] {
        assert_eq!(header(got, name), header(&sent, name));
    }
}

#[tokio::test]
async fn a_batch_stays_whole() {
    let pair = start("event-grid:x-key", true, 200).await;
    let batches =
        [(&["a", "b"][..], "ran"), (&["b", "a"], "duplicate"), (&["c"], "ran"), (&["c"], "duplicate")];
    let mut bodies = Vec::new();
    for (ids, expected) in batches {
        let event = |id| json!({ "id": id, "topic": "/t", "eventType": "paid", "subject": "s", "data": {} });
        let body = format!("{:#}", ids.iter().map(event).collect::<serde_json::Value>());
        let headers =
            [("x-key", SECRET), ("aeg-event-type", "Notification"), ("content-type", "application/json")];
        assert_eq!(outcome(&pair.send(request("POST", "/", &headers, &body)).await).1, expected, "{ids:?}");
        bodies.extend((expected == "ran").then_some(body));
    }
    assert_eq!(pair.seen().iter().map(|got| got.body().clone()).collect::<Vec<_>>(), bodies);
}

#[tokio::test]
async fn a_rejected_unwrapped_event_suggests_the_option() {
    let pair = start("github", false, 401).await;
    assert_eq!(outcome(&pair.send(github_form()).await).1, "failed");
    pair.await_log("set the route's `original-body`").await;
}
