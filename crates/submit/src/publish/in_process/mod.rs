//! `InProcess`: publishes to a service in the same process.

mod push;
mod queue;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use tower_service::Service;

use self::push::Push;
use self::queue::Queue;
use super::limits;
use pushonce::publish::{Message, PublishError, Publisher};
use pushonce_core::store::{BoxError, BoxFuture};
use pushonce_core::task;
use pushonce_core::time::system_clock;

/// Pushes messages to a service in the same process, such as an axum `Router`. Use it for tests and demos.
/// Clones share one queue.
///
/// [`publish`](Publisher::publish) accepts the same messages as Pub/Sub, returns an id at once, and pushes
/// in the background. It sends Pub/Sub's wrapped body to the path `/`, and repeats it with growing pauses
/// until the service acks. Each push has 10 seconds to respond. Messages with the same topic and ordering key
/// go one at a time, in order.
///
/// This is **not** a durable queue. Messages are lost when the process ends, and after 20 attempts, which
/// take about two minutes; an error in the log names the message. Other instances get none of them. In
/// production, use `CloudPubSub`.
///
/// ```
/// use axum::{Router, routing::post};
/// use pushonce::publish::{Message, Publisher as _};
/// use pushonce_submit::publish::InProcess;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), pushonce::publish::PublishError> {
/// let app: Router = Router::new().route("/", post(async |body: String| println!("{body}")));
/// let publisher = InProcess::new(app);
/// publisher.publish("projects/p/topics/t", &Message { data: "hello".into(), ..Message::default() }).await?;
/// publisher.idle().await;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct InProcess {
    path: String,
    topics: BTreeMap<String, String>,
    queue: Arc<Queue>,
}

impl InProcess {
    /// Publishes to this service.
    pub fn new<S, R>(service: S) -> Self
    where
        S: Service<Request<Full<Bytes>>, Response = Response<R>, Error: Into<BoxError>, Future: Send>,
        S: Clone + Send + Sync + 'static,
        R: http_body::Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
    {
        let publisher = Self::unconnected();
        publisher.connect(service);
        publisher
    }

    /// Creates a publisher without a service. Messages wait for [`connect`](Self::connect). Use this if the
    /// service itself needs the publisher.
    pub fn unconnected() -> Self {
        Self { path: "/".to_owned(), topics: BTreeMap::new(), queue: Arc::default() }
    }

    /// Sets the service, which also gets the messages that are waiting. If the service holds this publisher,
    /// neither is ever dropped.
    pub fn connect<S, R>(&self, service: S)
    where
        S: Service<Request<Full<Bytes>>, Response = Response<R>, Error: Into<BoxError>, Future: Send>,
        S: Clone + Send + Sync + 'static,
        R: http_body::Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
    {
        self.queue.connect(push::box_service(service));
    }

    /// The path to push to. Default `/`.
    #[must_use]
    pub fn path(mut self, path: impl Into<String>) -> Self {
        self.path = path.into();
        self
    }

    /// Pushes the messages of one topic to a path of their own, such as the receiver of dead letters.
    #[must_use]
    pub fn topic(mut self, topic: impl Into<String>, path: impl Into<String>) -> Self {
        self.topics.insert(topic.into(), path.into());
        self
    }

    /// Waits until every message is acked or dropped.
    pub async fn idle(&self) {
        self.queue.idle().await;
    }
}

impl Publisher for InProcess {
    fn publish<'a>(
        &'a self,
        topic: &'a str,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        Box::pin(async move {
            limits::check(topic, message)?;
            if task::draining() {
                let what = "the process is shutting down".to_owned();
                return Err(PublishError::Unavailable { what, source: None });
            }
            let path = self.topics.get(topic).unwrap_or(&self.path);
            let push = Push::new(topic, path, message, system_clock().wall()).map_err(|error| {
                let what = format!("{path:?} is not a valid path");
                PublishError::Refused { what, source: Some(error.into()) }
            })?;
            let id = push.id.clone();
            self.queue.clone().push(push);
            Ok(id)
        })
    }
}

impl fmt::Debug for InProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InProcess")
            .field("path", &self.path)
            .field("topics", &self.topics)
            .finish_non_exhaustive()
    }
}
