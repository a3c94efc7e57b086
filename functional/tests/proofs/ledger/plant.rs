//! Faults, most of them of earlier releases, planted between pushonce and its store, to show that the search finds them.

use pushonce::key::{Consumer, Key};
use pushonce::store::record::{Progress, State};
use pushonce::store::{Backend as _, Listing, Record};
use pushonce_core::key::spaces::Space;
use serde_json::Value;

use super::audit::{RawRequest, read_raw};
use super::book::Invariant;
use super::process::Process;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Plant {
    /// Any success deletes the requests of its key, even long after their window.
    LaterWorkDeletes,
    /// A request without a key is rejected before it is stored.
    KeylessIsNotStored,
    /// A key has one stored request.
    OneRequestPerKey,
    /// A discard leaves no tombstone.
    DiscardForgets,
    /// A replay doesn't see that the event is done under today's key.
    ReplayIgnoresNewKey,
    /// A request is listed only after its run has reported a failure.
    CrashIsNotListed,
    /// A wake is acked although the next timer of its event doesn't exist.
    WakeSetsNoTimer,
    /// A wake doesn't find the mailbox of its key.
    WakeMissesSignal,
    /// A message that Pub/Sub has forwarded finds neither its key nor its request.
    ForwardIsNotLinked,
}

impl Plant {
    /// Each with the invariant that it breaks.
    pub(super) const ALL: [(Self, Invariant); 9] = [
        (Self::LaterWorkDeletes, Invariant::Untouched),
        (Self::KeylessIsNotStored, Invariant::Accounted),
        (Self::OneRequestPerKey, Invariant::Untouched),
        (Self::DiscardForgets, Invariant::DecisionStays),
        (Self::ReplayIgnoresNewKey, Invariant::NotRepeated),
        (Self::CrashIsNotListed, Invariant::Listed),
        (Self::WakeSetsNoTimer, Invariant::HasTimer),
        (Self::WakeMissesSignal, Invariant::OneBranch),
        (Self::ForwardIsNotLinked, Invariant::Listed),
    ];

    pub(super) fn drops_timer(self, process: &Process) -> bool {
        self == Self::WakeSetsNoTimer && process.is_wake
    }

    pub(super) async fn before_read(self, process: &Process, key: &Key) {
        if self == Self::WakeMissesSignal && process.is_wake && key.consumer().as_str() == "pushonce-signals"
        {
            process.memory.forget(key);
        }
        if self == Self::ReplayIgnoresNewKey && process.is_replay && key.consumer().as_str() == "shop" {
            let (requests, _) = read_raw(&process.memory).await;
            if requests.iter().all(|request| request.key.as_deref() != Some(key.text())) {
                process.memory.forget(key);
            }
        }
    }

    pub(super) async fn after_write(self, process: &Process, key: &Key, record: &Record) {
        let entry: Value = serde_json::from_slice(&record.data).unwrap_or_default();
        let is_success = record.state == State::Done
            && record.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Finished);
        match self {
            Self::LaterWorkDeletes if is_success => {
                forget(process, |request| request.key.as_deref() == Some(key.text())).await;
            }
            Self::KeylessIsNotStored => forget(process, |request| request.key.is_none()).await,
            Self::OneRequestPerKey if entry["key"].is_string() => {
                forget(process, |request| {
                    request.id != key.text() && entry["key"].as_str() == request.key.as_deref()
                })
                .await;
            }
            _ => {}
        }
    }

    /// After the book has seen the tombstone.
    pub(super) fn after_discard(self, process: &Process, id: &str) {
        if self == Self::DiscardForgets {
            process.memory.forget(&Space::Requests.key(id).unwrap());
        }
    }

    pub(super) async fn after_list(self, process: &Process, listing: &mut Listing) {
        if self != Self::CrashIsNotListed {
            return;
        }
        for request in read_raw(&process.memory).await.0 {
            let Some(key) = request.key.and_then(|text| Key::new(Consumer::new("shop").ok()?, text).ok())
            else {
                continue;
            };
            let stored = process.memory.read(&key).await.unwrap();
            if stored.is_some_and(|stored| stored.record.state == State::Claimed) {
                listing.found.retain(|found| found.key != request.name);
            }
        }
    }
}

async fn forget(process: &Process, is_wanted: impl Fn(&RawRequest) -> bool) {
    for request in read_raw(&process.memory).await.0.into_iter().filter(is_wanted) {
        let space = Space::of(request.name.split_once(':').unwrap().0).unwrap();
        process.memory.forget(&space.key(&request.id).unwrap());
    }
}
