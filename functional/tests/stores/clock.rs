//! Controls tokio's clock while a test talks to a real server, so that the test decides which timeouts fire.
//!
//! These functions need a runtime with one thread, and don't nest.

use std::time::{Duration, SystemTime};

use pushonce::store::Clock;
use tokio::sync::mpsc;
use tokio::time::{Instant, advance, pause, resume};

/// The real time between two steps of a slowed clock.
const TICK: Duration = Duration::from_millis(10);
/// The clock isn't stopped, because the pause before a retry must still end.
const SLOWDOWN: u32 = 20;

/// Fires the timers of the next `time` at once.
pub(crate) async fn skip(time: Duration) {
    pause();
    advance(time).await;
    resume();
}

/// Runs work in which no timeout should fire. A timeout of two seconds then takes forty.
pub(crate) async fn slowly<T>(work: impl Future<Output = T>) -> T {
    slowly_while(|| true, work).await
}

/// Slows the clock whenever `is_waiting`, and lets it catch up in between. It stands while this process gets no CPU.
pub(crate) async fn slowly_while<T>(is_waiting: impl Fn() -> bool, work: impl Future<Output = T>) -> T {
    let (ticker, mut ticks) = mpsc::channel(1);
    // While a blocking task runs, tokio doesn't move a paused clock to the next timer.
    tokio::task::spawn_blocking(move || {
        while ticker.blocking_send(()).is_ok() {
            std::thread::sleep(TICK);
        }
    });
    pause();
    let real = std::time::Instant::now();
    let shown = Instant::now();
    let clock = async {
        while ticks.recv().await.is_some() {
            let behind = real.elapsed().saturating_sub(shown.elapsed());
            advance(if is_waiting() { TICK / SLOWDOWN } else { behind.min(2 * TICK) }).await;
        }
    };
    let output = tokio::select! {
        output = Box::pin(work) => output,
        () = clock => unreachable!("the ticks end with their receiver"),
    };
    resume();
    output
}

/// Lets a holder count its lease by tokio's clock. The wall clock starts at the real time, which Datastore's emulator needs.
#[derive(Debug)]
pub(crate) struct RuntimeClock {
    wall: SystemTime,
    began: Instant,
}

impl RuntimeClock {
    pub(crate) fn new() -> Self {
        Self { wall: SystemTime::now(), began: Instant::now() }
    }
}

impl Clock for RuntimeClock {
    fn wall(&self) -> SystemTime {
        self.wall + self.monotonic()
    }

    fn monotonic(&self) -> Duration {
        self.began.elapsed()
    }
}
