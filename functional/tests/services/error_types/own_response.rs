//! An `AppError` that builds its own response, so that the layer never sees its cause.

use std::sync::atomic::{AtomicU32, Ordering};

use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use axum::{Router, body::Body, routing::post};
use http::{Request, StatusCode};
use pushonce::layer::Retryable;
use pushonce::sender::IdempotencyKey;
use pushonce::{IdempotentLayer, Lease, Store};
use tower::ServiceExt as _;

use super::time_out;

pub(super) struct AppError(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for AppError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for AppError {
    fn into_response(self) -> Response {
        (StatusCode::INTERNAL_SERVER_ERROR, self.0.to_string()).into_response()
    }
}

/// A downstream service whose first call fails.
struct Flaky(AtomicU32);

impl Flaky {
    const fn new() -> Self {
        Self(AtomicU32::new(0))
    }

    async fn call(&self) -> anyhow::Result<u32> {
        Ok(if self.0.fetch_add(1, Ordering::SeqCst) == 0 { time_out()? } else { 7 })
    }

    fn calls(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }
}

/// The statuses of three requests with one `Idempotency-Key`.
async fn statuses<T: 'static>(handler: impl Handler<T, ()>) -> [u16; 3] {
    let layer = IdempotentLayer::new("own-response", Store::memory()).sender(IdempotencyKey::of_anyone());
    let app = Router::new().route("/", post(handler).layer(layer));
    let send = async || {
        let request = Request::post("/").header("idempotency-key", "k").body(Body::empty()).unwrap();
        app.clone().oneshot(request).await.unwrap().status().as_u16()
    };
    [send().await, send().await, send().await]
}

#[tokio::test]
async fn a_500_after_a_failed_step_is_not_replayed() {
    static BANK: Flaky = Flaky::new();
    async fn pay(lease: Lease) -> Result<StatusCode, AppError> {
        lease.run_step("charge", |_| BANK.call()).await?;
        Ok(StatusCode::CREATED)
    }
    assert_eq!((statuses(pay).await, BANK.calls()), ([500, 201, 201], 2));
}

#[tokio::test]
async fn a_500_outside_of_steps_is_replayed_unless_it_is_retryable() {
    static BANKS: [Flaky; 2] = [Flaky::new(), Flaky::new()];
    async fn pay(bank: &Flaky) -> Result<StatusCode, AppError> {
        bank.call().await?;
        Ok(StatusCode::CREATED)
    }
    assert_eq!((statuses(|| pay(&BANKS[0])).await, BANKS[0].calls()), ([500; 3], 1));
    let retryable = async || pay(&BANKS[1]).await.map_err(|error| (Retryable, error));
    assert_eq!((statuses(retryable).await, BANKS[1].calls()), ([500, 201, 201], 2));
}

#[tokio::test]
async fn a_retry_takes_the_branch_of_a_recorded_failure() {
    static WAREHOUSE: Flaky = Flaky::new();
    static MAIL: Flaky = Flaky::new();
    async fn fulfil(lease: Lease) -> Result<StatusCode, AppError> {
        if lease
            .fallible_step("ship", |_| WAREHOUSE.call(), |error| error.is::<std::io::Error>())
            .await?
            .is_ok()
        {
            return Ok(StatusCode::CREATED);
        }
        lease.run_step("apologize", |_| MAIL.call()).await?;
        Ok(StatusCode::GONE)
    }
    assert_eq!((statuses(fulfil).await, WAREHOUSE.calls(), MAIL.calls()), ([500, 410, 410], 1, 2));
}
