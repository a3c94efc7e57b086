//! Which responses are stored under `IdempotencyKey`, and how large ones are replayed.

use axum::Router;
use axum::routing::{MethodRouter, post};
use http::{HeaderValue, StatusCode};
use pushonce::Lease;
use pushonce::layer::Retryable;
use pushonce::sender::IdempotencyKey;
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::log::Log;

use crate::fixture::{Answer, World, app, lines_with, posted, send};

fn api(world: &World, handler: MethodRouter) -> Router {
    app(handler, world.layer().sender(IdempotencyKey::of_anyone()))
}

async fn request(app: &Router) -> Answer {
    let mut request = posted("{}");
    request.headers_mut().insert("idempotency-key", HeaderValue::from_static("k"));
    send(app, request).await
}

#[tokio::test]
async fn a_body_is_replayed_up_to_a_mebibyte_and_marked_as_omitted_beyond() {
    for (byte, length) in [(b'"', 0), (b'"', 24_151), (0xff, 25_608), (0xff, 1 << 20), (b'x', (1 << 20) + 1)]
    {
        let app = api(&World::new(), post(async move || (StatusCode::CREATED, vec![byte; length])));
        let (first, again) = (request(&app).await, request(&app).await);
        assert_eq!((first.body.len(), again.result()), (length, (201, "duplicate")));
        let is_omitted = again.headers.contains_key("pushonce-body-omitted");
        assert_eq!((again.body == first.body, is_omitted), (length <= 1 << 20, length > 1 << 20), "{length}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_cannot_be_read_now_is_503() {
    let world = World::new();
    let app = api(&world, post(async || vec![1; 100_000]));
    request(&app).await;
    world.chaos.always(On::Read, Fault::Fail);
    assert_eq!(request(&app).await.result(), (503, "unavailable"));
    world.chaos.heal();
    assert_eq!(request(&app).await.body.len(), 100_000);
}

#[tokio::test]
async fn a_server_error_is_stored_unless_a_step_failed_or_it_is_retryable() {
    const ERROR: StatusCode = StatusCode::INTERNAL_SERVER_ERROR;
    let step = async |lease: Lease| {
        lease.run_step("charge", async |_| Err::<(), _>("down")).await.map_err(|_| ERROR)
    };
    for (handler, outcome, warnings) in [
        (post(step), "failed", 0),
        (post(async || (ERROR, Retryable, ())), "failed", 0),
        (post(async || ERROR), "duplicate", 1),
    ] {
        let (app, (log, _guard)) = (api(&World::new(), handler), Log::capture());
        request(&app).await;
        assert_eq!(request(&app).await.result(), (500, outcome));
        assert_eq!(lines_with(&log, "a server error is stored").len(), warnings);
    }
}
