//! Puts events into a queue of yours, for senders that want their response at once.

use std::sync::{Arc, Once};
use std::time::Duration;

use axum_core::body::Body;
use axum_core::extract::Request as HttpRequest;
use axum_core::response::{IntoResponse as _, Response};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use http::request::Parts;

use super::{NotAccepted, Request, Sender, events};
use crate::body::{self, Limits};
use crate::delivery::{CloudEvent, Delivery, Origin, path_params};
use crate::extract::BODY_LIMIT;
use crate::key_rule::{EVENT_ID, EVENT_SEAL, KeyRule, TENANT, message_id, seal};
use crate::publish::{Message, Publisher};
use pushonce_core::chain::chain;
use pushonce_core::key::spaces::hash;
use pushonce_core::outcome::Outcome;
use pushonce_core::store::{BoxError, BoxFuture};
use pushonce_core::time::{Clock as _, SystemClock, answer_within};

/// How many events of a request are published at a time.
const PUBLISH_CONCURRENCY: usize = 64;
/// The longest time for the publishes of one request.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a handler that publishes each event of this sender to a topic, and responds as soon as the topic has it.
///
/// Use it for senders that give up early: Slack waits three seconds, and GitHub never tries again. Your own handler
/// then runs behind a push subscription of the topic, as long as it needs and with Pub/Sub's retries. Its layer gives
/// the event the same key as if the sender had called it, so an event that is sent twice still runs once.
///
/// ```
/// # #[cfg(feature = "webhooks")] {
/// use std::sync::Arc;
/// use axum::{Router, routing::post};
/// use pushonce::publish::Publisher;
/// use pushonce::sender::{GitHub, enqueue};
/// use pushonce::{IdempotentLayer, Store};
///
/// # fn app(publisher: Arc<dyn Publisher>, secret: String, store: Store) -> Router {
/// # async fn build() -> pushonce::Ack { pushonce::Ack }
/// Router::new()
///     .route("/github", post(enqueue(GitHub::secret(secret), publisher, "projects/p/topics/github")))
///     // The push subscription of the topic calls this route.
///     .route("/build", post(build).layer(IdempotentLayer::new("build", store)))
/// # }
/// # }
/// ```
///
/// The message has the event as data, and its attributes. If it can't be published, the response is 503.
///
/// # Panics
/// If the sender's settings are invalid, for example if its secret is empty.
pub fn enqueue(
    sender: impl Sender,
    publisher: Arc<dyn Publisher>,
    topic: impl Into<Arc<str>>,
) -> impl Fn(HttpRequest) -> BoxFuture<'static, Response> + Clone + Send + Sync + 'static {
    enqueue_with_attributes(sender, publisher, topic, None::<(&str, KeyRule)>)
}

/// As [`enqueue`], and adds what each rule finds as an attribute, because the worker doesn't see this request.
///
/// With `[("tenant", path_param("tenant"))]` here, the worker's key is `attribute("tenant").and(message_id())`. If a rule
/// finds nothing, the response is 422 and nothing is published.
///
/// # Panics
/// If the sender's settings or a rule are invalid, or if a name is blank or begins with `goog`, `task-` or
/// `pushonce-`.
#[expect(clippy::panic, reason = "a configuration error at start, as documented")]
pub fn enqueue_with_attributes(
    sender: impl Sender,
    publisher: Arc<dyn Publisher>,
    topic: impl Into<Arc<str>>,
    attributes: impl IntoIterator<Item = (impl Into<String>, impl Into<KeyRule>)>,
) -> impl Fn(HttpRequest) -> BoxFuture<'static, Response> + Clone + Send + Sync + 'static {
    crate::push_auth::note_public_route();
    let attributes: Vec<(String, KeyRule)> =
        attributes.into_iter().map(|(name, rule)| (name.into(), rule.into())).collect();
    for (name, rule) in &attributes {
        let is_reserved = ["goog", "pushonce-", "task-"].iter().any(|prefix| name.starts_with(prefix));
        assert!(!is_reserved && !name.trim().is_empty(), "the attribute name {name:?} is blank or reserved");
        if let Err(error) = rule.check() {
            panic!("invalid attribute {name:?}: {error}");
        }
    }
    if let Err(error) = sender.check() {
        panic!("invalid sender: {error}");
    }
    let queue =
        Arc::new(Queue { sender, publisher, topic: topic.into(), attributes, path_check: Once::new() });
    move |request| {
        let queue = queue.clone();
        Box::pin(async move { queue.handle(request).await })
    }
}

struct Queue<S> {
    sender: S,
    publisher: Arc<dyn Publisher>,
    topic: Arc<str>,
    attributes: Vec<(String, KeyRule)>,
    path_check: Once,
}

impl<S: Sender> Queue<S> {
    async fn handle(&self, request: HttpRequest) -> Response {
        let (outcome, status, error) = match self.publish_events(request).await {
            Ok(answer) => return answer,
            Err(Refusal::NotAccepted(error)) => {
                let (outcome, status) = error.outcome();
                (outcome, status, error.to_string())
            }
            Err(Refusal::Unkeyed(error)) => (Outcome::Unkeyed, StatusCode::UNPROCESSABLE_ENTITY, error),
            Err(Refusal::Failed(error)) => {
                (Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE, chain(&*error))
            }
        };
        tracing::error!(
            event = outcome.name(),
            topic = &*self.topic,
            error,
            "an event was not put into its queue"
        );
        (self.sender.status(outcome, status), "the event was not put into its queue; the log says why\n")
            .into_response()
    }

    async fn publish_events(&self, request: HttpRequest) -> Result<Response, Refusal> {
        let (parts, body) = request.into_parts();
        let limits = Limits::of("the limit of an event", BODY_LIMIT);
        let (body, _buffered) =
            body::read(body, limits).await.map_err(|error| Refusal::Failed(error.into()))?;
        let request = Request::new(&parts, &body, SystemClock.wall());
        let events = match events(&self.sender, &request).await.map_err(Refusal::NotAccepted)? {
            Ok(events) => events,
            Err(answer) => return Ok(answer.map(Body::from)),
        };
        self.path_check.call_once(|| {
            if self.attributes.is_empty() && path_params(&parts).is_some() {
                tracing::warn!(
                    topic = &*self.topic,
                    "the parameters of this path don't reach the worker: if they name a tenant, use `enqueue_with_attributes`"
                );
            }
        });
        let limit = (self.sender.retry_policy().timeout / 2).min(PUBLISH_TIMEOUT);
        let messages =
            events.into_iter().map(|event| self.to_message(event, &parts)).collect::<Result<Vec<_>, _>>()?;
        let (publisher, topic) = (self.publisher.clone(), self.topic.clone());
        let publish = async move || {
            let one = move |message| {
                let (publisher, topic) = (publisher.clone(), topic.clone());
                async move { publisher.publish(&topic, &message).await.map(drop) }
            };
            let all = stream::iter(messages).map(one).buffer_unordered(PUBLISH_CONCURRENCY);
            all.try_collect::<()>().await.map_err(BoxError::from)
        };
        match answer_within(limit, publish).await {
            Ok(published) => published.map_err(Refusal::Failed)?,
            Err(why) => {
                return Err(Refusal::Failed(format!("the publisher gave no response: {why:?}").into()));
            }
        }
        Ok(StatusCode::OK.into_response())
    }

    fn to_message(&self, mut event: Delivery, head: &Parts) -> Result<Message, Refusal> {
        let mut message = message(&event).map_err(Refusal::Failed)?;
        for (name, rule) in &self.attributes {
            event = event.with_fields(&rule.fields(), head);
            let value = rule.resolve(&event).map_err(|error| Refusal::Failed(error.into()))?;
            let missing =
                || Refusal::Unkeyed(format!("{} finds nothing for the attribute {name:?}", rule.shown()));
            message.attributes.insert(name.clone(), value.ok_or_else(missing)?);
        }
        Ok(message)
    }
}

enum Refusal {
    NotAccepted(NotAccepted),
    Unkeyed(String),
    Failed(BoxError),
}

fn message(event: &Delivery) -> Result<Message, BoxError> {
    let id = message_id().resolve(event)?;
    if id.is_none() && !event.is_unidentified() {
        return Err("the event has no id, so a repeat could not be found".into());
    }
    let own = event.attributes().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let of_event = event.event().into_iter().flat_map(CloudEvent::headers);
    let tenant = match event.origin() {
        Some(Origin::Client { caller: Some(caller), .. }) => Some((TENANT.to_owned(), hash(caller))),
        _ => None,
    };
    let data = event.data()?;
    let id = id.map(|id| [(EVENT_ID.to_owned(), id), (EVENT_SEAL.to_owned(), seal(&data))]);
    let attributes = own.chain(of_event).chain(tenant).chain(id.into_iter().flatten()).collect();
    Ok(Message { data, attributes, ordering_key: None })
}
