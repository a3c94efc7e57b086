//! One process, a service's or an operator's, and its view of the shared store.

use std::future::pending;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use pushonce::Store;
use pushonce::key::Key;
use pushonce::store::{
    Backend, BoxFuture, Clock, Filter, Listing, Memory, Page, Record, StoreError, Stored, Swap, Version,
};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use self::FaultKind::{CrashAfter, CrashBefore, LostResponse, OutageFrom};
use super::book::Book;
use super::history::Trouble;
use super::plant::Plant;
use super::timers::Task;
use crate::simulation::rng::Rng;

/// What goes wrong, and at which of the process's store calls and pauses.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) at: Place,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum FaultKind {
    CrashBefore,
    CrashAfter,
    LostResponse,
    /// Until the process has responded.
    OutageFrom,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Place {
    /// The kind of call with its kind of record, and which of the process's calls of that kind, counted from 1.
    Call(&'static str, usize),
    /// Counted from 0 among all calls. One more read would move such a fault, so it is never stored.
    #[serde(skip)]
    Number(usize),
}

impl Fault {
    pub(super) const KINDS: [FaultKind; 4] = [CrashBefore, CrashAfter, LostResponse, OutageFrom];

    /// The call has no upper bound. Each is a little less likely than the one before, because most processes make few.
    pub(super) fn draw(rng: &mut Rng) -> Option<Self> {
        let at = Place::Number((0..).take_while(|_| rng.chance(0.91)).count());
        rng.chance(0.4).then(|| Self { kind: rng.pick(&Self::KINDS), at })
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
    /// The index of its action in the round.
    pub(super) act: usize,
    /// The kind of each call so far.
    pub(super) calls: Mutex<Vec<String>>,
    /// The number of the call at which the fault has fired.
    pub(super) fired_at: OnceLock<usize>,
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
        let _ = self.call("pause".to_owned(), async { Ok(()) }).await;
    }

    async fn delay(&self) {
        let time = self.rng.lock().unwrap().between(Duration::ZERO, Duration::from_millis(20));
        tokio::time::sleep(time).await;
        if self.died.is_cancelled() {
            pending::<()>().await;
        }
    }

    async fn die(&self) {
        if self.count_calls() > 15 {
            self.book.lock().unwrap().seen.insert("crash after 15 calls".to_owned());
        }
        self.died.cancel();
        pending::<()>().await;
    }

    pub(super) fn count_calls(&self) -> usize {
        self.calls.lock().unwrap().len()
    }

    /// Counts a call, and returns the fault that strikes it.
    fn find_fault(&self, name: String) -> Option<FaultKind> {
        let calls = &mut *self.calls.lock().unwrap();
        let (number, nth) = (calls.len(), calls.iter().filter(|earlier| **earlier == name).count() + 1);
        calls.push(name.clone());
        let Fault { kind, at } = (*self.fault.lock().unwrap())?;
        if at == Place::Number(number) || matches!(at, Place::Call(call, own) if call == name && own == nth) {
            self.fired_at.set(number).unwrap();
            let (book, at) = (&mut *self.book.lock().unwrap(), Place::Call(name.leak(), nth));
            book.log(format!("    {kind:?} {at:?}"));
            book.fired.insert(self.act, Fault { kind, at });
        }
        self.fired_at.get().is_some_and(|at| *at == number || kind == OutageFrom).then_some(kind)
    }

    pub(super) async fn call<T>(
        &self,
        name: String,
        call: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let fault = self.find_fault(name);
        self.delay().await;
        match fault {
            Some(CrashBefore) => self.die().await,
            Some(OutageFrom) => return Err(StoreError::unavailable("an outage")),
            _ => {}
        }
        let result = call.await;
        self.delay().await;
        match fault {
            Some(CrashAfter) => self.die().await,
            Some(LostResponse) => return Err(StoreError::unanswered("no response")),
            _ => {}
        }
        result
    }
}

impl Backend for Process {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(self.call(format!("read {}", key.consumer()), async {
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
        let state =
            if key.consumer().as_str() == "shop" { format!(" as {:?}", next.state) } else { String::new() };
        Box::pin(self.call(format!("write {}{state}", key.consumer()), async move {
            let swap = self.memory.swap(key, seen, next).await?;
            if matches!(swap, Swap::Written(_)) {
                self.book.lock().unwrap().note_write(key, next);
                let will_crash = self.fault.lock().unwrap().is_some_and(|fault| fault.kind == CrashAfter)
                    && self.fired_at.get() == Some(&(self.count_calls() - 1));
                if next.parked().is_some() && will_crash {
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
        Box::pin(
            self.call(format!("delete {}", key.consumer()), async { self.memory.delete(key, seen).await }),
        )
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(self.call("list".to_owned(), async {
            let mut listing = self.memory.list(filter, page).await?;
            if let Some(plant) = self.plant {
                plant.after_list(self, &mut listing).await;
            }
            Ok(listing)
        }))
    }
}
