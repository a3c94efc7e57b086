//! The owner of everything that outlives a request: tasks, shutdown, renewals, waiters and pending completions.

mod pending;
mod renewer;
mod wait_queue;

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::renewer::IS_PROXY;
pub(crate) use self::renewer::{Renewable, RenewalGuard, Renewer};

static DEFAULT: LazyLock<Background> = LazyLock::new(Background::default);

#[derive(Default)]
pub(crate) struct Background {
    /// What a shutdown waits for. Closed when it begins.
    pub(crate) tasks: TaskTracker,
    /// Cancelled when a shutdown begins.
    pub(crate) stopping: CancellationToken,
    /// Whether work has been refused since then.
    pub(crate) has_refused: AtomicBool,
    /// Cancelled when running work must stop.
    pub(crate) cancel: CancellationToken,
    pub(crate) renewers: renewer::Renewers,
    pub(crate) wait_queues: wait_queue::WaitQueues,
    pub(crate) pending: pending::PendingCompletions,
    /// How many abandoned claims are being undone.
    pub(crate) undos: AtomicUsize,
}

/// The instance behind the public API.
pub(crate) fn background() -> &'static Background {
    #[cfg(feature = "testing")]
    if let Some(isolated) = ISOLATED.get() {
        return isolated;
    }
    &DEFAULT
}

#[cfg(feature = "testing")]
thread_local! {
    static ISOLATED: std::cell::Cell<Option<&'static Background>> = const { std::cell::Cell::new(None) };
}

/// Gives this thread a new instance until the guard is dropped, so that a test on a current-thread runtime can drain.
#[cfg(feature = "testing")]
#[must_use]
pub fn isolate_background() -> impl Sized {
    let previous = ISOLATED.replace(Some(Box::leak(Box::default())));
    std::mem::DropGuard::new(previous, |previous| ISOLATED.set(previous))
}
