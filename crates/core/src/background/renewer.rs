//! Schedules the renewals of running work, in one task for each runtime.
//!
//! So a handler that blocks its thread keeps its lease, if the runtime has another thread. Work that ends before a
//! third of its lease has passed costs no timer and no trip.

use std::collections::BTreeMap;
use std::future::ready;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::runtime::{Handle, Id};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::random;
use crate::sync::lock;
use crate::timeouts::heartbeat_period;

/// If the task wakes this late, something kept it from running.
const LATE_WARNING: Duration = Duration::from_secs(1);
/// How often [`Renewers::wake_runtimes`] wakes the runtimes.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);

/// The lease of running work.
pub(crate) trait Renewable: Send + Sync {
    /// Renews it, and returns when it is due again. `None` if its work has ended.
    fn renew(self: Arc<Self>) -> BoxFuture<'static, Option<Instant>>;
    /// Whether the work is running, and this is the holder of its key or its entity in this store.
    fn is_held_by(&self, store: usize, holder: random::Id) -> bool;
}

/// The renewer of each runtime.
#[derive(Default)]
pub(crate) struct Renewers {
    by_runtime: Mutex<Vec<(Id, Arc<Renewer>)>>,
    /// The thread of [`Self::wake_runtimes`]. `None` if the system allows no more threads.
    waker: OnceLock<Option<Thread>>,
    /// Whether that thread waits for the next lease.
    is_waker_parked: AtomicBool,
}

/// The task that renews the leases of one runtime.
pub(crate) struct Renewer {
    /// `None` if the runtime has only one thread.
    threads: Option<Handle>,
    leases: Mutex<Leases>,
    /// Signals that a lease is due before the task would wake.
    earlier: Notify,
}

#[derive(Default)]
struct Leases {
    /// The leases by the time of their next renewal. The number distinguishes those with the same time.
    due: BTreeMap<(Instant, u64), Arc<dyn Renewable>>,
    /// The leases that are being renewed, by their numbers.
    renewing: BTreeMap<u64, Arc<dyn Renewable>>,
    last: u64,
    /// When the lease of a claim that was just begun will be due.
    expected: Option<Instant>,
    /// When the task wakes, if it has set a timer.
    wakes: Option<Instant>,
}

/// Ends the renewals of a lease when it is dropped, at once or when the lease is next due.
#[must_use = "without it the lease lapses"]
pub(crate) struct RenewalGuard {
    renewer: Arc<Renewer>,
    due: (Instant, u64),
}

impl Drop for RenewalGuard {
    fn drop(&mut self) {
        // A lease that was renewed meanwhile has a new due time, and the task drops it at that time.
        let running = lock(&self.renewer.leases).due.remove(&self.due);
        if running.is_some() {
            warn_if_late(self.due.0.elapsed());
        }
    }
}

impl Renewers {
    /// Wakes the task that renews the leases of this runtime. If the runtime has several threads, the task has set its
    /// timer when this returns, because the work may block this thread.
    pub(crate) async fn wake(&'static self, lease: Duration) -> Arc<Renewer> {
        let renewer = self.of_runtime(&Handle::current());
        let is_asleep = lock(&renewer.leases).expect(lease);
        if is_asleep {
            renewer.earlier.notify_one();
            if renewer.threads.is_some() {
                tokio::task::yield_now().await;
            }
        }
        renewer
    }

    /// Whether this holder's work is running in this process. It scans all leases, so it is for rare cases.
    pub(crate) fn is_running(&self, store: usize, holder: random::Id) -> bool {
        lock(&self.by_runtime).iter().any(|(_, renewer)| {
            let leases = lock(&renewer.leases);
            leases.due.values().chain(leases.renewing.values()).any(|lease| lease.is_held_by(store, holder))
        })
    }

    /// Renews a lease from `due` on.
    pub(crate) fn schedule(
        &'static self,
        renewer: Arc<Renewer>,
        due: Instant,
        lease: Arc<dyn Renewable>,
    ) -> RenewalGuard {
        let (due, is_next) = lock(&renewer.leases).put(due, lease);
        let spawn = || thread::Builder::new().name("pushonce".to_owned()).spawn(|| self.wake_runtimes());
        if renewer.threads.is_some()
            && let Some(waker) = self.waker.get_or_init(|| Some(spawn().ok()?.thread().clone()))
            && self.is_waker_parked.load(Ordering::SeqCst)
            && self.is_waker_parked.swap(false, Ordering::SeqCst)
        {
            waker.unpark();
        }
        if is_next {
            renewer.earlier.notify_one();
        }
        RenewalGuard { renewer, due }
    }

    #[expect(clippy::disallowed_methods, reason = "a shutdown need not wait for this task")]
    fn of_runtime(&'static self, runtime: &Handle) -> Arc<Renewer> {
        let (mut renewers, id) = (lock(&self.by_runtime), runtime.id());
        if let Some((_, renewer)) = renewers.iter().find(|(known, _)| *known == id) {
            return renewer.clone();
        }
        let threads = (runtime.metrics().num_workers() > 1).then(|| runtime.clone());
        let renewer = Arc::new(Renewer { threads, leases: Mutex::default(), earlier: Notify::new() });
        renewers.push((id, renewer.clone()));
        // If the runtime is shutting down, it drops the task at once, and that needs the lock.
        drop(renewers);
        let deregister =
            DropGuard::new((), move |()| lock(&self.by_runtime).retain(|(known, _)| *known != id));
        drop(tokio::spawn(renewer.clone().run(deregister)));
        renewer
    }

    /// Wakes another thread of each runtime again and again, while work holds leases there.
    ///
    /// tokio's threads take turns in waiting for timers and the network. If the thread whose turn it is runs a handler
    /// that blocks, none may wait for them, and no lease would be renewed.
    fn wake_runtimes(&self) {
        loop {
            self.is_waker_parked.store(true, Ordering::SeqCst);
            let mut has_leases = false;
            for (_, renewer) in &*lock(&self.by_runtime) {
                if let Some(threads) = &renewer.threads
                    && !lock(&renewer.leases).is_empty()
                {
                    has_leases = true;
                    drop(threads.spawn(ready(())));
                }
            }
            if !has_leases {
                thread::park();
            }
            thread::sleep(WAKE_INTERVAL);
        }
    }
}

impl Renewer {
    async fn run(self: Arc<Self>, _deregister: impl Send) {
        let mut renewals = FuturesUnordered::new();
        loop {
            let wakes = lock(&self.leases).next();
            tokio::select! {
                biased;
                Some((number, renewed)) = renewals.next() => {
                    let mut leases = lock(&self.leases);
                    if let (Some(running), Some(due)) = (leases.renewing.remove(&number), renewed) {
                        leases.put(due, running);
                    }
                }
                () = self.earlier.notified() => {}
                () = sleep_until(wakes.unwrap_or_else(Instant::now)), if wakes.is_some() => {
                    let now = Instant::now();
                    let due = lock(&self.leases).take_due(now);
                    // An idle instance wakes late too, when its CPU is throttled.
                    warn_if_late(due.keys().next().map_or(Duration::ZERO, |(first, _)| now - *first));
                    for ((_, number), lease) in due {
                        renewals.push(lease.renew().map(move |due| (number, due)));
                    }
                }
            }
        }
    }
}

impl Leases {
    /// Adds a lease. Also returns whether it is due before the task wakes.
    fn put(&mut self, due: Instant, running: Arc<dyn Renewable>) -> ((Instant, u64), bool) {
        self.last += 1;
        let due = (due, self.last);
        self.due.insert(due, running);
        (due, self.wakes.is_none_or(|wakes| wakes > due.0))
    }

    /// If the task sleeps without a timer, sets one for a lease of that length, and returns true.
    fn expect(&mut self, lease: Duration) -> bool {
        if self.wakes.is_none() {
            self.expected = Some(Instant::now() + heartbeat_period(lease));
        }
        self.wakes.is_none()
    }

    /// When the task has to wake.
    fn next(&mut self) -> Option<Instant> {
        let first = self.due.first_key_value().map(|((due, _), _)| *due);
        self.wakes = first.into_iter().chain(self.expected).min();
        self.wakes
    }

    fn take_due(&mut self, now: Instant) -> BTreeMap<(Instant, u64), Arc<dyn Renewable>> {
        self.expected = self.expected.filter(|due| *due > now);
        let later = self.due.split_off(&(now, u64::MAX));
        let due = std::mem::replace(&mut self.due, later);
        self.renewing.extend(due.iter().map(|((_, number), running)| (*number, running.clone())));
        due
    }

    fn is_empty(&self) -> bool {
        self.due.is_empty() && self.renewing.is_empty()
    }
}

/// Set by the proxy, whose users write no Rust.
pub static IS_PROXY: AtomicBool = AtomicBool::new(false);

fn warn_if_late(late: Duration) {
    if late >= LATE_WARNING {
        let why = match IS_PROXY.load(Ordering::Relaxed) {
            true => {
                "the proxy got no CPU. Google freezes work that outlasts its request, so raise the timeout of the service or function"
            }
            false => {
                "work blocked the threads of the runtime or the process was paused. Run blocking calls in `tokio::task::spawn_blocking`"
            }
        };
        tracing::warn!(
            target: "pushonce_core::lease::keep",
            late_seconds = late.as_secs_f64(),
            "no lease could be renewed for {late:?}, because {why}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::background::background;

    struct Ended;

    impl Renewable for Ended {
        fn renew(self: Arc<Self>) -> BoxFuture<'static, Option<Instant>> {
            Box::pin(ready(None))
        }

        fn is_held_by(&self, _: usize, _: random::Id) -> bool {
            false
        }
    }

    #[test]
    fn a_lease_counts_while_it_is_renewed() {
        let now = Instant::now();
        let mut leases = Leases::default();
        assert!(leases.is_empty());
        leases.put(now, Arc::new(Ended));
        assert_eq!(leases.take_due(now).len(), 1);
        assert!(leases.due.is_empty() && !leases.is_empty());
    }

    #[test]
    fn a_runtime_that_ends_leaves_no_renewer() {
        let has_renewer = |id| lock(&background().renewers.by_runtime).iter().any(|(known, _)| *known == id);
        let runtimes =
            [(); 2].map(|()| tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
        let ids = runtimes.each_ref().map(|runtime| {
            drop(runtime.block_on(background().renewers.wake(Duration::from_secs(9))));
            runtime.handle().id()
        });
        let [first, second] = runtimes;
        drop(first);
        assert_eq!(ids.map(has_renewer), [false, true]);
        drop(second);
        assert_eq!(ids.map(has_renewer), [false, false]);
    }
}
