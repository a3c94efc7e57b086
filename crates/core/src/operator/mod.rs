//! What an operator does to a key, without a run and in any state of its lease: inspect, reset, cancel and erase it.

mod cancel;
mod erase;
pub(crate) mod reopen;
pub(crate) mod reset;
