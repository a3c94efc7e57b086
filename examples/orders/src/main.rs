//! The service to deploy: sends each order to a supplier once, however often Pub/Sub delivers it.
//!
//! `PUSHONCE_STORE` says where the keys are kept, and `SUPPLIER_URL` where the orders go. `docs/configuration.md` has
//! the other variables.

use axum::{Router, extract::State, routing::post};
use pushonce::key::{attribute, json_pointer};
use pushonce::{Ack, Delivery, IdempotentLayer, Lease};
use reqwest::{Client, Url};

#[tokio::main]
async fn main() -> pushonce::Result<()> {
    pushonce::telemetry::init()?;
    let supplier = match std::env::var("SUPPLIER_URL").unwrap_or_default().trim() {
        "" => None,
        url => Some(Url::parse(url).map_err(|error| format!("`SUPPLIER_URL` is not a URL: {error}"))?),
    };
    let store = pushonce::store::from_env()?;
    let once = |consumer| IdempotentLayer::new(consumer, store.clone());
    once("orders").check()?;
    let order = || attribute("po_id").or(json_pointer("/po_id"));

    let app = Router::new()
        .route("/", post(send).layer(once("messages")))
        .route("/orders", post(send).layer(once("orders").key(order())))
        // The updates of one order run one at a time.
        .route("/status", post(send).layer(once("status").serialize(order())))
        .with_state((Client::new(), supplier));
    store.ready().await?;
    pushonce::serve(app).await?;
    Ok(())
}

async fn send(
    State((client, supplier)): State<(Client, Option<Url>)>,
    lease: Lease,
    order: Delivery,
) -> pushonce::Result {
    // The same id on every run of this order, so that the supplier can drop a repeat.
    let id = lease.effect_id("supply");
    let Some(supplier) = supplier else {
        tracing::info!(key = %lease.key(), id, "`SUPPLIER_URL` is not set, so nothing is sent");
        return Ok(Ack);
    };
    let request = client
        .post(supplier)
        .header("idempotency-key", id)
        // A supplier that keeps the highest fence can refuse a holder that was replaced.
        .header("pushonce-fence", lease.fence())
        .header("pushonce-history", format!("{:?}", lease.history()))
        .body(order.data()?);
    // An error's text has the URL, which may hold a password.
    request.send().await.and_then(|answer| answer.error_for_status()).map_err(reqwest::Error::without_url)?;
    Ok(Ack)
}
