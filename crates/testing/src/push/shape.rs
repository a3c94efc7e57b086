//! The shapes of a push, and their requests.

use std::time::SystemTime;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderName, HeaderValue, Method, Request, Uri};
use pushonce::__private::{IsForced, Signing};
use pushonce_rehearsal::Faults;
use serde_json::{Map, Value, json};

use super::super::fail_test;
use super::Push;

/// Pub/Sub's user agent.
const AGENT: HeaderValue =
    HeaderValue::from_static("APIs-Google; (+https://developers.google.com/webmasters/APIs-Google.html)");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const ATTEMPT: HeaderName = HeaderName::from_static("x-goog-pubsub-delivery-attempt");
const STRUCTURED: HeaderValue = HeaderValue::from_static("application/cloudevents+json; charset=utf-8");
/// The constant attributes of the CloudEvent around an envelope.
const EVENT: [(&str, &str); 3] = [
    ("specversion", "1.0"),
    ("source", "//pubsub.googleapis.com/projects/test/topics/test"),
    ("type", "google.cloud.pubsub.topic.v1.messagePublished"),
];

/// The shape of a push.
#[derive(Debug, Clone, Copy)]
pub(super) enum Form {
    Wrapped,
    Unwrapped,
    Bare,
    Eventarc,
    Structured,
    /// A CloudEvent whose data is no envelope.
    Event,
}

impl Push {
    /// The request's body.
    pub fn body(&self) -> Bytes {
        match self.form {
            Form::Wrapped | Form::Eventarc => self.envelope().to_string().into(),
            Form::Unwrapped | Form::Bare | Form::Event => self.data.clone(),
            Form::Structured => {
                let mut event: Map<String, Value> =
                    self.event().map(|(name, value)| (name.to_owned(), value.into())).collect();
                event.insert("datacontenttype".to_owned(), "application/json".into());
                event.insert("data".to_owned(), self.envelope());
                Value::Object(event).to_string().into()
            }
        }
    }

    /// The request, for your own HTTP client. `B` is the client's type of body.
    ///
    /// # Panics
    /// If the path is invalid. Also if the push is unwrapped and an attribute is not a valid header.
    pub fn request<B: From<Bytes>>(&self) -> Request<B> {
        let mut request = Request::new(B::from(self.body()));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = match Uri::try_from(&self.path) {
            Ok(path) => path,
            Err(error) => fail_test(format_args!("invalid path {:?}: {error}", self.path)),
        };
        if let Some(crash) = self.crash.clone() {
            let faults = Faults::default();
            faults.add(crash);
            request.extensions_mut().insert(faults.probe());
        }
        let headers = request.headers_mut();
        headers.insert(USER_AGENT, AGENT);
        match self.form {
            Form::Wrapped => drop(headers.insert(CONTENT_TYPE, JSON)),
            Form::Structured => drop(headers.insert(CONTENT_TYPE, STRUCTURED)),
            Form::Unwrapped => {
                headers.extend(self.metadata().map(|(name, value)| header(name, value)));
                headers.extend(self.attempt.map(|attempt| (ATTEMPT, attempt.into())));
            }
            Form::Bare => {}
            Form::Eventarc | Form::Event => {
                headers.insert(CONTENT_TYPE, JSON);
                headers.extend(self.event().map(|(name, value)| header(&format!("ce-{name}"), value)));
            }
        }
        if matches!(self.form, Form::Event) {
            headers.insert("ce-source", HeaderValue::from_static("//test"));
        }
        headers.extend(self.headers.clone());
        let Some(sender) = &self.sender else { return request };
        headers.entry(CONTENT_TYPE).or_insert(JSON);
        let (mut head, body) = request.into_parts();
        head.extensions.insert(IsForced(self.is_forced));
        let mut signing = Signing {
            head: &mut head,
            body: &self.data,
            now: SystemTime::now(),
            id: &self.id,
            time: Some(&self.publish_time),
            secret: None,
        };
        sender
            .sign(&mut signing)
            .unwrap_or_else(|why| fail_test(format_args!("can't sign the webhook: {why}")));
        Request::from_parts(head, body)
    }

    /// Pub/Sub's envelope, without empty fields.
    fn envelope(&self) -> Value {
        let mut message = self.spelling.of(&self.id, &self.publish_time);
        if !self.data.is_empty() {
            message["data"] = BASE64_STANDARD.encode(&self.data).into();
        }
        if !self.attributes.is_empty() {
            message["attributes"] = json!(self.attributes);
        }
        if let Some(key) = &self.ordering_key {
            message["orderingKey"] = key.as_str().into();
        }
        let mut envelope = json!({ "message": message, "subscription": self.subscription });
        if let Some(attempt) = self.attempt {
            envelope["deliveryAttempt"] = attempt.into();
        }
        envelope
    }

    /// The CloudEvent's attributes.
    fn event(&self) -> impl Iterator<Item = (&str, &str)> {
        EVENT.into_iter().chain([("id", self.id.as_str()), ("time", self.publish_time.as_str())])
    }

    /// The headers that `write_metadata` adds.
    fn metadata(&self) -> impl Iterator<Item = (&str, &str)> {
        let known = [
            ("x-goog-pubsub-subscription-name", Some(&self.subscription)),
            ("x-goog-pubsub-message-id", Some(&self.id)),
            ("x-goog-pubsub-publish-time", Some(&self.publish_time)),
            ("x-goog-pubsub-ordering-key", self.ordering_key.as_ref()),
        ];
        let known = known.into_iter().filter_map(|(name, value)| Some((name, value?.as_str())));
        known.chain(self.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    }
}

/// Parses a header.
pub(super) fn header(name: &str, value: &str) -> (HeaderName, HeaderValue) {
    match (name.parse(), HeaderValue::from_bytes(value.as_bytes())) {
        (Ok(name), Ok(value)) => (name, value),
        _ => fail_test(format_args!("invalid header {name:?} with the value {value:?}")),
    }
}
