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

use super::{ANY_ROUTE, Parts, Route, SIGNED_WEBHOOK, options_in, set_if_some};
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
        let auth =
            if sender.profile().has_google_token { PushAuth::from_env(Some(sender.clone()))? } else { None };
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
        let allowed = [ANY_ROUTE, SIGNED_WEBHOOK].map(options_in).concat();
        match self.given_options()?.iter().find(|name| !allowed.contains(name)) {
            Some(name) => Err(format!("`{name}` has no effect with `{kind}`, which runs no handler").into()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(options: &str) -> Result<(), String> {
        toml::from_str::<Route>(options)
            .unwrap()
            .reject_guard_options("enqueue")
            .map_err(|error| error.to_string())
    }

    #[test]
    fn options_for_a_handler_are_refused_without_one() {
        for option in ["wait = 0", "omit-errors = true", "allow-replay = false", "compare = '/a'"] {
            let name = option.split(' ').next().unwrap();
            assert_eq!(
                check(option),
                Err(format!("`{name}` has no effect with `enqueue`, which runs no handler"))
            );
        }
    }

    #[test]
    fn options_for_a_sender_need_no_handler() {
        let options =
            "path = '/a'\nsender = 'signed-webhook'\nsecret-from = 'S'\nencoding = 'hex'\ntimers = false";
        assert_eq!(check(options), Ok(()));
    }
}
