//! Simulates a process that dies after the handler's side effect, but before pushonce records it.

use axum_core::body::Body;
use http::{Request, Response};
use tower_service::Service;

use super::push::forward;
use super::timer::read_all;
use super::{Answer, Push, fail_test};
use pushonce::__private::timer::Manual;
use pushonce::Outcome;
use pushonce_core::key::Key;
use pushonce_core::lease::History;
use pushonce_core::store::record::{Record, State};
use pushonce_core::store::{BoxError, StoreError, Stored, chaos::Chaos};

/// As many as a key can have steps.
const MAX_WAKES: usize = 10_000;

/// The result of [`crash_window`]. The first delivery has no response, because its process died.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CrashReport {
    /// The key that the first delivery held.
    pub key: Key,
    /// The response to the second delivery, which came after the lease.
    pub second: Answer,
    /// Whether the second delivery ran the handler too. Always `false` under `at_most_once`.
    pub ran_twice: bool,
    /// What the second run learned about the first. `None` if the second run was not recorded.
    pub history: Option<History>,
}

/// Delivers a push, simulates a crash between the handler's side effect and its record, and delivers it again
/// after the lease.
///
/// No lease can prevent this repeat, so your handler must tolerate it. After this call, check that the side effect
/// happened once, for example by counting the charges.
///
/// ```
/// use std::{collections::HashSet, sync::{Arc, Mutex}};
/// use axum::{Router, extract::State, routing::post};
/// use pushonce::{Ack, IdempotentLayer, Lease, Store};
/// use pushonce_testing::{Chaos, Push, crash_window};
///
/// // A downstream service that ignores a repeat with the same key.
/// type Charges = Arc<Mutex<HashSet<String>>>;
///
/// async fn charge(State(charges): State<Charges>, lease: Lease) -> Ack {
///     charges.lock().unwrap().insert(lease.effect_id("charge"));
///     Ack
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let (charges, chaos) = (Charges::default(), Chaos::new(Store::memory()));
/// let route = post(charge).layer(IdempotentLayer::new("charge", chaos.clone()));
/// let app = Router::new().route("/", route).with_state(charges.clone());
///
/// let report = crash_window(&app, &chaos, Push::empty()).await;
/// assert!(report.ran_twice);
/// assert_eq!(charges.lock().unwrap().len(), 1);
/// # }
/// ```
///
/// # What it simulates
///
/// The guard must use `chaos` as its store. The first delivery runs until its work has succeeded and pushonce
/// is about to record it. Then the task ends, without a record, response, log line or hook. Next, the claim's
/// lease ends at once, on any clock. Then the push is sent [`again`](Push::again).
///
/// On a route with timers, each wait is [skipped](crate::ManualTimer::skip) until the work succeeds, and the timer sends
/// the second delivery.
///
/// A handler that calls `lease.commit(tx)` ends there as by a panic, so its transaction is rolled back.
///
/// This is still one process, so the handler's memory and the tasks that it spawned live on. For a crash at a
/// step, use [`Push::crash_during`].
///
/// # Panics
/// If the first delivery got a response: its handler failed, was skipped (use a new key), or is not guarded by
/// `chaos`. Also if the store under `chaos` fails. Nothing else may use `chaos` at the same time.
pub async fn crash_window<S, R>(service: &S, chaos: &Chaos, push: Push) -> CrashReport
where
    S: Service<Request<Body>, Response = Response<R>, Error: Into<BoxError>> + Clone,
    R: http_body::Body<Error: Into<BoxError>>,
{
    let timers = Manual::of(|store| store.backend::<Chaos>().is_some_and(|own| std::ptr::eq(own, chaos)));
    let (trap, mut has_waited) = (chaos.trap(), false);
    let timers = &timers;
    let wake = || async move {
        read_all(Box::pin(timers.fire_all(|wake| forward(service, wake))).await).await.pop()
    };
    let first = async {
        let mut answer = push.send(service).await;
        for _ in 0..MAX_WAKES {
            if answer.outcome != Some(Outcome::Waiting) {
                break;
            }
            has_waited = true;
            answer = wake().await.unwrap_or(answer);
        }
        answer
    };
    let dying = tokio::select! {
        biased;
        dying = trap => dying.unwrap_or_else(|_| fail_test("another crash was planned on the same store")),
        answer = first => fail_test(format_args!(
            "no crash to simulate: the first delivery returned {} ({}) before its success was recorded in this store",
            answer.status,
            answer.outcome.map_or("no outcome", |outcome| outcome.name()),
        )),
    };
    // The first delivery is dropped by now, because a dead process sends no response.
    let key = dying.key.clone();
    dying.strike();
    let before = record_of(chaos.lapse(&key).await);
    let second = match has_waited {
        true => wake().await.unwrap_or_else(|| fail_test("the event has no timer after the crash")),
        false => push.again().send(service).await,
    };
    let after = record_of(chaos.beneath(&key).await);
    CrashReport { ran_twice: ran_again(&before, &after), history: history_of(&before, &after), key, second }
}

fn record_of(read: Result<Option<Stored>, StoreError>) -> Record {
    match read {
        Ok(Some(stored)) => stored.record,
        Ok(None) => fail_test("the store lost the claim"),
        Err(error) => fail_test(format_args!("the store under chaos failed: {error}")),
    }
}

/// A second run has a higher fencing token. A claim that was released before its handler began doesn't count.
fn ran_again(before: &Record, after: &Record) -> bool {
    after.fence > before.fence && (after.state != State::Released || after.runs > before.runs + 1)
}

/// The second run's history, which a recorded key keeps.
fn history_of(before: &Record, after: &Record) -> Option<History> {
    (after.state == State::Done && after.fence > before.fence).then(|| History::of(after))
}
