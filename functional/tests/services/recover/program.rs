//! The subjects written in Rust. Each is this test program, started again with a role in its environment.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use functional::process::{listen, rerun};
use http::Request;
use pushonce::{Ack, Delivery, Failure, IdempotentLayer, Lease};
use pushonce_core::execution::DEFAULT_LEASE;
use pushonce_sql::{CommitExt as _, Sql};
use rustix::process::{Signal, set_parent_process_death_signal};
use sqlx::PgPool;
use tokio::process::Command;

use crate::recover::by_hand::{self, BoxError, Charge};
use crate::recover::client;
use crate::recover::subject::{GROUP, Subject};

/// The test that becomes the subject if the environment names a role.
const TEST: &str = "recover::recovery::a_killed_holder_costs_seconds_and_two_attempts_at_most";
const ROLE: &str = "PUSHONCE_TEST_RECOVER_ROLE";
/// The consumer of the layers.
pub(crate) const CONSUMER: &str = "charge";

/// The command that starts this program as a subject.
pub(crate) fn command(subject: Subject) -> Command {
    let mut command = rerun(TEST);
    command.env(ROLE, subject.name());
    command
}

/// Runs the subject that the environment names, until it is killed. Returns `false` if it names none.
pub(crate) async fn played() -> bool {
    let Ok(role) = std::env::var(ROLE) else { return false };
    // The process has its own group, so an interrupt of the tests would not reach it.
    set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
    serve(&role).await.unwrap();
    true
}

async fn serve(role: &str) -> Result<(), BoxError> {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let pool = PgPool::connect_lazy(&variable("DATABASE_URL"))?;
    let supplier = Supplier(Arc::from(variable("SUPPLIER_URL")));
    let lease = variable("LEASE_MS").parse().map_or(DEFAULT_LEASE, Duration::from_millis);
    let listener = listen().await;
    // The process leads its group, so both have the same id.
    println!("{GROUP}{}", std::process::id());

    if role == Subject::ByHand.name() {
        let charge: Charge = Arc::new(move |_| {
            let supplier = supplier.clone();
            Box::pin(async move { supplier.charge(None).await })
        });
        return Ok(axum::serve(listener, by_hand::router(pool, charge)).await?);
    }
    let keys = Arc::new(Sql::new(pool.clone()));
    let wait = Duration::from_millis(variable("WAIT_MS").parse()?);
    let layer = IdempotentLayer::new(CONSUMER, keys.clone()).lease(lease).wait(wait);
    let route = if role == Subject::OneTransaction.name() {
        post(move |lease, delivery| together(pool, supplier, lease, delivery))
    } else {
        post(move |lease: Lease| async move {
            supplier.charge(Some(lease.effect_id("charge"))).await.map(|()| Ack).map_err(Failure::from)
        })
    };
    let serving = pushonce::serve(Router::new().route("/", route.layer(layer))).listener(listener);
    Ok(serving.until(std::future::pending()).await?)
}

/// The effect is a row that is committed together with the key.
async fn together(
    pool: PgPool,
    supplier: Supplier,
    lease: Lease,
    delivery: Delivery,
) -> Result<Ack, Failure> {
    supplier.post("/look-up", None).await?;
    let mut tx = pool.begin().await?;
    sqlx::query("INSERT INTO charges VALUES ($1)").bind(delivery.message_id()).execute(&mut *tx).await?;
    // At the point where the others have made their effect, this one is inside its transaction.
    supplier.post("/charge", None).await?;
    lease.commit(tx).await?;
    Ok(Ack)
}

/// The outside service. The work first looks something up there, then makes a charge.
#[derive(Clone)]
struct Supplier(Arc<str>);

impl Supplier {
    async fn charge(&self, effect_id: Option<String>) -> Result<(), BoxError> {
        self.post("/look-up", None).await?;
        self.post("/charge", effect_id).await
    }

    async fn post(&self, path: &str, effect_id: Option<String>) -> Result<(), BoxError> {
        let at = self.0.strip_prefix("http://").unwrap_or(&self.0).parse()?;
        let mut request = Request::post(path);
        if let Some(id) = effect_id {
            request = request.header("idempotency-key", id);
        }
        let status = client::send(at, request.body(Bytes::new())?).await?.status();
        if status.is_success() { Ok(()) } else { Err(format!("the supplier answered {status}").into()) }
    }
}
