//! What the deprecated setters in `compat.rs` have set.

use std::time::Duration;

use super::job::Work;
use super::settings::DEFAULT_TIME_LIMIT;
use crate::lease::Lease;

const DEFAULT_MAX_HOLD: Duration = Duration::from_secs(60 * 60);

/// The state of the deprecated setters of the verbs and the layer. `Settings` is exhaustive, so it can't hold it.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct LegacyOptions {
    max_hold: Option<Duration>,
    work_timeout: Option<Duration>,
    pub cancel_safe: bool,
}

impl LegacyOptions {
    /// Returns the time limit under `renew`: an hour, unless the program has chosen one.
    pub fn renewal_limit(&self, current: Duration) -> Duration {
        let is_default = current == DEFAULT_TIME_LIMIT && self.max_hold.or(self.work_timeout).is_none();
        if is_default { DEFAULT_MAX_HOLD } else { current }
    }

    /// Returns the resulting time limit.
    pub fn set_max_hold(&mut self, limit: Duration) -> Duration {
        self.max_hold = Some(limit);
        limit.min(self.work_timeout.unwrap_or(limit))
    }

    /// Returns the resulting time limit.
    pub fn set_work_timeout(&mut self, limit: Duration) -> Duration {
        self.work_timeout = Some(limit);
        limit.min(self.max_hold.unwrap_or(limit))
    }

    /// Makes cancel-safe work mark its lease when it begins.
    pub fn wrap<'a, T: 'a>(&self, work: Work<'a, T>) -> Work<'a, T> {
        if !self.cancel_safe {
            return work;
        }
        Box::new(|lease: Lease| {
            let _ = lease.holder.is_cancel_safe.set(());
            work(lease)
        })
    }
}
