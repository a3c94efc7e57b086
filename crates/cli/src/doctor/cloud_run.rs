//! The fields of `google.cloud.run.v2.Service` that the checks read. No `Debug`, because variables hold secrets.

use std::time::Duration;

use pushonce_core::__private::env::clean;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::endpoint::origin;
use super::google::Google;
use super::iam::{Grant, Policy};
use super::report::Verdict;
use crate::google::CallError;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) ingress: String,
    pub(super) invoker_iam_disabled: bool,
    pub(super) custom_audiences: Vec<String>,
    pub(super) terminal_condition: Condition,
    uri: String,
    urls: Vec<String>,
    template: Template,
    latest_created_revision: String,
    /// Where the traffic should go. `traffic_statuses` says where it goes.
    traffic: Vec<Traffic>,
    traffic_statuses: Vec<Traffic>,
    #[serde(skip)]
    policy: Option<Result<Policy, CallError>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Condition {
    pub(super) state: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Traffic {
    /// May be empty for the latest revision.
    revision: String,
    percent: u32,
    /// The URL of a tag.
    uri: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Template {
    timeout: String,
    service_account: String,
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    env: Vec<Variable>,
    ports: Vec<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Variable {
    name: String,
    value: String,
    value_source: Option<IgnoredAny>,
}

impl Service {
    pub(super) async fn read(google: &Google, name: &str) -> Result<Self, CallError> {
        let path = format!("v2/{name}");
        let (service, policy) =
            tokio::join!(google.get("run", &path), Grant::Invoke(name).read_policy(google));
        Ok(Self { name: name.to_owned(), policy: Some(policy), ..service? })
    }

    pub(super) fn policy(&self) -> Result<&Policy, Verdict> {
        let policy = self.policy.as_ref().ok_or_else(|| Verdict::blocked_by("service.state"))?;
        policy
            .as_ref()
            .map_err(|error| error.not_checked("the service's IAM policy", "run.services.getIamPolicy"))
    }

    /// Whether all traffic goes to the revision that the template describes.
    pub(super) fn serves_template(&self) -> bool {
        self.terminal_condition.state == "CONDITION_SUCCEEDED"
            && self.older_revision(&self.traffic_statuses).is_none()
    }

    /// An older revision that keeps its traffic until somebody moves it, as after a rollback.
    pub(super) fn pinned_revision(&self) -> Option<&str> {
        self.older_revision(&self.traffic)
    }

    fn older_revision<'a>(&self, targets: &'a [Traffic]) -> Option<&'a str> {
        let latest = self.latest_created_revision.rsplit('/').next();
        let serving = targets.iter().filter(|target| target.percent > 0 && !target.revision.is_empty());
        serving
            .filter_map(|target| target.revision.rsplit('/').next())
            .find(|revision| Some(*revision) != latest)
    }

    /// Whether the URL is below one of the service's own, without a tag.
    pub(super) fn owns(&self, url: &str) -> bool {
        let wanted = origin(url);
        wanted.is_some() && self.urls.iter().chain([&self.uri]).any(|own| origin(own) == wanted)
    }

    pub(super) fn has_tag_at(&self, url: &str) -> bool {
        let wanted = origin(url);
        wanted.is_some() && self.traffic_statuses.iter().any(|traffic| origin(&traffic.uri) == wanted)
    }

    /// The account that it runs as.
    pub(super) fn account(&self) -> Result<&str, Verdict> {
        let unknown = || Verdict::not_checked("the service names no account", "give it one of its own");
        Some(&*self.template.service_account).filter(|account| !account.is_empty()).ok_or_else(unknown)
    }

    pub(super) fn request_timeout(&self) -> Option<Duration> {
        Duration::try_from_secs_f64(self.template.timeout.strip_suffix('s')?.parse().ok()?).ok()
    }

    /// A variable of the container that runs pushonce. As in the service, a blank one counts as not set.
    pub(super) fn variable(&self, name: &str) -> Result<Option<&str>, Verdict> {
        if !self.serves_template() {
            return Err(Verdict::blocked_by("service.state"));
        }
        // Of several containers, only the one that receives requests has a port.
        let container = self.template.containers.iter().max_by_key(|container| {
            let is_auth = |variable: &Variable| variable.name == "PUSHONCE_PUSH_AUTH";
            (container.env.iter().any(is_auth), !container.ports.is_empty())
        });
        match container.and_then(|container| container.env.iter().rfind(|variable| variable.name == name)) {
            Some(Variable { value_source: Some(_), .. }) => {
                Err(Verdict::not_checked(format!("{name} comes from a secret"), "set it as a plain variable"))
            }
            variable => Ok(variable.map(|variable| clean(&variable.value)).filter(|value| !value.is_empty())),
        }
    }

    pub(super) fn required_variable(&self, name: &str) -> Result<&str, Verdict> {
        self.variable(name)?.ok_or_else(|| {
            Verdict::not_checked(
                format!("{name} is not set on the service, but its image may set it"),
                "set it on the service",
            )
        })
    }
}
