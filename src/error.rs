//! Errors that a handler can match on or convert. Most handlers need only `?`.
//!
//! A handler returns [`Failure`](crate::Failure), `anyhow::Error` inside your own `AppError`, or any other error that is
//! a response. [`DeadLetter`](crate::DeadLetter) and [`RetryAfter`](crate::RetryAfter) work with each, but with an
//! error that builds its own response [only if they are returned at once](crate::DeadLetter::new).
//!
//! ```
//! use axum::response::{IntoResponse, Response};
//! use pushonce::{Ack, Failure, Lease};
//!
//! # mod anyhow { pub type Error = pushonce::error::BoxError; }
//! # async fn pay(_: String) -> std::io::Result<()> { Ok(()) }
//! struct AppError(anyhow::Error);
//!
//! impl<E: Into<anyhow::Error>> From<E> for AppError {
//!     fn from(error: E) -> Self {
//!         Self(error.into())
//!     }
//! }
//!
//! impl IntoResponse for AppError {
//!     fn into_response(self) -> Response {
//!         // Returns 500, and lets the layer log the cause and list it.
//!         Failure::new(self.0).into_response()
//!     }
//! }
//!
//! async fn charge(lease: Lease) -> Result<Ack, AppError> {
//!     lease.run_step("charge", |id| pay(id)).await?;
//!     Ok(Ack)
//! }
//! # let _ = axum::routing::post::<_, _, ()>(charge);
//! ```

#[doc(inline)]
pub use pushonce_core::{
    disabled::TestVariableError,
    execution::InvalidSetting,
    lease::{
        AfterCommit, CommitError, Misuse, NoLease, Panicked, PermanentFailure, Shutdown, StepError, TimedOut,
        WorkError,
    },
    outcome::{Verdict, outcome_of},
    store::BoxError,
};
