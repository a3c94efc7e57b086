//! `Push`: one delivery, as Pub/Sub or Eventarc sends it.

mod shape;

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use axum_core::body::Body;
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use serde::Serialize;
use tower_service::Service;

use self::shape::{Form, header};
use super::{Answer, Spelling, fail_test};
use pushonce::sender::{CloudScheduler, Sender};
use pushonce_core::random;
use pushonce_core::store::BoxError;
use pushonce_rehearsal::Fault;

/// One push. Send it to a service, or take it as a request.
///
/// By default it is a wrapped push to the path `/`, from the subscription `projects/test/subscriptions/test`,
/// of a message with a new id. It has no delivery attempt, because Pub/Sub counts attempts only if the
/// subscription has a dead-letter topic. Send the same push again to simulate a redelivery.
#[derive(Debug, Clone)]
#[must_use = "a push does nothing until it is sent"]
pub struct Push {
    data: Bytes,
    form: Form,
    /// A push stays unwind safe.
    sender: Option<Arc<AssertUnwindSafe<Box<dyn Sender>>>>,
    path: String,
    headers: HeaderMap,
    id: String,
    publish_time: String,
    ordering_key: Option<String>,
    attributes: BTreeMap<String, String>,
    subscription: String,
    attempt: Option<u32>,
    spelling: Spelling,
    crash: Option<Fault>,
    is_forced: bool,
}

impl Push {
    /// A message with this data as JSON.
    ///
    /// # Panics
    /// If the data can't be written as JSON.
    pub fn json(data: &(impl Serialize + ?Sized)) -> Self {
        match serde_json::to_vec(data) {
            Ok(data) => Self::bytes(data),
            Err(error) => fail_test(format_args!("cannot write the push's data as JSON: {error}")),
        }
    }

    /// A message with this data.
    pub fn bytes(data: impl Into<Bytes>) -> Self {
        Self {
            data: data.into(),
            form: Form::Wrapped,
            sender: None,
            path: "/".to_owned(),
            headers: HeaderMap::new(),
            // Looks like one of Pub/Sub's own ids.
            id: format!("1{:016}", random::number() % 10_000_000_000_000_000),
            publish_time: "2026-01-01T00:00:00.000Z".to_owned(),
            ordering_key: None,
            attributes: BTreeMap::new(),
            subscription: "projects/test/subscriptions/test".to_owned(),
            attempt: None,
            spelling: Spelling::Both,
            crash: None,
            is_forced: false,
        }
    }

    /// A message without data, for a push that only has attributes.
    pub fn empty() -> Self {
        Self::bytes(Bytes::new())
    }

    /// A tick of Cloud Scheduler's HTTP target, with this schedule time in RFC 3339 format.
    pub fn tick(time: impl Into<String>) -> Self {
        Self::empty().webhook(CloudScheduler).id("job").publish_time(time)
    }

    /// A forced run of the same job, which has the time of the next tick. Over the network, that must be in the future.
    pub fn forced_run(next_tick: impl Into<String>) -> Self {
        Self { is_forced: true, ..Self::tick(next_tick) }
    }

    /// The message's id.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = id.into();
        self
    }

    /// Sets an attribute.
    pub fn attribute(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.attributes.insert(name.into(), value.into());
        self
    }

    /// The ordering key.
    pub fn ordering_key(mut self, key: impl Into<String>) -> Self {
        self.ordering_key = Some(key.into());
        self
    }

    /// The publish time, in RFC 3339 format.
    pub fn publish_time(mut self, time: impl Into<String>) -> Self {
        self.publish_time = time.into();
        self
    }

    /// The full name of the subscription: `projects/../subscriptions/..`.
    pub fn subscription(mut self, name: impl Into<String>) -> Self {
        self.subscription = name.into();
        self
    }

    /// The number of the delivery attempt, from 1.
    pub fn attempt(mut self, attempt: u32) -> Self {
        self.attempt = Some(attempt);
        self
    }

    /// How the envelope spells id and publish time. Default: both ways, like Pub/Sub.
    pub fn spelling(mut self, spelling: Spelling) -> Self {
        self.spelling = spelling;
        self
    }

    /// The next delivery of the same message. Adds 1 to the attempt, if it is set, and has no planned crash.
    pub fn again(mut self) -> Self {
        self.crash = None;
        self.attempt = self.attempt.map(|attempt| attempt.saturating_add(1));
        self
    }

    /// Ends this delivery's run before the step begins, as if its process had died. The response is 500, and the
    /// [next delivery](Self::again) can run at once. It works only in process, and not for the runs that a timer starts.
    pub fn crash_before(mut self, step: impl Into<String>) -> Self {
        self.crash = Some(Fault::CrashBefore(step.into()));
        self
    }

    /// Like [`crash_before`](Self::crash_before), but after the step's work and before its value is stored.
    pub fn crash_during(mut self, step: impl Into<String>) -> Self {
        self.crash = Some(Fault::CrashDuring(step.into()));
        self
    }

    /// Like [`crash_before`](Self::crash_before), but after the handler's work and before its success is stored or committed.
    pub fn crash_at_end(self) -> Self {
        Self { crash: Some(Fault::CrashAtEnd), ..self }
    }

    /// The path of the request. Default `/`.
    pub fn path(mut self, path: impl Into<String>) -> Self {
        self.path = path.into();
        self
    }

    /// Adds a header to the request, such as a token.
    ///
    /// # Panics
    /// If the header's name or value is invalid.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        let (name, value) = header(name, value);
        self.headers.insert(name, value);
        self
    }

    /// Sends the data as the body and the rest as headers, like a subscription with payload unwrapping and
    /// `write_metadata`. Like Pub/Sub, it sends no content type.
    pub fn unwrapped(mut self) -> Self {
        self.form = Form::Unwrapped;
        self
    }

    /// Sends only the data, like a subscription with payload unwrapping but without `write_metadata`.
    pub fn unwrapped_without_metadata(mut self) -> Self {
        self.form = Form::Bare;
        self
    }

    /// Sends a CloudEvent in binary mode, like Eventarc's Pub/Sub trigger. Its data is the envelope.
    pub fn eventarc(mut self) -> Self {
        self.form = Form::Eventarc;
        self
    }

    /// Sends the data as a CloudEvent of this type, like Eventarc's triggers for Cloud Storage or Firestore. Add other
    /// attributes as headers, such as `ce-subject`.
    pub fn cloud_event(mut self, kind: &str) -> Self {
        self.form = Form::Event;
        self.header("ce-type", kind)
    }

    /// Sends a CloudEvent in structured mode: all of it is in one JSON object.
    pub fn structured(mut self) -> Self {
        self.form = Form::Structured;
        self
    }

    /// Makes it a webhook: the data is the whole body, signed with the sender's shared secret at the current time. The
    /// [`id`](Self::id) is used if the sender has that in a header.
    ///
    /// With `CloudTasks` it is a task, and with `CloudScheduler` a tick at its [`publish_time`](Self::publish_time). Sending
    /// it panics for any other sender without a shared secret.
    #[doc(alias = "sign")]
    pub fn webhook(mut self, sender: impl Sender) -> Self {
        (self.form, self.sender) = (Form::Bare, Some(Arc::new(AssertUnwindSafe(Box::new(sender) as _))));
        self
    }

    /// Sends the push to an `axum::Router`, or another service that takes axum's body, and reads the whole
    /// response. For other services, use [`request`](Self::request). You can spawn the future to send pushes at
    /// the same time.
    ///
    /// # Panics
    /// If the service returns an error, the response's body breaks off, or the value of a step doesn't survive JSON.
    pub fn send<S, R>(&self, service: &S) -> impl Future<Output = Answer> + use<S, R>
    where
        S: Service<Request<Body>, Response = Response<R>, Error: Into<BoxError>> + Clone,
        R: http_body::Body<Error: Into<BoxError>>,
    {
        let response = call_service(service, self.request());
        async move {
            let response = response.await;
            response.unwrap_or_else(|error| fail_test(format_args!("the push got no response: {error}")))
        }
    }

    /// Sets the delivery attempt. `None` leaves it out.
    pub(super) fn with_attempt(mut self, attempt: Option<u32>) -> Self {
        self.attempt = attempt;
        self
    }

    pub(super) fn message_id(&self) -> &str {
        &self.id
    }

    pub(super) fn order(&self) -> Option<&str> {
        self.ordering_key.as_deref()
    }
}

/// Sends a request, and reads the whole response.
pub(super) fn call_service<S, R>(
    service: &S,
    request: Request<Body>,
) -> impl Future<Output = Result<Answer, BoxError>> + use<S, R>
where
    S: Service<Request<Body>, Response = Response<R>, Error: Into<BoxError>> + Clone,
    R: http_body::Body<Error: Into<BoxError>>,
{
    let mut service = service.clone();
    async move {
        poll_fn(|context| service.poll_ready(context)).await.map_err(Into::into)?;
        Answer::read(service.call(request).await.map_err(Into::into)?).await
    }
}

/// Sends a wake. The body of its response is read by then.
pub(super) fn forward<S, R>(
    service: &S,
    wake: Request<Body>,
) -> impl Future<Output = Response<Body>> + use<S, R>
where
    S: Service<Request<Body>, Response = Response<R>, Error: Into<BoxError>> + Clone,
    R: http_body::Body<Error: Into<BoxError>>,
{
    let mut service = service.clone();
    let response = async move {
        poll_fn(|context| service.poll_ready(context)).await.map_err(Into::into)?;
        let (parts, body) = service.call(wake).await.map_err(Into::into)?.into_parts();
        let body = http_body_util::BodyExt::collect(body).await.map_err(Into::into)?.to_bytes();
        Ok::<_, BoxError>(Response::from_parts(parts, Body::from(body)))
    };
    async {
        response.await.unwrap_or_else(|error| fail_test(format_args!("a wake got no response: {error}")))
    }
}
