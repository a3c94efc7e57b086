//! `payload_check`: duplicates with other data.

use pushonce::key::attribute;
use pushonce::layer::PayloadCheck;
use serde_json::{Value, json};
use tracing::Level;

use crate::fixture::{Runs, World, app, assert_outcome, message, with_data};
use pushonce_testing::support::log::Log;

fn order(id: &str, data: &str) -> Value {
    let mut message = with_data(id, data);
    message["attributes"] = json!({ "po": "1", "sent": id });
    message
}

#[tokio::test]
async fn another_payload_under_a_business_key_is_a_conflict() {
    for (check, status) in [(PayloadCheck::Alert, 204), (PayloadCheck::Refuse, 409)] {
        let (world, runs) = (World::new(), Runs::default());
        let app = app(runs.answering(&[200]), world.layer().key(attribute("po")).payload_check(check));
        assert_eq!(message(&app, &order("m-1", "a")).await.result(), (200, "ran"));
        // Attributes are not the payload.
        assert_eq!(message(&app, &order("m-2", "a")).await.result(), (204, "duplicate"));
        let receipt = async || world.record(("orders", "1")).await.unwrap().receipt;
        let (before, (log, _guard)) = (receipt().await, Log::capture());
        assert_eq!(message(&app, &order("m-3", "b")).await.result(), (status, "conflict"));
        assert_outcome(&log, "conflict", Level::ERROR);
        assert_eq!((runs.count(), receipt().await), (1, before));
    }
}

#[tokio::test]
async fn another_payload_under_a_message_id_is_nacked() {
    for check in [PayloadCheck::Alert, PayloadCheck::Refuse] {
        let (world, runs) = (World::new(), Runs::default());
        let app = app(runs.answering(&[200]), world.layer().payload_check(check));
        assert_eq!(message(&app, &order("m", "a")).await.result(), (200, "ran"));
        assert_eq!(message(&app, &order("m", "a")).await.result(), (204, "duplicate"));
        assert_eq!(message(&app, &order("m", "b")).await.result(), (500, "conflict"));
        assert_eq!(runs.count(), 1);
    }
}

#[tokio::test]
async fn a_record_without_a_digest_matches_any_payload() {
    let (world, runs) = (World::new(), Runs::default());
    let before = app(runs.answering(&[200]), world.layer());
    assert_eq!(message(&before, &order("m", "a")).await.result(), (200, "ran"));
    let after = app(runs.answering(&[200]), world.layer().payload_check(PayloadCheck::Refuse));
    assert_eq!(message(&after, &order("m", "b")).await.result(), (204, "duplicate"));
}

#[tokio::test]
async fn a_claim_after_a_release_replaces_the_digest() {
    let (world, runs) = (World::new(), Runs::default());
    let app = app(runs.answering(&[500, 200]), world.layer().payload_check(PayloadCheck::Alert));
    assert_eq!(message(&app, &order("m", "a")).await.result(), (500, "failed"));
    assert_eq!(message(&app, &order("m", "b")).await.result(), (200, "ran"));
    assert_eq!(message(&app, &order("m", "b")).await.result(), (204, "duplicate"));
    assert_eq!(message(&app, &order("m", "a")).await.result(), (500, "conflict"));
}

#[tokio::test]
async fn data_that_cannot_be_decoded_is_refused_before_the_claim() {
    let (world, runs) = (World::new(), Runs::default());
    let app = app(runs.answering(&[200]), world.layer().payload_check(PayloadCheck::Alert));
    let answer = message(&app, &json!({ "messageId": "m", "data": "!!" })).await;
    assert_eq!(answer.result(), (400, "refused"));
    assert_eq!((runs.count(), world.memory.len(), world.failures().await.len()), (0, 1, 1));
}

#[tokio::test]
async fn another_payload_does_not_inherit_steps() {
    for (check, status) in [(PayloadCheck::Alert, 204), (PayloadCheck::Refuse, 409)] {
        let runs = Runs::default();
        let handler = axum::routing::post(async move |lease| {
            let ack = crate::fixture::two_steps(lease).await;
            if runs.add() == 0 { Err("later".into()) } else { ack }
        });
        let app = app(handler, World::new().layer().key(attribute("po")).payload_check(check));
        assert_eq!(message(&app, &order("m-1", "100")).await.result(), (500, "failed"));
        assert_eq!(message(&app, &order("m-2", "99900")).await.result(), (status, "conflict"));
        assert_eq!(message(&app, &order("m-1", "100")).await.result(), (200, "ran"));
    }
}
