//! Each route option of the last release has its effect. Some are tried as flags too.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use functional::programs::program;
use functional::sql::TestDb;
use pushonce::Store;
use pushonce::key::IntoKey as _;
use pushonce_testing::support::hmac::{signature, signed};
use serde_json::{Value, json};
use sqlx::Sqlite;

use super::proxied::{self, Proxied};
use super::proxy::{Proxy, TIMEOUT, outcome, post, push};
use super::recording::{Exchange, Request, read_lines};
use super::{LAST, TempDir, find_breaks, recordings, shop};

/// Starts one proxy with these options as flags, and one with a file. The consumer is `orders` by default.
async fn start_both(mut options: Value, variables: &[(&str, &str)]) -> [Proxy; 2] {
    let options = options.as_object_mut().unwrap();
    options.entry("consumer").or_insert(json!("orders"));
    let (mut flags, mut toml) = (Vec::new(), "[[route]]\n".to_owned());
    for (name, value) in &*options {
        toml += &format!("{name} = {value}\n");
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        flags.extend(values.iter().map(|value| match value {
            Value::Bool(_) => format!("--{name}"),
            Value::String(text) => format!("--{name}={text}"),
            number => format!("--{name}={number}"),
        }));
    }
    let (folder, program) = (TempDir::new(), program("pushonce"));
    let (file, flags): (_, Vec<_>) = (folder.path("routes.toml"), flags.iter().map(String::as_str).collect());
    std::fs::write(&file, toml).unwrap();
    [
        Proxy::start(&program, &flags, variables).await,
        Proxy::start(&program, &["--routes", &file], variables).await,
    ]
}

#[tokio::test]
async fn the_routes_and_the_step_protocol_respond_as_recorded() {
    let volatile = [".pushonce-fence", ".pushonce-steps", ".pushonce-received-at"];
    let (proxy, mut breaks) = (proxied::start(&recordings(LAST)).await, Vec::new());
    for call in read_lines::<Proxied>(&recordings(LAST).join("proxy.jsonl")) {
        breaks.extend(find_breaks(&call.name, &call.observed, &call.observe(&proxy).await, &volatile));
    }
    assert!(breaks.is_empty(), "{}", breaks.join("\n"));
}

#[tokio::test]
async fn options_decide_the_outcome_of_a_second_message() {
    for (options, (message, order), expected) in [
        (json!({}), ("1", "po-2"), (204, "duplicate")),
        (json!({ "key": "message-id" }), ("2", "po-1"), (200, "ran")),
        (json!({ "key": "/id" }), ("2", "po-1"), (204, "conflict")),
        (json!({ "key": "/id", "compare": ["/id"] }), ("2", "po-1"), (204, "duplicate")),
        (json!({ "key": "/id", "payload-check": "off" }), ("2", "po-1"), (204, "duplicate")),
        (json!({ "key": "attribute:shop" }), ("2", "po-2"), (204, "conflict")),
        (json!({ "key": ["attribute:shop", "/id"] }), ("2", "po-2"), (200, "ran")),
        (json!({ "key": "/id", "payload-check": "alert" }), ("2", "po-1"), (204, "conflict")),
        (json!({ "key": "/id", "payload-check": "refuse" }), ("2", "po-1"), (409, "conflict")),
        (json!({ "key": "/missing", "allow-unguarded": true }), ("1", "po-1"), (200, "unguarded")),
        (json!({ "body-limit": 1000 }), ("2", &*"x".repeat(1000)), (413, "refused")),
    ] {
        for proxy in start_both(options.clone(), &[]).await {
            assert_eq!(proxy.send(push("1", "po-1")).await.status(), 200, "{options}");
            assert_eq!(outcome(&proxy.send(push(message, order)).await), expected, "{options}");
        }
    }
}

#[tokio::test]
async fn serialize_without_a_wait_refuses_a_second_message_of_the_entity() {
    for entity in [json!("/id"), json!(["attribute:shop", "/id"])] {
        for proxy in start_both(json!({ "serialize": entity, "wait": "0" }), &[]).await {
            let _run = proxy.hold(push("1", "po-1")).await;
            assert_eq!(proxy.send(push("2", "po-1")).await.status(), 503);
            assert_eq!(proxy.send(push("3", "po-2")).await.status(), 200);
        }
    }
}

#[tokio::test]
async fn at_most_once_does_not_repeat_a_failed_run() {
    for proxy in start_both(json!({ "at-most-once": true }), &[]).await {
        proxy.hold(push("1", "po-1")).await.finish(500).await;
        assert_eq!(proxy.send(push("1", "po-1")).await.status(), 204);
    }
}

#[tokio::test]
async fn the_time_limit_ends_a_run() {
    let [flags, file] = start_both(json!({ "time-limit": "1s" }), &[]).await;
    let mut endless = push("1", "po-1");
    endless.headers_mut().insert("x-hold", 1.into());
    let responses = tokio::join!(flags.send(endless.clone()), file.send(endless));
    assert_eq!([outcome(&responses.0), outcome(&responses.1)], [(504, "failed"); 2]);
}

#[tokio::test]
async fn lease_and_ttl_reach_the_record() {
    let db = TestDb::<Sqlite>::ready().await;
    let options = json!({ "key": "/id", "lease": "2m", "ttl": "9d" });
    for (proxy, order) in start_both(options, &[("PUSHONCE_STORE", &db.url)]).await.iter().zip(["a", "b"]) {
        let _run = proxy.hold(push("1", order)).await;
        let key = ("orders", order).into_key().unwrap();
        let record = Store::new(db.store()).inspect(&key).await.unwrap().unwrap().record;
        assert_eq!([record.lease, record.ttl], [120, 9 * 86_400].map(Duration::from_secs));
    }
}

#[tokio::test]
async fn a_rejected_message_is_published_and_logged_with_a_hashed_key() {
    let topic = "projects/p/topics/dead";
    for proxy in start_both(json!({ "key": "/id", "hash-keys": true, "dead-letters": topic }), &[]).await {
        let mut request = push("1", "confidential");
        request.headers_mut().insert("x-reject", "no such item".parse().unwrap());
        assert!(proxy.send(request).await.status().is_success());
        let published = String::from_utf8_lossy(&proxy.pubsub.asked()[0].message).into_owned();
        assert!(published.contains(topic) && published.contains("no such item"), "{published}");
        proxy.process.await_log(TIMEOUT, "no such item").await;
        assert!(!proxy.process.log().contains("confidential"));
    }
}

#[tokio::test]
async fn each_sender_gives_the_recorded_effect_id() {
    let recorded = read_lines::<Exchange>(&recordings("0473ef0").join("first.jsonl"));
    for (consumer, sender, secret) in [
        ("pubsub", "pubsub", ""),
        ("cloud-tasks", "cloud-tasks", ""),
        ("cloud-scheduler", "cloud-scheduler", ""),
        ("eventarc-advanced", "eventarc-advanced", ""),
        ("header", "header:x-event-id", ""),
        ("idempotency-key", "idempotency-key", ""),
        ("api", "idempotency-key:x-account", ""),
        ("stripe", "stripe", shop::STRIPE),
        ("github", "github", shop::GITHUB),
        ("shopify", "shopify", shop::SHOPIFY),
        ("slack", "slack", shop::SLACK),
        ("sendgrid", "sendgrid", shop::SEND_GRID),
        ("standard-webhooks", "standard-webhooks", shop::STANDARD_WEBHOOKS),
        ("eventbridge", "eventbridge:x-api-key", shop::EVENT_BRIDGE),
        ("event-grid", "event-grid:aeg-subscription-name", "ORDERS-HOOK"),
    ] {
        let path = format!("/{consumer}");
        let exchange = recorded.iter().find(|exchange| exchange.request.path == path).unwrap();
        let mut options = json!({ "consumer": consumer, "path": path, "sender": sender });
        if !secret.is_empty() {
            options["secret-from"] =
                if sender == "github" { json!(["NEXT", "SECRET"]) } else { json!("SECRET") };
        }
        for proxy in start_both(options, &[("SECRET", secret), ("NEXT", "the next secret")]).await {
            let run = proxy.hold(sign_now(sender, secret, exchange.request.clone()).to_http()).await;
            let id = run.request.headers()["pushonce-effect-id"].to_str().unwrap();
            let effects = exchange.observed["effects"].as_array().unwrap();
            assert!(effects.iter().any(|effect| effect["effect_id"] == id), "{sender}");
        }
    }
}

/// A signed message would make the proxy fetch a certificate from AWS. `stored.rs` has one, with a fake.
#[tokio::test]
async fn sns_refuses_an_unsigned_message() {
    for proxy in start_both(json!({ "sender": "sns:arn:aws:sns:eu-west-1:123456789012:orders" }), &[]).await {
        let unsigned = post("/", &[("x-amz-sns-rawdelivery", "true")], "{}");
        assert_eq!(outcome(&proxy.send(unsigned).await), (500, "unauthorized"));
    }
}

/// Renews a signature that expires.
fn sign_now(sender: &str, secret: &str, mut request: Request) -> Request {
    let now = chrono::Utc::now().timestamp().to_string();
    let body = String::from_utf8_lossy(request.to_http().body()).into_owned();
    let headers = match sender {
        "stripe" => {
            vec![("stripe-signature", format!("t={now},v1={}", signed(secret, &format!("{now}.{body}"))))]
        }
        "slack" => vec![
            ("x-slack-signature", format!("v0={}", signed(secret, &format!("v0:{now}:{body}")))),
            ("x-slack-request-timestamp", now),
        ],
        "standard-webhooks" => {
            let secret = BASE64_STANDARD.decode(secret.trim_start_matches("whsec_")).unwrap();
            let signature = signature(&secret, &format!("{}.{now}.{body}", request.headers["webhook-id"]));
            vec![
                ("webhook-signature", format!("v1,{}", BASE64_STANDARD.encode(signature))),
                ("webhook-timestamp", now),
            ]
        }
        _ => Vec::new(),
    };
    request.headers.extend(headers.into_iter().map(|(name, value)| (name.to_owned(), value)));
    request
}
