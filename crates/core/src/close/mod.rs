//! Closes a key for an operator, without a run and in any state of its lease.

mod cancel;
mod erase;
