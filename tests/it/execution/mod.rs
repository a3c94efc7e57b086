//! Tests of `lock`, `mutex` and `at_most_once` on a memory store with faults.

mod at_most_once;
mod callers;
mod cancelling;
mod completions;
mod drain;
mod errors;
mod fan_out;
pub(crate) mod fixture;
mod large_values;
mod misuse;
mod mutex;
mod once;
mod outages;
mod panics;
mod renewal;
mod steps;
mod undos;
mod waiting;
