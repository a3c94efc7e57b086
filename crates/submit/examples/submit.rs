//! Submits tasks over HTTP, and runs their worker in the same process.
//!
//! ```sh
//! curl -i localhost:8080/tasks/mail -H 'Idempotency-Key: mail-1' -d '{"input": {"to": "ada"}}'
//! ```
//!
//! A task takes half a second, or as long as its input says: `{"work_ms": 3000}`. A task of the type `flaky` fails once
//! before it succeeds, and one of the type `poison` goes to the dead letters. To publish to Pub/Sub, use `CloudPubSub` in
//! place of `InProcess`, and push subscriptions for `/push` and `/dead-letters`.

use std::sync::Arc;
use std::time::Duration;

use axum::{Router, routing::post};
use pushonce::{Ack, DeadLetter, Delivery, History, IdempotentLayer, Lease};
use pushonce_submit::{Submitter, dead_letter, publish::InProcess, routes};
use serde_json::Value;

const TASKS: &str = "projects/local/topics/tasks";
const DEAD_LETTERS: &str = "projects/local/topics/dead-letters";

#[tokio::main]
async fn main() -> pushonce::Result<()> {
    pushonce::telemetry::init()?;
    let store = pushonce::store::from_env()?;
    let publisher = InProcess::unconnected().path("/push").topic(DEAD_LETTERS, "/dead-letters");
    let submitter = Submitter::new(&store, Arc::new(publisher.clone()), TASKS).checked()?;
    let once = IdempotentLayer::new("worker", &store)
        .follow(submitter.tasks())
        .dead_letters(Arc::new(publisher.clone()), DEAD_LETTERS);
    let dead_letters = dead_letter::receiver(&store).follow(submitter.tasks());

    let app = Router::new()
        .route("/push", post(work).layer(once))
        .nest("/dead-letters", dead_letters.router())
        .merge(routes(submitter).without_tenants().router());
    publisher.connect(app.clone());
    pushonce::serve(app).await?;
    Ok(())
}

async fn work(lease: Lease, task: Delivery) -> pushonce::Result {
    let input: Value = serde_json::from_slice(&task.data()?)?;
    tokio::time::sleep(Duration::from_millis(input["work_ms"].as_u64().unwrap_or(500))).await;
    match task.attribute("task-type") {
        Some("flaky") if lease.history() == History::Fresh => Err("the first run fails".into()),
        Some("poison") => Err(DeadLetter::new("this type never succeeds").into()),
        _ => Ok(Ack),
    }
}
