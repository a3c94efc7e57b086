//! Sets up the log of a process.

use std::fmt::Debug;
use std::io::{self, IsTerminal as _};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::SetGlobalDefaultError;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{self, Writer};
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Layer as _, fmt, registry};

use super::CloudLogging;
use pushonce_core::__private::env::Env;
use pushonce_core::chain::OneLine;

/// The filter without `RUST_LOG`.
const DEFAULT_FILTER: &str = "info";
/// The span of a delivery.
const DELIVERY: &str = "pushonce::delivery";
/// The target of this module's warning.
const LOG_TARGET: &str = "pushonce::telemetry";

/// Sets up the log of this process, and its metrics if `PUSHONCE_METRICS` is `prometheus`.
///
/// Call it first in `main`, and only there. Metrics need the feature `prometheus`; `pushonce::serve` serves them at
/// `GET /metrics`.
///
/// The log goes to standard output:
///
/// - The filter is `RUST_LOG`, or else `info`. Readable lines also show duplicates (`info,pushonce=debug`).
/// - The format is JSON if `K_SERVICE` is set, as on Cloud Run, or if standard output is not a terminal.
///   Otherwise it is readable lines, with colours unless `NO_COLOR` is set.
/// - A readable line of a delivery has only its message, not its fields.
/// - The project is `GOOGLE_CLOUD_PROJECT`. The metadata server is not asked.
///
/// Events of the crate `log` are not included.
///
/// # Errors
/// [`InvalidTelemetry`] names the variable to correct.
pub fn init() -> Result<(), InvalidTelemetry> {
    init_logs(None)?;
    match Env::read().prometheus.map_err(|value| InvalidTelemetry::Metrics { value })? {
        false => Ok(()),
        #[cfg(feature = "prometheus")]
        true => Ok(super::prometheus().map(drop)?),
        #[cfg(not(feature = "prometheus"))]
        true => Err(InvalidTelemetry::NotCompiledIn),
    }
}

/// Starts the log as [`init`] does. A `filter`, such as `info,pushonce=debug`, replaces `RUST_LOG`.
///
/// # Errors
/// [`InvalidTelemetry`] if the filter is invalid, or if the process already has a subscriber. Nothing was changed.
#[doc(hidden)]
pub fn init_logs(filter: Option<&str>) -> Result<(), InvalidTelemetry> {
    let env = Env::read();
    let is_interactive = !env.is_cloud_run_service && io::stdout().is_terminal();
    let text = match (filter, env.log_filter) {
        (Some(text), _) => text.to_owned(),
        (None, Err(_)) => return Err(InvalidTelemetry::NotUnicode),
        (None, Ok(text)) if !text.trim().is_empty() => text,
        _ if is_interactive => format!("{DEFAULT_FILTER},pushonce=debug"),
        _ => DEFAULT_FILTER.to_owned(),
    };
    let (filter, muted) = parse_filter(&text)?;
    let layer = if is_interactive {
        let layer = fmt::layer().with_ansi(!env.no_color);
        layer.fmt_fields(escaped_fields()).event_format(Readable(format::Format::default())).boxed()
    } else {
        CloudLogging::new().boxed()
    };
    tracing::subscriber::set_global_default(registry().with(filter).with(layer))?;
    if muted {
        tracing::warn!(
            target: LOG_TARGET,
            filter = text,
            "this log filter hides all logs of pushonce, even errors: check the spelling of the levels, or add `pushonce=info`"
        );
    }
    Ok(())
}

/// Every field of a readable line passes through here, so that a key or an error can't control the terminal.
fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> std::fmt::Result {
    let name = if field.name() == "message" { String::new() } else { format!("{field}=") };
    write!(writer, "{name}{}", OneLine(&format!("{value:?}")))
}

fn escaped_fields() -> impl for<'a> FormatFields<'a> {
    format::debug_fn(write_field).delimited(" ")
}

/// Readable lines. That of a delivery has only its message, which says all that a person needs. One that names its key
/// needs neither its span nor its target.
struct Readable(format::Format);

impl<S, N> FormatEvent<S, N> for Readable
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let (metadata, ansi) = (event.metadata(), writer.has_ansi_escapes());
        let is_delivery =
            metadata.target() == "pushonce::layer::report" && metadata.fields().field("status").is_some();
        let is_about_key =
            metadata.target().starts_with("pushonce") && metadata.fields().field("key").is_some();
        if !is_delivery && !is_about_key {
            return self.0.format_event(context, writer, event);
        }
        let colour = match *metadata.level() {
            Level::ERROR => 31,
            Level::WARN => 33,
            Level::INFO => 32,
            _ => 34,
        };
        let style = |code: u8| if ansi { format!("\x1b[{code}m") } else { String::new() };
        let (dim, colour, plain) = (style(2), style(colour), style(0));
        write!(writer, "{dim}")?;
        SystemTime.format_time(&mut writer)?;
        write!(writer, "{plain} {colour}{:>5}{plain} ", metadata.level())?;
        let mut written = Ok(());
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => written = write_field(&mut writer, field, value),
            name if is_delivery || name == "event" => {}
            _ => written = write!(writer, " ").and_then(|()| write_field(&mut writer, field, value)),
        });
        written?;
        writeln!(writer)
    }
}

/// Parses a filter. Returns also whether it hides pushonce's errors. This happens if a level is misspelt,
/// because it is then read as the name of a target.
fn parse_filter(text: &str) -> Result<(Targets, bool), InvalidTelemetry> {
    let text = text.trim();
    let invalid = |source| InvalidTelemetry::Filter { filter: text.to_owned(), source };
    // Other programs name spans like this, but here it would be read as the name of a target.
    if text.contains(['[', '{']) {
        return Err(invalid(None));
    }
    let filter: Targets = text.parse().map_err(|source| invalid(Some(source)))?;
    let muted = !filter.would_enable("pushonce", &Level::ERROR) && !text.eq_ignore_ascii_case("off");
    // Always keep this span, because it adds the delivery and the trace to every line.
    let filter = filter.with_target(DELIVERY, LevelFilter::ERROR);
    Ok((if muted { filter.with_target(LOG_TARGET, LevelFilter::WARN) } else { filter }, muted))
}

/// Why logs or metrics can't be set up. Don't start without them: correct what the message names.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum InvalidTelemetry {
    /// The filter is invalid.
    #[error(
        "invalid log filter {filter:?} (from `RUST_LOG` or the program): expected levels and targets, such as `info` or `info,pushonce=debug`, and no spans or fields"
    )]
    Filter {
        /// The filter as given.
        filter: String,
        /// What is wrong with it.
        source: Option<tracing_subscriber::filter::ParseError>,
    },
    /// `RUST_LOG` is not UTF-8.
    #[error("`RUST_LOG` is not UTF-8")]
    NotUnicode,
    /// This process has a subscriber already. Call `init` once, and nothing else that sets one.
    #[error("this process has a log already")]
    Taken(#[from] SetGlobalDefaultError),
    /// `PUSHONCE_METRICS` has an unknown value.
    #[error("`PUSHONCE_METRICS` is {value:?}: expected `prometheus` or nothing")]
    Metrics {
        /// The value.
        value: String,
    },
    /// `PUSHONCE_METRICS` asks for metrics, and their feature is off.
    #[error(
        "`PUSHONCE_METRICS` is set, but metrics are not compiled in: enable the feature `prometheus` of pushonce"
    )]
    NotCompiledIn,
    /// The metrics can't be recorded.
    #[cfg(feature = "prometheus")]
    #[error("`PUSHONCE_METRICS`")]
    Recorder(#[from] super::NoPrometheus),
}

pushonce_core::debug_as_text!(InvalidTelemetry);

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[test]
    fn a_readable_delivery_is_one_short_line() {
        let text = Arc::new(Mutex::new(Vec::new()));
        let writer = text.clone();
        let layer = fmt::layer().with_ansi(false).with_writer(move || Shared(writer.clone()));
        let log = registry()
            .with(layer.fmt_fields(escaped_fields()).event_format(Readable(format::Format::default())));
        tracing::subscriber::with_default(log, || {
            let _span = tracing::info_span!(target: DELIVERY, "delivery", key = "orders:1").entered();
            tracing::info!(target: "pushonce::layer::report", status = 200, "ran orders:1");
            tracing::warn!(target: "pushonce::layer::report", failed = "no", "a hook failed");
            tracing::info!(target: "shop", cents = 5, "charging");
            tracing::warn!(target: "pushonce::layer", event = "finding", key = %"a\x1b]0;z", "ran twice");
            tracing::info!(target: "shop", name = %"\x1b[2J", "\u{202e}");
        });
        let text = String::from_utf8(text.lock().unwrap().clone()).unwrap();
        let lines: Vec<_> = text.lines().map(|line| line.split_once("Z ").unwrap().1.trim()).collect();
        assert_eq!(
            lines,
            [
                "INFO ran orders:1",
                "WARN delivery{key=\"orders:1\"}: pushonce::layer::report: a hook failed failed=\"no\"",
                "INFO delivery{key=\"orders:1\"}: shop: charging cents=5",
                "WARN ran twice key=a\\u{1b}]0;z",
                "INFO delivery{key=\"orders:1\"}: shop: \\u{202e} name=\\u{1b}[2J",
            ]
        );
    }

    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
}
