//! Who may push to `orders`.

use functional::process::Instance;
use pushonce_testing::{Claims, KeyServer, Push};

use super::{get, orders};

const AUDIENCE: &str = "https://orders.example.run.app";
const CALLER: &str = "pusher@project.iam.gserviceaccount.com";

/// Pushes with this token to each route, and returns the answer that all of them give.
async fn answer(service: &Instance, token: Option<&str>) -> (u16, String) {
    let mut answers = Vec::new();
    for path in ["/", "/orders", "/status"] {
        let mut message = Push::bytes("hello").attribute("po_id", path).path(path);
        if let Some(token) = token {
            message = message.header("authorization", &format!("Bearer {token}"));
        }
        answers.push(service.push(message.request()).await);
    }
    answers.dedup();
    let [answer] = &answers[..] else { panic!("the routes differ: {answers:?}") };
    answer.clone()
}

fn unauthorized(status: u16) -> (u16, String) {
    (status, "unauthorized".to_owned())
}

#[tokio::test]
async fn verify_admits_only_the_expected_caller() {
    let keys = KeyServer::start().await;
    let url = keys.url();
    let service = orders(&[
        ("PUSHONCE_PUSH_AUTH", "verify"),
        ("PUSHONCE_PUSH_AUDIENCE", "orders, https://orders.example.run.app"),
        ("PUSHONCE_PUSH_SERVICE_ACCOUNT", CALLER),
        ("PUSHONCE_PUSH_KEYS_URL", &url),
    ])
    .await;
    let expected = Claims::new(AUDIENCE, CALLER);
    let other = keys.token(&Claims::new(AUDIENCE, "x@example.com"));
    assert_eq!(answer(&service, None).await, unauthorized(401));
    assert_eq!(answer(&service, Some(&keys.stripped(&expected))).await, unauthorized(401));
    assert_eq!(answer(&service, Some(&other)).await, unauthorized(403));
    assert_eq!(answer(&service, Some(&keys.token(&expected))).await, (200, "ran".to_owned()));
    assert_eq!(get(&service, "/healthz").await, (200, "ok".to_owned()));
}

#[tokio::test]
async fn platform_admits_signed_and_stripped_tokens() {
    let keys = KeyServer::start().await;
    let (url, expected) = (keys.url(), Claims::new(AUDIENCE, CALLER));
    let settings = [
        ("PUSHONCE_PUSH_AUTH", "platform"),
        ("PUSHONCE_PUSH_AUDIENCE", AUDIENCE),
        ("PUSHONCE_PUSH_SERVICE_ACCOUNT", CALLER),
        ("PUSHONCE_PUSH_KEYS_URL", &url),
    ];
    for token in [keys.token(&expected), keys.stripped(&expected)] {
        assert_eq!(answer(&orders(&settings).await, Some(&token)).await, (200, "ran".to_owned()));
    }
}

#[tokio::test]
async fn a_disabled_layer_still_checks_tokens() {
    let settings = [
        ("PUSHONCE_DISABLED", "1"),
        ("PUSHONCE_PUSH_AUTH", "platform"),
        ("PUSHONCE_PUSH_AUDIENCE", AUDIENCE),
        ("PUSHONCE_PUSH_SERVICE_ACCOUNT", CALLER),
    ];
    assert_eq!(answer(&orders(&settings).await, None).await, unauthorized(401));
}
