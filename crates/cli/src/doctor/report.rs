//! The results of the checks, as text and as JSON.

use std::fmt;

use serde::Serialize;

use crate::output::escape;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    Passed,
    Failed,
    Warning,
    NotChecked,
}

impl Status {
    fn label(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Warning => "warning",
            Self::NotChecked => "not checked",
        }
    }
}

/// What a check found. Every status but `Passed` has a remedy.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Verdict {
    status: Status,
    detail: String,
    remedy: Option<String>,
    #[serde(skip)]
    required: bool,
}

impl Verdict {
    pub(super) fn passed(detail: impl Into<String>) -> Self {
        Self { status: Status::Passed, detail: detail.into(), remedy: None, required: false }
    }

    pub(super) fn failed(detail: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { status: Status::Failed, detail: detail.into(), remedy: Some(remedy.into()), required: false }
    }

    pub(super) fn warning(detail: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::failed(detail, remedy).with_status(Status::Warning)
    }

    pub(super) fn not_checked(detail: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::failed(detail, remedy).with_status(Status::NotChecked)
    }

    /// For a check that can't run because the check `id` did not pass.
    pub(super) fn blocked_by(id: &str) -> Self {
        Self::not_checked(format!("depends on {id}"), "fix that first")
    }

    /// Makes the run fail even if this is only not checked.
    pub(super) fn required(self) -> Self {
        Self { required: true, ..self }
    }

    pub(super) fn at_most_warning(self) -> Self {
        if self.status == Status::Failed { self.with_status(Status::Warning) } else { self }
    }

    /// Says which of several things it is about.
    pub(super) fn about(self, name: &str) -> Self {
        Self { detail: format!("{name}: {}", self.detail), ..self }
    }

    pub(super) fn with_status(self, status: Status) -> Self {
        Self { status, ..self }
    }
}

/// `Err` ends a check early, with the verdict to report.
pub(super) type Checked = Result<Verdict, Verdict>;

/// One line of the report.
#[derive(Debug, Serialize)]
pub(super) struct Check {
    id: &'static str,
    #[serde(flatten)]
    verdict: Verdict,
}

impl Check {
    pub(super) fn new(id: &'static str, checked: Checked) -> Self {
        let (Ok(verdict) | Err(verdict)) = checked;
        Self { id, verdict }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// Whether the exit code is 1.
    pub(super) failed: bool,
    checks: Vec<Check>,
}

impl Report {
    pub(super) fn new(checks: Vec<Check>, strict: bool) -> Self {
        let fails = |verdict: &Verdict| match verdict.status {
            Status::Passed => false,
            Status::Failed => true,
            Status::Warning | Status::NotChecked => strict || verdict.required,
        };
        Self { failed: checks.iter().any(|check| fails(&check.verdict)), checks }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.checks.iter().map(|check| check.id.len()).max().unwrap_or_default();
        for Check { id, verdict: Verdict { status, detail, remedy, .. } } in &self.checks {
            write!(f, "{:<13}{id:<width$}  {}", status.label(), escape(detail))?;
            match remedy {
                Some(remedy) => writeln!(f, ". Remedy: {}", escape(remedy))?,
                None => writeln!(f)?,
            }
        }
        let totals = [Status::Passed, Status::Failed, Status::Warning, Status::NotChecked].map(|status| {
            let count = self.checks.iter().filter(|check| check.verdict.status == status).count();
            format!("{}: {count}", status.label())
        });
        writeln!(f, "\n{}", totals.join(", "))
    }
}
