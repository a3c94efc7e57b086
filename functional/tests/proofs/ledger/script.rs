//! An event whose handler follows a script, which a deploy can replace between two runs.
//!
//! `findings.md` of the audit explains the notation.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::{Router, routing::post};
use futures_util::future::join_all;
use pushonce::__private::timer::Manual;
use pushonce::error::StepError;
use pushonce::inbox::{Finding, Inbox};
use pushonce::key::IntoKey as _;
use pushonce::store::Memory;
use pushonce::{Ack, IdempotentLayer, Lease, Store};
use pushonce_testing::support::deadline::Deadline;
use pushonce_testing::{Push, TokioClock};
use tower::ServiceExt as _;

const HOUR: Duration = Duration::from_secs(3600);

/// A store on tokio's paused clock, so that no lease or timeout depends on the machine's speed.
pub(super) fn paused_store() -> Store {
    let clock = Arc::new(TokioClock::new());
    Store::new(Memory::with_clock(clock.clone())).with_clock(clock)
}

pub(super) struct Scripted {
    script: Arc<Mutex<String>>,
    app: Router,
    push: Push,
    timers: Manual,
    pub(super) inbox: Inbox,
    pub(super) store: Store,
    is_acked: bool,
}

impl Scripted {
    pub(super) fn new() -> Self {
        Self::with(|layer| layer, Push::empty().id("m"))
    }

    /// The route has two paths, `/` and `/other`.
    pub(super) fn with(options: fn(IdempotentLayer) -> IdempotentLayer, push: Push) -> Self {
        let (script, store) = (Arc::<Mutex<String>>::default(), paused_store());
        let current = script.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            let script = current.lock().unwrap().clone();
            for word in script.split_whitespace() {
                follow(&lease, word).await?;
            }
            Ok(Ack)
        };
        let layer = IdempotentLayer::without_env("shop", &store).strict().timers();
        let app = post(handler).layer(options(layer));
        let app = Router::new().route("/", app.clone()).route("/other", app).with_state(());
        Self {
            script,
            app,
            push,
            timers: Manual::of_unstarted(),
            inbox: Inbox::new(&store),
            store,
            is_acked: false,
        }
    }

    /// Has the sender or the next timer run this script, and returns the outcome.
    pub(super) async fn run(&mut self, script: &str) -> String {
        script.clone_into(&mut self.script.lock().unwrap());
        let send = |request| async { self.app.clone().oneshot(request).await.unwrap() };
        let mut responses = Vec::new();
        if !self.is_acked {
            responses.push(send(self.push.request()).await);
        }
        let deadline = Deadline::until("a timer fires");
        while responses.is_empty() {
            deadline.check();
            let due = self.timers.next_due().await.unwrap().expect("a timer");
            responses = self.timers.advance(due, send).await.unwrap();
        }
        self.is_acked |= responses[0].status().is_success();
        responses[0].headers()["pushonce-outcome"].to_str().unwrap().to_owned()
    }

    /// Has another event run this script, and returns its outcome.
    pub(super) async fn interrupt(&self, push: Push, script: &str) -> String {
        script.clone_into(&mut self.script.lock().unwrap());
        push.send(&self.app).await.outcome.unwrap().to_string()
    }

    /// Lets the sender retry once, and every timer fire.
    pub(super) async fn settle(&self, script: &str) {
        self.interrupt(self.push.clone(), script).await;
        let send = |request| async { self.app.clone().oneshot(request).await.unwrap() };
        self.timers.advance(100 * HOUR, send).await.unwrap();
    }

    pub(super) async fn signal(&self, name: &str) {
        // The audit orders signals by their time, so move the paused clock.
        tokio::time::advance(Duration::from_millis(1)).await;
        self.inbox.signal(&("shop", "m").into_key().unwrap(), name, &()).await.unwrap();
    }

    pub(super) async fn findings(&self) -> Vec<Finding> {
        self.inbox.failures().await.unwrap().findings
    }
}

async fn work(name: &str) -> Result<(), &'static str> {
    tokio::task::yield_now().await;
    if name.ends_with(['!', '~']) { Err("it is down") } else { Ok(()) }
}

async fn step(lease: &Lease, word: &str) -> Result<(), StepError> {
    let name = word.trim_end_matches(['!', '~']);
    let result = lease.run_step(name, |_| work(word)).await;
    if word.ends_with('~') {
        lease.accept_failure(name);
        return Ok(());
    }
    result
}

async fn follow(lease: &Lease, word: &str) -> pushonce::Result<()> {
    match word.split_at(1) {
        ("!", _) => return Err("a bug".into()),
        ("X", _) => std::panic::resume_unwind(Box::new("a crash")),
        ("@", name) => lease.sleep(name, HOUR).await?,
        ("$", name) => drop(lease.wait_for::<()>(name, HOUR).await?),
        ("%", name) => drop(lease.interim_wait::<()>(name, HOUR).await?),
        ("-", name) => lease.allow_skip(name),
        ("#", name) => drop(lease.fallible_step(name, |_| work("!"), |_| true).await?),
        _ => match (word.split_once('?'), word.split_once(':')) {
            (Some((tried, instead)), _) if step(lease, tried).await.is_err() => step(lease, instead).await?,
            (Some(_), _) => {}
            (_, Some((outer, inner))) => lease.run_step(outer, |_| step(lease, inner)).await?,
            _ => join_all(word.split('&').map(|word| step(lease, word)))
                .await
                .into_iter()
                .collect::<Result<(), _>>()?,
        },
    }
    Ok(())
}
