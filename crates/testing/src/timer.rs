//! `ManualTimer`: skips the waits of a handler.

use axum::Router;
use axum::response::Response;
use pushonce::__private::timer::Manual;
use pushonce::Key;
use pushonce::inbox::Inbox;
use pushonce::signal::Signalled;
use pushonce::store::StoreError;
use serde::Serialize;

use super::{Answer, fail_test};

/// Stands in for the timer of an app with [`timers`](pushonce::IdempotentLayer::timers). Nothing wakes until you call
/// [`skip`](Self::skip), and no clock moves.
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
/// assert_eq!(timer.skip().await[0].outcome, Some(Outcome::Ran));
/// # }
/// ```
#[derive(Debug)]
pub struct ManualTimer(Manual);

impl ManualTimer {
    /// Call it before the first push, in the test that has built the app.
    pub fn new(app: &Router) -> Self {
        Self(Manual::new(app))
    }

    /// Ends the current wait of each event: a sleep, a retry's delay, or a deferral. A wait for a signal times out, unless
    /// its signal has come. Returns the response to each wake, the earliest first. A handler that waits again needs
    /// another call.
    ///
    /// # Panics
    /// If the store fails.
    pub async fn skip(&self) -> Vec<Answer> {
        read_all(Box::pin(self.0.fire_all()).await).await
    }

    /// Sends a signal, and returns the response to its wake. That is `None` unless the handler of this key waits for it
    /// now. No other wait ends.
    ///
    /// # Panics
    /// If no route has the key's consumer, or the signal is late or invalid.
    pub async fn signal(&self, key: &Key, name: &str, value: &(impl Serialize + ?Sized)) -> Option<Answer> {
        let store = self.0.store_of(key.consumer());
        let inbox = Inbox::new(store.unwrap_or_else(|| fail_test("the app has no route with timers")));
        let found = Box::pin(inbox.find_addressees(key)).await.unwrap_or_else(|error| fail_test(error));
        match inbox.signal(key, name, value).await {
            Ok(Signalled::Late) => fail_test(format_args!("the signal `{name}` to {key} is late")),
            Ok(_) => read_all(Box::pin(self.0.fire_due(found.first()?)).await).await.pop(),
            Err(error) => fail_test(error),
        }
    }
}

async fn read_all(fired: Result<Vec<Response>, StoreError>) -> Vec<Answer> {
    let mut answers = Vec::new();
    for response in
        fired.unwrap_or_else(|error| fail_test(format_args!("the timers are not listed: {error}")))
    {
        answers.push(Answer::read(response).await.unwrap_or_else(|error| fail_test(error)));
    }
    answers
}
