//! Runs the real `claim`, `Claim::write` and undo of each holder, one store call at a time.

use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::bounds::{BEGIN, How, LEASE, TTL, hours};
use super::gate::{Gate, Shelf, Waiting};
use super::play::id;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::lease::machine::{ClaimRequest, Op, ReceiptFields};
use pushonce_core::lease::{Claim, Entry, HolderWrite, claim};
use pushonce_core::store::record::{Ended, Record, RunMode};
use pushonce_core::store::{Standing, StoreError, Swap};
use pushonce_core::task;
use pushonce_core::time::Clock;

/// An order to the work of a holder.
#[derive(Debug, Clone, Copy)]
enum Order {
    Renew,
    End(How),
    /// Stop waiting for the current write and write again.
    Again,
}

/// Hours since the start, on a clock that can be behind.
#[derive(Debug, Clone)]
struct Hours {
    now: Arc<AtomicU64>,
    behind: u64,
}

impl Clock for Hours {
    fn wall(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.monotonic() - hours(self.behind)
    }

    fn monotonic(&self) -> Duration {
        hours(BEGIN + self.now.load(Ordering::Relaxed))
    }
}

/// A holder in its own runtime, so that its paused time is its own.
pub(super) struct Holder {
    pub(super) number: u8,
    pub(super) gate: Gate,
    orders: mpsc::UnboundedSender<Order>,
    /// How many claims and renewals have returned.
    returned: Arc<AtomicU64>,
    runtime: Runtime,
}

impl Holder {
    fn begin(number: u8, mode: RunMode, clock: Hours) -> Self {
        let gate = Gate::default();
        let key = Key::new(Consumer::default(), "k").unwrap();
        let entry = Arc::new(Entry { store: Store::new(gate.clone()).with_clock(Arc::new(clock)), key });
        let ask = ClaimRequest::new(mode, hours(LEASE.into()), hours(TTL.into()), id(number));
        let (orders, ordered) = mpsc::unbounded_channel();
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let returned = Arc::<AtomicU64>::default();
        runtime.block_on(async { drop(task::spawn(hold(entry, ask, ordered, returned.clone()))) });
        Self { number, gate, orders, returned, runtime }
    }

    fn order(&self, order: Order) {
        let _ = self.orders.send(order);
    }

    /// Runs the code, past its pauses, until its next store call or until it waits for an order.
    fn pump(&self) {
        self.runtime.block_on(async {
            for _ in 0..10 {
                for _ in 0..20 {
                    tokio::task::yield_now().await;
                }
                if self.gate.look(|waiting| waiting.is_some()) {
                    return;
                }
                tokio::time::advance(Duration::from_millis(200)).await;
            }
        });
    }

    /// Lets the deadline of a claim or a renewal pass without an answer.
    fn late(&self) {
        self.runtime.block_on(async {
            let returned = self.returned.load(Ordering::Relaxed);
            let deadline = Deadline::until("the call returns");
            while self.returned.load(Ordering::Relaxed) == returned {
                deadline.check();
                drop(self.gate.take());
                tokio::time::advance(Duration::from_millis(500)).await;
                for _ in 0..20 {
                    tokio::task::yield_now().await;
                }
            }
        });
    }
}

/// One delivery, as in `execution/`: claims, works by the orders, and ends.
async fn hold(
    entry: Arc<Entry>,
    ask: ClaimRequest,
    mut orders: mpsc::UnboundedReceiver<Order>,
    returned: Arc<AtomicU64>,
) {
    let mode = ask.mode;
    let claimed = claim(entry, ask).await;
    returned.fetch_add(1, Ordering::Relaxed);
    let Ok(Ok(mut claim)) = claimed else { return };
    claim.begin();
    let mut next = orders.recv().await;
    loop {
        match next {
            Some(Order::Renew) => {
                next = tokio::select! {
                    biased;
                    order = orders.recv() => order,
                    _ = claim.renew() => {
                        returned.fetch_add(1, Ordering::Relaxed);
                        orders.recv().await
                    }
                };
            }
            Some(Order::End(how)) => return end(claim, mode, how, orders, &returned).await,
            Some(Order::Again) | None => return,
        }
    }
}

async fn end(
    mut claim: Claim,
    mode: RunMode,
    mut how: How,
    mut orders: mpsc::UnboundedReceiver<Order>,
    returned: &AtomicU64,
) {
    if how == How::Rejected {
        let renewed = claim.renew().await;
        returned.fetch_add(1, Ordering::Relaxed);
        if !matches!(renewed, Ok(HolderWrite::Recorded)) {
            how = How::Failed;
        }
    }
    let op = match how {
        How::Succeeded if mode == RunMode::Mutex => Op::Release(Ended::Fresh),
        How::Succeeded => Op::Complete(ReceiptFields::default()),
        How::Rejected if mode == RunMode::Mutex => Op::Release(Ended::Failed),
        How::Rejected => Op::Reject(ReceiptFields::default()),
        How::Failed => Op::Release(Ended::Failed),
        How::Panicked => Op::Release(Ended::Unknown),
        How::Cancelled => return,
    };
    loop {
        let mut write = pin!(claim.write(&op));
        tokio::select! {
            biased;
            _ = orders.recv() => {}
            written = &mut write => if written.is_ok() { return },
        }
    }
}

/// A write whose holder no longer waits for it.
#[derive(Debug)]
pub(super) struct Late {
    pub(super) seen: Option<u64>,
    pub(super) next: Record,
}

/// The store, and the holders that still run or undo their claims.
#[derive(Default)]
pub(super) struct Real {
    pub(super) shelf: Shelf,
    pub(super) holders: Vec<Holder>,
    pub(super) late: Vec<Late>,
    now: Arc<AtomicU64>,
}

impl Real {
    fn holder(&self, number: u8) -> &Holder {
        self.holders.iter().find(|holder| holder.number == number).unwrap()
    }

    pub(super) fn begin(&mut self, number: u8, mode: RunMode, behind: u64) {
        let behind = if number % 2 == 1 { behind } else { 0 };
        self.holders.push(Holder::begin(number, mode, Hours { now: self.now.clone(), behind }));
        self.holder(number).pump();
    }

    /// Executes the call and answers it.
    pub(super) fn step(&mut self, number: u8, tells: bool) {
        match self.holder(number).gate.take() {
            Some(Waiting::Read(answer)) => drop(answer.send(Ok(self.shelf.record.clone()))),
            Some(Waiting::Swap { seen, next, answer }) => {
                let swap = match self.shelf.land(seen, &next) {
                    Swap::Lost(_) if !tells => Swap::Lost(Standing::Unknown),
                    swap => swap,
                };
                drop(answer.send(Ok(swap)));
            }
            None => {}
        }
        self.holder(number).pump();
    }

    /// Puts the write in flight, and returns the call that still needs an answer.
    fn part(&mut self, number: u8) -> Option<Waiting> {
        let waiting = self.holder(number).gate.take();
        if let Some(Waiting::Swap { seen, next, .. }) = &waiting {
            self.late.push(Late { seen: *seen, next: next.clone() });
        }
        waiting
    }

    pub(super) fn lose(&mut self, number: u8) {
        if let Some(waiting) = self.part(number) {
            waiting.fail(StoreError::unanswered("lost"));
        }
        self.holder(number).pump();
    }

    pub(super) fn refuse(&mut self, number: u8) {
        if let Some(waiting) = self.holder(number).gate.take() {
            waiting.fail(StoreError::unavailable("refused"));
        }
        self.holder(number).pump();
    }

    /// `ends`: the late write ends the work. It has no deadline, so it is begun again.
    pub(super) fn late(&mut self, number: u8, ends: bool) {
        drop(self.part(number));
        if ends {
            self.holder(number).order(Order::Again);
        } else {
            self.holder(number).late();
        }
        self.holder(number).pump();
    }

    /// An undo has taken a whole lease: it finishes this round, and stops.
    pub(super) fn give_up(&mut self, number: u8) {
        if let Some(waiting) = self.part(number) {
            waiting.fail(StoreError::unanswered("lost"));
        }
        for _ in 0..16 {
            self.holder(number).pump();
            if let Some(waiting) = self.holder(number).gate.take() {
                waiting.fail(StoreError::unavailable("refused"));
            }
        }
    }

    pub(super) fn renew(&mut self, number: u8) {
        self.holder(number).order(Order::Renew);
        self.holder(number).pump();
    }

    pub(super) fn end(&mut self, number: u8, how: How) {
        drop(self.part(number));
        self.holder(number).order(Order::End(how));
        self.holder(number).pump();
    }

    pub(super) fn crash(&mut self, number: u8) {
        drop(self.part(number));
        let at = self.holders.iter().position(|holder| holder.number == number).unwrap();
        self.holders.remove(at).runtime.shutdown_background();
    }

    pub(super) fn land(&mut self, at: usize) {
        let Late { seen, next } = self.late.remove(at);
        let _ = self.shelf.land(seen, &next);
    }

    pub(super) fn pass(&mut self, now: u16) {
        let passed = u64::from(now) - self.now.swap(now.into(), Ordering::Relaxed);
        if let Some(stored) = &mut self.shelf.record {
            stored.age += hours(passed);
        }
    }
}
