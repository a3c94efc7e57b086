//! Requests that providers really send: each is accepted, or rejected with its cause.

use axum::body::Body;
use pushonce::sender::{EventGrid, GitHub, Sender as _, SignedWebhook, StandardWebhooks, Stripe};
use pushonce_testing::support::hmac::signed;

use super::fixture::counted;
use crate::fixture::{Runs, World, http, posted, send};

#[tokio::test]
async fn a_rejection_names_its_cause() {
    let layer = || World::new().layer();
    let gzip = || Body::from(&b"\x1f\x8b\x08\x00"[..]);
    let function = r#"{"context":{"eventId":"1","eventType":"google.pubsub.topic.publish"},"data":{}}"#;
    for (layer, body, why) in [
        (layer(), gzip(), "gzip"),
        (layer().key("/id"), gzip(), "gzip"),
        (layer().sender(Stripe::secret("whsec_a")), gzip(), "gzip"),
        (layer().key("/id"), r#"{"message":{"messageId":"1","data":"H4sIAA=="}}"#.into(), "gzip"),
        (layer(), function.into(), "set the key to /context/eventId"),
        (layer().sender(EventGrid::new()), format!("[{}{{}}]", "{},".repeat(10_000)).into(), "10001 events"),
    ] {
        let response = send(&counted(&Runs::default(), layer), posted(body)).await;
        assert!(response.status >= 400 && response.text().contains(why), "{why}: {}", response.text());
    }
}

#[tokio::test]
async fn only_an_unsigned_request_is_a_handshake() {
    let declared = || SignedWebhook::secret("s").signature("header:x-signature:v1").id("/id");
    let runs = Runs::default();
    let app = counted(&runs, World::new().layer().sender(declared().handshake("query:validationToken")));
    let ping = send(&app, http("POST /?validationToken=%3Cb%3E+x", &[], "")).await;
    assert_eq!((ping.status, ping.text()), (200, "<b> x"));
    assert_eq!(
        (&ping.headers["content-type"], &ping.headers["x-content-type-options"]),
        (
            &"text/plain; charset=utf-8".parse::<http::HeaderValue>().unwrap(),
            &"nosniff".parse::<http::HeaderValue>().unwrap()
        )
    );
    let body = r#"{"id":"1"}"#;
    for wrong in ["", "v0=1", "v1=00"] {
        assert_eq!(
            send(&app, http("POST /?validationToken=t", &[("x-signature", wrong)], "")).await.status,
            401
        );
    }
    for line in ["POST /", "POST /?validationToken=t"] {
        assert_eq!((send(&app, http(line, &[], body)).await.status, runs.count()), (401, 0));
    }
    let right = format!("v1={}", signed("s", body));
    assert_eq!(
        send(&app, http("POST /?validationToken=t", &[("x-signature", &right)], body)).await.outcome(),
        "ran"
    );
    for place in ["/id", "header:x-signature", "header:cookie", "token"] {
        assert!(declared().handshake(place).check().is_err(), "{place}");
    }
}

#[tokio::test]
async fn github_may_send_more_than_the_default_limit() {
    let body = " ".repeat(17 << 20);
    let signature = format!("sha256={}", signed("s", &body));
    let layer = || World::new().layer().sender(GitHub::secret("s"));
    for (layer, expected) in [(layer(), 200), (layer().body_limit(16 << 20), 413)] {
        let request =
            http("POST /", &[("x-github-delivery", "1"), ("x-hub-signature-256", &signature)], &body);
        assert_eq!(send(&counted(&Runs::default(), layer), request).await.status, expected);
    }
}

#[test]
fn a_secret_is_accepted_as_supabase_shows_it() {
    assert_eq!(StandardWebhooks::secret("v1,whsec_c2VjcmV0").check(), Ok(()));
}
