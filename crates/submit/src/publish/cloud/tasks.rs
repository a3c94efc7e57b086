//! `CloudTasksPublisher`: creates a task in Google Cloud Tasks for each message.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use google_cloud_auth::credentials::{Credentials, anonymous};
use google_cloud_gax::error::rpc::Code;
use google_cloud_gax::options::RequestOptionsBuilder as _;
use google_cloud_gax::retry_policy::NeverRetry;
use google_cloud_tasks_v2::client::CloudTasks;
use google_cloud_tasks_v2::model::{HttpMethod, HttpRequest, OidcToken, Task};
use http::{HeaderName, HeaderValue, Uri};
use tokio::sync::OnceCell;

use super::error::{not_connected, rpc_error};
use super::{InvalidPublisher, with_timeout};
use crate::publish::limits;
use pushonce::__private::CONTINUED_KEY;
use pushonce::__private::dead_letter::{REASON, REDRIVEN_FROM};
use pushonce::publish::{InvalidTopic, Message, PublishError, Publisher};
use pushonce_core::google;
use pushonce_core::store::BoxFuture;

/// The time limit of one call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Google states both 100 KB and 1 MiB. The larger one rejects nothing that the server would take.
const MAX_TASK_BYTES: usize = 1024 * 1024;

/// Creates a task in Google Cloud Tasks for each message. The topic is the name of a queue:
/// `projects/p/locations/europe-west1/queues/q`.
///
/// Unlike Pub/Sub, a queue limits the rate, and a task can wait. A handler may take up to 30 minutes if you set
/// [`deadline`](Self::deadline) and the layer's `time_limit`.
///
/// The task calls your service with the message's data as body and its attributes as headers, so put
/// `.sender(CloudTasks)` on the layer of that route. After the last attempt, Cloud Tasks deletes the task. There is no
/// dead letter. A task is limited to 1 MiB.
///
/// The publishing account needs `roles/cloudtasks.enqueuer` on the queue, and `roles/iam.serviceAccountUser` on the
/// [`service_account`](Self::service_account).
///
/// ```no_run
/// use std::time::Duration;
/// use pushonce_submit::publish::CloudTasksPublisher;
///
/// # fn built() -> Result<(), pushonce_submit::publish::InvalidPublisher> {
/// let publisher = CloudTasksPublisher::new("https://orders-7c1q9.a.run.app/charge")?
///     .service_account("tasks@my-project.iam.gserviceaccount.com")
///     .delay(Duration::from_secs(60));
/// # let _ = publisher; Ok(()) }
/// ```
#[derive(Clone)]
pub struct CloudTasksPublisher {
    url: Arc<str>,
    account: Option<Arc<str>>,
    audience: Option<Arc<str>>,
    delay: Duration,
    deadline: Option<Duration>,
    endpoint: Option<Arc<str>>,
    credentials: Credentials,
    client: Arc<OnceCell<CloudTasks>>,
}

impl CloudTasksPublisher {
    /// Tasks for this URL of your service. Uses Application Default Credentials. It connects with the first task.
    ///
    /// # Errors
    /// [`InvalidPublisher`]. Correct the configuration.
    pub fn new(url: impl Into<Arc<str>>) -> Result<Self, InvalidPublisher> {
        let credentials = google::credentials().map_err(InvalidPublisher::credentials)?;
        Self::with(url.into(), credentials, None)
    }

    /// Creates the tasks at a fake of Google's server. Only for tests.
    #[doc(hidden)]
    pub fn fake(url: impl Into<Arc<str>>, endpoint: impl Into<Arc<str>>) -> Result<Self, InvalidPublisher> {
        Self::with(url.into(), anonymous::Builder::new().build(), Some(endpoint.into()))
    }

    fn with(
        url: Arc<str>,
        credentials: Credentials,
        endpoint: Option<Arc<str>>,
    ) -> Result<Self, InvalidPublisher> {
        if url.parse::<Uri>().ok().and_then(|url| url.authority().cloned()).is_none() {
            return Err(InvalidPublisher::new(format!(
                "invalid target of the tasks {url:?}: expected https://HOST/PATH"
            )));
        }
        let (account, audience, deadline, client) = Default::default();
        Ok(Self { url, account, audience, delay: Duration::ZERO, deadline, endpoint, credentials, client })
    }

    /// The service account whose token each task sends. The audience of the token is the URL of the task, so a
    /// `PUSHONCE_PUSH_AUDIENCE` must have that URL, or the one of [`audience`](Self::audience).
    pub fn service_account(mut self, email: impl Into<Arc<str>>) -> Self {
        self.account = Some(email.into());
        self
    }

    /// Another audience for the tokens, such as the URL of the service.
    pub fn audience(mut self, audience: impl Into<Arc<str>>) -> Self {
        self.audience = Some(audience.into());
        self
    }

    /// How long each task waits before it calls your service. Cloud Tasks allows 30 days.
    ///
    /// Keep a submitter's `idempotency_ttl` above it, or a resubmission creates a second task while the first waits.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = delay;
        self
    }

    /// How long your service may take to respond. Cloud Tasks allows 15 seconds to 30 minutes. Default 10 minutes.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    async fn create(&self, queue: &str, message: &Message) -> Result<Arc<str>, PublishError> {
        let task = self.task(queue, message)?;
        let name: Arc<str> = task.name.as_str().into();
        let client = self.client.get_or_try_init(|| self.connect()).await?;
        let create = client.create_task().set_parent(queue).set_task(task);
        match create.with_attempt_timeout(REQUEST_TIMEOUT).send().await {
            Ok(task) => Ok(task.name.into()),
            // An earlier try has created it, and its response was lost.
            Err(error) if error.status().is_some_and(|status| status.code == Code::AlreadyExists) => Ok(name),
            Err(error) => Err(rpc_error(error)),
        }
    }

    async fn connect(&self) -> Result<CloudTasks, PublishError> {
        // An error means that the process has already chosen a provider.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let builder =
            CloudTasks::builder().with_credentials(self.credentials.clone()).with_retry_policy(NeverRetry);
        let client = match &self.endpoint {
            Some(url) => builder.with_endpoint(&**url).build().await,
            None => builder.build().await,
        };
        client.map_err(not_connected)
    }

    fn task(&self, queue: &str, message: &Message) -> Result<Task, PublishError> {
        self.check_message(message).map_err(refused)?;
        let mut request = HttpRequest::new()
            .set_url(&*self.url)
            .set_http_method(HttpMethod::Post)
            .set_headers(message.attributes.clone())
            .set_body(message.data.clone());
        if let Some(account) = &self.account {
            let token = OidcToken::new().set_service_account_email(&**account);
            request =
                request.set_oidc_token(token.set_audience(self.audience.as_deref().unwrap_or_default()));
        }
        let mut task = Task::new().set_http_request(request);
        if let Some(id) = task_id(message) {
            task = task.set_name(format!("{queue}/tasks/{}", pushonce::sender::CloudTasks::task_name(id)));
        }
        #[expect(clippy::disallowed_methods, reason = "Cloud Tasks schedules by the real clock")]
        if let Some(time) = SystemTime::now().checked_add(self.delay).filter(|_| !self.delay.is_zero()) {
            let time = time.try_into().map_err(|error| refused(format!("the delay is too long: {error}")))?;
            task = task.set_schedule_time::<google_cloud_wkt::Timestamp>(time);
        }
        if let Some(deadline) = self.deadline {
            let deadline =
                deadline.try_into().map_err(|error| refused(format!("the deadline is too long: {error}")))?;
            task = task.set_dispatch_deadline::<google_cloud_wkt::Duration>(deadline);
        }
        Ok(task)
    }
}

/// The id of a submitted task, which names its Cloud Task, so that a second try creates nothing. A message that is sent
/// again on purpose needs a new name.
fn task_id(message: &Message) -> Option<&String> {
    let is_sent_again =
        [REASON, REDRIVEN_FROM, CONTINUED_KEY].iter().any(|name| message.attributes.contains_key(*name));
    message.attributes.get("task-id").filter(|_| !is_sent_again)
}

fn refused(what: String) -> PublishError {
    PublishError::Refused { what, source: None }
}

impl Publisher for CloudTasksPublisher {
    fn publish<'a>(
        &'a self,
        topic: &'a str,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        Box::pin(with_timeout(REQUEST_TIMEOUT, topic, self.create(topic, message)))
    }

    fn check(&self, queue: &str) -> Result<(), InvalidTopic> {
        limits::check_name("projects/PROJECT/locations/LOCATION/queues/QUEUE", queue)
    }

    fn delivery_delay(&self) -> Duration {
        self.delay
    }

    fn check_message(&self, message: &Message) -> Result<(), String> {
        let mut size = self.url.len() + message.data.len();
        for (name, value) in &message.attributes {
            if name.parse::<HeaderName>().is_err()
                || value.parse::<HeaderValue>().is_err()
                || !value.is_ascii()
            {
                return Err(format!("the attribute {name:?} can't be an HTTP header"));
            }
            size += name.len() + value.len();
        }
        if size > MAX_TASK_BYTES {
            return Err(format!("a task of {size} bytes, and Cloud Tasks takes {MAX_TASK_BYTES}"));
        }
        Ok(())
    }
}

impl fmt::Debug for CloudTasksPublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CloudTasksPublisher").field("url", &self.url).finish_non_exhaustive()
    }
}
