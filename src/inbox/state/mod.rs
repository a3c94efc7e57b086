//! An event's state, as pure functions of its key's record and its stored request. Nothing here calls the store.

pub(crate) mod assess;
mod failure;
pub(crate) mod rerun;
pub(crate) mod row;
pub(crate) mod status;
