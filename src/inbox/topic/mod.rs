//! Dead letters that come from a topic, or go back to one.

pub(crate) mod address;
pub(crate) mod copy;
pub(crate) mod index;
pub(crate) mod origin;
pub(crate) mod receive;
pub(crate) mod redrive;
