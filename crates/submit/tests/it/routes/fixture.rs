//! The shared store, publisher and requests of these tests.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use http::{HeaderMap, Method, Request};
use http_body_util::BodyExt as _;
use pushonce::layer::{End, Follow as _};
use pushonce::publish::Message;
use pushonce::store::Memory;
use pushonce_submit::{Submitter, routes};
use pushonce_testing::chaos::Chaos;
use pushonce_testing::support::fake_topic::{FakeTopic, PublishFault};
use serde_json::Value;
use tower::ServiceExt as _;

pub(crate) const TOPIC: &str = "projects/p/topics/tasks";
pub(crate) const PROBLEM: &str = "application/problem+json";

/// The routes, with a memory store and a publisher that fail on request.
pub(crate) struct World {
    pub(crate) chaos: Arc<Chaos>,
    pub(crate) publisher: Arc<FakeTopic>,
    pub(crate) submitter: Submitter,
    pub(crate) app: Router,
}

impl World {
    pub(crate) fn new() -> Self {
        let chaos = Chaos::new(Arc::new(Memory::new()));
        let publisher = FakeTopic::new();
        let submitter = Submitter::new(chaos.clone(), publisher.clone(), TOPIC);
        Self { chaos, publisher, app: routes(submitter.clone()).without_tenants().router(), submitter }
    }

    /// The results of the next publishes. Later ones succeed.
    pub(crate) fn plan(&self, faults: impl IntoIterator<Item = PublishFault>) {
        faults.into_iter().for_each(|fault| self.publisher.next(fault));
    }

    pub(crate) fn messages(&self) -> Vec<Message> {
        self.publisher.messages()
    }

    /// This attribute of each message.
    pub(crate) fn attributes(&self, name: &str) -> Vec<Option<String>> {
        self.messages().iter().map(|message| message.attributes.get(name).cloned()).collect()
    }

    /// Ends a task, like the layer of its worker.
    pub(crate) async fn end(&self, id: &str, end: End) {
        self.submitter.tasks().ended(id, end).await.unwrap();
    }

    pub(crate) async fn send(&self, request: Request<Body>) -> Answer {
        let answer = send(&self.app, request).await;
        if answer.status < 400 && !answer.text.is_empty() {
            assert!(answer.header("location").ends_with(&format!("/tasks/{}", answer.id())), "{answer:?}");
        }
        answer
    }

    /// Submits with these headers.
    pub(crate) async fn submit(&self, path: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        self.send(request(Method::POST, path, headers, body)).await
    }

    /// Submits `{"input": 1}` of the type `charge` with a key.
    pub(crate) async fn keyed(&self, key: &str) -> Answer {
        self.submit("/tasks/charge", &[("idempotency-key", key)], r#"{"input":1}"#).await
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.send(request(Method::GET, path, &[], "")).await
    }

    pub(crate) async fn post(&self, path: &str) -> Answer {
        self.send(request(Method::POST, path, &[], "")).await
    }

    /// Checks that nothing was written or published.
    #[track_caller]
    pub(crate) fn untouched(&self) {
        assert_eq!((self.chaos.trips().swaps, self.messages().len()), (0, 0));
    }
}

pub(crate) fn request(method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Request<Body> {
    let request =
        headers.iter().fold(Request::builder().method(method).uri(path), |request, (name, value)| {
            request.header(*name, *value)
        });
    request.body(Body::from(body.to_owned())).unwrap()
}

/// An answer. `send` has checked that it is a task or problem details.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
    pub(crate) json: Value,
}

impl Answer {
    /// A header, or an empty text.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| std::str::from_utf8(value.as_bytes()).unwrap())
    }

    /// A member of the body, or an empty text.
    pub(crate) fn text(&self, member: &str) -> &str {
        self.json[member].as_str().unwrap_or_default()
    }

    pub(crate) fn id(&self) -> String {
        assert_eq!(self.text("task_id").len(), 36, "{}", self.text);
        self.text("task_id").to_owned()
    }

    /// Status and code.
    pub(crate) fn status_and_code(&self) -> (u16, &str) {
        (self.status, self.text("code"))
    }
}

pub(crate) async fn send(app: &Router, request: Request<Body>) -> Answer {
    let head = request.method() == Method::HEAD;
    let (parts, body) = app.clone().oneshot(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let text = String::from_utf8(body.to_vec()).unwrap();
    let (status, headers) = (parts.status.as_u16(), parts.headers);
    let json = serde_json::from_str(&text).unwrap_or_default();
    let answer = Answer { status, headers, text, json };
    if head {
        assert_eq!(answer.text, "");
    } else if answer.status >= 400 {
        assert_eq!(answer.header("content-type"), PROBLEM, "{answer:?}");
        assert_eq!(answer.json["status"], answer.status, "{answer:?}");
        let of_the_code = answer.text("code").to_lowercase().replace('_', "-");
        assert_eq!(answer.text("type"), format!("urn:pushonce:problem:{of_the_code}"), "{answer:?}");
        assert!(!answer.text("title").is_empty() && answer.text("detail").ends_with('.'), "{answer:?}");
    } else {
        assert_eq!(answer.header("content-type"), "application/json", "{answer:?}");
        assert!(answer.json["duplicate"].is_boolean() && !answer.text("state").is_empty(), "{answer:?}");
    }
    assert_eq!(answer.header("cache-control"), "no-store", "{answer:?}");
    answer
}
