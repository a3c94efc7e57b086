//! A stored request or a dead letter, and its data.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use bytes::Bytes;
use chrono::SecondsFormat;
use pushonce::inbox::StoredRequest;
use serde::Serialize;

use crate::output::{format_time, refuse, unless_closed};
use crate::{BoxError, Output};

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(crate) struct LetterReport {
    #[serde(flatten)]
    pub(crate) entry: StoredRequest,
    #[serde(skip)]
    pub(crate) data: Option<Bytes>,
    whole: bool,
    /// The method and the path, if `replay` can run it.
    #[serde(skip_serializing_if = "Option::is_none")]
    route: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    omitted: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<(String, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    query: Option<String>,
}

impl LetterReport {
    pub(crate) fn new(entry: StoredRequest, has_headers: bool) -> Self {
        // Most senders write UTF-8.
        let decode = |value: &str| {
            let bytes = value.chars().filter_map(|byte| u8::try_from(byte).ok()).collect();
            String::from_utf8(bytes).unwrap_or_else(|_| value.to_owned())
        };
        let headers = entry.headers().iter().filter(|_| has_headers);
        Self {
            data: entry.data.clone(),
            whole: entry.has_data(),
            route: entry.route().map(|(method, path)| format!("{method} {path}")),
            omitted: entry.omitted().to_vec(),
            headers: headers.map(|(name, value)| (name.clone(), decode(value))).collect(),
            query: entry.query().filter(|_| has_headers).map(str::to_owned),
            entry: entry.without_payload(),
        }
    }

    /// What people want to know of it.
    pub(super) fn lines(&self) -> Vec<(&'static str, Option<String>)> {
        let entry = &self.entry;
        let (data, redriven) = (if self.whole { "" } else { ", not kept" }, entry.redriven.as_ref());
        let route = self.route.as_ref().map(|route| format!(", {route}")).unwrap_or_default();
        let mut lines = vec![
            ("published", entry.published_at.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true))),
            ("received", Some(format_time(Some(entry.received_at)))),
            ("request", Some(format!("{}{route}, {} bytes{data}", entry.id, entry.data_len))),
            ("query", self.query.clone()),
            ("not stored", Some(self.omitted.join(", ")).filter(|names| !names.is_empty())),
            ("subscription", entry.subscription.clone()),
            ("deliveries", entry.attempts.map(|attempts| attempts.to_string())),
            ("ordering key", entry.ordering_key.clone()),
            ("redriven to", redriven.map(|redriven| redriven.topic.clone())),
        ];
        // The attributes of a webhook are its headers.
        let attributes =
            entry.attributes.iter().filter(|_| entry.subscription.is_some() || self.route.is_none());
        lines.extend(attributes.map(|(name, value)| ("attribute", Some(format!("{name} = {value}")))));
        lines.extend(self.headers.iter().map(|(name, value)| ("header", Some(format!("{name}: {value}")))));
        lines
    }
}

pub(crate) fn is_stdout(file: &Path) -> bool {
    file == Path::new("-")
}

/// Returns the output, unless the data is in a file now and the command can print its report.
pub(crate) fn write_data(data: Option<&[u8]>, to: &Path) -> Result<Option<Output>, BoxError> {
    let Some(data) = data else {
        return Ok(Some(refuse("the data isn't kept: it was too large, or the event was discarded")));
    };
    if is_stdout(to) {
        let mut out = io::stdout();
        let written = unless_closed(out.write_all(data).and_then(|()| out.flush()));
        return Ok(written.map(|_| Some(Output::default()))?);
    }
    fs::write(to, data).map_err(|error| format!("{}: {error}", to.display()))?;
    Ok(None)
}
