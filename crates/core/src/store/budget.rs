//! Bounds the memory and the bandwidth that the large values of one store take.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use super::{Store, StoreError};
use crate::sync::lock;

/// While so many bytes of step values wait for the store, no step begins.
const MAX_WAITING_BYTES: usize = 32 * 1024 * 1024;
/// A smaller value is not counted.
pub(crate) const MIN_BYTES: usize = 4 * 1024;
/// How many transfers of one [`Window`] run at a time.
const MIN_TRANSFERS: usize = 2;
const FIRST_TRANSFERS: usize = 4;
const MAX_TRANSFERS: usize = 32;
/// A renewal would queue behind the chunks, so they may queue only briefly.
const MAX_CHUNK_QUEUEING: Duration = Duration::from_millis(250);
/// Well below the timeout of a write, after which it would be read back and sent again.
const MAX_RENEWAL_QUEUEING: Duration = Duration::from_millis(750);

#[derive(Debug)]
pub(crate) struct Budget {
    bytes: AtomicUsize,
    freed: Notify,
    /// Apart from the downloads, because a link that reads fast may write slowly.
    uploads: Window,
    downloads: Window,
    /// Of their own, so that they never wait for the turn of a chunk.
    renewals: Window,
}

/// Limits transfers, to fewer while they queue on the way.
#[derive(Debug)]
struct Window {
    permits: Semaphore,
    /// A transfer has queued if it takes this much longer than the fastest of its kind.
    max_queueing: Duration,
    measured: Mutex<Measured>,
}

#[derive(Debug)]
struct Measured {
    /// The permits, including those in use.
    size: usize,
    /// By [`Transfer`].
    fastest: [Duration; 3],
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Transfer {
    Read,
    Write,
    Erase,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            freed: Notify::new(),
            uploads: Window::new(MAX_CHUNK_QUEUEING),
            downloads: Window::new(MAX_CHUNK_QUEUEING),
            renewals: Window::new(MAX_RENEWAL_QUEUEING),
        }
    }
}

impl Budget {
    pub(crate) async fn wait_for_room(&self) {
        let is_full = || self.bytes.load(Ordering::Acquire) >= MAX_WAITING_BYTES;
        while is_full() {
            let freed = self.freed.notified();
            // Again, because room may have become free before `notified`.
            if is_full() {
                freed.await;
            }
        }
    }

    /// Reads or writes one chunk, when it is its turn.
    pub(crate) async fn transfer<T, F>(
        &self,
        kind: Transfer,
        call: impl FnOnce() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let window = if matches!(kind, Transfer::Write) { &self.uploads } else { &self.downloads };
        window.run(window.permits.acquire().await.ok(), kind, call).await
    }

    /// Rewrites a record with large values when it is its turn, and after `max_wait` in any case.
    pub(crate) async fn renew<T, F>(
        &self,
        max_wait: Duration,
        call: impl FnOnce() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let permit = timeout(max_wait, self.renewals.permits.acquire()).await;
        self.renewals.run(permit.ok().and_then(Result::ok), Transfer::Write, call).await
    }
}

impl Window {
    fn new(max_queueing: Duration) -> Self {
        let measured = Mutex::new(Measured { size: FIRST_TRANSFERS, fastest: [Duration::MAX; 3] });
        Self { permits: Semaphore::new(FIRST_TRANSFERS), max_queueing, measured }
    }

    async fn run<T, F>(
        &self,
        permit: Option<SemaphorePermit<'_>>,
        kind: Transfer,
        call: impl FnOnce() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let began = Instant::now();
        let result = call().await;
        let (took, mut window) = (began.elapsed(), lock(&self.measured));
        let fastest = &mut window.fastest[kind as usize];
        if result.is_ok() {
            *fastest = took.min(*fastest);
        }
        let has_queued = result.is_err() || took > fastest.saturating_add(self.max_queueing);
        // Growing up to the limit would overshoot it, because each result arrives a round trip late.
        let has_room = result.is_ok() && took <= fastest.saturating_add(self.max_queueing / 2);
        match permit {
            Some(permit) if has_queued && window.size > MIN_TRANSFERS => {
                permit.forget();
                window.size -= 1;
            }
            // Only a window that is full shows what the link can carry.
            _ if has_room && window.size < MAX_TRANSFERS && self.permits.available_permits() == 0 => {
                self.permits.add_permits(1);
                window.size += 1;
            }
            _ => {}
        }
        result
    }
}

/// A value's part of the budget, until it is dropped. Its holder must wait for nothing but I/O.
#[derive(Debug)]
pub struct Reserved(Store, usize);

impl Store {
    /// Counts a value that exists already, even beyond the budget. `None` if it is small.
    pub(crate) fn count_value(&self, bytes: usize) -> Option<Reserved> {
        (bytes >= MIN_BYTES).then(|| {
            self.budget().bytes.fetch_add(bytes, Ordering::AcqRel);
            Reserved(self.clone(), bytes)
        })
    }

    /// Waits for room for a value that is about to be read.
    pub(crate) async fn reserve_value(&self, bytes: usize) -> Option<Reserved> {
        if bytes >= MIN_BYTES {
            self.budget().wait_for_room().await;
        }
        self.count_value(bytes)
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.0.budget().bytes.fetch_sub(self.1, Ordering::AcqRel);
        self.0.budget().freed.notify_waiters();
    }
}
