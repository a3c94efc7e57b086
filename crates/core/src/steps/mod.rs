//! Steps: parts of the work that run once for a key, because its record keeps their values.
//!
//! `methods.rs` has the handler's call. `execute.rs` asks `begin.rs` whether the step runs, and calls its work. `record.rs`
//! then puts the value into the claim's record, and renews the lease with that record. `sleep.rs` and `signal.rs` build on
//! a step. `state/` has what this run has done, and `journal.rs` what all runs have recorded.

#[expect(missing_docs, reason = "internal to the pushonce crates")]
mod audit;
mod begin;
mod deploy;
mod error;
mod exact;
mod execute;
mod fan_out;
mod format;
mod journal;
pub(crate) mod locked_file;
mod methods;
mod names;
mod publish;
pub(crate) mod record;
mod repair;
mod round_trip;
pub(crate) mod signal;
pub(crate) mod sleep;
mod state;
mod storage;
pub(crate) mod transfer;

pub(crate) use self::audit::RunRecord;
pub(crate) use self::audit::Trail;
pub use self::audit::{Batch, Remark, StepEnd, StepLine, Story};
pub(crate) use self::begin::OUTER_STEP;
pub(crate) use self::deploy::Deploy;
pub use self::deploy::HELD_BACK;
pub(crate) use self::error::MAX_RESULT_DEPTH;
pub use self::error::{NamedError, PermanentFailure, StepError, WorkError};
pub(crate) use self::execute::StepCall;
pub use self::fan_out::Items;
pub use self::format::Step;
pub(crate) use self::journal::Journal;
pub use self::names::{effect_id, is_covered, is_step_or_item, signal_name};
pub use self::publish::{Destination, OutgoingEvent};
pub(crate) use self::record::{gather_steps, settle_steps};
pub use self::repair::Repair;
pub(crate) use self::repair::repair;
pub use self::round_trip::LossyStep;
pub use self::sleep::MAX_WAIT;
pub(crate) use self::state::Steps;
pub use self::state::{FailedStep, Sleeper, StepSummary, UnfinishedStep};
pub(crate) use self::storage::{erase_steps, inline_steps};
pub(crate) use self::transfer::load_steps;
