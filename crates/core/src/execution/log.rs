//! Counts and logs how a run of `lock`, `mutex` or `at_most_once` ended. For a push, the layer does this itself.

use super::job::{Job, RunResult, ignore_panic};
use crate::chain::chain_about;
use crate::key::Key;
use crate::lease::{AfterCommit, RunError, Skip};
use crate::outcome::{Outcome, outcome_of};
use crate::store::record::{Progress, RunMode};

pub(super) fn log<T>(job: &Job, ran: &RunResult<T>, on_uncertain: Option<&(dyn Fn(&Key) + Send + Sync)>) {
    let key = &job.entry.key;
    let lost = job.settings.mode == RunMode::AtMostOnce
        && ran.result.as_ref().is_err_and(|error| ran.lease.is_some() || is_lost(error));
    job.entry.store.count(key.consumer(), outcome(ran, lost));
    match (&ran.result, ran.uncertain) {
        (Ok(_), Some(why)) => {
            // The key is never hashed here, because an operator must look it up.
            tracing::error!(
                event = "uncertain",
                key = key.shown(),
                error = %why,
                "done, but not recorded, so it may run again"
            );
            if let Some(hook) = on_uncertain {
                ignore_panic(|| hook(key));
            }
        }
        (Err(RunError::Work(error)), _) if error.is::<AfterCommit>() => {
            tracing::error!(
                event = "ran",
                key = key.to_string(),
                error = chain_about(key, &**error),
                "committed, but the work failed afterwards"
            );
        }
        (Err(error), _) if lost => {
            tracing::error!(
                event = "lost",
                key = key.to_string(),
                error = chain_about(key, error),
                "started, and never run again"
            );
        }
        _ => {}
    }
}

/// Whether an earlier run was marked and has no known end. It is never run again.
fn is_lost(error: &RunError) -> bool {
    let RunError::Skipped(Skip::Duplicate { receipt: Some(receipt), .. }) = error else { return false };
    receipt.progress == Progress::Started
}

/// The outcome of a run. Work that returns the error of a run inside it counts as failed.
fn outcome<T>(ran: &RunResult<T>, lost: bool) -> Outcome {
    match &ran.result {
        Ok(_) if ran.uncertain.is_some() => Outcome::Uncertain,
        Ok(_) => Outcome::Ran,
        Err(_) if lost => Outcome::Lost,
        Err(RunError::Work(error)) if !error.is::<AfterCommit>() => Outcome::Failed,
        Err(error) => outcome_of(error).outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::BoxError;

    #[test]
    fn a_failure_after_the_commit_counts_as_a_run() {
        let outcome = |error: BoxError| outcome(&RunResult::<()>::from(RunError::Work(error)), false);
        assert_eq!(outcome("no".into()), Outcome::Failed);
        assert_eq!(outcome(AfterCommit { source: "no".into() }.into()), Outcome::Ran);
    }
}
