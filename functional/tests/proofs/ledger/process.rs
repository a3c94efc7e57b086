//! One process, a service's or an operator's, and its view of the shared store.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pushonce::store::{
    Backend, BoxFuture, Filter, Listing, Memory, Page, Record, StoreError, Stored, Swap, Version,
};
use pushonce::{Clock, Key, Store};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::book::Book;
use super::history::Trouble;
use super::plant::Plant;
use super::timers::Task;
use crate::simulation::rng::Rng;

/// What goes wrong, and at which of the process's store calls and pauses.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Fault {
    CrashBefore(usize),
    CrashAfter(usize),
    LostResponse(usize),
    /// Until the process has responded.
    OutageFrom(usize),
}

impl Fault {
    pub(super) const ALL: [fn(usize) -> Self; 4] =
        [Self::CrashBefore, Self::CrashAfter, Self::LostResponse, Self::OutageFrom];

    /// The call has no upper bound. Each is a little less likely than the one before, because most processes make few.
    pub(super) fn draw(rng: &mut Rng) -> Option<Self> {
        let call = (0..).take_while(|_| rng.chance(0.91)).count();
        rng.chance(0.4).then(|| rng.pick(&Self::ALL)(call))
    }
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) memory: Arc<Memory>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) book: Arc<Mutex<Book>>,
    pub(super) plant: Option<Plant>,
    /// When it started, by the book's time.
    pub(super) started: Duration,
    /// The event that its sender delivers.
    pub(super) delivers: Option<usize>,
    /// The event that is delivered, replayed or woken.
    pub(super) serves: Option<usize>,
    /// True for a wake too.
    pub(super) is_replay: bool,
    pub(super) is_wake: bool,
    pub(super) trouble: Option<Trouble<Task>>,
    /// Whether an operator has accepted that recorded steps run again.
    pub(super) from_start: bool,
    pub(super) fault: Mutex<Option<Fault>>,
    pub(super) rng: Mutex<Rng>,
    pub(super) calls: AtomicUsize,
    pub(super) died: CancellationToken,
}

impl Process {
    pub(super) fn store(self: &Arc<Self>) -> Store {
        Store::from(self.clone()).with_clock(self.clock.clone())
    }

    /// Runs to the end, or returns `None` when the process dies.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let result = tokio::select! {
            biased;
            () = self.died.cancelled() => None,
            result = work => Some(result),
        };
        self.fault.lock().unwrap().take();
        result
    }

    /// Lets other processes run. The process may die here.
    pub(super) async fn pause(&self) {
        let _ = self.call(async { Ok(()) }).await;
    }

    async fn delay(&self) {
        let time = self.rng.lock().unwrap().between(Duration::ZERO, Duration::from_millis(20));
        tokio::time::sleep(time).await;
        if self.died.is_cancelled() {
            pending::<()>().await;
        }
    }

    async fn die(&self) {
        if self.calls.load(Ordering::Relaxed) > 15 {
            self.book.lock().unwrap().seen.insert("crash after 15 calls".to_owned());
        }
        self.died.cancel();
        pending::<()>().await;
    }

    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let (number, fault) = (self.calls.fetch_add(1, Ordering::Relaxed), *self.fault.lock().unwrap());
        self.delay().await;
        match fault {
            Some(Fault::CrashBefore(at)) if at == number => self.die().await,
            Some(Fault::OutageFrom(at)) if at <= number => return Err(StoreError::unavailable("an outage")),
            _ => {}
        }
        let result = call.await;
        self.delay().await;
        match fault {
            Some(Fault::CrashAfter(at)) if at == number => self.die().await,
            Some(Fault::LostResponse(at)) if at == number => {
                return Err(StoreError::unanswered("no response"));
            }
            _ => {}
        }
        result
    }
}

impl Backend for Process {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(self.call(async {
            if let Some(plant) = self.plant {
                plant.before_read(self, key).await;
            }
            self.memory.read(key).await
        }))
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(self.call(async move {
            let swap = self.memory.swap(key, seen, next).await?;
            if matches!(swap, Swap::Written(_)) {
                self.book.lock().unwrap().note_write(key, next);
                let call = self.calls.load(Ordering::Relaxed) - 1;
                if next.parked().is_some() && *self.fault.lock().unwrap() == Some(Fault::CrashAfter(call)) {
                    self.book.lock().unwrap().seen.insert("crash after parking".to_owned());
                }
                if let Some(event) =
                    self.delivers.filter(|_| next.runs > 0 && key.consumer().as_str() == "shop")
                {
                    self.book.lock().unwrap().note_claim(event, next);
                }
                if let Some(plant) = self.plant {
                    plant.after_write(self, key, next).await;
                }
            }
            Ok(swap)
        }))
    }

    fn delete<'a>(&'a self, key: &'a Key, seen: &'a Version) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.call(async { self.memory.delete(key, seen).await }))
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(self.call(async {
            let mut listing = self.memory.list(filter, page).await?;
            if let Some(plant) = self.plant {
                plant.after_list(self, &mut listing).await;
            }
            Ok(listing)
        }))
    }
}
