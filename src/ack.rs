//! `Ack` and `Failure`: what a handler returns.

use std::fmt;
use std::sync::Arc;

use axum_core::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use serde_json::Value;

use pushonce_core::__private::Handled;
use pushonce_core::chain::chain;
use pushonce_core::lease::{Cause, WorkError};
use pushonce_core::outcome::{HEADER, outcome_of};
use pushonce_core::store::BoxError;

/// A handler's success: 200, with no body. Write `Ok(Ack)`, or `Ok(Ack::with(value))` to leave a result.
///
/// ```
/// use pushonce::Ack;
///
/// async fn charge() -> pushonce::Result {
///     Ok(Ack::with("receipt-7"))
/// }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ack {
    result: Option<Result<Value, String>>,
}

/// A success without a result.
#[expect(non_upper_case_globals, reason = "it reads like a unit struct")]
pub const Ack: Ack = Ack { result: None };

impl Ack {
    /// Keeps a small result with the key, such as a receipt's number. A duplicate inside your own code gets it, a
    /// submitted task shows it, and `pushonce show --values` prints it.
    ///
    /// It is limited to 32 KiB as JSON. If it is larger or can't be serialized, the key is done without a result, and an
    /// error is logged. After `lease.commit(tx)` it is too late: call
    /// [`Lease::set_result`](crate::Lease::set_result) before that.
    pub fn with(result: impl Serialize) -> Self {
        Self { result: Some(serde_json::to_value(result).map_err(|error| error.to_string())) }
    }
}

impl IntoResponse for Ack {
    fn into_response(self) -> Response {
        Handled::note();
        let mut response = StatusCode::OK.into_response();
        match self.result {
            None => {}
            Some(Ok(result)) => drop(response.extensions_mut().insert(HandlerResult(result))),
            Some(Err(error)) => {
                tracing::error!(
                    target: "pushonce::pubsub::failure",
                    error,
                    "the value of `Ack::with` can't be written as JSON, so the key has no result"
                );
            }
        }
        response
    }
}

/// The result of an [`Ack`], for the layer.
#[derive(Debug, Clone)]
pub(crate) struct HandlerResult(pub(crate) Value);

/// The body of a failure. The error may hold a secret, so only the log has it.
pub(crate) const HANDLER_FAILED: &str = "the handler failed; the log says why\n";

/// A handler's failure. `?` turns any error into a `Failure`. It does not implement `Error` itself.
///
/// The response is 500, or the status that [`outcome_of`] finds in the error's chain. For example, a handler that ends in
/// `mutex(..).run(..).await?` returns 503 while another run holds the key. The layer logs the error with all its
/// sources, and passes it to the hooks. The response never contains it.
///
/// A `main` that returns one prints its text: see [`Result`](crate::Result).
///
/// ```
/// use pushonce::{Ack, DeadLetter, PubSub};
///
/// # async fn charge_card(_: i64) -> std::io::Result<()> { Ok(()) }
/// async fn charge(PubSub(cents): PubSub<i64>) -> pushonce::Result {
///     if cents < 0 {
///         return Err(DeadLetter::new("a negative amount").into()); // stored, and not retried
///     }
///     charge_card(cents).await?; // the sender retries
///     Ok(Ack)
/// }
/// ```
pub struct Failure(BoxError);

impl Failure {
    /// A failure with an error or a string, after which Pub/Sub delivers the message again. The same as `?` and `into()`.
    ///
    /// ```
    /// use pushonce::{Ack, Failure};
    ///
    /// async fn ship() -> Result<Ack, Failure> {
    ///     Err(Failure::new("the warehouse is closed"))
    /// }
    /// # let _ = axum::routing::post::<_, _, ()>(ship);
    /// ```
    pub fn new(error: impl Into<BoxError>) -> Self {
        Self(error.into())
    }
}

/// The error and its sources in one line, for a `main` that returns a `Failure`.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&chain(&*self.0))
    }
}

impl<E: Into<BoxError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl WorkError for Failure {
    fn into_boxed(self) -> BoxError {
        self.0
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let verdict = outcome_of(&*self.0);
        let mut response = match verdict.status.is_success() {
            true => verdict.status.into_response(),
            false => (verdict.status, HANDLER_FAILED).into_response(),
        };
        response.headers_mut().insert(HEADER, HeaderValue::from_static(verdict.outcome.name()));
        response.extensions_mut().insert(verdict);
        response.extensions_mut().insert(Cause(Arc::new(self.0)));
        response
    }
}
