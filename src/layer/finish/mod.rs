//! Ends a delivery, after its key is completed, released or rejected, or after admission has turned it away.
//!
//! `ending.rs` says how the delivery has ended, `plan.rs` turns that into ordered writes without any I/O, and `apply.rs`
//! makes those writes. `endings.md` shows the plans as tables.

pub(super) mod apply;
pub(super) mod ending;
pub(super) mod letter;
pub(super) mod plan;
mod replaced;
pub(super) mod snapshot;
#[cfg(test)]
mod tests;
