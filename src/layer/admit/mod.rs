//! Admits an event: may it run, and under which key?
//!
//! `replay.rs` and `wake.rs` first load the stored request that they run, and `key/` chooses a key for any event.
//! A sender's delivery, a replay and a wake then all take three steps. `load.rs` reads the event's records, `decide/` has
//! the rules as a pure function, and `gate/` applies its decision. `decisions.md` shows the rules as tables.

mod claim;
mod consumer_collision;
mod decide;
pub(super) mod entity;
pub(super) mod gate;
pub(super) mod key;
mod load;
pub(super) mod replay;
pub(super) mod wake;
