//! `PushAuth` in a build without the feature `oidc`, which can check no token.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http::request::Parts;

use crate::sender::Sender;
use pushonce_core::__private::env::{Env, MISNAMED_PUSH_AUTH};

/// A build without the feature `oidc` never has this value.
#[derive(Debug, Clone)]
pub struct PushAuth(Infallible);

impl PushAuth {
    /// Returns `None`, because every caller may push.
    ///
    /// # Errors
    /// `PUSHONCE_PUSH_AUTH` asks for a check. The service must not start.
    pub fn from_env(_: Option<Arc<dyn Sender>>) -> Result<Option<Self>, String> {
        let Env { push_auth: [mode, ..], has_misnamed_push_auth, .. } = Env::read();
        match mode.as_deref() {
            _ if has_misnamed_push_auth => Err(MISNAMED_PUSH_AUTH.to_owned()),
            Ok("" | "none") => Ok(None),
            _ => Err("`PUSHONCE_PUSH_AUTH` is set, but this build can't check tokens: enable the feature `oidc` of pushonce".to_owned()),
        }
    }

    /// # Errors
    /// Never, because there is no such value.
    #[expect(clippy::unused_async, reason = "as in a build that checks tokens")]
    pub async fn admit(&self, _: &mut Parts) -> Result<(), Response<Bytes>> {
        match self.0 {}
    }
}
