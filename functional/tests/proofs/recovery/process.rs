//! A process of the service or of the CLI, which may crash or lose its store.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pushonce::Store;
use pushonce::key::Key;
use pushonce::store::{
    Backend, BoxFuture, Clock, Filter, Listing, Memory, Page, Record, StoreError, Stored, Swap, Version,
};
use tokio_util::sync::CancellationToken;

use crate::simulation::rng::Rng;

/// What goes wrong, and at which moment. A process has one moment before and one after each call and each effect.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Crash(usize),
    /// The store is unreachable until the process has responded.
    Outage(usize),
}

impl Fault {
    pub(super) fn draw(rng: &mut Rng, chance: f64) -> Option<Self> {
        let moment = (0..).take_while(|_| rng.chance(0.92)).count();
        rng.chance(chance).then(|| if rng.chance(0.6) { Self::Crash(moment) } else { Self::Outage(moment) })
    }
}

#[derive(Debug)]
pub(super) struct Process {
    memory: Arc<Memory>,
    clock: Arc<dyn Clock>,
    fault: Mutex<Option<Fault>>,
    moments: AtomicUsize,
    latency: Mutex<Rng>,
    died: CancellationToken,
}

impl Process {
    pub(super) fn new(memory: Arc<Memory>, clock: Arc<dyn Clock>, fault: Option<Fault>, seed: u64) -> Self {
        let (fault, latency) = (Mutex::new(fault), Mutex::new(Rng::new(seed)));
        Self { memory, clock, fault, latency, moments: AtomicUsize::new(0), died: CancellationToken::new() }
    }

    pub(super) fn store(self: &Arc<Self>) -> Store {
        Store::from(self.clone()).with_clock(self.clock.clone())
    }

    /// Returns `None` if the process dies first.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let result = self.died.run_until_cancelled(work).await;
        self.fault.lock().unwrap().take();
        result
    }

    /// Lets other processes run. Never returns if the process has died, and returns false during an outage.
    pub(super) async fn moment(&self) -> bool {
        let latency = self.latency.lock().unwrap().between(Duration::ZERO, Duration::from_millis(20));
        tokio::time::sleep(latency).await;
        let (now, fault) = (self.moments.fetch_add(1, Ordering::Relaxed), *self.fault.lock().unwrap());
        if matches!(fault, Some(Fault::Crash(at)) if at == now) {
            self.died.cancel();
        }
        if self.died.is_cancelled() {
            pending::<()>().await;
        }
        !matches!(fault, Some(Fault::Outage(from)) if from <= now)
    }

    async fn call<T>(&self, call: BoxFuture<'_, Result<T, StoreError>>) -> Result<T, StoreError> {
        if !self.moment().await {
            return Err(StoreError::unavailable("an outage"));
        }
        let result = call.await;
        if self.moment().await { result } else { Err(StoreError::unanswered("no response")) }
    }
}

impl Backend for Process {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(self.call(Box::pin(async { self.memory.read(key).await })))
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(self.call(Box::pin(async move { self.memory.swap(key, seen, next).await })))
    }

    fn delete<'a>(&'a self, key: &'a Key, seen: &'a Version) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.call(Box::pin(async { self.memory.delete(key, seen).await })))
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(self.call(Box::pin(async { self.memory.list(filter, page).await })))
    }
}
