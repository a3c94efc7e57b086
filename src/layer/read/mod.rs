//! Reads a request: authenticates it, decodes its events, and derives their keys.

mod isolation;
pub(super) mod key;
mod per_route;
pub(super) mod replay;
pub(super) mod request;
mod version;
pub(super) mod wake;
pub(super) mod wrong_sender;
