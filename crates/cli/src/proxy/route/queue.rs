//! Routes that the proxy handles without the service: `enqueue` and the dead-letter receiver.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::routing::{MethodRouter, any};
use http::Uri;
use pushonce::__private::PushAuth;
use pushonce::key::KeyRule;
use pushonce::sender::{Sender, enqueue_with_attributes};
use pushonce_submit::dead_letter::{Receiver, receiver};
use tower_service::Service as _;

use super::layer::set_if_some;
use super::{Parts, Route};
use crate::BoxError;

impl Route {
    pub(super) fn enqueue_handler(
        &self,
        topic: &str,
        sender: Option<Arc<dyn Sender>>,
        parts: &Parts,
    ) -> Result<MethodRouter, BoxError> {
        self.reject_guard_options("enqueue")?;
        let sender = sender.ok_or("`enqueue` needs a `sender` other than Pub/Sub")?;
        sender.check()?;
        let auth = if sender.has_google_token() { PushAuth::from_env(Some(sender.clone()))? } else { None };
        let attributes =
            self.attribute.iter().map(|text| self.parse_attribute(text)).collect::<Result<Vec<_>, _>>()?;
        let enqueue = enqueue_with_attributes(sender, parts.publisher(topic)?, topic, attributes);
        Ok(any(move |request: Request| async move {
            let (mut head, body) = request.into_parts();
            if let Some(auth) = auth
                && let Err(rejection) = auth.admit(&mut head).await
            {
                return rejection.map(Body::from);
            }
            enqueue(Request::from_parts(head, body)).await
        }))
    }

    pub(super) fn receiver_handler(&self, parts: &Parts) -> Result<MethodRouter, BoxError> {
        self.reject_guard_options("receive-dead-letters")?;
        if self.sender_name() != "pubsub" || self.enqueue.is_some() {
            return Err(
                "`receive-dead-letters` stores Pub/Sub's pushes: remove `sender` and `enqueue`".into()
            );
        }
        // `router` would panic.
        PushAuth::from_env(None)?;
        let mut router: Router =
            set_if_some(receiver(parts.store.clone()), parts.tasks.clone(), Receiver::follow).router();
        Ok(any(move |mut request: Request| async move {
            *request.uri_mut() = Uri::default();
            router.call(request).await
        }))
    }

    fn parse_attribute(&self, text: &str) -> Result<(String, KeyRule), BoxError> {
        let (name, rule) = text.split_once('=').unwrap_or_default();
        let name = name.trim();
        if name.is_empty() || ["goog", "pushonce-", "task-"].iter().any(|prefix| name.starts_with(prefix)) {
            return Err(format!(
                "the attribute {text:?} is invalid: expected one such as tenant=path:tenant, whose name doesn't begin \
                 with goog, pushonce- or task-"
            )
            .into());
        }
        Ok((name.to_owned(), self.parse_rule(rule.trim())?))
    }

    fn reject_guard_options(&self, kind: &str) -> Result<(), BoxError> {
        let options = [
            ("key", !self.key.is_empty()),
            ("key-fallback", !self.key_fallback.is_empty()),
            ("serialize", !self.serialize.is_empty()),
            ("serialize-fallback", !self.serialize_fallback.is_empty()),
            ("newest", self.newest.is_some()),
            ("newest-fallback", self.newest_fallback.is_some()),
            ("supersede", self.supersede),
            ("keys-per-route", self.keys_per_route),
            ("shared-consumer", self.shared_consumer),
            ("at-most-once", self.at_most_once),
            ("allow-unguarded", self.allow_unguarded),
            ("payload-check", self.payload_check.is_some()),
            ("lease", self.lease.is_some()),
            ("time-limit", self.time_limit.is_some()),
            ("ttl", self.ttl.is_some()),
            ("wait", self.wait.is_some()),
            ("step-grace", self.step_grace.is_some()),
            ("body-limit", self.body_limit.is_some()),
            ("dead-letters", self.dead_letters.is_some()),
            ("publish", !self.publish.is_empty()),
            ("max-failures", self.max_failures.is_some()),
            ("keep-requests", self.keep_requests),
            ("timers", self.timers),
            ("deferred", self.deferred),
            ("concurrency", self.concurrency.is_some()),
            ("defer-commands", self.defer_commands),
            ("defer-replies", self.defer_replies),
            ("allow-replay", self.allow_replay.is_some()),
            ("compare", !self.compare.is_empty()),
            ("omit-errors", self.omit_errors),
            ("guard-methods", !self.guard_methods.is_empty()),
            ("duplicate-status", self.duplicate_status.is_some()),
            ("original-body", self.original_body),
        ];
        match options.into_iter().find(|(_, is_set)| *is_set) {
            Some((name, _)) => {
                Err(format!("`{name}` has no effect with `{kind}`, which runs no handler").into())
            }
            None => Ok(()),
        }
    }
}
