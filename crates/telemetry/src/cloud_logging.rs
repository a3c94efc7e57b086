//! `CloudLogging`: writes each event as an entry for Cloud Logging.

use std::fmt;
use std::io::{self, Write as _};

use chrono::{DateTime, SecondsFormat, Utc};
use serde_json::json;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use super::entry::Entry;
use super::value::Fields;
use pushonce_core::time::{Clock as _, SystemClock};

/// The span fields that name its trace.
const TRACE: [&str; 3] = ["trace_id", "span_id", "trace_sampled"];

/// A [`Layer`] that writes each event as one line of JSON for Cloud Logging. [`init`](super::init) uses it.
/// Use it directly if you build your own subscriber.
///
/// An entry has the fields of its event and of the spans around it. If a name is repeated, the event wins,
/// then the innermost span. A name that Cloud Logging reserves gets an underscore at its end.
///
/// To join a trace, give a span the field `trace_id` (32 lower-case hex digits). It may also have `span_id`
/// (16 digits) and `trace_sampled` (a boolean).
///
/// ```
/// use pushonce::telemetry::CloudLogging;
/// use tracing_subscriber::layer::SubscriberExt as _;
///
/// let subscriber = tracing_subscriber::registry().with(CloudLogging::new().project("my-project"));
/// # let _ = subscriber;
/// ```
#[must_use = "a layer writes nothing until a subscriber has it"]
pub struct CloudLogging<W = fn() -> io::Stdout> {
    writer: W,
    project: Option<String>,
}

impl CloudLogging {
    /// Writes to standard output. Takes the project from `GOOGLE_CLOUD_PROJECT`.
    pub fn new() -> Self {
        let layer = Self { writer: io::stdout, project: None };
        match pushonce_core::__private::env::Env::read().project {
            Some(project) => layer.project(project),
            None => layer,
        }
    }
}

impl Default for CloudLogging {
    fn default() -> Self {
        Self::new()
    }
}

impl<W> CloudLogging<W> {
    /// The project of the traces. Without it, Cloud Logging looks for a trace in the entry's own project.
    pub fn project(mut self, project: impl Into<String>) -> Self {
        self.project = Some(project.into().trim().to_owned()).filter(|project| !project.is_empty());
        self
    }

    /// Writes to another place, with one call of `write_all` per entry. Write errors are ignored.
    pub fn writer<V>(self, writer: V) -> CloudLogging<V>
    where
        V: for<'a> MakeWriter<'a> + 'static,
    {
        CloudLogging { writer, project: self.project }
    }

    /// Starts an entry with the members that every entry has.
    fn begun(&self, metadata: &Metadata<'_>, fields: &Fields) -> Entry {
        let mut entry = Entry::new();
        let level = *metadata.level();
        entry.own("severity", &severity(level));
        let now = DateTime::<Utc>::from(SystemClock.wall());
        entry.own("time", &now.to_rfc3339_opts(SecondsFormat::Nanos, true));
        match fields.get("message").or_else(|| fields.get("event")) {
            Some(text) if text.starts_with('"') => entry.own_json("message", text),
            Some(other) => entry.own("message", &other),
            None => entry.own("message", &format_args!("an event of {}", metadata.target())),
        }
        entry.own("target", &metadata.target());
        if level <= Level::WARN
            && let (Some(file), Some(line)) = (metadata.file(), metadata.line())
        {
            let location = json!({ "file": file, "line": line.to_string() });
            entry.own("logging.googleapis.com/sourceLocation", &location);
        }
        entry
    }

    /// Adds the span's trace to the entry. Returns whether the span has one.
    fn join(&self, entry: &mut Entry, span: &Fields) -> bool {
        let [id, span_id, sampled] = TRACE.map(|name| span.get(name));
        let Some(id) = id.and_then(|id| hex(id, 32)) else { return false };
        match &self.project {
            Some(project) => {
                entry.own("logging.googleapis.com/trace", &format_args!("projects/{project}/traces/{id}"));
            }
            None => entry.own("logging.googleapis.com/trace", &id),
        }
        if let Some(id) = span_id.and_then(|id| hex(id, 16)) {
            entry.own("logging.googleapis.com/spanId", &id);
        }
        if let Some(sampled) = sampled.filter(|sampled| matches!(*sampled, "true" | "false")) {
            entry.own_json("logging.googleapis.com/trace_sampled", sampled);
        }
        true
    }
}

impl<S, W> Layer<S> for CloudLogging<W>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + 'static,
{
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().replace(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        // Read the values before locking the span, because showing a value may log.
        let mut later = Fields::default();
        values.record(&mut later);
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<Fields>()
        {
            fields.update(later);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let mut entry = self.begun(event.metadata(), &fields);
        for (name, value) in fields.iter().filter(|(name, _)| *name != "message") {
            entry.field(name, value);
        }
        let mut joined = false;
        for span in context.event_scope(event).into_iter().flatten() {
            let extensions = span.extensions();
            let Some(fields) = extensions.get::<Fields>() else { continue };
            joined = joined || self.join(&mut entry, fields);
            for (name, value) in
                fields.iter().filter(|(name, _)| *name != "otel.kind" && (!joined || !TRACE.contains(name)))
            {
                entry.field(name, value);
            }
        }
        // If a log line can't be written, there is nowhere to report it, and the program must continue.
        let _ = self.writer.make_writer_for(event.metadata()).write_all(&entry.ended());
    }
}

impl<W> fmt::Debug for CloudLogging<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CloudLogging").field("project", &self.project).finish_non_exhaustive()
    }
}

/// Cloud Logging's name for a level.
fn severity(level: Level) -> &'static str {
    match level {
        Level::ERROR => "ERROR",
        Level::WARN => "WARNING",
        Level::INFO => "INFO",
        _ => "DEBUG",
    }
}

/// The text of a JSON string, if it has `length` lower-case hex digits.
fn hex(json: &str, length: usize) -> Option<&str> {
    let text = json.strip_prefix('"')?.strip_suffix('"')?;
    let digits = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    (text.len() == length && digits).then_some(text)
}
