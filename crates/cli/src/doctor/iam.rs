//! Looks for a service account's role on a resource and on the project, folders and organization above it.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::google::{Google, project_of};
use super::report::{Checked, Verdict};
use crate::google::CallError;

const RESOURCE_MANAGER: &str = "cloudresourcemanager";
/// Only version 3 shows conditions.
const GET_POLICY: &str = "getIamPolicy?options.requestedPolicyVersion=3";
/// Roles that include none of the permissions checked here, except as `Grant::roles` lists them.
const KNOWN_ROLES: [&str; 7] = [
    "roles/cloudtasks.enqueuer",
    "roles/datastore.",
    "roles/pubsub.",
    "roles/iam.serviceAccount",
    "roles/viewer",
    "roles/run.viewer",
    "roles/eventarc.eventReceiver",
];

/// A permission that a deployment needs, with the name of its resource.
#[derive(Debug, Clone, Copy)]
pub(super) enum Grant<'a> {
    Publish(&'a str),
    Acknowledge(&'a str),
    Invoke(&'a str),
    Enqueue(&'a str),
    ActAs(&'a str),
}

impl<'a> Grant<'a> {
    fn resource(self) -> &'a str {
        let (Self::Publish(name)
        | Self::Acknowledge(name)
        | Self::Invoke(name)
        | Self::Enqueue(name)
        | Self::ActAs(name)) = self;
        name
    }

    /// The predefined roles that include the permission. The first is the one to recommend.
    fn roles(self) -> &'static [&'static str] {
        match self {
            Self::Publish(_) => &["pubsub.publisher", "pubsub.editor", "pubsub.admin", "editor", "owner"],
            Self::Acknowledge(_) => {
                &["pubsub.subscriber", "pubsub.editor", "pubsub.admin", "editor", "owner"]
            }
            Self::Invoke(_) => {
                &["run.invoker", "run.servicesInvoker", "run.developer", "run.admin", "editor", "owner"]
            }
            Self::Enqueue(_) => {
                &["cloudtasks.enqueuer", "cloudtasks.editor", "cloudtasks.admin", "editor", "owner"]
            }
            Self::ActAs(_) => &["iam.serviceAccountUser", "editor", "owner"],
        }
    }

    fn command(self, member: &str) -> String {
        let group = match self {
            Self::Publish(_) => "pubsub topics",
            Self::Acknowledge(_) => "pubsub subscriptions",
            Self::Invoke(_) => "run services",
            Self::Enqueue(_) => "tasks queues",
            Self::ActAs(_) => "iam service-accounts",
        };
        let target = match self.resource().split('/').collect::<Vec<_>>()[..] {
            [_, project, _, region, "services", service] => {
                format!("{service} --project={project} --region={region}")
            }
            [_, _, "serviceAccounts", account] => account.to_owned(),
            _ => self.resource().to_owned(),
        };
        format!(
            "gcloud {group} add-iam-policy-binding {target} --member={member} --role=roles/{}",
            self.roles()[0]
        )
    }

    /// The policy of the resource itself, without inherited bindings.
    pub(super) async fn read_policy(self, google: &Google) -> Result<Policy, CallError> {
        match self {
            Self::Publish(name) | Self::Acknowledge(name) => {
                google.get("pubsub", &format!("v1/{name}:{GET_POLICY}")).await
            }
            Self::Invoke(name) => google.get("run", &format!("v2/{name}:{GET_POLICY}")).await,
            Self::Enqueue(name) => {
                google.post("cloudtasks", &format!("v2/{name}:getIamPolicy"), &policy_options()).await
            }
            Self::ActAs(name) => google.post("iam", &format!("v1/{name}:{GET_POLICY}"), &json!({})).await,
        }
    }

    /// Fails only if every policy that could have the grant was read.
    pub(super) async fn check(self, google: &Google, account: &str) -> Checked {
        let member = format!("serviceAccount:{account}");
        let (mut resource, mut policy) = (self.resource().to_owned(), self.read_policy(google).await);
        let mut doubt = None;
        loop {
            match policy.map(|policy| policy.access(self, &member)) {
                Ok(Access::Granted) => {
                    return Ok(Verdict::passed(format!("{account} has the permission, through {resource}")));
                }
                Ok(Access::Absent) => {}
                Ok(Access::Possible) => {
                    doubt.get_or_insert(format!(
                        "a group, a condition or another role on {resource} may grant it"
                    ));
                }
                Err(error) => {
                    doubt.get_or_insert(format!("the policy of {resource} can't be read ({})", error.reason));
                }
            }
            match read_parent(google, &resource).await {
                Ok(Some(parent)) => resource = parent,
                Ok(None) => break,
                Err(error) => {
                    doubt.get_or_insert(format!("the parent of {resource} can't be read ({})", error.reason));
                    break;
                }
            }
            policy = google
                .post(RESOURCE_MANAGER, &format!("v3/{resource}:getIamPolicy"), &policy_options())
                .await;
        }
        let missing = format!("found no grant of roles/{} to {account}", self.roles()[0]);
        Err(match doubt {
            Some(doubt) => Verdict::not_checked(format!("{missing}, but {doubt}"), self.command(&member)),
            None => Verdict::failed(missing, self.command(&member)),
        })
    }
}

fn policy_options() -> Value {
    json!({ "options": { "requestedPolicyVersion": 3 } })
}

/// What one policy gives a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Absent,
    /// It depends on a group's members, a condition or a role's permissions.
    Possible,
    Granted,
}

/// `google.iam.v1.Policy`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Policy {
    bindings: Vec<Binding>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Binding {
    role: String,
    members: Vec<String>,
    condition: Option<IgnoredAny>,
}

impl Policy {
    /// The members that have the permission, or may have it.
    pub(super) fn members(&self, grant: Grant<'_>) -> Vec<&str> {
        let granting = self.bindings.iter().filter(|binding| binding.access(grant) != Access::Absent);
        granting.flat_map(|binding| &binding.members).map(String::as_str).collect()
    }

    /// What a caller gets whom the policy doesn't name. Anyone can get a Google account.
    pub(super) fn public_access(&self, grant: Grant<'_>) -> Access {
        self.best_access(grant, |member| if is_everyone(member) { Access::Granted } else { Access::Absent })
    }

    /// What a caller without a token gets.
    pub(super) fn anonymous_access(&self, grant: Grant<'_>) -> Access {
        self.best_access(grant, |member| if member == "allUsers" { Access::Granted } else { Access::Absent })
    }

    fn access(&self, grant: Grant<'_>, wanted: &str) -> Access {
        self.best_access(grant, |member| {
            if member.eq_ignore_ascii_case(wanted) || is_everyone(member) {
                Access::Granted
            } else if member.starts_with("group:") || member.starts_with("principalSet:") {
                Access::Possible
            } else {
                Access::Absent
            }
        })
    }

    fn best_access(&self, grant: Grant<'_>, membership: impl Fn(&str) -> Access) -> Access {
        let accesses = self.bindings.iter().flat_map(|binding| {
            binding.members.iter().map(|member| membership(member).min(binding.access(grant)))
        });
        accesses.max().unwrap_or(Access::Absent)
    }
}

impl Binding {
    fn access(&self, grant: Grant<'_>) -> Access {
        if self.role.strip_prefix("roles/").is_some_and(|role| grant.roles().contains(&role)) {
            if self.condition.is_some() { Access::Possible } else { Access::Granted }
        } else if KNOWN_ROLES.iter().any(|known| self.role.starts_with(known)) {
            Access::Absent
        } else {
            Access::Possible
        }
    }
}

fn is_everyone(member: &str) -> bool {
    matches!(member, "allUsers" | "allAuthenticatedUsers")
}

/// A project or folder of `google.cloud.resourcemanager.v3`.
#[derive(Deserialize)]
struct Ancestor {
    /// With the number, even if the request had the project's id.
    name: String,
    parent: Option<String>,
}

async fn read_parent(google: &Google, resource: &str) -> Result<Option<String>, CallError> {
    if resource.starts_with("organizations/") {
        return Ok(None);
    }
    if project_of(resource) != resource {
        return Ok(Some(project_of(resource).to_owned()));
    }
    let ancestor: Ancestor = google.get(RESOURCE_MANAGER, &format!("v3/{resource}")).await?;
    Ok(ancestor.parent.filter(|parent| !parent.is_empty()))
}

/// The account with which a service of Google, such as `pubsub`, acts for this resource.
pub(super) async fn read_service_agent(
    google: &Google,
    resource: &str,
    service: &str,
) -> Result<String, Verdict> {
    let project: Ancestor = google
        .get(RESOURCE_MANAGER, &format!("v3/{}", project_of(resource)))
        .await
        .map_err(|error| error.not_checked("the project's number", "resourcemanager.projects.get"))?;
    Ok(format!(
        "service-{}@gcp-sa-{service}.iam.gserviceaccount.com",
        project.name.trim_start_matches("projects/")
    ))
}
