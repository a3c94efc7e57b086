//! `pushonce console --demo`: a sample shop that runs a night of webhooks and orders, with a few bugs, into a temporary
//! store. Then its bugs are fixed, so that a replay succeeds.

use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use bytes::Bytes;
use futures_util::future::join_all;
use http::Request;
use pushonce::__private::Signing;
use pushonce::sender::{GitHub, Sender, Stripe};
use pushonce::store::{Clock, SystemClock};
use pushonce::{Ack, DeadLetter, Delivery, IdempotentLayer, Lease, Store};
use pushonce_core::random;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tower_service::Service as _;

use crate::BoxError;

const SECRET: &str = "whsec_demo";
const HISTORY_MINUTES: u64 = 9 * 60;
const TICK_MINUTES: usize = 3;

/// Deletes its store when it is dropped.
pub(super) struct Demo {
    folder: PathBuf,
    pub(super) store_url: String,
    pub(super) service_url: String,
}

/// Runs this many minutes behind, so that the runs are spread over the night.
#[derive(Debug, Default)]
struct PastClock(AtomicU64);

impl Clock for PastClock {
    fn wall(&self) -> SystemTime {
        SystemTime::now() - Duration::from_secs(60 * self.0.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        SystemClock.monotonic()
    }
}

impl Demo {
    pub(super) async fn start() -> Result<Self, BoxError> {
        writeln!(io::stderr(), "Running a night of sample traffic...")?;
        let folder = std::env::temp_dir().join(format!("pushonce-demo-{}", random::id()));
        std::fs::create_dir(&folder)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let store_url = format!("sqlite://{}/keys.db", folder.display());
        let demo = Self { folder, store_url, service_url: format!("http://{}", listener.local_addr()?) };
        let clock = Arc::new(PastClock::default());
        let store = pushonce::store::connect(&demo.store_url)?.with_clock(clock.clone());
        store.ready().await?;
        let app = shop(&store);
        for minutes_ago in (1..=HISTORY_MINUTES).rev().step_by(TICK_MINUTES) {
            clock.0.store(minutes_ago, Ordering::Relaxed);
            let requests = traffic(minutes_ago, clock.wall())?;
            join_all(requests.into_iter().map(|request| app.clone().call(request))).await;
            if minutes_ago <= 60 {
                store.flush_activity().await;
            }
        }
        clock.0.store(0, Ordering::Relaxed);
        drop(tokio::spawn(axum::serve(listener, app).into_future()));
        Ok(demo)
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

fn shop(store: &Store) -> Router {
    let layer = |consumer| IdempotentLayer::without_env(consumer, store);
    let payments = layer("payments").sender(Stripe::secret(SECRET)).keep_requests();
    let orders = layer("orders")
        .key(pushonce::key::json_pointer("/shop").and(pushonce::key::json_pointer("/id")))
        .max_failures(3);
    let sms = layer("sms").key(pushonce::key::json_pointer("/id")).at_most_once();
    let limit = Duration::from_millis(500);
    let deploys =
        layer("deploys").sender(GitHub::secret(SECRET)).keep_requests().time_limit(limit).lease(2 * limit);
    Router::new()
        .route("/stripe", post(record_payment).layer(payments))
        .route("/orders", post(fulfil).layer(orders))
        .route("/github", post(deploy).layer(deploys))
        .route("/sms", post(send_sms).layer(sms))
}

/// The bug that this event meets, unless it is replayed.
fn bug(event: &Delivery) -> Option<String> {
    event.json::<Value>().ok()?["bug"].as_str().filter(|_| !event.is_replay()).map(str::to_owned)
}

async fn record_payment(lease: Lease, event: Delivery) -> pushonce::Result {
    lease.run_step("book-payment", async |_| Ok::<_, BoxError>(())).await?;
    lease.run_step("send-receipt", async |_| bug(&event).map_or(Ok(()), Err)).await?;
    Ok(Ack)
}

async fn fulfil(lease: Lease, order: Delivery) -> pushonce::Result {
    let bug = bug(&order);
    if let Some(reason) = bug.as_ref().filter(|bug| bug.starts_with("unknown SKU")) {
        return Err(DeadLetter::new(reason).into());
    }
    lease.run_step("reserve-stock", async |_| Ok::<_, BoxError>(())).await?;
    lease.run_step("charge", async |_| Ok::<_, BoxError>(())).await?;
    lease.run_step("create-label", async |_| bug.map_or(Ok(()), Err)).await?;
    Ok(Ack)
}

async fn deploy(lease: Lease, event: Delivery) -> pushonce::Result {
    let build = async |_| {
        if bug(&event).is_some() {
            std::future::pending::<()>().await;
        }
        Ok::<_, BoxError>(())
    };
    lease.run_step("build-image", build).await?;
    Ok(Ack)
}

async fn send_sms(message: Delivery) -> pushonce::Result {
    bug(&message).map_or(Ok(Ack), |bug| Err(BoxError::from(bug).into()))
}

/// The requests of one tick, including retries of earlier ones that failed.
fn traffic(minutes_ago: u64, now: SystemTime) -> Result<Vec<Request<Body>>, BoxError> {
    let mut requests = Vec::new();
    for sent in
        [0, 15, 60].map(|delay| minutes_ago + delay).into_iter().filter(|sent| *sent <= HISTORY_MINUTES)
    {
        for index in 0..=(sent * 7 + sent / 11) % 4 {
            let id = format!("evt_{}", &pushonce_core::key::spaces::hash(&format!("{sent}-{index}"))[..16]);
            let bug = (sent < 170).then(|| {
                format!("template `receipt-eur` is missing for invoice in_{}", 9000 - sent * 4 + index)
            });
            if bug.is_none() && sent != minutes_ago {
                continue;
            }
            requests.push(request(
                "/stripe",
                &json!({ "id": id, "bug": bug }),
                Some((&Stripe::secret(SECRET), &id)),
                now,
            )?);
        }
        let bug = match sent {
            300..390 => Some("the carrier returned 503 Service Unavailable".to_owned()),
            _ => (sent % 69 == 0).then(|| format!("unknown SKU TEA-{sent}")),
        };
        if bug.is_none() && sent != minutes_ago {
            continue;
        }
        let shop = ["acme", "globex", "initech"][(sent / 3 % 3) as usize];
        requests.push(request(
            "/orders",
            &json!({ "shop": shop, "id": format!("po-{}", 5000 - sent / 3), "bug": bug }),
            None,
            now,
        )?);
    }
    if minutes_ago.is_multiple_of(18) {
        let bug = (410..460).contains(&minutes_ago).then_some("the SMS gateway closed the connection");
        requests.push(request(
            "/sms",
            &json!({ "id": format!("sms-{minutes_ago}"), "bug": bug }),
            None,
            now,
        )?);
    }
    if minutes_ago.is_multiple_of(45) {
        let event = json!({ "bug": matches!(minutes_ago, 225 | 270).then_some("hang") });
        requests.push(request(
            "/github",
            &event,
            Some((&GitHub::secret(SECRET), &random::id().to_string())),
            now,
        )?);
    }
    Ok(requests)
}

fn request(
    path: &str,
    event: &Value,
    signer: Option<(&dyn Sender, &str)>,
    now: SystemTime,
) -> Result<Request<Body>, BoxError> {
    let trace = format!("00-{}-00f067aa0ba902b7-01", random::id());
    let request = Request::post(path).header("content-type", "application/json").header("traceparent", trace);
    let (mut head, body) = request.body(Bytes::from(event.to_string()))?.into_parts();
    if let Some((sender, id)) = signer {
        sender.sign(&mut Signing { head: &mut head, body: &body, now, id, time: None, secret: None })?;
    }
    Ok(Request::from_parts(head, body.into()))
}
