//! Deals with a key that other work has used: the event gets a key of its own, or is listed.

use std::time::Duration;

use super::{Admitted, Gate};
use crate::inbox::storage::progress::Binding;
use crate::layer::read::identity::separate_key;
use crate::layer::read::key::job_under;
use crate::layer::rejection::{Acked, NotRun};
use crate::layer::request::lookup::Earlier;
use pushonce_core::__private::OtherWork;
use pushonce_core::key::Key;
use pushonce_core::lease::{Entry, Skip};
use pushonce_core::store::Stored;
use pushonce_core::store::record::State;

/// An event can be another message, another part of it, and on another route.
const MAX_KEYS: usize = 3;

impl Gate<'_> {
    /// Returns the record of `key` if the usual decision applies to it. Otherwise it ends this admission, and may set
    /// `separate_key`.
    pub(super) async fn screen(&mut self, key: &Key, stored: Stored) -> Result<Stored, NotRun> {
        let (identity, entry) =
            (*self.writer.identity(), Entry { store: self.config.store.clone(), key: key.clone() });
        let retry = || Skip::InProgress { left: Duration::ZERO };
        if stored.record.lacks_ttl() {
            return Ok(entry.fit_cancel(stored, self.config.settings.ttl).await?.ok_or_else(retry)?);
        }
        if let Some(other) = identity.separate_from(&stored.record).filter(|_| self.may_change_key())
            && let Some(own) = separate_key(key, &self.event.delivery, &identity, other)
        {
            entry.outlast_other_key(stored).await?;
            if let Some(name) = self.event.delivery.subscription().filter(|_| other == OtherWork::Route) {
                self.config.subscriptions.add(&entry.store, key.consumer(), name).await;
            }
            self.separate_key = Some(own);
            return Err(retry().into());
        }
        let other = match identity.conflict_with(&stored) {
            None => self.writer.has_left_key(self.event, &stored).await?.then_some(OtherWork::Event),
            other => other,
        };
        // An operator has decided about a replay.
        let Some(other) = other.filter(|_| !self.event.delivery.is_stored_replay()) else {
            return Ok(stored);
        };
        if !self.writer.is_restored() {
            match self.writer.find_earlier(self.event, Some(&stored)).await? {
                Earlier::Done => return Err(Acked::DoneElsewhere.into()),
                Earlier::Discarded => return Err(Acked::Discarded.into()),
                Earlier::Current => {}
            }
        }
        if self.writer.record().is_some_and(|own| !own.is_pending()) {
            return Err(Acked::Listed.into());
        }
        let other =
            if stored.record.is_done_by_other_route(self.writer.route()) { OtherWork::Route } else { other };
        let receipt = stored.record.receipt.filter(|_| stored.record.state == State::Done);
        Err(Acked::OtherWork(other, Skip::Duplicate { receipt, conflict: other != OtherWork::Route }).into())
    }

    /// False if the event's work may be under its present key, which an earlier rule or an operator has chosen.
    fn may_change_key(&self) -> bool {
        match self.writer.open_record().filter(|_| self.writer.is_restored()) {
            Some(own) => {
                !own.has_run() && own.binding() == Binding::Named && own.meta.rule == self.config.rule_tag()
            }
            None => self.event.has_derived_key,
        }
    }

    /// Whether the last admission has ended because the event needs a key of its own.
    pub(in crate::layer) fn has_separate_key(&self) -> bool {
        self.separate_key.is_some()
    }

    /// Admits the event again, under the key that `screen` has found.
    pub(in crate::layer) async fn admit_separately(&mut self, mut admitted: Admitted) -> Admitted {
        for _ in 0..MAX_KEYS {
            let Some(key) = self.separate_key.take() else { break };
            self.is_done_by_other_path = false;
            self.event.job = Some(job_under(self.config, &self.event.delivery, key.clone())?);
            admitted = if self.writer.is_restored() {
                self.writer.rebind(&key, Binding::Named).await?;
                self.writer.update_open(&|request| request.is_skipped = false).await?;
                Box::pin(self.admit_stored(None)).await
            } else {
                self.writer.start_over().await?;
                Box::pin(self.admit_sent(None)).await
            };
        }
        admitted
    }
}
