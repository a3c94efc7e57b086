//! Predicts the result of a replay from the store alone.

use super::{
    HISTORY_GONE, Replay, ReplayOutcome, Replayed, STALE, make_correction, refused, replaced, still_waiting,
};
use crate::inbox::state::assess::assess;
use crate::inbox::state::rerun::Rerun;
use crate::inbox::storage::records::RequestRecord;
use pushonce_core::__private::Mailbox;
use pushonce_core::store::StoreError;

impl Replay {
    /// Predicts the result from the store alone, so it can't account for a changed key rule or a handler that fails.
    ///
    /// # Errors
    /// [`StoreError`]. Try again.
    pub async fn dry_run(mut self) -> Result<Replayed, StoreError> {
        let (mut record, stored) = match Box::pin(self.prepare(true)).await? {
            Ok(found) => found,
            Err(report) => return Ok(report),
        };
        record.check_version().await?;
        let now_us = record.now_us();
        if self.corrects(&record, stored.as_ref()) {
            make_correction(&mut record.request, stored.as_ref(), now_us);
        }
        let rerun = match &self.supplied.push {
            Some(push) if push.key.is_none() => Rerun::Fresh,
            _ => assess(stored.as_ref(), Some(&record)).rerun,
        };
        let conclusion = match (self.check(&record, stored.as_ref()), rerun) {
            (Err(conclusion), _) => conclusion,
            (_, Rerun::Done) => (ReplayOutcome::AlreadyDone, None),
            _ if record.lacks_key() => refused(format!(
                "unless its route has changed since: {}",
                record.meta.error.as_deref().unwrap_or_default()
            )),
            (_, Rerun::Gone | Rerun::Superseded) if !self.overrides.from_start => refused(HISTORY_GONE),
            _ if record.is_overtaken && !self.overrides.allows_stale => {
                if record.is_replaceable() {
                    replaced()
                } else {
                    refused(STALE)
                }
            }
            _ if self.sleeps_on(&record, stored.as_ref()) && !has_its_signal(&record).await? => {
                still_waiting(&record, stored.as_ref())
            }
            (Ok((method, path)), _) => {
                let resumes = matches!(rerun, Rerun::Resume | Rerun::Held { .. });
                let steps = match record.work_key().zip(stored).filter(|_| resumes) {
                    Some((key, stored)) => self.store.steps(&key, &stored.record).await?,
                    None => Vec::new(),
                };
                if let Some(step) = steps.iter().find(|step| step.lacks_value()) {
                    let why = format!(
                        "unless the handler has changed: the value of the step `{}` is not stored. `pushonce show` has the remedy",
                        step.name
                    );
                    return Ok(self.report(Some(&record), (ReplayOutcome::Failed, Some(why))));
                }
                let after = match &steps[..] {
                    [] => "from the start".to_owned(),
                    [step] => format!("after the step `{}`", step.name),
                    steps => format!("after {} steps", steps.len()),
                };
                (ReplayOutcome::WouldReplay, Some(format!("{method} {path}, {after}")))
            }
        };
        Ok(self.report(Some(&record), conclusion))
    }
}

/// Whether the awaited signal is stored. The event may still be waiting if `Inbox::signal` failed to wake it.
async fn has_its_signal(record: &RequestRecord) -> Result<bool, StoreError> {
    let Some((awaited, key)) = record.awaited().zip(record.work_key()) else { return Ok(false) };
    Ok(Mailbox::of(&record.at.store, &key)?.list().await?.iter().any(|(name, _)| *name == awaited.name))
}
