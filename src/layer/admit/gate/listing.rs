//! Lists an event that the gate has not admitted, if it would otherwise be lost.

use super::Gate;
use crate::inbox::storage::request::Source;
use crate::layer::admit::decide::{Keys, Listing, Paths, RequestPath, Snapshot, decide_listing};
use crate::layer::admit::{consumer_collision, entity};
use crate::layer::rejection::{Acked, NotRun, Rejection, ReplayRefusal};
use pushonce_core::__private::OtherWork;
use pushonce_core::lease::{RunError, Skip};
use pushonce_core::store::StoreError;

const OTHER_PAYLOAD: &str = "its key was used with another payload, or by other work: discard it, unless every step should \
    run for it too, which `replay --from-start` does";

impl Gate<'_> {
    /// Returns the final reason why the event didn't run.
    pub(in crate::layer) async fn turn_away(&mut self, why: NotRun) -> NotRun {
        if self.config.supersedes
            && let NotRun::Acked(Acked::Done { .. })
            | NotRun::Rejected(Rejection::Run(RunError::Skipped(Skip::Duplicate { .. }))) = &why
        {
            let options = self.options();
            match Box::pin(entity::replace_if_cancelled(self.event, self.writer, self.caller, options)).await
            {
                Ok(replaced) => self.event.replaced = replaced,
                Err(error) => return error.into(),
            }
        }
        // A late copy whose key was reused needs no operator if a newer event has replaced it. But the end of a stale
        // event that has waited for a signal closes the key's mailbox, which belongs to the later work by now.
        if self.config.supersedes
            && !self.writer.is_restored()
            && matches!(why, NotRun::Rejected(Rejection::Replay(ReplayRefusal::HistoryGone)))
            && let Some(own) = self.writer.open_record().filter(|own| own.signal.is_none())
            && let Ok(Some(stale)) = Box::pin(own.compare_version()).await
        {
            return entity::reject_stale(self.event, Box::new(stale)).into();
        }
        let mut is_nacked = false;
        if let NotRun::Rejected(Rejection::Run(RunError::Skipped(skip))) = &why {
            is_nacked = self.event.is_nacked_conflict(self.config, skip);
        }
        let why = match decide_listing(self.trigger(), &why, is_nacked, self.paths()) {
            Listing::Nothing => why,
            listing => Box::pin(self.list(listing, why)).await.unwrap_or_else(Into::into),
        };
        if let NotRun::Rejected(Rejection::Run(RunError::Skipped(Skip::Duplicate {
            receipt: Some(receipt),
            ..
        }))) = &why
            && !self.is_done_by_other_path
        {
            consumer_collision::log_other_source(self.config, receipt, self.event);
            consumer_collision::log_second_tick(self.config, receipt, self.event);
        }
        why
    }

    /// A newer version would wait behind the key's older one, and then be skipped as its duplicate.
    pub(super) async fn list_if_newer(&mut self, found: &Snapshot) -> Result<(), NotRun> {
        let (Keys::Bound(Some(key)), Some(own)) = (&found.keys, self.options().versioned) else {
            return Ok(());
        };
        let Some(theirs) = own.older_steps(&key.record) else { return Ok(()) };
        let why = Acked::NewerVersion { theirs };
        self.writer.list_apart(self.event, &why.to_string()).await?;
        Err(why.into())
    }

    async fn list(&mut self, listing: Listing, why: NotRun) -> Result<NotRun, StoreError> {
        match (listing, why) {
            (Listing::DeadLetter, NotRun::Rejected(why)) => {
                let needs_own_payload = self.writer.open_record().is_some_and(|own| own.needs_own_payload());
                let reason = match why {
                    Rejection::Replay(ReplayRefusal::HistoryGone) if needs_own_payload => {
                        OTHER_PAYLOAD.to_owned()
                    }
                    _ => format!("its timer could not run it: {}", self.config.error_to_store(&why)),
                };
                self.writer.give_up(self.event, Source::Failures, &reason).await?;
                Ok(Acked::GivenUp(Box::new(why)).into())
            }
            (_, why) => {
                let other = if let NotRun::Acked(Acked::OtherWork(other, _)) = why {
                    other
                } else {
                    OtherWork::Route
                };
                if self.writer.is_wake() {
                    self.writer.list_skipped_wake(self.event, other).await?;
                    return Ok(if other == OtherWork::Route { Acked::Listed.into() } else { why });
                }
                let listed = self.writer.list_skipped(self.event, other).await;
                Ok(NotRun::Skipped(other, Box::new(listed.map_or_else(Into::into, |()| why))))
            }
        }
    }

    fn paths(&self) -> Paths {
        let own = self
            .writer
            .record()
            .and_then(|found| Some((found.route? == self.writer.route()?, found.is_pending())));
        let request = match own {
            Some((true, is_pending)) => RequestPath::Own { is_pending },
            Some((false, _)) => RequestPath::Other,
            None => RequestPath::Unknown,
        };
        Paths { is_done_by_other: self.is_done_by_other_path, request }
    }
}
