//! The tasks of pushonce in this process. A shutdown waits for them.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::task::AbortOnDropHandle;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{Instrument as _, Span};

use crate::background::{Background, background};

/// Runs a future to its end, even if its caller disconnects. A shutdown waits for it.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    // Boxed, because tokio's code for each kind of task would take a program long to compile.
    let future: BoxFuture<'static, ()> = Box::pin(future);
    background().tasks.spawn(future)
}

/// Like [`spawn`], for a task that others wait for.
pub fn spawn_elsewhere(future: impl Future<Output = ()> + Send + 'static) {
    drop(spawn(future));
    share_last_woken();
}

/// The task that a thread has spawned or woken last waits for that thread, which may be about to block. A further task
/// makes tokio offer it to all threads.
pub fn share_last_woken() {
    if Handle::try_current().is_ok() {
        drop(spawn(std::future::ready(())));
    }
}

/// Lets the tasks run that are ready. Unlike after tokio's `yield_now`, any thread may then continue with this one.
pub async fn let_others_run() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs upkeep until its handle is dropped or the process begins to shut down.
pub fn upkeep(work: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(spawn(async move {
        tokio::select! {
            () = stopping() => {}
            () = work => {}
        }
    }))
}

/// Runs the rest of some work after its answer was sent. Its log lines keep the fields of the current span.
pub fn go_on(rest: impl Future<Output = ()> + Send + 'static) {
    drop(spawn(rest.in_current_span()));
}

/// Runs a future in a task of its own, so that it also continues while its caller doesn't poll. It is dropped with this
/// future.
pub(crate) async fn run_in_task<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    let future: BoxFuture<'static, T> = Box::pin(future.in_current_span());
    match AbortOnDropHandle::new(background().tasks.spawn(future)).await.map_err(JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is ending.
        Err(Err(_)) => pending().await,
    }
}

/// Runs work in its caller's task. If the caller drops this future after its first poll, the work continues in a task
/// of its own.
///
/// So a caller that disconnects stops nothing, and work whose caller stays needs no task.
pub fn outlive_caller<W>(work: impl FnOnce(Caller) -> W) -> Outliving<W::Output>
where
    W: Future<Output: Send + 'static> + Send + 'static,
{
    let (watch, caller) = oneshot::channel();
    Outliving {
        begun: false,
        work: Some(Box::pin(work(Caller { watch }))),
        caller,
        span: Span::current(),
        _counted: background().tasks.token(),
    }
}

/// Like `Box::pin`, but allocates first, so that the compiler can build a large future there instead of copying it.
#[inline]
pub fn box_in_place<F>(create: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), create()))
}

/// The caller of some work, who may disconnect.
#[derive(Debug)]
pub struct Caller {
    watch: oneshot::Sender<Infallible>,
}

impl Caller {
    /// Ends when the caller has gone.
    pub async fn gone(&mut self) {
        self.watch.closed().await;
    }

    /// Whether the caller has gone.
    pub fn is_gone(&self) -> bool {
        self.watch.is_closed()
    }
}

/// The future of [`outlive_caller`].
#[must_use = "nothing begins before the first poll"]
pub struct Outliving<T: Send + 'static> {
    begun: bool,
    work: Option<Pin<Box<dyn Future<Output = T> + Send>>>,
    caller: oneshot::Receiver<Infallible>,
    span: Span,
    _counted: TaskTrackerToken,
}

impl<T: Send + 'static> std::fmt::Debug for Outliving<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outliving").field("begun", &self.begun).finish_non_exhaustive()
    }
}

impl<T: Send + 'static> Future for Outliving<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Taken out while it is polled, so work that panics is never polled again.
        let Some(mut work) = self.work.take() else { return Poll::Pending };
        self.begun = true;
        let polled = work.as_mut().poll(context);
        if polled.is_pending() {
            self.work = Some(work);
        }
        polled
    }
}

impl<T: Send + 'static> Drop for Outliving<T> {
    fn drop(&mut self) {
        let Some(work) = self.work.take().filter(|_| self.begun) else { return };
        self.caller.close();
        // Without a runtime the process is ending, and the leases expire.
        if Handle::try_current().is_ok() {
            drop(spawn(work.map(drop).instrument(self.span.clone())));
        }
    }
}

/// Whether the process has begun to shut down. Then no new work begins.
pub fn draining() -> bool {
    background().tasks.is_closed()
}

/// Like [`draining`], for a caller that then refuses new work. The first refusal logs why.
pub(crate) fn refuses_work() -> bool {
    let is_draining = draining();
    if is_draining && !background().has_refused.swap(true, Ordering::Relaxed) {
        tracing::warn!(
            "new work is refused, because `drain` or the end of `serve` has shut down pushonce in this whole process. In \
             tests, let a server end with its runtime instead of stopping it"
        );
    }
    is_draining
}

/// Ends when the process begins to shut down.
pub async fn stopping() {
    background().stopping.cancelled().await;
}

/// Ends when running work must stop. Its result is still recorded.
pub async fn cancelled() {
    background().cancel.cancelled().await;
}

/// The result of [`drain`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "if work is left, its leases must lapse before it can run again"]
pub struct Drained {
    /// Whether work was cancelled because it did not end in time.
    pub cancelled: bool,
    /// How many tasks were still running at the limit. Their leases expire.
    pub left: usize,
}

/// Shuts pushonce down in this process. It begins no new work and waits for running work, whose results are recorded.
/// Shortly before `limit` it cancels the rest, and it returns at `limit` at the latest.
///
/// `serve()` calls it for you. Cloud Run kills a process ten seconds after SIGTERM, so eight seconds is a good limit.
/// After a drain this process runs no more work under a key.
///
/// ```
/// use std::time::Duration;
///
/// async fn on_sigterm() {
///     pushonce::drain(Duration::from_secs(8)).await;
/// }
/// ```
#[doc(alias("graceful_shutdown"))]
pub async fn drain(limit: Duration) -> Drained {
    let Background { tasks, stopping, cancel, .. } = background();
    tasks.close();
    stopping.cancel();
    // Cancelled work needs the last part of the limit to record its end.
    let reserve = (limit / 4).min(Duration::from_secs(1));
    if tokio::time::timeout(limit.saturating_sub(reserve), tasks.wait()).await.is_ok() {
        return Drained { cancelled: false, left: 0 };
    }
    cancel.cancel();
    let ended = tokio::time::timeout(reserve, tasks.wait()).await.is_ok();
    Drained { cancelled: true, left: if ended { 0 } else { tasks.len() } }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[tokio::test]
    async fn work_outlives_its_caller_once_it_was_polled() {
        let ran = Arc::new(AtomicUsize::new(0));
        let work = || {
            let ran = ran.clone();
            move |_| async move {
                tokio::task::yield_now().await;
                ran.fetch_add(1, Ordering::SeqCst);
            }
        };
        drop(outlive_caller(work()));
        assert_eq!(Arc::strong_count(&ran), 1);
        let mut begun = Box::pin(outlive_caller(work()));
        assert!(poll_fn(|context| Poll::Ready(begun.as_mut().poll(context).is_pending())).await);
        drop(begun);
        let began = tokio::time::Instant::now();
        while Arc::strong_count(&ran) > 1 {
            assert!(began.elapsed().as_secs() < 60, "the work has not ended within a minute");
            tokio::task::yield_now().await;
        }
        assert_eq!(ran.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn work_that_panics_is_never_polled_again() {
        let polls = Arc::new(AtomicUsize::new(0));
        let counted = polls.clone();
        let work = poll_fn(move |_| -> Poll<()> {
            counted.fetch_add(1, Ordering::SeqCst);
            panic!("in the work")
        });
        let caller = background().tasks.spawn(outlive_caller(|_| work));
        assert!(caller.await.is_err_and(|error| error.is_panic()));
        tokio::task::yield_now().await;
        assert_eq!((polls.load(Ordering::SeqCst), Arc::strong_count(&polls)), (1, 1));
    }
}
