//! Clocks for tests. One is moved by hand, and one follows tokio's time.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use pushonce_core::time::Clock;
use pushonce_rehearsal::lock;

/// The first time that a test clock shows: 1 January 2026, UTC.
const START_TIME: Duration = Duration::from_secs(1_767_225_600);

/// A [`Clock`] that only moves when you tell it to. Clones show the same time.
///
/// Give it to the store: to [`Memory::with_clock`](pushonce::store::Memory::with_clock), which ages the
/// records, and to [`Store::with_clock`](pushonce::Store::with_clock), which counts the leases. Sleeps still
/// take tokio's time, and so do waits and renewals. To move both together, use [`TokioClock`].
///
/// ```
/// # use std::sync::Arc;
/// # use std::time::Duration;
/// use pushonce::{Store, guard::lock, store::Memory};
/// use pushonce_testing::ManualClock;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), pushonce::guard::RunError> {
/// let clock = ManualClock::new();
/// let store = Store::new(Memory::with_clock(Arc::new(clock.clone())));
/// let remind = || lock("po-1", &store).ttl(Duration::from_secs(60)).run(async { Ok(()) });
///
/// remind().await?;
/// clock.advance(Duration::from_secs(59));
/// assert!(remind().await.is_err());
/// clock.advance(Duration::from_secs(1));
/// remind().await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default)]
pub struct ManualClock(Arc<Mutex<Offsets>>);

#[derive(Debug, Default)]
struct Offsets {
    elapsed: Duration,
    ahead: Duration,
    behind: Duration,
}

impl ManualClock {
    /// A clock that shows 1 January 2026, UTC.
    pub fn new() -> Self {
        Self::default()
    }

    /// Moves the clock forward.
    pub fn advance(&self, by: Duration) {
        let mut offsets = lock(&self.0);
        offsets.elapsed = offsets.elapsed.saturating_add(by);
    }

    /// Sets the wall clock ahead of the right time. The monotonic clock doesn't change. This replaces an
    /// earlier skew.
    pub fn ahead(&self, by: Duration) {
        let mut offsets = lock(&self.0);
        (offsets.ahead, offsets.behind) = (by, Duration::ZERO);
    }

    /// Sets the wall clock behind the right time. The monotonic clock doesn't change. This replaces an
    /// earlier skew.
    pub fn behind(&self, by: Duration) {
        let mut offsets = lock(&self.0);
        (offsets.ahead, offsets.behind) = (Duration::ZERO, by);
    }
}

impl Clock for ManualClock {
    fn wall(&self) -> SystemTime {
        let offsets = lock(&self.0);
        let right = START_TIME.saturating_add(offsets.elapsed);
        let shown = right.saturating_add(offsets.ahead).saturating_sub(offsets.behind);
        UNIX_EPOCH.checked_add(shown).unwrap_or(UNIX_EPOCH)
    }

    fn monotonic(&self) -> Duration {
        lock(&self.0).elapsed
    }
}

/// A [`Clock`] that follows tokio's time. In a test with paused time, a sleep ends leases and ttls at once.
///
/// ```
/// # use std::sync::Arc;
/// # use std::time::Duration;
/// use pushonce::{Store, guard::{RunError, lock}, store::Memory};
/// use pushonce_testing::TokioClock;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() -> Result<(), RunError> {
/// let store = Store::new(Memory::with_clock(Arc::new(TokioClock::new())));
/// lock("po-1", &store).run(async { Ok(()) }).await?;
/// tokio::time::sleep(Duration::from_secs(8 * 24 * 60 * 60)).await; // ends at once
/// lock("po-1", &store).run(async { Ok(()) }).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct TokioClock(Instant);

impl TokioClock {
    /// A clock that shows 1 January 2026, UTC. Create it in the runtime whose time it follows.
    pub fn new() -> Self {
        Self(Instant::now())
    }
}

impl Default for TokioClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for TokioClock {
    fn wall(&self) -> SystemTime {
        UNIX_EPOCH.checked_add(START_TIME.saturating_add(self.monotonic())).unwrap_or(UNIX_EPOCH)
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_share_time_and_skew_moves_only_the_wall_clock() {
        let clock = ManualClock::new();
        let (other, start) = (clock.clone(), clock.wall());
        clock.advance(Duration::from_secs(10));
        assert_eq!(other.monotonic(), Duration::from_secs(10));
        assert_eq!(other.wall(), start + Duration::from_secs(10));
        clock.behind(Duration::from_secs(60));
        assert_eq!(other.wall(), start - Duration::from_secs(50));
        clock.ahead(Duration::from_secs(5));
        assert_eq!(other.wall(), start + Duration::from_secs(15));
        assert_eq!(other.monotonic(), Duration::from_secs(10));
    }

    #[tokio::test(start_paused = true)]
    async fn tokio_clock_follows_tokios_time() {
        let clock = TokioClock::new();
        let start = clock.wall();
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(clock.monotonic(), Duration::from_secs(3600));
        assert_eq!(clock.wall(), start + Duration::from_secs(3600));
    }
}
