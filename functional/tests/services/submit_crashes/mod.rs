//! Kills submitting processes and workers between two steps, on every store that outlives a process. The same key
//! must always give the same task, and its work must be done.

use functional::{client, front, process, pubsub, report, site, supplier};

mod caller;
mod early_worker;
mod end_to_end;
mod point;
mod program;
mod replayed;
mod round;
mod storm;
mod totals;
mod work;
