//! Tools for pushonce's own tests. They may change with every release.

pub mod deadline;
pub mod fake_topic;
pub mod faulty_store;
pub mod given_up;
#[cfg(feature = "oidc")]
pub mod hmac;
pub mod log;
pub mod payload;
pub mod reported;
pub mod subprocess;

pub use self::subprocess as alone;
