//! `ManualTimer`: ends the waits of a handler without waiting.

use std::time::Duration;

use axum::response::Response;
use axum::{Extension, Router};
use pushonce::__private::timer::Manual;
use pushonce::inbox::{Inbox, Signalled};
use pushonce::key::Key;
use pushonce::store::StoreError;
use pushonce_rehearsal::{Fault, Faults};
use serde::Serialize;

use super::push::forward;
use super::{Answer, fail_test};

/// Stands in for the timer of an app with [`timers`](pushonce::IdempotentLayer::timers). Nothing wakes until you call
/// [`advance`](Self::advance), [`signal`](Self::signal) or [`skip`](Self::skip).
///
/// ```
/// use std::time::Duration;
///
/// use axum::{Router, routing::post};
/// use pushonce::{Ack, IdempotentLayer, Lease, Outcome, Store};
/// use pushonce_testing::{ManualTimer, Push};
///
/// async fn remind(lease: Lease) -> pushonce::Result {
///     lease.sleep("trial", Duration::from_secs(3 * 86_400)).await?;
///     Ok(Ack)
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let layer = IdempotentLayer::new("trials", Store::memory()).timers();
/// let app = Router::new().route("/", post(remind).layer(layer));
/// let timer = ManualTimer::new(&app);
///
/// assert_eq!(Push::empty().send(&app).await.outcome, Some(Outcome::Waiting));
/// assert!(timer.advance(Duration::from_secs(2 * 86_400)).await.is_empty());
/// assert_eq!(timer.advance(Duration::from_secs(86_400)).await[0].outcome, Some(Outcome::Ran));
/// # }
/// ```
#[derive(Debug)]
pub struct ManualTimer {
    timers: Manual,
    app: Router,
    faults: Faults,
}

impl ManualTimer {
    /// Call it before the first push, in the test that has built the app.
    pub fn new(app: &Router) -> Self {
        let faults = Faults::default();
        // Builds the layers of the handlers now, instead of for each wake.
        let app = app.clone().layer(Extension(faults.probe())).with_state(());
        Self { app, timers: Manual::of(|_| true), faults }
    }

    /// As [`Push::crash_before`](crate::Push::crash_before), for the next wake that reaches this step.
    pub fn crash_before(&self, step: impl Into<String>) {
        self.faults.add(Fault::CrashBefore(step.into()));
    }

    /// As [`Push::crash_during`](crate::Push::crash_during), for the next wake that runs this step.
    pub fn crash_during(&self, step: impl Into<String>) {
        self.faults.add(Fault::CrashDuring(step.into()));
    }

    /// Lets this much time pass at once, and sends each wake that becomes due in it, including those of later waits and
    /// retries. Returns their responses in order. `Duration::ZERO` runs the events that are deferred.
    ///
    /// It moves the clock of the routes' store, so later sleeps count from the new time. A memory store also lets its keys
    /// expire. `SystemTime::now()` in your handler doesn't move, and neither does the time that signatures are checked by.
    ///
    /// # Panics
    /// If the store fails.
    pub async fn advance(&self, by: Duration) -> Vec<Answer> {
        read_all(Box::pin(self.timers.advance(by, |wake| forward(&self.app, wake))).await).await
    }

    /// Ends the current wait of each event: a sleep, a retry's delay, or a deferral. A wait for a signal times out, unless
    /// its signal has come. Returns the response to each wake, the earliest first. A handler that waits again needs
    /// another call.
    ///
    /// # Panics
    /// If the store fails.
    pub async fn skip(&self) -> Vec<Answer> {
        read_all(Box::pin(self.timers.fire_all(|wake| forward(&self.app, wake))).await).await
    }

    /// Sends a signal, and returns the response to its wake. That is `None` unless the handler of this key waits for it
    /// now. No other wait ends.
    ///
    /// # Panics
    /// If no route has the key's consumer, or the signal is late or invalid.
    pub async fn signal(&self, key: &Key, name: &str, value: &(impl Serialize + ?Sized)) -> Option<Answer> {
        let store = self.timers.store_of(key.consumer());
        let inbox = Inbox::new(store.unwrap_or_else(|| fail_test("the app has no route with timers")));
        let found = Box::pin(inbox.find_addressees(key)).await.unwrap_or_else(|error| fail_test(error));
        match inbox.signal(key, name, value).await {
            Ok(Signalled::Late) => fail_test(format_args!("the signal `{name}` to {key} is late")),
            Ok(_) => {
                let fired = self.timers.fire_due(found.first()?, |wake| forward(&self.app, wake));
                read_all(Box::pin(fired).await).await.pop()
            }
            Err(error) => fail_test(error),
        }
    }
}

pub(super) async fn read_all(fired: Result<Vec<Response>, StoreError>) -> Vec<Answer> {
    let mut answers = Vec::new();
    for response in fired.unwrap_or_else(|error| fail_test(format_args!("the timers can't fire: {error}"))) {
        answers.push(Answer::read(response).await.unwrap_or_else(|error| fail_test(error)));
    }
    answers
}
