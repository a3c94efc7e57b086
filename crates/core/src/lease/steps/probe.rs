//! `Probe`: lets a test make a run crash or fail at its steps.

use std::fmt;
use std::sync::Arc;

use crate::lease::Lease;
use crate::store::BoxError;

/// A place in a run.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point<'a> {
    /// The handler is about to be called.
    Start,
    /// A step that is not recorded yet is about to begin.
    Before(&'a str),
    /// The same for a sleep or a wait, which has no further points.
    BeforeWait(&'a str),
    /// The step's work is about to be called. If the probe returns an error, the step fails with it instead.
    Work(&'a str),
    /// The step's work has returned, and nothing is recorded yet.
    AfterWork(&'a str),
    /// The handler has succeeded or is about to commit its key, and that is not recorded yet.
    End,
}

type Callback = dyn Fn(&Lease, Point<'_>) -> Result<(), BoxError> + Send + Sync;

/// A request extension, so only code in the same process can set it. It simulates a crash by unwinding.
#[doc(hidden)]
#[derive(Clone)]
pub struct Probe(pub Arc<Callback>);

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Probe")
    }
}

impl Lease {
    #[doc(hidden)]
    pub fn set_probe(&self, probe: Probe) {
        self.steps().probe = Some(probe);
        self.pass(Point::Start);
    }

    /// Tells the probe that the run is here, if it has one.
    #[doc(hidden)]
    pub fn pass(&self, point: Point<'_>) {
        drop(self.try_pass(point));
    }

    pub(super) fn try_pass(&self, point: Point<'_>) -> Result<(), BoxError> {
        let Some(steps) = self.0.steps.get().map(|_| self.steps()) else { return Ok(()) };
        let Some(Probe(probe)) = steps.probe.clone() else { return Ok(()) };
        let point = match point {
            Point::Before(name) if steps.sleeps.is_open(name) => Point::BeforeWait(name),
            Point::Work(name) | Point::AfterWork(name) if steps.sleeps.is_open(name) => return Ok(()),
            point => point,
        };
        drop(steps);
        probe(self, point)
    }
}
