//! A service with its keys in a database, and checks of its answers.

use functional::wait::{self, DEADLINE};
use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::post;
use futures_util::future::join_all;
use http::StatusCode;
use pushonce::{IdempotentLayer, Outcome, store};
use pushonce_testing::Push;

/// The id of a message whose first run fails.
pub(crate) const FAILED: &str = "po-1";

pub(crate) struct Service {
    app: Router,
    runs: Arc<AtomicUsize>,
    fails: Arc<AtomicBool>,
}

impl Service {
    /// Creates the service on the store with this address.
    pub(crate) fn at(url: &str) -> Self {
        Self::on(store::connect(url).unwrap())
    }

    pub(crate) fn on(store: Store) -> Self {
        Self::with(store, || {})
    }

    /// The same, and calls `during` while the handler runs.
    pub(crate) fn with(store: Store, during: impl Fn() + Clone + Send + Sync + 'static) -> Self {
        let (runs, fails) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
        let (counted, fail) = (runs.clone(), fails.clone());
        let handler = post(async move || {
            if fail.swap(false, Ordering::SeqCst) {
                return StatusCode::INTERNAL_SERVER_ERROR;
            }
            counted.fetch_add(1, Ordering::SeqCst);
            during();
            StatusCode::OK
        });
        let layer = IdempotentLayer::new("orders", store);
        Self { app: Router::new().route("/", handler.layer(layer)), runs, fails }
    }

    /// Delivers the message [`FAILED`]. Its handler fails, so its key has a record but is free.
    pub(crate) async fn fails(&self) -> Push {
        let push = Push::empty().id(FAILED);
        self.fails.store(true, Ordering::SeqCst);
        assert_eq!(push.send(&self.app).await.status, 500);
        push
    }

    /// Delivers new messages until ten in a row are refused, because a server changes its sessions one by one.
    pub(crate) async fn is_refused(&self) {
        let mut refused = 0;
        let deadline = Deadline::until("ten pushes in a row are refused");
        while refused < 10 {
            deadline.check();
            let answer = Push::empty().send(&self.app).await;
            refused = if answer.status == 503 { refused + 1 } else { 0 };
        }
    }

    /// Delivers new messages at once during an outage, and checks that none runs.
    pub(crate) async fn refuses(&self, messages: usize) -> Vec<Push> {
        let pushes: Vec<_> = (0..messages).map(|_| Push::empty()).collect();
        let ran = self.runs();
        self.refuses_all(pushes.clone()).await;
        assert_eq!(self.runs(), ran);
        pushes
    }

    /// Checks that each of these messages is answered 503.
    pub(crate) async fn refuses_all(&self, pushes: Vec<Push>) {
        for answer in join_all(pushes.iter().map(|push| push.send(&self.app))).await {
            assert_eq!(answer.status, 503, "{answer:?}");
        }
    }

    /// Delivers these messages until each is acked, and checks that each ran once.
    pub(crate) async fn serves(&self, pushes: Vec<Push>) {
        let ran = self.runs();
        join_all(pushes.iter().map(|push| self.acks(push))).await;
        assert_eq!(self.runs(), ran + pushes.len());
    }

    /// Delivers a message until it is acked, as Pub/Sub does.
    pub(crate) async fn acks(&self, push: &Push) {
        let is_acked = async || push.send(&self.app).await.acked();
        assert!(
            wait::until(DEADLINE, Duration::from_millis(100), is_acked).await,
            "the service does not recover"
        );
    }

    /// Like [`Service::acks`], but each nack must be a 503. Returns their number, and the outcome of the ack.
    pub(crate) async fn acks_after_outage(&self, push: &Push) -> (usize, Outcome) {
        let (began, mut refused) = (Instant::now(), 0);
        loop {
            let answer = push.send(&self.app).await;
            if answer.status.is_success() {
                return (refused, answer.outcome.unwrap());
            }
            assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
            assert!(began.elapsed() < DEADLINE, "still refused after {DEADLINE:?}");
            refused += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(crate) fn runs(&self) -> usize {
        self.runs.load(Ordering::SeqCst)
    }

    /// Checks that the service handles a new message.
    pub(crate) async fn is_well(&self) {
        self.serves(vec![Push::empty()]).await;
    }
}
