//! Logs in Cloud Logging's format, and metrics for Prometheus.
//!
//! ```no_run
//! # fn main() -> Result<(), pushonce::telemetry::InvalidTelemetry> {
//! pushonce::telemetry::init()?;
//! tracing::info!(version = env!("CARGO_PKG_VERSION"), "starting");
//! # Ok(()) }
//! ```
//!
//! On a terminal, each event is a readable line. Elsewhere, such as on Cloud Run, it is one line of JSON for
//! Cloud Logging. That line has a severity, the fields of the event and of its spans, and the request's
//! trace. Field names are part of the API; `docs/telemetry.md` lists them.
//!
//! For metrics, turn on the feature `prometheus` and set `PUSHONCE_METRICS=prometheus`.
#![warn(clippy::disallowed_methods)]

mod cloud_logging;
mod entry;
mod logs;
#[cfg(feature = "prometheus")]
mod prometheus;
mod value;

pub use self::cloud_logging::CloudLogging;
pub use self::logs::{InvalidTelemetry, init, init_logs};
#[cfg(feature = "prometheus")]
pub use self::prometheus::{NoPrometheus, Prometheus, prometheus};
