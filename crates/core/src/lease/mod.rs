//! The lease: claim, renew, complete and release a key, over any store.
//!
//! `machine.rs` decides what is written, by pure functions, and the other files write it. If a response of the store is
//! lost, they read the record. The holder's id in it says whose claim it is.

mod attempts;
pub(crate) mod blob;
mod claim;
pub(crate) mod commit;
mod commit_traits;
mod contender;
mod control;
mod entity;
mod entry;
mod error;
mod extract;
mod handle;
mod holder;
#[expect(missing_docs, reason = "internal to the pushonce crates")]
mod identity;
mod intent;
pub mod machine;
pub(crate) mod mailbox;
#[expect(missing_docs, reason = "internal to the pushonce crates")]
mod newest;
#[expect(missing_docs, reason = "internal to the pushonce crates")]
mod parked;
pub(crate) mod probe;
mod rejection;
mod renewal;
mod retry_after;
mod route;
mod status;
#[expect(missing_docs, reason = "internal to the pushonce crates")]
mod tracking;
mod undo;
mod update;
mod write;

pub(crate) use self::attempts::AttemptLog;
pub use self::attempts::{Attempt, AttemptOutcome};
pub(crate) use self::claim::claim_as;
pub use self::claim::{Claim, claim};
pub use self::commit::Completion;
pub(crate) use self::contender::Contender;
pub use self::entry::Entry;
pub use self::error::{
    AfterCommit, CommitError, Continued, Misuse, Panicked, Rejected, RunError, Shutdown, Skip, TimedOut,
};
pub use self::extract::{Cause, NoLease, Reason};
pub use self::handle::Lease;
pub use self::holder::{Claims, UnconfirmedClaim};
pub use self::machine::{ClaimDenied, ClaimRequest, Force, HolderWrite, Op, ReceiptFields, Stamp, higher};
pub(crate) use self::newest::EntityVersion;
pub(crate) use self::parked::ParkedBy;
pub(crate) use self::plumbing::*;
pub use self::rejection::DeadLetter;
pub use self::retry_after::RetryAfter;
pub use self::status::{History, Status, is_started};
pub(crate) use self::tracking::RunFailure;
pub(crate) use self::undo::can_undo;
pub use self::update::{Amend, First};
pub use crate::operator::reset::{Inspected, Reset};
pub use crate::steps::{Destination, Items, PermanentFailure, Step, StepError, WorkError};
pub(crate) use crate::steps::{
    Trail, erase_steps, gather_steps, inline_steps, load_steps, repair, settle_steps,
};
pub(crate) use crate::timeouts::{MAX_ATTEMPTS, claim_timeout};
use crate::timeouts::{backoff, pause};

/// What `__private` exports.
pub(crate) mod plumbing {
    pub use super::blob::{Blob, VALUE_LIMIT};
    pub use super::contender::{Approval, ClaimOptions, FOREIGN_STEPS, Terms};
    pub use super::extract::Handled;
    pub use super::holder::Holder;
    pub use super::identity::{Content, Identity, Origin, OtherWork, stable_hash, stable_hasher};
    pub use super::intent::Intent;
    pub use super::mailbox::{MAX_SIGNALS, Mailbox, Posted, SIGNALS_LIMIT, Swept, WaitEnd};
    pub use super::newest::{EventVersion, InvalidVersion, Stale, Versioned};
    pub use super::parked::{Parked, Waiter};
    pub use super::probe::{NoWait, Point, Probe};
    pub use super::tracking::{Diagnosis, Retain, Tracking, crash_of};
    pub use crate::steps::{
        Batch, FailedStep, HELD_BACK, LossyStep, MAX_WAIT, NamedError, OutgoingEvent, Remark, Repair,
        Sleeper, StepEnd, StepLine, StepSummary, Story, UnfinishedStep, effect_id, is_covered,
        is_step_or_item, signal_name,
    };
}
