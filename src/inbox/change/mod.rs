//! Changing events. A dead letter of a topic comes in through `receive/`, and goes back to its route through `replay/`.

pub(super) mod cancel;
pub(crate) mod close;
pub(super) mod erase;
pub(crate) mod half_done;
pub(crate) mod locked;
pub(crate) mod naming;
pub(crate) mod receive;
pub(crate) mod redrive;
pub(crate) mod reopen;
pub(crate) mod replay;
pub(crate) mod signal;
pub(crate) mod spelling;
pub(crate) mod tidy;
