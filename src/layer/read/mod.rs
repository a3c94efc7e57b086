//! Reads a request: authenticates it, decodes its events, and derives their keys.

mod former;
pub(super) mod identity;
mod isolation;
pub(super) mod key;
pub(super) mod per_route;
pub(super) mod replay;
pub(super) mod request;
mod version;
pub(super) mod wake;
pub(super) mod wrong_sender;
