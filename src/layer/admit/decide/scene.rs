//! Runs the real layer to produce the records that `tests.rs` passes to `decide`.

use pushonce_core::key::spaces::Space;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::routing::post;
use serde_json::json;
use tokio::sync::Notify;
use tower::ServiceExt as _;

use crate::document::read_key;
use crate::inbox::storage::records;
use crate::inbox::storage::request::StoredRequest;
use crate::key::{IntoKey as _, Key};
use crate::layer::PayloadCheck;
use crate::store::{BoxError, BoxFuture, Clock, Force, Memory, Page, Stored};
use crate::timer::queue::Queue;
use crate::timer::wake::Timer;
use crate::{Ack, DeadLetter, IdempotentLayer, Lease, Store, sender};

pub(super) const TTL: Duration = Duration::from_secs(3600);

/// How a handler ends, after its first step.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum End {
    Succeeds,
    Fails,
    Rejects,
    Sleeps,
    Hangs,
}

/// One action in a test's history. The string is an event's id. Each event has its own payload, but `A2` has that of `A`.
#[derive(Clone, Copy)]
pub(super) enum Act {
    Run(&'static str, End),
    /// Like `Run`, but under a new key rule.
    RunToday(&'static str, End),
    Wait(Duration),
    Reset,
    Cancel,
    Purge,
    Refusing,
    AtMostOnce,
}

#[derive(Debug, Default)]
struct Hands(AtomicU64);

impl Clock for Hands {
    fn wall(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000) + self.monotonic()
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(self.0.load(Ordering::SeqCst))
    }
}

/// A fake queue, which never wakes anything.
#[derive(Debug)]
struct Silent;

impl Queue for Silent {
    fn create<'a>(&'a self, _: &'a Timer, _: Duration) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async { Ok(()) })
    }
}

pub(super) struct Scene {
    clock: Arc<Hands>,
    memory: Arc<Memory>,
    store: Store,
    pub(super) check: PayloadCheck,
    pub(super) is_at_most_once: bool,
    /// The request of `A` as it was last stored.
    pub(super) request: Option<StoredRequest>,
}

pub(super) fn key(is_current: bool) -> Key {
    ("shop", if is_current { "new" } else { "old" }).into_key().unwrap()
}

impl Scene {
    fn on(clock: Arc<Hands>) -> Self {
        let memory = Arc::new(Memory::with_clock(clock.clone()));
        let store = Store::from(memory.clone()).with_clock(clock.clone());
        Self { clock, memory, store, check: PayloadCheck::Off, is_at_most_once: false, request: None }
    }

    pub(super) async fn after(acts: impl IntoIterator<Item = &Act>) -> Self {
        let mut scene = Self::on(Arc::default());
        for act in acts {
            match *act {
                Act::Run(id, end) => scene.run(id, end, false).await,
                Act::RunToday(id, end) => scene.run(id, end, true).await,
                Act::Wait(time) => _ = scene.clock.0.fetch_add(time.as_secs(), Ordering::SeqCst),
                Act::Reset => _ = scene.store.reset(&key(false), Force::No).await.unwrap(),
                Act::Cancel => _ = crate::inbox::Inbox::new(&scene.store).cancel(&key(false)).await.unwrap(),
                Act::Purge => scene.memory.forget(&key(false)),
                Act::Refusing => scene.check = PayloadCheck::Refuse,
                Act::AtMostOnce => scene.is_at_most_once = true,
            }
            scene.clock.0.fetch_add(1, Ordering::SeqCst);
            scene.request = scene.read_request("A").await.or(scene.request);
        }
        scene
    }

    /// Delivers event `id` to an empty store at the current time, and returns its stored request and its key's record.
    pub(super) async fn arrival_of(&self, id: &str) -> (StoredRequest, Stored) {
        let empty = Self { check: self.check, ..Self::on(self.clock.clone()) };
        empty.run(id, End::Hangs, false).await;
        (empty.read_request(id).await.unwrap(), empty.record(false).await.unwrap())
    }

    pub(super) async fn record(&self, is_current: bool) -> Option<Stored> {
        read_key(&self.store, &key(is_current)).await.unwrap()
    }

    async fn read_request(&self, id: &str) -> Option<StoredRequest> {
        let page = self.store.list(&records::filter(Space::Requests), &Page::default()).await.unwrap();
        let mut requests =
            page.found.into_iter().filter_map(|it| Some(records::decode(&self.store, it)?.unwrap().request));
        requests.find(|request| request.is_open() && request.source_message_id.as_deref() == Some(id))
    }

    async fn run(&self, id: &str, end: End, is_today: bool) {
        let hangs = Arc::new(Notify::new());
        let has_hung = hangs.clone();
        let handler = async move |lease: Lease| -> crate::Result {
            lease.run_step("charge", async |_| Ok::<_, String>(())).await?;
            match end {
                End::Succeeds => {}
                End::Fails => return Err("mail is down".into()),
                End::Rejects => return Err(DeadLetter::new("no such article").into()),
                End::Sleeps => lease.sleep("trial", 100 * TTL).await?,
                End::Hangs => {
                    hangs.notify_one();
                    std::future::pending::<()>().await;
                }
            }
            Ok(Ack)
        };
        let layer = IdempotentLayer::without_env("shop", &self.store).sender(sender::header("x-id")).ttl(TTL);
        let layer =
            layer.key(if is_today { "/new" } else { "/old" }).payload_check(self.check).keep_requests();
        let layer =
            if self.is_at_most_once { layer.at_most_once() } else { layer.timers_in(Arc::new(Silent)) };
        let body = json!({ "old": "old", "new": "new", "payload": &id[..1] }).to_string();
        let request = http::Request::post("/").header("x-id", id).body(axum::body::Body::from(body)).unwrap();
        #[expect(clippy::disallowed_methods, reason = "a hanging run must outlive this call")]
        let response = tokio::spawn(Router::new().route("/", post(handler).layer(layer)).oneshot(request));
        tokio::select! {
            _ = response => {}
            () = has_hung.notified() => {}
        }
    }
}
