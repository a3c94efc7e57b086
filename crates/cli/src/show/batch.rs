//! A batch as one line with its counts, followed by its failures.

use pushonce::store::Step;
use pushonce_core::__private::{Batch, StepEnd, StepLine};
use serde::Serialize;

use super::story::describe_end;

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(super) struct BatchReport {
    #[serde(flatten)]
    pub(super) batch: Batch,
    pub(super) lines: Vec<String>,
}

impl BatchReport {
    /// `ended` is what the last run that ended has left. A later run may have recorded further items.
    pub(super) fn of_unfinished(steps: &[Step], mut ended: Vec<Batch>) -> Vec<Self> {
        let line = |step: &Step| {
            let end = match step.value {
                _ if step.deadline().is_some() => StepEnd::Slept,
                _ if step.has_failed() => StepEnd::Failed,
                Some(_) => StepEnd::Finished,
                None => StepEnd::Unknown,
            };
            StepLine { name: step.name.clone(), at_us: step.at_us, end, is_skipped: false }
        };
        let lines: Vec<_> = steps.iter().map(line).collect();
        for recorded in Batch::all(lines.iter().map(|line| (line, None))) {
            ended.retain(|last| {
                last.name != recorded.name
                    || (last.finished, last.failed) == (recorded.finished, recorded.failed)
            });
            if ended.iter().all(|last| last.name != recorded.name) {
                ended.push(recorded);
            }
        }
        ended.into_iter().map(Self::from).collect()
    }
}

impl From<Batch> for BatchReport {
    fn from(batch: Batch) -> Self {
        let (name, total) = (&batch.name, batch.total());
        let counts = [
            (batch.finished, StepEnd::Finished),
            (batch.unfinished, StepEnd::Unfinished),
            (batch.failed, StepEnd::Failed),
            (batch.accepted, StepEnd::Accepted),
        ];
        let counts = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, end)| format!("{count} {}", describe_end(*end)));
        let mut lines = vec![format!("{name}, {total} items: {}", counts.collect::<Vec<_>>().join(", "))];
        let mut unnamed = total - batch.finished;
        for failures in &batch.failures {
            let steps: Vec<_> = failures.ids.iter().map(|id| format!("{name}/{id}")).collect();
            let reason = failures.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
            lines.push(format!("{}{reason}: {}", describe_end(failures.end), steps.join(", ")));
            unnamed = unnamed.saturating_sub(steps.len());
        }
        lines.extend((unnamed > 0).then(|| format!("and {unnamed} more failures, which are not kept")));
        Self { batch, lines }
    }
}
