//! Everything that `pushonce-submit` and the CLI use beyond the public API. Not for applications.

pub use crate::inbox::change::signal::DELAYED;
pub use crate::inbox::storage::http::OriginalBody;
pub use crate::key_rule::{CONTINUED_KEY, TENANT};
pub use crate::layer::plumbing::*;
#[cfg(feature = "oidc")]
pub use crate::oidc::iap::{Iap, IapRejection};
pub use crate::publish::{MAX_ATTRIBUTES, MAX_VALUE_BYTES};
pub use crate::pubsub::dead_letter;
pub use crate::push_auth::PushAuth;
pub use crate::sender::{cloud_scheduler::IsForced, key_header, profile::Profile, signing::Signing};
#[cfg(feature = "serve")]
pub use crate::serve::{front::Front, front::serve_front, front::serve_steps, probes::respond_to_probe};
pub use crate::{body, canonical, document, problem, setting};

pub mod timer {
    pub use crate::timer::manual::Manual;
    pub use crate::timer::queue::Queue;
    pub use crate::timer::wake::{Timer, Token, is_wake};
}

pub mod letters {
    pub use crate::delivery::GRANT_HEADER;
    pub use crate::inbox::change::receive::index::Origins;
    pub use crate::inbox::change::receive::origin::Hazard;
    pub use crate::inbox::change::receive::{message::parse, store_letter};
    pub use crate::inbox::change::redrive::copy::{Prediction, first_published};
    pub use crate::inbox::storage::address::{MAX_SKIPPING, skipping};
    pub use crate::inbox::storage::grant::issue_grant;
    pub use crate::inbox::storage::http::FUNCTION_PATH;
    pub use crate::inbox::storage::marker::Marker;
    pub use crate::inbox::storage::push::PushFormat;
}
