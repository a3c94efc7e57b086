//! Secrets as people give them, and the settings that depend on the sender.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use pushonce::sender::{
    EventBridge, GitHub, IdempotencyKey, SendGrid, Sender, Slack, StandardWebhooks, Stripe,
};
use pushonce_testing::support::hmac::signed;
use pushonce_testing::support::log::Log;
use tower::Layer as _;

use super::fixture::{
    EVENT_BRIDGE, GITHUB, SEND_GRID, SLACK, STANDARD_WEBHOOKS, STRIPE, counted, sent, world,
};
use crate::fixture::{DAY, Runs, World, http, mentions, push, send};

#[tokio::test]
async fn whitespace_and_quotes_around_a_secret_are_ignored() {
    for form in ["@\n", "@\r\n", " @\u{a0}", "\u{feff}@", "\"@\"\r", "'@'"] {
        let given = |secret: &str| form.replace('@', secret);
        let senders: [(&str, Arc<dyn Sender>); 5] = [
            ("stripe-1", Arc::new(Stripe::secret(vec![given("a"), given("b"), given(STRIPE)]))),
            ("github-1", Arc::new(GitHub::secret(given(GITHUB)))),
            (
                "standard-webhooks-1",
                Arc::new(StandardWebhooks::secret(given(STANDARD_WEBHOOKS.trim_end_matches('=')))),
            ),
            ("sendgrid-1", Arc::new(SendGrid::public_key(given(SEND_GRID)))),
            ("eventbridge-1", Arc::new(EventBridge::api_key("x-api-key", given(EVENT_BRIDGE)))),
        ];
        for (name, sender) in senders {
            let app = counted(&Runs::default(), world(0).0.layer().sender(sender));
            assert_eq!(sent(&app, name).await.result(), (200, "ran"), "{name} {form:?}");
        }
    }
}

#[tokio::test]
async fn whitespace_and_quotes_may_be_a_part_of_a_secret() {
    let app = counted(&Runs::default(), World::new().layer().sender(GitHub::secret("'a' ")));
    let signature = format!("sha256={}", signed("'a' ", "{}"));
    let request = http("POST /", &[("x-github-delivery", "1"), ("x-hub-signature-256", &signature)], "{}");
    assert_eq!(send(&app, request).await.status, 200);
}

#[test]
fn a_secret_that_cannot_work_fails_startup() {
    for (checked, cause) in [
        (GitHub::secret("\"\"").check(), "empty"),
        (GitHub::secret("new\nold").check(), "line break"),
        (Stripe::secret("sk_test_1").check(), "API key"),
        (Stripe::secret("SECRET=whsec_1").check(), "a name"),
        (Stripe::secret("whsec_1 # live").check(), "a comment"),
        (SendGrid::public_key("AAAA").check(), "P-256"),
        (StandardWebhooks::secret("whpk_AAAA").check(), "Ed25519"),
        (EventBridge::api_key("x-api-key:", "a").check(), "name of the header"),
    ] {
        assert!(checked.is_err_and(|error| error.contains(cause)), "{cause}: {checked:?}");
    }
}

#[test]
fn only_an_explicit_time_that_is_capped_is_reported() {
    let (log, _guard) = Log::capture();
    let slack = || World::new().layer().sender(Slack::secret(SLACK));
    drop(slack().layer(()));
    assert_eq!(mentions(&log, "capped"), 0);
    drop(slack().wait(Duration::from_secs(5)).lease(Duration::from_secs(600)).layer(()));
    assert_eq!(mentions(&log, "`wait` is capped from 5s to 1.5s"), 1);
    assert_eq!(mentions(&log, "`lease` is capped from 600s to 240s"), 1);
}

#[tokio::test]
async fn an_event_of_stripe_is_kept_while_it_can_be_resent() {
    for (explicit, days, warnings) in [(None, 30, 0), (Some(7 * DAY), 7, 1)] {
        let ((world, _clock), (log, _guard)) = (world(0), Log::capture());
        let mut layer = world.layer().sender(Stripe::secret(STRIPE));
        if let Some(ttl) = explicit {
            layer = layer.ttl(ttl);
        }
        sent(&counted(&Runs::default(), layer), "stripe-1").await;
        assert_eq!(world.record(("orders", "evt_1PkZ8sKestrel0001")).await.unwrap().ttl, days * DAY);
        assert_eq!(mentions(&log, "a late copy runs again"), warnings);
    }
}

#[tokio::test]
async fn the_status_of_a_duplicate_can_be_any_ack() {
    let layer = |status| World::new().layer().duplicate_status(status);
    let app = counted(&Runs::default(), layer(StatusCode::ACCEPTED));
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
    assert_eq!(push(&app, "m").await.result(), (202, "duplicate"));
    assert!(layer(StatusCode::CONFLICT).check().is_err());
    assert!(layer(StatusCode::OK).sender(IdempotencyKey::of_anyone()).check().is_err());
}
