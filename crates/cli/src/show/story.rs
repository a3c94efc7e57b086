//! The steps of a done key, which have no values any more.

use chrono::{DateTime, Utc};
use pushonce_core::__private::{StepEnd, StepLine, Story};
use serde::Serialize;

use crate::output::{format_time, time};

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(crate) struct StoryReport {
    steps: Vec<EndedStep>,
    /// How many steps didn't fit.
    omitted: usize,
}

#[derive(Debug, Serialize)]
struct EndedStep {
    name: String,
    at: Option<DateTime<Utc>>,
    end: StepEnd,
    is_skipped: bool,
    /// `end` and `is_skipped` in words.
    detail: String,
}

impl From<Story> for StoryReport {
    fn from(story: Story) -> Self {
        let step = |StepLine { name, at_us, end, is_skipped }| {
            let ending = match end {
                StepEnd::Finished => "finished",
                StepEnd::Failed => "failed permanently",
                StepEnd::Accepted => "failed, which the handler accepted",
                StepEnd::Unfinished => "failed",
                StepEnd::Unknown => "began, with an unknown end",
                StepEnd::Slept if !is_skipped => "slept",
                StepEnd::Slept | StepEnd::Waiting => "was due",
                StepEnd::Signalled => "got its signal",
                StepEnd::TimedOut => "timed out",
            };
            let detail = format!("{ending}{}", if is_skipped { "; the last run left it out" } else { "" });
            EndedStep { name, at: time(at_us), end, is_skipped, detail }
        };
        Self { omitted: story.omitted, steps: story.steps.into_iter().map(step).collect() }
    }
}

impl StoryReport {
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let steps =
            self.steps.iter().map(|step| format!("{}, {}: {}", step.name, format_time(step.at), step.detail));
        steps.chain((self.omitted > 0).then(|| format!("and {} more, which are not kept", self.omitted)))
    }
}
