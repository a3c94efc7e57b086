//! `Deadline`: fails a test that would otherwise hang.

use std::sync::mpsc;
use std::time::{Duration, Instant};

/// It counts real time, so it also ends a wait on tokio's paused clock, and never advances that clock.
#[derive(Debug)]
pub struct Deadline {
    what: &'static str,
    end: Instant,
}

impl Deadline {
    /// Allows three minutes until `what` is true.
    pub fn until(what: &'static str) -> Self {
        Self::after(Duration::from_secs(180), what)
    }

    pub fn after(limit: Duration, what: &'static str) -> Self {
        Self { what, end: Instant::now() + limit }
    }

    /// Panics once the deadline has passed. Call it in each turn of a loop.
    #[track_caller]
    pub fn check(&self) {
        assert!(Instant::now() < self.end, "timed out waiting until {}", self.what);
    }

    /// Awaits `work`, and panics at the deadline.
    pub fn wait<T>(self, work: impl Future<Output = T>) -> impl Future<Output = T> {
        let (work, (waiting, ended)) = (Box::pin(work), mpsc::channel::<()>());
        let (expire, expired) = tokio::sync::oneshot::channel::<()>();
        std::thread::spawn(move || drop((ended.recv_timeout(self.end - Instant::now()), expire)));
        async move {
            let _waiting = waiting;
            tokio::select! {
                biased;
                output = work => output,
                _ = expired => panic!("timed out waiting until {}", self.what),
            }
        }
    }
}
