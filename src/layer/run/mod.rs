//! Runs the handler under the event's claims, and says how that ended.

pub(super) mod attempt;
mod context;
pub(super) mod end;
mod evidence;
mod give_up;
pub(super) mod handler;
mod park;
mod republish;
mod slices;
mod stale;
pub(super) mod work;
