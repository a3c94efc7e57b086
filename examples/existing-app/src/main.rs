//! pushonce in an app that has its own routers, error type, middleware and server. `docs/existing-app.md` explains it.

mod error;
mod orders;
mod payments;
mod server;
mod services;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use pushonce::{IdempotentLayer, key::path_param};
use pushonce_submit::publish::CloudPubSub;
use tower_http::compression::CompressionLayer;
use tower_http::limit::RequestBodyLimitLayer;
use tower_http::timeout::TimeoutLayer;
use tower_http::trace::TraceLayer;

use self::services::Services;

const BODY_LIMIT: usize = 1024 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();
    let publisher = Arc::new(CloudPubSub::from_env()?);
    let services = Services::new(&variable("SERVICES_URL")?, publisher.clone(), variable("EVENTS_TOPIC")?)?;

    let store = pushonce::store::from_env()?;
    let once = IdempotentLayer::new("orders", &store)
        // An order id is only unique within its tenant.
        .key(path_param("tenant").and("/id"))
        .dead_letters(publisher, variable("DEAD_LETTER_TOPIC")?);
    once.check()?;
    store.ready().await?;

    // The transaction is inside pushonce's layer, so that a key is done only after the commit.
    let database =
        payments::open(&variable("DATABASE_URL").unwrap_or_else(|_| "sqlite::memory:".to_owned())).await?;
    let save = post(payments::save)
        .route_layer(from_fn_with_state(database, payments::in_transaction))
        .layer(IdempotentLayer::new("payments", &store).key("/id"));

    let tenant = Router::new().route("/orders", post(orders::fulfil).layer(once));
    let app = Router::new()
        .route("/healthz", get("ok"))
        .route("/payments", save)
        .nest("/t/{tenant}", tenant)
        .layer(RequestBodyLimitLayer::new(BODY_LIMIT))
        .layer(TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, REQUEST_TIMEOUT))
        .layer(CompressionLayer::new())
        .layer(TraceLayer::new_for_http())
        .with_state(Arc::new(services));
    server::serve(app).await
}

fn variable(name: &str) -> anyhow::Result<String> {
    std::env::var(name).ok().with_context(|| format!("`{name}` is not set"))
}
