//! `CloudPubSub`: publishes to Google Cloud Pub/Sub with Google's library.

mod error;
#[cfg(feature = "cloud-tasks")]
mod tasks;

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use google_cloud_auth::credentials::{Credentials, anonymous};
use google_cloud_gax::client_builder::Error as BuilderError;
use google_cloud_gax::retry_policy::{NeverRetry, RetryPolicyExt as _};
use google_cloud_pubsub::client::BasePublisher;
use google_cloud_pubsub::model;
use http::uri::Authority;
use tokio::sync::Mutex;
use tokio::time::Instant;

use self::error::{not_connected, publish_error};
#[cfg(feature = "cloud-tasks")]
pub use self::tasks::CloudTasksPublisher;
use super::limits;
use pushonce::publish::{InvalidTopic, Message, PublishError, Publisher};
use pushonce_core::disabled;
use pushonce_core::google;
use pushonce_core::store::{BoxError, BoxFuture};

/// Holds the emulator's `host:port`. Google's library ignores this variable.
const EMULATOR: &str = "PUBSUB_EMULATOR_HOST";
/// If a response takes longer, the connection may be dead, and the next publish opens a new one.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// Publishes to Google Cloud Pub/Sub. Clones share one connection.
///
/// Each call sends one request with one message. The retries, hedging and batching of Google's library are
/// off, because they could duplicate or delay a message.
///
/// You can't take a message back. If you drop the future, for example in a timeout, the message may or may
/// not be published. The same is true after this publisher's own [`timeout`](CloudPubSubBuilder::timeout),
/// which returns [`PublishError::Unanswered`].
///
/// After a failure, later messages with the same ordering key are still sent. If you need every message in
/// order, publish the failed one again before the next.
///
/// ```no_run
/// use pushonce::publish::{Message, Publisher as _};
/// use pushonce_submit::publish::CloudPubSub;
///
/// # async fn published() -> Result<(), Box<dyn std::error::Error>> {
/// let publisher = CloudPubSub::from_env()?;
/// let message = Message { data: "hello".into(), ..Message::default() };
/// let id = publisher.publish("projects/p/topics/t", &message).await?;
/// # let _ = id; Ok(()) }
/// ```
#[derive(Clone)]
pub struct CloudPubSub(Arc<Shared>);

struct Shared {
    /// Pub/Sub's URL, if it is not Google's own.
    endpoint: Option<String>,
    credentials: Credentials,
    timeout: Duration,
    client: Mutex<Option<BasePublisher>>,
}

impl CloudPubSub {
    /// Configures a publisher. It uses Application Default Credentials (on Cloud Run, the service's account),
    /// unless you choose an [emulator](CloudPubSubBuilder::emulator).
    pub fn builder() -> CloudPubSubBuilder {
        CloudPubSubBuilder { emulator: None, google: None, timeout: Duration::from_secs(30) }
    }

    /// Like `builder().build()`, but publishes to the emulator if `PUBSUB_EMULATOR_HOST` (`host:port`) is
    /// set. On Cloud Run this variable is an error, because it can only be left over from a test.
    ///
    /// # Errors
    /// [`InvalidPublisher`]. Correct the configuration.
    pub fn from_env() -> Result<Self, InvalidPublisher> {
        let builder = Self::builder();
        match disabled::emulator(EMULATOR).map_err(|error| InvalidPublisher::new(error.to_string()))? {
            host if host.is_empty() => builder.build(),
            host => builder.emulator(host).build(),
        }
    }

    /// Whether the error is about the message itself, such as its size or its schema, given a valid name of a topic.
    #[doc(hidden)]
    pub fn has_rejected_message(error: &PublishError) -> bool {
        matches!(error, PublishError::Refused { source: None, .. }) || error::is_invalid_argument(error)
    }

    async fn send(&self, topic: &str, message: &Message) -> Result<Arc<str>, PublishError> {
        let client = self.0.client().await.map_err(not_connected)?;
        let mut pending = PendingPublish { shared: &self.0, since: Some(Instant::now()) };
        // A publisher of Google's library keeps a task per ordering key, and blocks a key for good after a
        // failure. One publisher per message avoids both. They share the client's connection.
        let publisher = client.publisher(topic).set_message_count_threshold(1).build();
        let id = publisher.publish(to_proto(message)).await.map_err(publish_error)?;
        pending.since = None;
        Ok(id.into())
    }
}

impl Shared {
    async fn client(&self) -> Result<BasePublisher, BuilderError> {
        let mut client = self.client.lock().await;
        match &*client {
            Some(client) => Ok(client.clone()),
            None => Ok(client.insert(self.connect().await?).clone()),
        }
    }

    /// Creates the client, which connects with its first request.
    async fn connect(&self) -> Result<BasePublisher, BuilderError> {
        // An error means that the process has already chosen a provider.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let builder = BasePublisher::builder()
            .with_credentials(self.credentials.clone())
            .with_retry_policy(NeverRetry.with_time_limit(self.timeout));
        match &self.endpoint {
            Some(url) => builder.with_endpoint(url).build().await,
            None => builder.build().await,
        }
    }
}

/// Drops the client if a publish is abandoned after a second without a response. Google's library doesn't
/// notice a dead connection, so every publish would wait until TCP gives up.
struct PendingPublish<'a> {
    shared: &'a Shared,
    since: Option<Instant>,
}

impl Drop for PendingPublish<'_> {
    fn drop(&mut self) {
        // If the lock is taken, another publish is already creating a client.
        if self.since.is_some_and(|since| since.elapsed() >= STALL_THRESHOLD)
            && let Ok(mut client) = self.shared.client.try_lock()
        {
            *client = None;
        }
    }
}

/// Pub/Sub reserves attributes that begin with `goog`, yet delivers some, which dead letters, slices and redrives copy.
/// Returns `None` if the message has none.
fn rename_reserved(message: &Message) -> Option<Message> {
    let rename = |(name, value): (&String, &String)| {
        let prefix = if name.to_ascii_lowercase().starts_with("goog") { "pushonce-" } else { "" };
        (format!("{prefix}{name}"), value.clone())
    };
    let attributes = message.attributes.iter().map(rename).collect();
    (attributes != message.attributes).then(|| Message { attributes, ..message.clone() })
}

/// The library's own timeout doesn't include the time to get a token.
async fn with_timeout(
    limit: Duration,
    topic: &str,
    publish: impl Future<Output = Result<Arc<str>, PublishError>>,
) -> Result<Arc<str>, PublishError> {
    tokio::time::timeout(limit, publish).await.map_err(|elapsed| PublishError::Unanswered {
        what: format!("{topic} did not respond within {limit:?}"),
        source: Some(elapsed.into()),
    })?
}

fn to_proto(message: &Message) -> model::Message {
    model::Message::new()
        .set_data(message.data.clone())
        .set_attributes(message.attributes.clone())
        .set_ordering_key(message.ordering_key.as_deref().unwrap_or_default())
}

impl Publisher for CloudPubSub {
    fn publish<'a>(
        &'a self,
        topic: &'a str,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        Box::pin(async move {
            limits::check(topic, message)?;
            let send = async {
                let sent = self.send(topic, message).await;
                if sent.as_ref().is_err_and(error::is_invalid_argument)
                    && let Some(renamed) = rename_reserved(message)
                {
                    tracing::warn!(
                        topic,
                        "Pub/Sub rejected a message, so its `goog` attributes get the prefix `pushonce-`"
                    );
                    return self.send(topic, &renamed).await;
                }
                sent
            };
            with_timeout(self.0.timeout, topic, pin!(send)).await
        })
    }

    fn check(&self, topic: &str) -> Result<(), InvalidTopic> {
        limits::check_name(limits::TOPIC, topic)
    }
}

impl fmt::Debug for CloudPubSub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CloudPubSub")
            .field("endpoint", &self.0.endpoint)
            .field("timeout", &self.0.timeout)
            .finish_non_exhaustive()
    }
}

/// Settings for a [`CloudPubSub`], from [`CloudPubSub::builder`].
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is built"]
pub struct CloudPubSubBuilder {
    emulator: Option<String>,
    google: Option<String>,
    timeout: Duration,
}

impl CloudPubSubBuilder {
    /// Publishes to the emulator at `host:port`, without TLS or credentials.
    pub fn emulator(mut self, host: impl Into<String>) -> Self {
        self.emulator = Some(host.into());
        self
    }

    /// Sends to a fake of Google's server at this URL, with Google's credentials. Only for tests.
    #[doc(hidden)]
    pub fn google_at(mut self, url: impl Into<String>) -> Self {
        self.google = Some(url.into());
        self
    }

    /// The time limit for one publish. For the first one, this includes connecting and getting a token.
    /// Default 30 seconds. Pub/Sub gets the same limit as the request's deadline.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = limit;
        self
    }

    /// Creates the publisher. Call it inside a tokio runtime. It connects with the first message, so a
    /// process can start without a network.
    ///
    /// # Errors
    /// [`InvalidPublisher`]. Correct the configuration.
    pub fn build(self) -> Result<CloudPubSub, InvalidPublisher> {
        if self.timeout.is_zero() {
            return Err(InvalidPublisher::new("the publisher's timeout is zero: expected more"));
        }
        let emulator = self.emulator.map(|host| match host.parse::<Authority>() {
            Ok(authority) if authority.port_u16().is_some() && !authority.as_str().contains('@') => {
                Ok(authority)
            }
            _ => Err(InvalidPublisher::new(format!(
                "invalid address of the Pub/Sub emulator {host:?}: expected host:port, such as localhost:8085"
            ))),
        });
        let emulator = emulator.transpose()?;
        let credentials = match &emulator {
            Some(_) => anonymous::Builder::new().build(),
            None => google::credentials().map_err(InvalidPublisher::credentials)?,
        };
        let endpoint = emulator.map(|host| format!("http://{host}")).or(self.google);
        let client = Mutex::default();
        Ok(CloudPubSub(Arc::new(Shared { endpoint, credentials, timeout: self.timeout, client })))
    }
}

/// The publisher's configuration is invalid.
#[derive(thiserror::Error)]
#[error("{message}")]
pub struct InvalidPublisher {
    message: String,
    source: Option<BoxError>,
}

pushonce_core::debug_as_text!(InvalidPublisher);

impl InvalidPublisher {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), source: None }
    }

    fn credentials(error: impl Into<BoxError>) -> Self {
        Self { source: Some(error.into()), ..Self::new("cannot use the Application Default Credentials") }
    }
}
