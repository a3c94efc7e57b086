//! Undoes abandoned claims in the background. Only a conditional write can do that, because a late claim could still
//! land after a read.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::machine::{self, ClaimRequest, Op};
use super::{Claim, Entry, backoff};
use crate::background::background;
use crate::store::record::RunMode;
use crate::store::{Standing, StoreError, Stored, Swap};
use crate::task;
use crate::time::Stopwatch;
use crate::timeouts::MAX_BACKOFF;

/// How many undos may run at once. Beyond that, claims are left to expire, and new marks are rejected.
const MAX_UNDOS: usize = 1024;

/// Whether a new claim could be undone. Only marks are rejected, because they never expire.
pub(crate) fn can_undo(mode: RunMode) -> bool {
    mode != RunMode::AtMostOnce || background().undos.load(Ordering::Relaxed) < MAX_UNDOS
}

/// Gives back a claim whose work never began.
pub(super) fn give_back(claim: &Claim) {
    let mut claim = claim.twin();
    let (mode, lease) = (claim.record.mode, claim.record.lease);
    in_background(mode, async move {
        let op = Op::Undo(claim.found.clone());
        let began = Stopwatch::start(claim.entry.store.clock());
        for tries in (0..).take_while(|_| is_useful(&began, mode, lease)) {
            if claim.write(&op).await.is_ok() {
                return;
            }
            back_off(&claim.entry, tries).await;
        }
    });
}

/// Makes a late claim impossible, or gives it back if it has landed. `condition` is the record that it depends on.
pub(super) fn block_claim(entry: Arc<Entry>, request: ClaimRequest, condition: Option<Box<Stored>>) {
    in_background(request.mode, async move {
        let began = Stopwatch::start(entry.store.clock());
        for tries in (0..).take_while(|_| is_useful(&began, request.mode, request.lease)) {
            let blocked = pin!(claim_blocked(&entry, &request, condition.as_deref()));
            if let Ok(true) = entry.store.admission().bypass().run(blocked).await {
                return;
            }
            back_off(&entry, tries).await;
        }
    });
}

async fn back_off(entry: &Entry, tries: u32) {
    entry.store.admission().outage.back_off(backoff(tries).min(MAX_BACKOFF), tries).await;
}

/// Whether an undo is still useful. A claim expires after its lease. A mark lasts for its whole ttl, so its undo
/// continues until the store has responded.
fn is_useful(began: &Stopwatch, mode: RunMode, lease: Duration) -> bool {
    mode == RunMode::AtMostOnce || began.steady() < lease
}

/// Tries once. Returns whether the claim was undone, or can't land any more.
async fn claim_blocked(
    entry: &Arc<Entry>,
    request: &ClaimRequest,
    condition: Option<&Stored>,
) -> Result<bool, StoreError> {
    let version = condition.map(|stored| &stored.version);
    let next = machine::block_claim(request, condition, entry.stamp());
    let standing = match entry.swap(version, &next).await? {
        Swap::Written(_) => return Ok(true),
        Swap::Lost(Standing::Is(stored)) => Some(*stored),
        Swap::Lost(Standing::Absent) => None,
        Swap::Lost(Standing::Unknown) => entry.read().await?,
    };
    match standing {
        Some(stored) if stored.record.holder == Some(request.holder) => {
            let since = Stopwatch::start(entry.store.clock());
            let mut claim =
                Claim::new(entry.clone(), request.holder, stored.record.into(), stored.version, since);
            claim.found = condition.and_then(|stored| stored.record.receipt.clone());
            let op = Op::Undo(claim.found.clone());
            claim.write(&op).await.map(|_| true)
        }
        standing => Ok(standing.as_ref().map(|stored| &stored.version) != version),
    }
}

/// Runs an undo in the background. Without a runtime the process is ending, and the lease expires by itself.
fn in_background(mode: RunMode, undo: impl Future<Output = ()> + Send + 'static) {
    let crowded = mode != RunMode::AtMostOnce && background().undos.load(Ordering::Relaxed) >= MAX_UNDOS;
    if tokio::runtime::Handle::try_current().is_ok() && !crowded {
        let undos = &background().undos;
        undos.fetch_add(1, Ordering::Relaxed);
        let slot = DropGuard::new((), |()| _ = undos.fetch_sub(1, Ordering::Relaxed));
        task::spawn(async move {
            undo.await;
            drop(slot);
        });
    }
}
