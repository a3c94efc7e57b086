//! A finding of the audit as it is printed.

use chrono::{DateTime, Utc};
use pushonce::inbox::Finding;
use serde::Serialize;

use crate::key_text::display;
use crate::output::{format_time, shorten};
use crate::pattern::pattern;
use crate::rows::Row;

pub(crate) const ADVICE: &str = "A finding is a run that has not failed, but may have repeated or missed work. `pushonce list \
    --findings` names the keys. Check them, then use `pushonce dismiss`.";

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(crate) struct FindingRow {
    consumer: String,
    key: String,
    display: String,
    step: String,
    pub(crate) detail: String,
    pattern: String,
    found_at: DateTime<Utc>,
}

impl FindingRow {
    pub(crate) fn all(findings: Vec<Finding>) -> Vec<Self> {
        let row = |Finding { key, step, detail, found_at, .. }| Self {
            consumer: key.consumer().to_string(),
            key: key.text().to_owned(),
            display: display(&key),
            pattern: pattern(&detail, Some(&key)),
            step,
            detail,
            found_at,
        };
        findings.into_iter().map(row).collect()
    }
}

impl Row for FindingRow {
    const HEAD: &'static [&'static str] = &["FOUND", "KEY", "FINDING"];

    fn cells(&self) -> Vec<String> {
        vec![format_time(Some(self.found_at)), shorten(&self.display), self.detail.clone()]
    }
}
