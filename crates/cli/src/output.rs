//! Formats output: text without control characters, JSON, times, and errors in one line.

use std::error::Error;
use std::fmt::Write as _;
use std::io::{self, ErrorKind, Write as _};
use std::ops::ControlFlow;
use std::time::Duration;

use chrono::{DateTime, Utc};
use indicatif::HumanDuration;
use serde::Serialize;

use crate::{BoxError, Output};
use pushonce_core::unseen::{OneLine, is_unseen};

/// Escapes the invisible characters of a string from a record, so that it can't control the terminal.
pub(crate) fn escape(text: &str) -> String {
    OneLine(text).to_string()
}

/// The same for JSON. After serde, invisible characters are only in strings.
fn escape_json(json: &str) -> String {
    json.chars().fold(String::with_capacity(json.len()), |mut escaped, c| {
        if is_unseen(c) && c != '\n' {
            for unit in c.encode_utf16(&mut [0; 2]) {
                // Writing into a String can't fail.
                let _ = write!(escaped, "\\u{unit:04x}");
            }
        } else {
            escaped.push(c);
        }
        escaped
    })
}

/// One long key must not push the other columns off the screen. `show` takes any part of it.
pub(crate) fn shorten(key: &str) -> String {
    const MAX_CHARS: usize = 80;
    key.char_indices().nth(MAX_CHARS).map_or_else(|| key.to_owned(), |(end, _)| format!("{}…", &key[..end]))
}

/// A JSON object on one line.
pub(crate) fn line(what: &impl Serialize) -> Result<String, BoxError> {
    Ok(escape_json(&serde_json::to_string(what)?) + "\n")
}

/// The result as JSON or as text.
pub(crate) fn render(
    json: bool,
    what: &impl Serialize,
    text: impl FnOnce() -> String,
    refused: bool,
) -> Result<Output, BoxError> {
    let text = if json { escape_json(&serde_json::to_string_pretty(what)?) + "\n" } else { text() };
    Ok(Output { text, refused })
}

/// Turns a closed pipe, as after `| head`, into `Break`: it isn't an error, but ends the output.
pub(crate) fn unless_closed(written: io::Result<()>) -> io::Result<ControlFlow<()>> {
    match written {
        Ok(()) => Ok(ControlFlow::Continue(())),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(ControlFlow::Break(())),
        Err(error) => Err(error),
    }
}

/// An error and its causes in one line.
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    escape(&pushonce_core::chain::chain(error))
}

/// Prints an error and its causes to stderr. If that fails, there is nowhere to report it.
pub(crate) fn print_error(error: &(dyn Error + 'static)) {
    let _ = writeln!(io::stderr(), "pushonce: {}", chain(error));
}

/// Prints a refusal to stderr, because stdout is for data.
pub(crate) fn refuse(why: &str) -> Output {
    print_error(&*BoxError::from(why.trim_end().to_owned()));
    Output { text: String::new(), refused: true }
}

/// Converts microseconds since the Unix epoch.
pub(crate) fn time(micros: u64) -> Option<DateTime<Utc>> {
    i64::try_from(micros).ok().and_then(DateTime::from_timestamp_micros)
}

/// A human-readable time, to the second.
pub(crate) fn format_time(time: Option<DateTime<Utc>>) -> String {
    time.map_or_else(|| "?".to_owned(), pushonce::inbox::format_time)
}

/// A human-readable duration, in one unit.
pub(crate) fn format_duration(length: Duration) -> String {
    format!("{:#}", HumanDuration(length))
}

/// Says how an argument was read, if it has another reading.
pub(crate) fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "pushonce: {}", escape(text));
}
