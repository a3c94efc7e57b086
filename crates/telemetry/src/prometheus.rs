//! Serves the metrics to Prometheus.

use std::sync::OnceLock;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

use pushonce_core::measure::{ALL, Kind};

/// How often histograms are summed up. Until then, each keeps every value.
const UPKEEP: Duration = Duration::from_secs(5);
/// The metrics recorder of this process.
static INSTALLED: OnceLock<Prometheus> = OnceLock::new();
/// Prometheus' text format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Installs a metrics recorder for this process, and returns its metrics. A second call returns the same ones.
///
/// It records everything that the program reports through the crate `metrics`. pushonce's histograms have the
/// buckets of [`measure::ALL`](pushonce_core::measure::ALL). All others are summaries.
///
/// ```
/// use axum::{Router, routing::get};
///
/// let metrics = pushonce::telemetry::prometheus()?;
/// let app: Router = Router::new().route("/metrics", get(async move || metrics));
/// # let _ = app;
/// # Ok::<(), pushonce::telemetry::NoPrometheus>(())
/// ```
///
/// Every caller of the server can read such a route. It shows the names of consumers and their numbers, but no keys.
///
/// A background thread sums up the histograms every five seconds, so memory stays bounded even if no program
/// reads the metrics. It needs no tokio runtime.
///
/// # Errors
/// [`NoPrometheus`]. End the process, or use the recorder that is already installed.
pub fn prometheus() -> Result<Prometheus, NoPrometheus> {
    if let Some(installed) = INSTALLED.get() {
        return Ok(installed.clone());
    }
    let builder = ALL.iter().filter(|metric| metric.kind == Kind::Histogram).try_fold(
        PrometheusBuilder::new(),
        |builder, metric| {
            builder.set_buckets_for_metric(Matcher::Full(metric.name.to_owned()), metric.buckets)
        },
    );
    let recorder = builder.map_err(|error| NoPrometheus::Built(error.into()))?.build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder).map_err(|_| NoPrometheus::Taken)?;
    let upkeep = handle.clone();
    let work = move || {
        loop {
            std::thread::sleep(UPKEEP);
            upkeep.run_upkeep();
        }
    };
    std::thread::Builder::new()
        .name("pushonce-metrics".to_owned())
        .spawn(work)
        .map_err(NoPrometheus::Upkeep)?;
    Ok(INSTALLED.get_or_init(|| Prometheus { handle }).clone())
}

/// The metrics of this process. [`prometheus`] returns them.
#[derive(Debug, Clone)]
pub struct Prometheus {
    handle: PrometheusHandle,
}

impl Prometheus {
    /// The metrics of this process, if [`prometheus`] was called.
    pub fn installed() -> Option<&'static Self> {
        INSTALLED.get()
    }

    /// All metrics in Prometheus' text format.
    pub fn render(&self) -> String {
        self.handle.render()
    }
}

impl IntoResponse for Prometheus {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, TEXT)], self.render()).into_response()
    }
}

/// Why the metrics can't be recorded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NoPrometheus {
    /// The program has already installed a recorder. Use that one, because a process can only have one.
    #[error("a recorder of metrics is installed already")]
    Taken,
    /// The recorder can't be created.
    #[error("cannot create the metrics recorder")]
    Built(#[source] pushonce_core::store::BoxError),
    /// The background thread can't be started.
    #[error("cannot start the background thread for metrics")]
    Upkeep(#[source] std::io::Error),
}
