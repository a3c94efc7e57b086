//! Steps: parts of the work that run once for a key, because its record keeps their values.
//!
//! A step passes through four files, from the handler's call to its write:
//!
//! 1. `methods.rs` has the methods of `Lease`, and `fan_out.rs` those that run a step for each item.
//! 2. `execute.rs` calls the work or replays its value, and notes what the handler gets.
//! 3. Before the work, `begin.rs` decides whether the step runs, is replayed or is refused.
//! 4. After the work, `record.rs` stores the value by renewing the lease.
//!
//! `sleep.rs` and `signal.rs` build on a step. These files keep no state: `state/` has what this run has done, and
//! `journal.rs` what all runs have recorded.

#[doc(hidden)]
mod audit;
mod begin;
mod compat;
mod error;
mod exact;
mod execute;
mod fan_out;
mod format;
mod journal;
pub(super) mod locked_file;
mod methods;
#[doc(hidden)]
mod names;
mod publish;
pub(super) mod record;
mod repair;
mod round_trip;
pub(super) mod signal;
pub(super) mod sleep;
#[doc(hidden)]
mod state;
mod storage;
pub(super) mod transfer;

pub(super) use self::audit::RunRecord;
pub use self::audit::{Remark, StepEnd, StepLine, Story};
pub(super) use self::begin::{Doubt, OUTER_STEP, Running};
pub(super) use self::error::MAX_RESULT_DEPTH;
pub use self::error::{NamedError, PermanentFailure, StepError, WorkError};
pub(super) use self::execute::StepCall;
pub use self::fan_out::Items;
pub(super) use self::format::Checkpoint;
pub use self::format::Step;
pub(super) use self::journal::Journal;
pub(super) use self::names::effect_id;
pub use self::names::{is_step_or_item, signal_name};
pub use self::publish::{Destination, OutgoingEvent};
pub(crate) use self::record::settle_steps;
pub use self::repair::Repair;
pub(crate) use self::repair::repair;
pub use self::round_trip::LossyStep;
pub use self::sleep::MAX_WAIT;
pub(super) use self::state::Steps;
pub use self::state::{FailedStep, Sleeper, StepSummary, UnfinishedStep};
pub(crate) use self::storage::{erase_steps, inline_steps};
pub(crate) use self::transfer::load_steps;
