//! Charges each order once.

use std::sync::Arc;

use axum::{Router, extract::State, routing::post};
use pushonce::{Ack, DeadLetter, IdempotentLayer, Lease, PubSub, Store};
use serde::Deserialize;

#[derive(Deserialize)]
struct Order {
    id: String,
    cents: Option<i64>,
}

/// Calls your payment provider, with an idempotency key. The test passes a fake.
type Pay = Arc<dyn Fn(&Order, String) -> std::io::Result<()> + Send + Sync>;

async fn charge(State(pay): State<Pay>, lease: Lease, PubSub(order): PubSub<Order>) -> pushonce::Result {
    // No retry can fix this order, and its retries would slow the whole subscription.
    if order.cents.is_some_and(|cents| cents <= 0) {
        return Err(DeadLetter::new("the amount is not positive").into());
    }
    // This id is the same if the order runs again, so the provider can drop the repeat.
    pay(&order, lease.effect_id("charge"))?;
    Ok(Ack)
}

fn app(store: impl Into<Store>, pay: Pay) -> pushonce::Result<Router> {
    // 24 failures outlast an outage of an hour. Keep them below `max_delivery_attempts` in terraform/main.tf, so that
    // pushonce gives up before Pub/Sub does, and `pushonce replay` can run the order after a fix.
    let once = IdempotentLayer::new("%name%", store).key("/id");
    once.check()?;
    Ok(Router::new().route("/", post(charge).layer(once)).with_state(pay))
}

#[tokio::main]
async fn main() -> pushonce::Result<()> {
    pushonce::telemetry::init()?;
    let store = pushonce::store::from_env()?;
    // A wrong password or a missing permission fails startup here.
    store.ready().await?;
    let pay: Pay = Arc::new(|order, id| {
        tracing::info!(order = order.id, id, "charging");
        Ok(())
    });
    pushonce::serve(app(store, pay)?).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pushonce_testing::{Effects, Push, rehearse};

    /// Plays a duplicate, crashes and a failing provider against the handler, and fails if an effect is extra or missing.
    #[tokio::test]
    async fn an_order_is_charged_once() {
        let order = Push::json(&serde_json::json!({ "id": "po-1" }));
        let with_fakes = async |effects: Effects| {
            let pay: Pay = Arc::new(move |order, id| {
                effects.may_fail(std::io::Error::other("the provider is down"))?;
                effects.record_once(id, format!("charge {}", order.id));
                Ok(())
            });
            app(Store::memory(), pay).unwrap()
        };
        assert_eq!(rehearse(order, with_fakes).await.effects, ["charge po-1"]);
    }
}
