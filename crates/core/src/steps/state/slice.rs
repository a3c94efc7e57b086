//! `Slice`: tracks the running steps, and stops the handler between steps when its time for this delivery (its slice) is up.
//!
//! Once the slice is over or the handler sleeps, a new step waits until the running steps have ended, and the handler is
//! then dropped. But a running step may depend on the waiting step. That step then begins after all, which only makes the
//! slice longer.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::sync::Notify;
use tokio::task;
use tokio::time::Instant;

use crate::sync::lock;

/// How long a running step has to show that it is polled.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A running step is assumed to await a step in another task after this time, unless earlier steps took longer.
const MIN_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Slice {
    running: BTreeMap<String, Arc<PollMonitor>>,
    longest_step: Duration,
    /// How many steps wait for the next delivery.
    waiting: usize,
    /// Whether this run has stored a step. No slice ends before that, so that each delivery gets further.
    has_progressed: bool,
    is_asleep: bool,
    /// Whether the layer was told to drop the handler.
    has_ended: bool,
}

/// Where the handler has called a step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) task: Option<task::Id>,
    /// Whether a running step depends on it.
    pub(crate) is_needed: bool,
}

impl Slice {
    pub(crate) fn start(&mut self, name: &str, origin: Origin) -> Arc<PollMonitor> {
        let monitor = Arc::new(PollMonitor { task: origin.task, ..PollMonitor::default() });
        self.running.insert(name.to_owned(), monitor.clone());
        monitor
    }

    /// Returns the name if the step was running.
    pub(crate) fn stop(&mut self, name: &str, took: Duration) -> Option<String> {
        self.longest_step = self.longest_step.max(took);
        self.running.remove_entry(name).map(|(name, _)| name)
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.running.contains_key(name)
    }

    pub(crate) fn running(&self) -> impl ExactSizeIterator<Item = &str> {
        self.running.keys().map(String::as_str)
    }

    pub(crate) fn note_progress(&mut self) {
        self.has_progressed = true;
    }

    pub(crate) fn fall_asleep(&mut self, ended: &Notify) {
        self.is_asleep = true;
        self.end_if_idle(ended);
    }

    /// Counts a step that begins or ceases to wait for the next delivery.
    pub(crate) fn count_waiting(&mut self, change: isize) {
        self.waiting = self.waiting.saturating_add_signed(change);
    }

    /// Whether a new step belongs to the next delivery.
    pub(crate) fn must_wait(&self, deadline: Option<Instant>, Origin { task, is_needed }: Origin) -> bool {
        let is_awaited = || {
            self.running
                .values()
                .any(|monitor| monitor.task != task && monitor.is_blocked.load(Ordering::Relaxed))
        };
        let is_over =
            self.is_asleep || (self.has_progressed && deadline.is_some_and(|at| Instant::now() >= at));
        self.has_ended || (is_over && !is_needed && !is_awaited())
    }

    /// Tells the layer to drop the handler, if a step waits or sleeps and none runs. Returns whether the slice has ended.
    pub(crate) fn end_if_idle(&mut self, ended: &Notify) -> bool {
        if (self.waiting > 0 || self.is_asleep) && self.running.is_empty() {
            self.has_ended = true;
            ended.notify_one();
        }
        self.has_ended
    }

    /// Whether the running steps seem unable to end without a step of this task, which has `waited` so far.
    pub(crate) fn needs_waiting_step(&self, waited: Duration, limit: Duration) -> bool {
        if self.running.values().any(|monitor| monitor.is_unpolled()) {
            return true;
        }
        // Nothing shows that a step awaits a task that it has spawned, except that it takes unusually long. A step that
        // shares its task with a running step is more likely a sibling, so it lets the steps of other tasks go first.
        let is_sibling = self.running.values().any(|monitor| monitor.task == task::try_id());
        let bound = if is_sibling { limit * 3 } else { (self.longest_step * 2).max(MIN_WAIT).min(limit) };
        let is_overdue = waited >= bound.max(self.longest_step);
        self.running
            .values()
            .for_each(|monitor| _ = monitor.is_blocked.fetch_or(is_overdue, Ordering::Relaxed));
        is_overdue
    }
}

/// Detects a running step that is no longer polled, or that seems to wait for another step.
#[derive(Debug, Default)]
pub(crate) struct PollMonitor {
    waker: AtomicWaker,
    /// When it was woken, if it has not been polled since.
    probed: Mutex<Option<Instant>>,
    /// Set once it is assumed to wait for other steps.
    is_blocked: AtomicBool,
    /// The task in which it began.
    task: Option<task::Id>,
}

impl PollMonitor {
    pub(crate) fn watch<F: Future>(&self, step: F) -> impl Future<Output = F::Output> {
        let mut step = Box::pin(step);
        poll_fn(move |context| {
            self.waker.register(context.waker());
            *lock(&self.probed) = None;
            step.as_mut().poll(context)
        })
    }

    /// Wakes the step. Returns whether it has ignored an earlier wake-up, as in a buffered stream whose consumer is
    /// busy.
    fn is_unpolled(&self) -> bool {
        let since = *lock(&self.probed).get_or_insert_with(Instant::now);
        self.waker.wake();
        since.elapsed() >= PROBE_INTERVAL
    }
}
