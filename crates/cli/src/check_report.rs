//! The report of `pushonce check`.

use std::fmt;

use serde::Serialize;

/// The result, as text for people and as JSON for scripts.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) refused: bool,
    pub(crate) held_seconds: u64,
    pub(crate) attempts_needed: u32,
    pub(crate) max_delivery_attempts: u32,
    pub(crate) findings: Vec<Finding>,
    pub(crate) min_retry_seconds: u64,
    pub(crate) max_retry_seconds: u64,
    pub(crate) backoff_warning: Option<Finding>,
}

impl Report {
    pub(crate) fn all_findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().chain(&self.backoff_warning)
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) id: &'static str,
    /// `refused` or `warned`.
    pub(crate) severity: &'static str,
    pub(crate) text: String,
}

impl From<pushonce::sizing::Finding> for Finding {
    fn from(found: pushonce::sizing::Finding) -> Self {
        Self { id: found.id, severity: if found.refused { "refused" } else { "warned" }, text: found.text }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { held_seconds, attempts_needed: needed, max_delivery_attempts, .. } = self;
        let (unit, name) = if self.min_retry_seconds < 120 { (1, "seconds") } else { (60, "minutes") };
        let [shortest, longest] = [self.min_retry_seconds, self.max_retry_seconds]
            .map(|seconds| seconds.saturating_add(unit / 2) / unit);
        writeln!(
            f,
            "A key can be held for {held_seconds} s. That takes at least {needed} delivery attempts, and \
             {max_delivery_attempts} are set.\nPub/Sub retries a failing message for {shortest} to {longest} {name}.\n"
        )?;
        for Finding { id, severity, text } in self.all_findings() {
            writeln!(f, "{severity:<9}{id}: {text}")?;
        }
        if self.all_findings().next().is_some() {
            writeln!(f)?;
        }
        match (self.refused, &self.backoff_warning) {
            (true, _) => writeln!(f, "Refused."),
            (false, Some(_)) => {
                writeln!(f, "The service starts, but Pub/Sub can give up on a healthy message.")
            }
            (false, None) => writeln!(f, "It fits."),
        }
    }
}
