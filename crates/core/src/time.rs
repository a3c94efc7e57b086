//! Clocks, and the stopwatch by which a holder counts its lease.

use std::fmt;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::FutureExt as _;

/// The wall clock and the monotonic clock that pushonce reads. [`SystemClock`] is the real one, and tests use others.
///
/// The clock never decides who may write a record. When a key may be taken over is decided by the store's clock, if the
/// store has one.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// The wall clock, for fences, receipts and the expiry of records.
    fn wall(&self) -> SystemTime;
    /// The time since a fixed moment. It never goes back.
    fn monotonic(&self) -> Duration;
}

/// The machine's clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
    fn wall(&self) -> SystemTime {
        SystemTime::now()
    }

    #[expect(clippy::disallowed_methods, reason = "the one place that reads the monotonic clock")]
    fn monotonic(&self) -> Duration {
        static ORIGIN: OnceLock<Instant> = OnceLock::new();
        let now = Instant::now();
        now.saturating_duration_since(*ORIGIN.get_or_init(|| now))
    }
}

/// The shared [`SystemClock`].
pub fn system_clock() -> Arc<dyn Clock> {
    static CLOCK: OnceLock<Arc<dyn Clock>> = OnceLock::new();
    CLOCK.get_or_init(|| Arc::new(SystemClock)).clone()
}

/// Microseconds since the Unix epoch. Fences and the times in a record use this unit.
pub fn micros(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, duration_micros)
}

/// Whole microseconds, at most `u64::MAX`.
pub fn duration_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Polls a future once.
pub async fn at_once<F: Future + ?Sized>(mut future: Pin<&mut F>) -> Poll<F::Output> {
    poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await
}

/// Awaits a future for at most `limit`, or returns `None`. A future that is ready at once needs no timer. It is taken
/// by pinned reference, because a copy would double the size of the caller's future.
pub async fn within<F: Future>(limit: Duration, mut future: Pin<&mut F>) -> Option<F::Output> {
    match at_once(future.as_mut()).await {
        Poll::Ready(output) => Some(output),
        // Boxed, because the timer is large and rarely needed.
        Poll::Pending => Box::pin(tokio::time::timeout(limit, future)).await.ok(),
    }
}

/// Why [`answer_within`] has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoAnswer {
    /// The call panicked.
    Panicked,
    /// The time limit has passed.
    TimedOut,
}

/// Makes one call to a part that others wrote: a store, a publisher or a hook. If it hangs or panics, the run
/// continues.
pub async fn answer_within<T>(limit: Duration, call: impl AsyncFnOnce() -> T) -> Result<T, NoAnswer> {
    match within(limit, pin!(AssertUnwindSafe(call()).catch_unwind())).await {
        Some(answer) => answer.map_err(|_| NoAnswer::Panicked),
        None => Err(NoAnswer::TimedOut),
    }
}

/// Counts the time since it was started, by the clock that shows more: the monotonic clock or the wall clock.
///
/// The monotonic clock stops while a machine is suspended, and the wall clock can be set back. A holder that believes
/// the larger of the two never believes that it has more lease than it has.
#[derive(Debug, Clone)]
pub struct Stopwatch {
    clock: Arc<dyn Clock>,
    wall: SystemTime,
    monotonic: Duration,
}

impl Stopwatch {
    /// Starts now.
    pub fn start(clock: &Arc<dyn Clock>) -> Self {
        Self { clock: clock.clone(), wall: clock.wall(), monotonic: clock.monotonic() }
    }

    /// When it was started, by the wall clock.
    pub fn wall(&self) -> SystemTime {
        self.wall
    }

    /// How long ago it was started, by the clock that has moved further.
    pub fn elapsed(&self) -> Duration {
        let wall = self.clock.wall().duration_since(self.wall).unwrap_or_default();
        self.steady().max(wall)
    }

    /// The time since the start, by the monotonic clock. It is never too much, even if the wall clock was set forward.
    pub fn steady(&self) -> Duration {
        self.clock.monotonic().saturating_sub(self.monotonic)
    }
}

/// Reads a time with an offset: RFC 3339, or as Java and PostgreSQL write it, such as `2026-03-02 10:00:00+0000`.
pub fn parse_with_offset(text: &str) -> Option<chrono::DateTime<chrono::FixedOffset>> {
    use chrono::{DateTime, Datelike as _};
    let other = || DateTime::parse_from_str(&text.replacen(' ', "T", 1), "%FT%T%.f%#z").ok();
    // chrono takes the `27` of `27-01-04` for a year.
    DateTime::parse_from_rfc3339(text).ok().or_else(|| other().filter(|time| time.year() >= 1000))
}
