//! Crashes and failures at a handler's steps.

use std::fmt;
use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pushonce::Lease;
use pushonce::key::Key;
use pushonce_core::__private::{Point, Probe};
use pushonce_core::store::BoxError;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    CrashBefore(String),
    CrashDuring(String),
    /// The step fails with a transient error, and its work is not called.
    Fail(String),
    /// This call of `may_fail` fails, counted from 0. It has the step that had begun last.
    FailCall(usize, Option<String>),
    CrashAtEnd,
    CrashBeforeNextStep,
}

impl Fault {
    fn strikes(&self, point: Point<'_>) -> bool {
        match (self, point) {
            (Self::CrashBefore(own), Point::Before(step) | Point::BeforeWait(step))
            | (Self::CrashDuring(own), Point::AfterWork(step))
            | (Self::Fail(own), Point::Work(step)) => own == step,
            (Self::CrashAtEnd, Point::End) => true,
            (Self::CrashBeforeNextStep, Point::Before(_) | Point::BeforeWait(_)) => true,
            _ => false,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CrashBefore(step) => write!(f, "a crash before `{step}`"),
            Self::CrashDuring(step) => write!(f, "a crash during `{step}`"),
            Self::Fail(step) => write!(f, "a transient failure of `{step}`"),
            Self::FailCall(_, Some(step)) => write!(f, "a provider's transient error at `{step}`"),
            Self::FailCall(..) => f.write_str("a provider's transient error"),
            _ => f.write_str("a crash at the handler's end"),
        }
    }
}

/// Faults that strike once each.
#[derive(Debug, Clone, Default)]
pub struct Faults(Arc<Mutex<State>>);

/// Takes a fault's place: the run reports that it is there, and blocks its thread until the other end is dropped.
pub(crate) type Pause = (oneshot::Sender<()>, mpsc::Receiver<()>);

/// The other event may be waiting for a lock that the paused run holds.
const MAX_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct State {
    pending: Vec<Fault>,
    /// The key and the fencing token of the run that has crashed. Its steps in other tasks must end too.
    crashed: Option<(Key, u64)>,
    /// The same for the run that began last.
    latest: Option<(Key, u64)>,
    /// The step whose work began last.
    step: Option<String>,
    /// The index of the event whose handler was called last.
    event: usize,
    pause: Option<Pause>,
    has_interrupted_publish: bool,
}

impl Faults {
    pub fn add(&self, fault: Fault) {
        lock(&self.0).pending.push(fault);
    }

    /// Whether the run that began last has crashed.
    pub fn has_crashed(&self) -> bool {
        let state = lock(&self.0);
        state.crashed.is_some() && state.crashed == state.latest
    }

    /// The step whose work began last.
    pub fn last_step(&self) -> Option<String> {
        lock(&self.0).step.clone()
    }

    /// The number of the call of `may_fail` that must fail.
    pub fn take_failing_call(&self) -> Option<usize> {
        match lock(&self.0).pending.pop_if(|fault| matches!(fault, Fault::FailCall(..))) {
            Some(Fault::FailCall(number, _)) => Some(number),
            _ => None,
        }
    }

    /// The step that must fail. A client raises that error itself, so that the step's `permanent` gets to judge it.
    pub fn take_failing_step(&self) -> Option<String> {
        match lock(&self.0).pending.pop_if(|fault| matches!(fault, Fault::Fail(_))) {
            Some(Fault::Fail(step)) => Some(step),
            _ => None,
        }
    }

    /// The index of the event whose handler was called last.
    pub fn last_event(&self) -> usize {
        lock(&self.0).event
    }

    pub(crate) fn note_event(&self, event: usize) {
        lock(&self.0).event = event;
    }

    pub(crate) fn set_pause(&self, pause: Option<Pause>) {
        lock(&self.0).pause = pause;
    }

    /// Call it where a fault is due. Returns true if the run has paused instead.
    pub fn pause(&self) -> bool {
        let Some((paused, resume)) = lock(&self.0).pause.take() else { return false };
        let wait = || (paused.send(()), resume.recv_timeout(MAX_PAUSE)).1;
        // The other event may need a connection that this run has opened, so this runtime's other tasks must continue.
        let can_hand_over =
            Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
        let waited = if can_hand_over { tokio::task::block_in_place(wait) } else { wait() };
        if waited == Err(RecvTimeoutError::Timeout) {
            eprintln!(
                "pushonce: the second event was blocked for {MAX_PAUSE:?}, as by a lock, so the first one has continued"
            );
        }
        true
    }

    /// Whether the crash came after `Lease::publish` had published, so that the retry publishes again.
    pub(crate) fn has_interrupted_publish(&self) -> bool {
        lock(&self.0).has_interrupted_publish
    }

    pub(crate) fn are_spent(&self) -> bool {
        lock(&self.0).pending.is_empty()
    }

    pub fn probe(&self) -> Probe {
        let faults = self.clone();
        Probe(Arc::new(move |lease, point| faults.pass(lease, point)))
    }

    pub(crate) fn pass(&self, lease: &Lease, point: Point<'_>) -> Result<(), BoxError> {
        let (mut state, run) = (lock(&self.0), Some((lease.key().clone(), lease.fence())));
        match point {
            Point::Start => state.latest.clone_from(&run),
            Point::Work(step) => state.step = Some(step.to_owned()),
            Point::Publish(step) if state.pending.contains(&Fault::CrashDuring(step.to_owned())) => {
                state.has_interrupted_publish = true;
            }
            Point::CountedFailure => return Ok(()),
            _ => {}
        }
        let due = state.pending.iter().position(|fault| fault.strikes(point));
        match due.map(|index| state.pending.remove(index)) {
            Some(Fault::Fail(_)) => return Err(std::io::Error::other("a rehearsed transient failure").into()),
            Some(_) if state.pause.is_some() => {
                drop(state);
                self.pause();
                return Ok(());
            }
            Some(_) => state.crashed = run,
            None if state.crashed == run => {}
            None => return Ok(()),
        }
        drop(state);
        // Unlike a panic, this doesn't call the panic hook.
        resume_unwind(Box::new("a planned crash"))
    }
}

pub fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
