//! `Probe`: lets a test make a run crash or fail at its steps.

use std::fmt;
use std::sync::Arc;

use super::{Holder, Lease};
use crate::store::BoxError;

/// A place in a run.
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
    /// The step's work is about to publish an event.
    Publish(&'a str),
    /// The step's work has returned, and nothing is recorded yet.
    AfterWork(&'a str),
    /// The handler has succeeded or is about to commit its key, and that is not recorded yet.
    End,
    /// The proxy's service has responded, and its open steps have ended.
    Returned,
    /// The run has failed, which counts toward `max_failures`.
    CountedFailure,
    /// The run has failed, and `max_failures` is reached.
    GiveUp,
}

type Callback = dyn Fn(&Lease, Point<'_>) -> Result<(), BoxError> + Send + Sync;

/// A test's callback for each `Point`, which unwinds to simulate a crash. As a request extension, no sender can set it.
#[derive(Clone)]
pub struct Probe(pub Arc<Callback>);

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Probe")
    }
}

/// A request extension with which a rehearsal's event never waits in real time. If its entity is held, it gets 503.
#[derive(Debug, Clone, Copy)]
pub struct NoWait;

/// Tells the run's probe, if it has one, that the run is at this point.
pub(crate) fn pass(holder: &Arc<Holder>, point: Point<'_>) -> Result<(), BoxError> {
    let Some(Probe(probe)) = holder.probe.get() else { return Ok(()) };
    let is_wait = |name| holder.steps.lock().waits.is_open(name);
    let lease = &Lease { holder: holder.clone() };
    match point {
        Point::Before(name) if is_wait(name) => probe(lease, Point::BeforeWait(name)),
        Point::Work(name) | Point::AfterWork(name) if is_wait(name) => Ok(()),
        point => probe(lease, point),
    }
}
