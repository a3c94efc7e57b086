//! Reads from Google's APIs within the deadline: Pub/Sub through Google's client, the rest as JSON over HTTP.

use std::error::Error;
use std::time::Duration;

use google_cloud_gax::error::rpc::Code;
use google_cloud_pubsub::model::Subscription;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::report::Verdict;
use crate::BoxError;
use crate::google::CallError;
use crate::output::chain;
use crate::pubsub::PubSub;

/// One API that hangs must leave time for the others.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Google {
    pubsub: PubSub,
    deadline: Instant,
}

impl CallError {
    fn caused_by(error: &(dyn Error + 'static)) -> Self {
        Self::unanswered(chain(error))
    }

    /// For a resource that must exist.
    pub(super) fn unreadable(&self, name: &str, permission: &str) -> Verdict {
        if self.not_found {
            Verdict::failed(format!("{name} doesn't exist"), "correct the name, or create it")
        } else {
            self.not_checked(name, permission)
        }
    }

    pub(super) fn not_checked(&self, what: &str, permission: &str) -> Verdict {
        Verdict::not_checked(
            format!("can't read {what} ({})", self.reason),
            format!("check the network, and use Application Default Credentials that have {permission}"),
        )
    }
}

impl From<google_cloud_gax::error::Error> for CallError {
    fn from(error: google_cloud_gax::error::Error) -> Self {
        match (error.status(), error.http_status_code()) {
            (Some(status), _) => {
                Self { not_found: status.code == Code::NotFound, ..Self::unanswered(&status.message) }
            }
            (None, Some(code)) => Self::unanswered(format!("HTTP {code}")),
            // The parser's message can quote a value of the response.
            _ if error.is_deserialization() => Self::unanswered("unexpected response"),
            _ => Self::caused_by(&error),
        }
    }
}

impl Google {
    pub(super) fn new(emulator: Option<String>, deadline: Instant) -> Result<Self, BoxError> {
        Ok(Self { pubsub: PubSub::new(emulator)?, deadline })
    }

    pub(super) async fn subscription(&self, name: &str) -> Result<Subscription, CallError> {
        self.bounded(Box::pin(async {
            let client = self.pubsub.subscriptions().await.map_err(|error| CallError::caused_by(&*error))?;
            Ok(client.get_subscription().set_subscription(name).send().await?)
        }))
        .await
    }

    pub(super) async fn has_subscription(&self, topic: &str) -> Result<bool, CallError> {
        self.bounded(Box::pin(async {
            let client = self.pubsub.topics().await.map_err(|error| CallError::caused_by(&*error))?;
            let mut request = client.list_topic_subscriptions().set_topic(topic);
            loop {
                let page = request.clone().send().await?;
                if !page.subscriptions.is_empty() || page.next_page_token.is_empty() {
                    return Ok(!page.subscriptions.is_empty());
                }
                request = request.set_page_token(page.next_page_token);
            }
        }))
        .await
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, api: &str, path: &str) -> Result<T, CallError> {
        self.bounded(Box::pin(self.pubsub.0.call(api, path, None))).await
    }

    /// For the APIs whose `getIamPolicy` is a POST.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        api: &str,
        path: &str,
        body: &Value,
    ) -> Result<T, CallError> {
        self.bounded(Box::pin(self.pubsub.0.call(api, path, Some(body)))).await
    }

    async fn bounded<T>(&self, read: impl Future<Output = Result<T, CallError>>) -> Result<T, CallError> {
        let deadline = self.deadline.min(Instant::now() + READ_TIMEOUT);
        timeout_at(deadline, read).await.unwrap_or_else(|_| Err(CallError::unanswered("timed out")))
    }
}

/// The `projects/PROJECT` at the start of a resource name.
pub(super) fn project_of(resource: &str) -> &str {
    resource.match_indices('/').nth(1).map_or(resource, |(end, _)| &resource[..end])
}
