//! Checks that a Cloud Run service accepts the subscription's pushes, and who else may invoke it.

use super::cloud_run::Service;
use super::endpoint::{Token, origin, push_config, token};
use super::google::project_of;
use super::iam::{Access, Grant};
use super::report::{Checked, Verdict};
use super::resources::Deployment;

pub(super) fn check_state(service: &Service) -> Checked {
    if service.terminal_condition.state == "CONDITION_FAILED" {
        return Err(Verdict::failed(
            "the latest deployment failed",
            "fix the error in the revision's log, and deploy again. Terraform needs a new image or a higher `redeploy`",
        ));
    }
    if let Some(revision) = service.pinned_revision() {
        let [project, region, name] = [1, 3, 5].map(|at| service.name.split('/').nth(at).unwrap_or_default());
        return Err(Verdict::warning(
            format!(
                "traffic is pinned to {revision}, as after a rollback, so the latest revision doesn't get it"
            ),
            format!(
                "once you have deployed the image that should serve, run gcloud run services update-traffic {name} \
                 --project={project} --region={region} --to-latest"
            ),
        ));
    }
    if !service.serves_template() {
        return Err(Verdict::warning(
            "the latest revision doesn't serve all traffic, and only its variables can be read",
            "run this again after the rollout",
        ));
    }
    Ok(Verdict::passed("the latest revision is ready and serves all traffic"))
}

pub(super) fn check_endpoint(deployment: &Deployment<'_>) -> Checked {
    let (service, subscription) = (deployment.service()?, deployment.subscription()?);
    let endpoint = &push_config(subscription)?.push_endpoint;
    let origin = origin(endpoint).ok_or_else(|| Verdict::blocked_by("subscription.endpoint"))?;
    let remedy = "push to the service's run.app URL";
    if service.ingress == "INGRESS_TRAFFIC_NONE" {
        return Err(Verdict::failed("the service allows no ingress", "set its ingress to internal or all"));
    }
    if service.has_tag_at(endpoint) && !service.owns(endpoint) {
        return Err(Verdict::warning(
            format!("{origin} is a tag, whose revision may have other variables"),
            remedy,
        ));
    }
    if !service.owns(endpoint) {
        // With internal ingress, Pub/Sub reaches only the run.app URL.
        return Err(if origin.ends_with(".run.app") || service.ingress == "INGRESS_TRAFFIC_INTERNAL_ONLY" {
            Verdict::failed(format!("pushes to {origin} don't reach this service"), remedy)
        } else {
            Verdict::not_checked(format!("{origin} may be a custom domain or a load balancer"), remedy)
        });
    }
    if service.ingress.contains("INTERNAL") && project_of(&service.name) != project_of(&subscription.name) {
        return Err(Verdict::not_checked(
            "ingress is internal, and the subscription names another project",
            "confirm that both are in one project or VPC Service Controls perimeter",
        ));
    }
    Ok(Verdict::passed("the push endpoint is a URL of this service"))
}

pub(super) fn check_auth(deployment: &Deployment<'_>) -> Checked {
    let service = deployment.service()?;
    let mode = service.required_variable("PUSHONCE_PUSH_AUTH")?;
    let invokers = match service.policy() {
        Ok(policy) => format!(
            "invokers in its own policy: [{}]",
            policy.members(Grant::Invoke(&service.name)).join(", ")
        ),
        Err(_) => "its policy can't be read".to_owned(),
    };
    match mode {
        "verify" => {
            return Ok(Verdict::passed(format!(
                "PUSHONCE_PUSH_AUTH is `verify`, which is safe on a public service too; {invokers}"
            )));
        }
        "platform" | "none" => {}
        _ => {
            return Err(Verdict::failed(
                "PUSHONCE_PUSH_AUTH is invalid",
                "set it to `verify`, `platform` or `none`",
            ));
        }
    }
    let (cause, remedy) = if service.invoker_iam_disabled {
        (
            "the invoker IAM check is disabled",
            "set PUSHONCE_PUSH_AUTH=verify (`auth` in the module), or enable the check (--invoker-iam-check)",
        )
    } else {
        let remedy = "set PUSHONCE_PUSH_AUTH=verify (`auth` in the module), or remove allUsers and allAuthenticatedUsers from the service's policy";
        // A project's policy can't have these two members, so they are not inherited from it.
        match service.policy()?.public_access(Grant::Invoke(&service.name)) {
            Access::Granted => ("anyone may invoke the service", remedy),
            Access::Possible => {
                return Err(Verdict::not_checked(
                    "everyone has a conditional or unknown role on the service",
                    remedy,
                ));
            }
            Access::Absent => {
                return Ok(Verdict::passed(format!(
                    "PUSHONCE_PUSH_AUTH is `{mode}`, and the service has no public invoker; {invokers}"
                )));
            }
        }
    };
    Err(if mode == "platform" {
        Verdict::failed(
            format!(
                "{cause}, and PUSHONCE_PUSH_AUTH=platform accepts unsigned tokens, which anyone can forge"
            ),
            remedy,
        )
    } else {
        Verdict::warning(
            format!("{cause}, and with PUSHONCE_PUSH_AUTH=none only its own code can reject a forged push"),
            remedy,
        )
    })
}

pub(super) async fn check_invoker(deployment: &Deployment<'_>) -> Checked {
    let service = deployment.service()?;
    let is_open = allows_anonymous(service);
    if matches!(is_open, Ok(true)) {
        return Ok(Verdict::passed("anyone may invoke the service"));
    }
    let Some(token) = token(push_config(deployment.subscription()?)?) else {
        is_open?;
        return Err(Verdict::failed(
            "the service is private, and pushes carry no token",
            "give the push configuration a service account that has roles/run.invoker",
        ));
    };
    Grant::Invoke(&service.name).check(deployment.google, token.account).await
}

pub(super) fn check_audience(deployment: &Deployment<'_>) -> Checked {
    let (service, audience) = (deployment.service()?, push_token(deployment)?.audience);
    let is_custom = service.custom_audiences.iter().any(|custom| custom == audience);
    if !is_custom && !service.owns(audience) && !allows_anonymous(service)? {
        return Err(Verdict::failed(
            "the token's audience is neither a URL nor a custom audience of the service, so Cloud Run returns 401",
            "change the subscription's audience, or add it to the service (--add-custom-audiences)",
        ));
    }
    if !is_listed(service, "PUSHONCE_PUSH_AUDIENCE", audience)? {
        return Err(Verdict::failed(
            "PUSHONCE_PUSH_AUDIENCE doesn't list the token's audience, so every push is rejected",
            "add the subscription's exact audience, which is its whole endpoint URL if it sets none",
        ));
    }
    if !is_custom && audience.contains('?') && !allows_anonymous(service)? {
        return Err(Verdict::not_checked(
            "the token's audience has a query, which Cloud Run may reject",
            "set the subscription's audience and PUSHONCE_PUSH_AUDIENCE to the service's URL",
        ));
    }
    Ok(Verdict::passed("Cloud Run and PUSHONCE_PUSH_AUDIENCE accept the token's audience"))
}

pub(super) fn check_account(deployment: &Deployment<'_>) -> Checked {
    let (service, account) = (deployment.service()?, push_token(deployment)?.account);
    if !is_listed(service, "PUSHONCE_PUSH_SERVICE_ACCOUNT", account)? {
        return Err(Verdict::failed(
            "PUSHONCE_PUSH_SERVICE_ACCOUNT doesn't list the token's account, so every push is rejected",
            format!("add {account} to it"),
        ));
    }
    Ok(Verdict::passed(format!("PUSHONCE_PUSH_SERVICE_ACCOUNT lists {account}")))
}

fn push_token<'a>(deployment: &'a Deployment<'_>) -> Result<Token<'a>, Verdict> {
    token(push_config(deployment.subscription()?)?).ok_or_else(|| Verdict::blocked_by("subscription.token"))
}

fn allows_anonymous(service: &Service) -> Result<bool, Verdict> {
    Ok(service.invoker_iam_disabled
        || service.policy()?.anonymous_access(Grant::Invoke(&service.name)) == Access::Granted)
}

fn is_listed(service: &Service, variable: &str, value: &str) -> Result<bool, Verdict> {
    if matches!(service.variable("PUSHONCE_PUSH_AUTH"), Ok(Some("none"))) {
        return Err(Verdict::not_checked(
            "with PUSHONCE_PUSH_AUTH=none, any token check is in the service's code",
            "set PUSHONCE_PUSH_AUTH=verify (`auth` in the module)",
        ));
    }
    Ok(service.required_variable(variable)?.split(',').any(|item| item.trim() == value))
}
