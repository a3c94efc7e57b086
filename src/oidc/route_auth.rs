//! `PushAuth`: the check that `PUSHONCE_PUSH_AUTH` asks for, which each guarded route makes itself.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::Response;
use http::request::Parts;

use super::verifier::Verifier;
use super::{Caller, InvalidPushAuth, PushAuthLayer};
use crate::sender::Sender;
use pushonce_core::chain::chain;
use pushonce_core::meter;

/// Checks the token of a push.
#[derive(Debug, Clone)]
pub struct PushAuth(Arc<Verifier>);

impl PushAuth {
    /// The check for a route that this sender calls; `None` is Pub/Sub. Returns `None` if every caller may push.
    ///
    /// # Errors
    /// What is wrong with the environment. The service must not start.
    pub fn from_env(sender: Option<Arc<dyn Sender>>) -> Result<Option<Self>, String> {
        // All routes share the keys of their clones.
        static LAYER: OnceLock<Result<Option<PushAuthLayer>, InvalidPushAuth>> = OnceLock::new();
        let configured = LAYER.get_or_init(PushAuthLayer::from_env).clone();
        let Some(mut layer) = configured.map_err(|error| chain(&error))? else { return Ok(None) };
        if let Some(sender) = sender {
            layer = layer.sender(sender);
        }
        meter::announce_refusals();
        Ok(Some(Self(Arc::new(layer.verifier().map_err(|error| chain(&error))?))))
    }

    /// Adds the [`Caller`] to the request, unless a [`PushAuthLayer`] has done that.
    ///
    /// # Errors
    /// The response, if this caller may not push.
    pub async fn admit(&self, parts: &mut Parts) -> Result<(), Response<Bytes>> {
        if parts.extensions.get::<Caller>().is_some() { Ok(()) } else { self.0.authenticate(parts).await }
    }
}
