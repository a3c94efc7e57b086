//! Lets a test move a store's time forward or pause it, whatever its clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use crate::time::{Clock, duration_micros, micros};

/// How far a test has moved the time.
#[derive(Debug, Default)]
pub(super) struct Advance(AtomicU64);

impl Advance {
    pub(super) fn add(&self, by: Duration) {
        let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |now| {
            Some(now.saturating_add(duration_micros(by)))
        });
    }

    pub(super) fn get(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }
}

#[derive(Debug)]
pub(super) struct AdvancedClock {
    inner: Arc<dyn Clock>,
    pub(super) by: Advance,
    /// Replaces the wall time of `inner` during a pause, and is 0 otherwise.
    paused_us: AtomicU64,
}

impl AdvancedClock {
    pub(super) fn new(inner: Arc<dyn Clock>) -> Self {
        Self { inner, by: Advance::default(), paused_us: AtomicU64::new(0) }
    }

    pub(super) fn set_paused(&self, is_paused: bool) {
        self.paused_us.store(if is_paused { micros(self.inner.wall()) } else { 0 }, Ordering::Relaxed);
    }
}

impl Clock for AdvancedClock {
    fn wall(&self) -> SystemTime {
        // Each reading of a paused clock takes a microsecond, because arrivals and timers are ordered by their times.
        let tick = |us| (us > 0).then_some(us + 1);
        match self.paused_us.try_update(Ordering::Relaxed, Ordering::Relaxed, tick) {
            Ok(us) => SystemTime::UNIX_EPOCH + Duration::from_micros(us) + self.by.get(),
            Err(_) => self.inner.wall() + self.by.get(),
        }
    }

    fn monotonic(&self) -> Duration {
        self.inner.monotonic()
    }
}
