//! One handler, whose message says which feature to use. `apps/` has the same in Python and JavaScript.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::routing::post;
use axum::{Json, Router};
use futures_util::future::join_all;
use gcloud_sdk::google::datastore::v1 as pb;
use pb::commit_request::{Mode, TransactionSelector};
use pushonce::guard::lock;
use pushonce::inbox::Inbox;
use pushonce::key::IntoKey as _;
use pushonce::publish::Topic;
use pushonce::sender::{GitHub, IdempotencyKey};
use pushonce::{Ack, DeadLetter, IdempotentLayer, Lease, PubSub, Store};
use pushonce_submit::Submitter;
use pushonce_submit::publish::CloudPubSub;
use serde::Deserialize;
use sqlx::SqlitePool;

const DAY: Duration = Duration::from_secs(86_400);

/// What only the service has, and not a rehearsal.
struct Resources {
    store: Store,
    topic: Topic,
    pool: Option<SqlitePool>,
    project: String,
    /// Gets a byte for each finished handler.
    done: File,
}

static RESOURCES: OnceLock<Resources> = OnceLock::new();

#[derive(Deserialize)]
struct Event {
    id: String,
    work: String,
    size: usize,
}

async fn handle(lease: Lease, Event { id, work, size }: Event) -> pushonce::Result {
    let resources = || RESOURCES.get().ok_or("a rehearsal has no resources");
    let step = |number, bytes| {
        lease.run_step(format!("step-{number}"), async move |_| io::Result::Ok("x".repeat(bytes)))
    };
    match work.as_str() {
        "nothing" => {}
        "fail" | "reject" if fs::exists("fixed")? => {}
        "fail" => return Err("no such template".into()),
        "reject" => return Err(DeadLetter::new("unknown SKU").into()),
        "steps" => {
            for number in 0..size {
                step(number, 20).await?;
            }
        }
        "together" => drop(join_all((0..size).map(|number| step(number, 20))).await),
        "values" => {
            for number in 0..10 {
                step(number, size).await?;
            }
        }
        "batch" | "decline" => {
            let bill = async |item: usize, _| {
                (item % 2 == 1 && work == "batch").then_some(item).ok_or(io::Error::from(ErrorKind::NotFound))
            };
            lease.step_batch("bill", 0..size, |item| *item, 10, bill, |_| true).await?;
        }
        "sleeps" => {
            for number in 0..size {
                lease.sleep(format!("sleep-{number}"), Duration::from_millis(100)).await?;
            }
        }
        "wait" => drop(lease.wait_for::<()>("paid", DAY).await?),
        "signal" => {
            let (target, name) = id.split_once('/').ok_or("expected KEY/NAME")?;
            Inbox::new(&resources()?.store).signal(&("trials", target).into_key()?, name, &()).await?;
        }
        "publish" => drop(lease.publish("announce", &resources()?.topic, &id).await?),
        "commit" => commit(&lease, resources()?).await?,
        "lock" => lock(("locks", id), &resources()?.store).run(async { Ok(()) }).await?,
        _ => return Err("unknown work".into()),
    }
    if let Some(mut done) = RESOURCES.get().map(|resources| &resources.done) {
        done.write_all(b".")?;
    }
    Ok(Ack)
}

async fn commit(lease: &Lease, resources: &Resources) -> pushonce::Result<()> {
    if let Some(pool) = &resources.pool {
        return Ok(pushonce_sql::CommitExt::commit(lease, pool.begin_with("BEGIN IMMEDIATE").await?).await?);
    }
    let request = pb::CommitRequest {
        project_id: resources.project.clone(),
        mode: Mode::Transactional.into(),
        transaction_selector: Some(TransactionSelector::SingleUseTransaction(Default::default())),
        ..Default::default()
    };
    Ok(pushonce_datastore::CommitExt::commit(lease, request).await?)
}

pub fn orders(store: &Store) -> Router {
    let push = || post(async |lease, PubSub(event)| handle(lease, event).await);
    let layer = |consumer| IdempotentLayer::new(consumer, store).key("/id");
    Router::new()
        .route("/orders", push().layer(layer("orders")))
        .route("/trials", push().layer(layer("trials").timers()))
        .route("/jobs", push().layer(layer("jobs").deferred()))
        .route(
            "/accounts",
            push().layer(IdempotentLayer::new("accounts", store).serialize("/id").newest("/size")),
        )
}

pub async fn router() -> pushonce::Result<Router> {
    let (store, url) = (pushonce::store::from_env()?, std::env::var("PUSHONCE_STORE")?);
    let (publisher, topic) = (Arc::new(CloudPubSub::from_env()?), std::env::var("PUSHONCE_TASKS")?);
    RESOURCES
        .set(Resources {
            store: store.clone(),
            topic: Topic::new(publisher.clone(), topic.as_str())?,
            pool: if url.starts_with("sqlite:") { Some(SqlitePool::connect_lazy(&url)?) } else { None },
            project: url.replace("datastore://", ""),
            done: File::options().append(true).open("done")?,
        })
        .map_err(|_| "the service has started twice")?;
    let tasks = pushonce_submit::routes(Submitter::new(&store, publisher, topic)).without_tenants().router();
    let request = || post(async |lease, Json(event)| handle(lease, event).await);
    let caller = IdempotencyKey::of(|_| Some("acme".to_owned()));
    Ok(orders(&store)
        .route(
            "/github",
            request().layer(IdempotentLayer::new("builds", &store).sender(GitHub::secret("secret"))),
        )
        .route("/charges", request().layer(IdempotentLayer::new("charges", &store).sender(caller)))
        .merge(tasks))
}
