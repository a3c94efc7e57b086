//! The clients and resource names of the commands that call Pub/Sub or its emulator.

use std::env;
use std::time::Duration;

use google_cloud_gax::error::rpc::{Code, Status};
use google_cloud_gax::exponential_backoff::{ExponentialBackoff, ExponentialBackoffBuilder};
use google_cloud_gax::retry_policy::{Aip194Strict, RetryPolicyExt as _};
use google_cloud_pubsub::client::{SubscriptionAdmin, TopicAdmin};
use google_cloud_pubsub::model::Subscription;
use http::StatusCode;
use http::uri::Authority;
use pushonce_core::retry::retry;
use serde_json::Value;

use crate::BoxError;
use crate::google::{CallError, Google};
use crate::output::chain;

pub(crate) const EMULATOR_HOST: &str = "PUBSUB_EMULATOR_HOST";
const START_EMULATOR: &str = "gcloud beta emulators pubsub start --host-port=127.0.0.1:8085";
const MAX_ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct PubSub(pub(crate) Google);

impl PubSub {
    /// `emulator` is its `host:port`, or `None` for Google Cloud.
    pub(crate) fn new(emulator: Option<String>) -> Result<Self, BoxError> {
        if emulator.as_ref().is_some_and(|host| host.contains('@') || host.parse::<Authority>().is_err()) {
            return Err(format!("{EMULATOR_HOST}: expected host:port").into());
        }
        Google::new(emulator).map(Self)
    }

    pub(crate) async fn subscriptions(&self) -> Result<SubscriptionAdmin, BoxError> {
        let builder = SubscriptionAdmin::builder().with_endpoint(self.0.origin("pubsub"));
        let builder = builder
            .with_retry_policy(Aip194Strict.with_attempt_limit(MAX_ATTEMPTS))
            .with_backoff_policy(backoff());
        Ok(builder.with_credentials(self.0.credentials.clone()).build().await?)
    }

    pub(crate) async fn topics(&self) -> Result<TopicAdmin, BoxError> {
        let builder = TopicAdmin::builder().with_endpoint(self.0.origin("pubsub"));
        let builder = builder
            .with_retry_policy(Aip194Strict.with_attempt_limit(MAX_ATTEMPTS))
            .with_backoff_policy(backoff());
        Ok(builder.with_credentials(self.0.credentials.clone()).build().await?)
    }

    /// The error says why it can't be read.
    pub(crate) async fn read_subscription(&self, name: &str) -> Result<Subscription, String> {
        let read = async {
            self.call(self.subscriptions().await?.get_subscription().set_subscription(name).send()).await
        };
        read.await
            .map_err(|error| error.to_string())?
            .map_err(|status| describe_refusal(&status, "roles/pubsub.viewer"))
    }

    /// Calls a method of a subscription, such as `pull`, for which Google's client has only streams. Every such method is
    /// safe to repeat.
    pub(crate) async fn post(
        &self,
        subscription: &str,
        method: &str,
        body: &Value,
    ) -> Result<Value, BoxError> {
        let path = format!("v1/{subscription}:{method}");
        let call = || async {
            let response = tokio::time::timeout(CALL_TIMEOUT, self.0.call("pubsub", &path, Some(body))).await;
            response.unwrap_or_else(|_| {
                Err(CallError::unanswered(format!("no response within {CALL_TIMEOUT:?}")))
            })
        };
        retry(CallError::is_transient, call).await.map_err(|CallError { status, reason, .. }| {
            let is_denied = status == Some(StatusCode::FORBIDDEN);
            let why = if is_denied { with_role(&reason, "roles/pubsub.subscriber") } else { reason };
            format!("`{method}` has failed on {subscription}: {why}").into()
        })
    }

    /// Bounds a call. The outer error means that Pub/Sub has not responded, and the inner one is its response.
    pub(crate) async fn call<T>(
        &self,
        call: impl Future<Output = google_cloud_gax::Result<T>>,
    ) -> Result<Result<T, Status>, BoxError> {
        let why = match tokio::time::timeout(CALL_TIMEOUT, Box::pin(call)).await {
            Ok(Ok(response)) => return Ok(Ok(response)),
            Ok(Err(error)) => match error.status() {
                Some(status) => return Ok(Err(status.clone())),
                None => chain(&error),
            },
            Err(_) => format!("no response within {CALL_TIMEOUT:?}"),
        };
        Err(match &self.0.emulator {
            Some(host) => {
                format!("the emulator at {host} doesn't respond ({why}). `{START_EMULATOR}` starts one")
            }
            None => format!("can't reach Pub/Sub: {why}"),
        }
        .into())
    }
}

pub(crate) fn has_transform(subscription: &Subscription) -> bool {
    subscription.message_transforms.iter().any(|transform| !transform.disabled)
}

fn backoff() -> ExponentialBackoff {
    ExponentialBackoffBuilder::new().with_initial_delay(RETRY_DELAY).clamp()
}

/// Google's reason for an error, and the roles that the call needs if it was denied.
pub(crate) fn describe_refusal(status: &Status, roles: &str) -> String {
    if status.code == Code::PermissionDenied {
        with_role(&status.message, roles)
    } else {
        status.message.clone()
    }
}

/// Google also denies a call for other reasons, such as a disabled API, so its own words come first.
fn with_role(why: &str, roles: &str) -> String {
    format!("{} (the command needs {roles} on it)", why.trim_end_matches('.'))
}

/// The emulator's `host:port`, for a command that never acts on Google Cloud. `instead` names the tool that does.
pub(crate) fn required_emulator(instead: &str) -> Result<String, BoxError> {
    match env::var(EMULATOR_HOST).unwrap_or_default().trim() {
        "" => Err(format!(
            "this needs Pub/Sub's emulator: run `{START_EMULATOR}`, and set {EMULATOR_HOST}=127.0.0.1:8085. On Google \
             Cloud, use {instead}"
        )
        .into()),
        host => Ok(host.to_owned()),
    }
}

pub(crate) fn parse_topic(text: &str) -> Result<String, String> {
    parse_name(text, "projects/PROJECT/topics/TOPIC")
}

pub(crate) fn parse_subscription(text: &str) -> Result<String, String> {
    parse_name(text, "projects/PROJECT/subscriptions/SUBSCRIPTION")
}

/// Reads the full name of a resource, as gcloud or the console shows it.
pub(crate) fn parse_name(text: &str, pattern: &str) -> Result<String, String> {
    parse_exact_name(trim_name(text), pattern)
}

/// The upper-case segments of `pattern` stand for ids.
pub(crate) fn parse_exact_name(text: &str, pattern: &str) -> Result<String, String> {
    let name = text.trim();
    let is_id = |id: &str| {
        id.starts_with(|c: char| c.is_ascii_alphanumeric())
            && id.chars().all(|c| c.is_ascii_alphanumeric() || "-_.~+%:".contains(c))
    };
    let matches = name.split('/').count() == pattern.split('/').count()
        && name.split('/').zip(pattern.split('/')).all(|(segment, expected)| {
            if expected.starts_with(char::is_uppercase) { is_id(segment) } else { segment == expected }
        });
    if matches { Ok(name.to_owned()) } else { Err(format!("expected {pattern}, the full name")) }
}

/// Removes a trailing slash, and the API's host and version, as in `//pubsub.googleapis.com/projects/..`.
pub(crate) fn trim_name(text: &str) -> &str {
    let text = text.trim().trim_end_matches('/');
    let path = text.split_once(".googleapis.com/").map(|(_, path)| path);
    path.and_then(|path| path.get(path.find("projects/")?..)).unwrap_or(text)
}

/// The last part of a resource's name.
pub(crate) fn short_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}
