//! Builds what serves a route: its methods and its handler.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{from_fn, map_request, map_request_with_state};
use axum::routing::{MethodRouter, any_service};
use http::Method;
use pushonce::__private::ServiceDown;
use pushonce::__private::timer::is_wake;
use pushonce::publish::Topic;
use pushonce::sender::Sender;
use tower_layer::Layer as _;

use super::original_body;
use super::{DEFAULT_STEP_GRACE, Parts, Route, path_parameter};
use crate::BoxError;
use crate::proxy::forward::Forward;
use crate::proxy::steps::Topics;
use crate::proxy::upstream::Upstream;
use crate::proxy::{path, response_body};

pub(in crate::proxy) struct Endpoint {
    /// Takes the guarded methods only. The layer reads path parameters from axum.
    pub(in crate::proxy) router: Router,
    pub(in crate::proxy) guarded: Vec<Method>,
    /// The methods that reach the service without the guard.
    pub(in crate::proxy) allowed: Vec<Method>,
}

impl Route {
    pub(in crate::proxy) fn endpoint(&self, parts: &Parts) -> Result<Endpoint, BoxError> {
        let (sender, more, allowed) = (self.sender()?, self.more_methods()?, self.allowed_methods()?);
        if let Some(method) = allowed.iter().find(|method| more.contains(method)) {
            return Err(format!("{method} is in both `guard-methods` and `allow-methods`").into());
        }
        // A GET is never a message.
        let others =
            [Method::PUT, Method::PATCH, Method::DELETE, Method::OPTIONS].into_iter().filter(|method| {
                !allowed.contains(method)
                    && (more.contains(method) || sender.as_ref().is_some_and(|sender| sender.sends(method)))
            });
        let guarded = std::iter::once(Method::POST).chain(others).collect();
        let handler = match &self.enqueue {
            None if !self.attribute.is_empty() => return Err("`attribute` needs `enqueue`".into()),
            _ if self.receive_dead_letters => self.receiver_handler(parts)?,
            Some(topic) => self.enqueue_handler(topic.trim(), sender, parts)?,
            None => self.guarded_handler(sender, parts)?,
        };
        let router = self
            .paths()
            .flat_map(path::spellings)
            .fold(Router::new(), |router, path| router.route(&path, handler.clone()));
        Ok(Endpoint { router: router.with_state(()), guarded, allowed })
    }

    fn guarded_handler(
        &self,
        mut sender: Option<Arc<dyn Sender>>,
        parts: &Parts,
    ) -> Result<MethodRouter, BoxError> {
        let replays_responses = sender.as_ref().is_some_and(|sender| sender.wants_answers());
        let sends_batches = matches!(self.sender_name(), "sendgrid" | "event-grid");
        if self.original_body {
            let mut rules =
                self.rules().into_iter().flat_map(|(_, rule, fallback)| rule.iter().chain(fallback));
            if sends_batches && rules.any(|rule| rule.starts_with('/')) {
                return Err("`original-body` keeps a batch whole, so no JSON pointer can read one event: remove either".into());
            }
            sender = sender.map(original_body::unsplit);
        }
        self.warn_about_unused_parameters(replays_responses);
        let mut handler = any_service(self.layer(sender, parts)?.layer(Forward {
            upstream: parts.upstream.clone(),
            runs: parts.runs.clone(),
            has_tasks: parts.tasks.is_some(),
            is_strict: self.is_strict(),
            trigger: self.trigger,
            has_versions: self.newest.is_some(),
            topics: self.topics(parts)?,
            replays_responses,
            unwraps_events: !self.original_body
                && (sends_batches || matches!(self.sender_name(), "github" | "sns")),
            step_grace: self.step_grace.unwrap_or(DEFAULT_STEP_GRACE),
        }));
        if self.original_body {
            handler = handler.layer(map_request(original_body::add_slot));
        }
        if replays_responses {
            handler = handler.layer(from_fn(response_body::complete));
        }
        let has_service = self.message.is_none();
        if self.at_most_once && has_service {
            handler = handler.layer(map_request_with_state(parts.upstream.clone(), note_service_down));
        }
        if self.has_timers() && has_service {
            handler = handler.layer(map_request_with_state(parts.upstream.clone(), decline_wake_if_down));
        }
        Ok(handler)
    }

    fn topics(&self, parts: &Parts) -> Result<Topics, BoxError> {
        let mut topics = BTreeMap::new();
        for text in &self.publish {
            let pair = text.split_once('=').map(|(name, topic)| (name.trim(), topic.trim()));
            let (name, topic) = pair.filter(|(name, _)| !name.is_empty() && !topics.contains_key(*name)).ok_or_else(|| {
                format!("`publish` has {text:?}: expected a name of its own and a topic, such as orders=projects/p/topics/t")
            })?;
            topics.insert(name.to_owned(), Topic::new(parts.publisher(topic)?, topic)?);
        }
        Ok(Arc::new(topics))
    }

    /// They aren't added to the key by default, because keys are logged and a parameter can be a secret.
    fn warn_about_unused_parameters(&self, has_path_in_id: bool) {
        let uses_id = self.key.is_empty() || self.key.iter().any(|rule| rule.trim() == "message-id");
        if uses_id && has_path_in_id {
            return;
        }
        let rules = self.key.iter().chain(self.id.iter().filter(|_| uses_id)).chain(&self.signature);
        let used: Vec<_> = rules.filter_map(|rule| path_parameter(rule)).collect();
        for name in path::parameters(self.path()).filter(|name| !used.contains(name)) {
            tracing::warn!(
                "the route {}: requests that differ only in {{{name}}} are duplicates. If ids repeat between its \
                 values, add \"path:{name}\" to the parts of `key`",
                self.path()
            );
        }
    }
}

/// Otherwise an at-most-once message that comes while the service is down would be marked, and lost.
async fn note_service_down(State(upstream): State<Arc<Upstream>>, mut request: Request) -> Request {
    if !upstream.is_up().await {
        request.extensions_mut().insert(ServiceDown);
    }
    request
}

/// A load balancer keeps senders away from an unhealthy instance, but not its own timer.
async fn decline_wake_if_down(State(upstream): State<Arc<Upstream>>, mut request: Request) -> Request {
    if is_wake(request.headers()) && !upstream.takes_wakes().await {
        request.extensions_mut().insert(ServiceDown);
    }
    request
}
