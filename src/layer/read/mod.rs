//! Reads a request: authenticates it, decodes its events, and derives their keys. Nothing here writes to the store.

pub(super) mod identity;
pub(super) mod key;
pub(super) mod per_route;
pub(super) mod request;
pub(super) mod stored;
mod version;
pub(super) mod wrong_sender;
