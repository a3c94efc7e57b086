//! Keeps a key's record and steps for as long as its dead letter, without extending its deduplication window.
//!
//! After the ttl, another message with the same key is new work and starts from the beginning. Only the retained
//! message resumes, and those that a layer has stored with it.

use std::time::Duration;

use crate::store::Record;
use crate::store::record::{Progress, State};
use crate::time::duration_micros;

/// How long a dead letter is kept.
pub const DEAD_LETTER_TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// A day longer, because a dead letter may pass through a topic first.
pub(crate) const RETENTION: Duration = DEAD_LETTER_TTL.saturating_add(Duration::from_secs(24 * 60 * 60));
/// How long a cancel waits for the first event of its key, whose route may have any TTL.
const CANCEL_RETENTION: Duration = Duration::from_secs(400 * 24 * 60 * 60);

#[doc(hidden)]
impl Record {
    /// How long the record outlives its last run. A request can be stored until the end of the ttl.
    pub(crate) fn lifetime(&self) -> Duration {
        match self {
            _ if self.members.newest.is_some() => self.version_lifetime().unwrap_or(RETENTION),
            _ if self.lacks_ttl() => CANCEL_RETENTION,
            _ if self.members.windows.is_some() => self.ttl.saturating_add(RETENTION),
            _ if self.members.retained.is_some() => self.ttl.max(RETENTION),
            _ => self.ttl,
        }
    }

    pub(crate) fn retain_for(&mut self, message: Option<&str>) {
        self.members.retained = Some(message.map(str::to_owned));
    }

    pub(crate) fn is_retained_for(&self, message: Option<&str>) -> bool {
        message.is_some() && self.members.retained.as_ref().and_then(Option::as_deref) == message
    }

    pub(crate) fn end_retention(&mut self) {
        self.members.remove(|it| &mut it.retained);
        self.members.remove(|it| &mut it.replaced_us);
    }

    /// Whether the store may have a request of this key, or the tombstone of one.
    pub fn may_have_requests(&self) -> bool {
        self.members.windows.is_some() || self.members.replaced_us.is_some() || self.is_rejected()
    }

    /// When the ttl of the last run ends, by the clock of the last write.
    pub fn window_end(&self) -> u64 {
        let lease = if self.state == State::Done { Duration::ZERO } else { self.lease };
        let began = self.written.saturating_sub(duration_micros(self.aged));
        began.saturating_add(duration_micros(lease.saturating_add(self.ttl)))
    }

    pub fn is_redriven(&self) -> bool {
        self.members.redriven.is_some()
    }

    pub fn set_redriven(&mut self) {
        self.members.redriven = Some(true);
    }

    /// Whether the last run rejected its message.
    pub fn is_rejected(&self) -> bool {
        self.state == State::Done
            && self.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Rejected)
    }
}
