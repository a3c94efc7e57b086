//! What is stored: a request for each event, its chunks and grants, and markers for failures without a request.

pub(crate) mod address;
pub(crate) mod backlog;
mod base64_bytes;
pub(crate) mod credentials;
pub(crate) mod finding;
pub(crate) mod grant;
pub(crate) mod http;
pub(crate) mod last_attempt;
pub(crate) mod lock;
pub(crate) mod marker;
pub(crate) mod origin;
pub(crate) mod payload;
pub(crate) mod progress;
pub(crate) mod push;
pub(crate) mod records;
pub(crate) mod request;
pub(crate) mod restarts;
pub(crate) mod subscriptions;
pub(crate) mod timer;
pub(crate) mod upsert;
mod version;
pub(crate) mod wait;
