//! Dead letters that come from a topic, or go back to one.

pub(crate) mod receive;
pub(crate) mod redrive;
