//! Signatures: published ones, forged ones, old ones, and two secrets at a time.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::routing::post;
use http::StatusCode;
use pushonce::sender::{
    EventBridge, EventGrid, GitHub, SendGrid, Sender, Shopify, Slack, StandardWebhooks, Stripe,
};
use pushonce::store::Clock as _;
use pushonce::{IdempotentLayer, Lease, Outcome, Store};
use pushonce_testing::ManualClock;
use pushonce_testing::support::alone::alone;
use pushonce_testing::support::payload::Push;
use serde_json::Value;

use super::fixture::{SHOPIFY, STRIPE, changed, counted, forge, layer, of, senders, sent, world};
use crate::fixture::{Runs, World, app, send};

const VECTORS: &str = include_str!("../../payloads/senders/vectors.json");

#[tokio::test]
async fn published_signatures_are_accepted() {
    for vector in serde_json::from_str::<Vec<Value>>(VECTORS).unwrap() {
        let text = |name: &str| vector[name].as_str().unwrap().to_owned();
        let secret = text("secret");
        let sender: Arc<dyn Sender> = match &*text("sender") {
            "standard-webhooks" => Arc::new(StandardWebhooks::secret(secret)),
            "stripe" => Arc::new(Stripe::secret(secret)),
            "github" => Arc::new(GitHub::secret(secret)),
            "shopify" => Arc::new(Shopify::secret(secret)),
            "slack" => Arc::new(Slack::secret(secret)),
            "sendgrid" => Arc::new(SendGrid::public_key(secret)),
            other => panic!("no test for {other}"),
        };
        let mut push = Push::json(text("body"));
        let mut signed_at = None;
        for (name, value) in vector["headers"].as_object().unwrap() {
            let value = value.as_str().unwrap();
            push = push.header(name, value);
            let time = value.strip_prefix("t=").and_then(|rest| rest.split(',').next()).unwrap_or(value);
            signed_at = signed_at.or(time.parse().ok());
        }
        let clock = ManualClock::new();
        let now = clock.wall().duration_since(UNIX_EPOCH).unwrap();
        clock.behind(now - Duration::from_secs(signed_at.unwrap_or(now.as_secs())));
        let world = World::on(Arc::new(clock));
        // Some of the bodies have no id, so only the proof is tested.
        let app = counted(&Runs::default(), layer(&world, "orders", &sender).allow_unguarded());
        let answer = send(&app, of(push)).await;
        assert_eq!(answer.status, 200, "{}: {answer:?}", text("sender"));
    }
}

#[tokio::test]
async fn a_forged_request_claims_nothing() {
    for (name, sender) in senders().await {
        let (world, _clock) = world(0);
        let runs = Runs::default();
        let app = counted(&runs, layer(&world, "orders", &sender));
        let forged = send(&app, changed(&format!("{name}-1"), forge)).await;
        if forged.outcome() == "unauthorized" {
            assert_eq!(
                (runs.count(), world.chaos.trips().reads + world.chaos.trips().swaps),
                (0, 0),
                "{name}"
            );
            assert_eq!(sent(&app, &format!("{name}-1")).await.result(), (200, "ran"), "{name}");
        }
    }
}

#[tokio::test]
async fn a_signature_is_valid_for_five_minutes() {
    for name in ["standard-webhooks", "svix", "stripe", "slack"] {
        let sender = senders().await.into_iter().find(|(known, _)| *known == name).unwrap().1;
        for (seconds, is_valid) in [(300, true), (301, false)] {
            let (world, clock) = world(0);
            let app = |consumer| counted(&Runs::default(), layer(&world, consumer, &sender));
            let expected = if is_valid { (200, "ran") } else { (401, "unauthorized") };
            clock.ahead(Duration::from_secs(seconds));
            assert_eq!(sent(&app("late"), &format!("{name}-1")).await.result(), expected, "{name}");
            clock.behind(Duration::from_secs(seconds));
            assert_eq!(sent(&app("early"), &format!("{name}-1")).await.result(), expected, "{name}");
        }
    }
}

#[tokio::test]
async fn both_secrets_count_while_one_replaces_the_other() {
    let (world, _clock) = world(0);
    for secrets in [["new", STRIPE], [STRIPE, "new"]] {
        let sender: Arc<dyn Sender> = Arc::new(Stripe::secret(secrets));
        let app = counted(&Runs::default(), layer(&world, secrets[0].trim_start_matches("whsec_"), &sender));
        assert_eq!(sent(&app, "stripe-1").await.status, 200);
    }
    // Stripe signs with both of its secrets, and the service may know only one of them.
    let (sender, signed): (Arc<dyn Sender>, _) = (Arc::new(Stripe::secret(STRIPE)), "stripe-signature");
    let app = counted(&Runs::default(), layer(&world, "both", &sender));
    let both = changed("stripe-1", |push| {
        let header = push.headers[signed].to_str().unwrap().replace("v1=", "v1=00,v0=11,v1=");
        *push = push.clone().replace(signed, &header);
    });
    assert_eq!(send(&app, both).await.status, 200);
}

#[tokio::test]
async fn the_headers_of_shopify_need_no_prefix() {
    let app = counted(&Runs::default(), world(0).0.layer().sender(Shopify::secret(SHOPIFY)));
    let renamed = changed("shopify-1", |push| {
        let headers = push
            .headers
            .iter()
            .map(|(name, value)| (name.as_str().trim_start_matches("x-").parse().unwrap(), value.clone()));
        push.headers = headers.collect();
    });
    assert_eq!(send(&app, renamed).await.result(), (200, "ran"));
    assert_eq!(sent(&app, "shopify-2-retry").await.result(), (204, "duplicate"));
}

#[test]
fn an_empty_secret_is_refused_at_start() {
    let senders: [Arc<dyn Sender>; 9] = [
        Arc::new(Stripe::secret("")),
        Arc::new(GitHub::secret(["good", " "])),
        Arc::new(Shopify::secret("")),
        Arc::new(Slack::secret("")),
        Arc::new(StandardWebhooks::secret("whsec_")),
        Arc::new(SendGrid::public_key("")),
        Arc::new(EventBridge::api_key("x-api-key", "")),
        Arc::new(EventGrid::header("x-secret", "")),
        Arc::new(EventGrid::query("secret", " ")),
    ];
    for sender in senders {
        assert!(
            IdempotentLayer::new("orders", Store::memory()).sender(sender.clone()).check().is_err(),
            "{sender:?}"
        );
    }
}

#[test]
fn no_secret_is_in_a_debug_text() {
    let senders: [Arc<dyn Sender>; 4] = [
        Arc::new(Stripe::secret("hidden")),
        Arc::new(EventBridge::api_key("x-api-key", "hidden")),
        Arc::new(EventGrid::query("code", "hidden")),
        Arc::new(StandardWebhooks::secret("hidden++")),
    ];
    for sender in senders {
        assert!(!format!("{sender:?}").contains("hidden"), "{sender:?}");
    }
}

#[test]
fn a_webhook_is_never_answered_410() {
    let status = StandardWebhooks::secret("a2V5").status(Outcome::Failed, StatusCode::GONE);
    assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
}

#[test]
fn a_disabled_layer_still_checks_the_signature() {
    let name = "senders::signatures::a_disabled_layer_still_checks_the_signature";
    alone(name, &[("PUSHONCE_DISABLED", "1")], async {
        let ((world, _clock), runs) = (world(0), Runs::default());
        let sender: Arc<dyn Sender> = Arc::new(Stripe::secret(STRIPE));
        let counter = runs.clone();
        let handler = async move |_: Lease| {
            counter.add();
        };
        let app = app(post(handler), layer(&world, "orders", &sender));
        assert_eq!(send(&app, changed("stripe-1", forge)).await.result(), (401, "unauthorized"));
        for _ in 0..2 {
            assert_eq!(sent(&app, "stripe-1").await.result(), (200, "unguarded"));
        }
        assert_eq!((runs.count(), world.chaos.trips().swaps), (2, 0));
    });
}
