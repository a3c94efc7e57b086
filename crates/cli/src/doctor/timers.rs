//! Checks the Cloud Tasks queues that the service's variables name.

use pushonce_core::__private::env::parse_queues;
use serde::Deserialize;

use super::cloud_run::Service;
use super::google::{Google, project_of};
use super::iam::{Grant, read_service_agent};
use super::report::{Checked, Verdict};
use crate::pubsub::parse_exact_name;

const QUEUE_FORM: &str = "projects/PROJECT/locations/REGION/queues/QUEUE";

/// The fields of `google.cloud.tasks.v2.Queue` that the check reads.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Queue {
    state: String,
    retry_config: RetryConfig,
    rate_limits: RateLimits,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RateLimits {
    max_dispatches_per_second: f64,
    max_concurrent_dispatches: u32,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RetryConfig {
    max_attempts: i32,
    max_retry_duration: Option<String>,
}

/// None for a service without a queue.
pub(super) async fn check(google: &Google, service: &Service) -> Vec<(&'static str, Checked)> {
    let Ok(Some(queue)) = service.variable("PUSHONCE_TIMER_QUEUE") else { return Vec::new() };
    let Ok(queue) = parse_exact_name(queue, QUEUE_FORM) else {
        let remedy = format!("set it to {QUEUE_FORM}");
        return vec![("timers.queue", Err(Verdict::failed("PUSHONCE_TIMER_QUEUE is invalid", remedy)))];
    };
    let (state, enqueuer, token, agent, routes) = tokio::join!(
        check_queue(google, &queue),
        async { Grant::Enqueue(&queue).check(google, service.account()?).await },
        check_token(google, service),
        check_agent(google, service, &queue),
        check_route_queues(google, service),
    );
    let state = state.map(|_| Verdict::passed("it is running, with unlimited attempts"));
    let mut checks = vec![
        ("timers.queue", state),
        ("timers.enqueuer", enqueuer),
        ("timers.url", check_url(service)),
        ("timers.token", token),
    ];
    checks.extend(agent.transpose().map(|checked| ("timers.agent", checked)));
    checks.extend(routes.transpose().map(|checked| ("timers.routes", checked)));
    checks
}

/// `None` if no route has a queue of its own.
async fn check_route_queues(google: &Google, service: &Service) -> Result<Option<Verdict>, Verdict> {
    let invalid = |why: String| Verdict::failed(why, format!("write each entry as CONSUMER={QUEUE_FORM}"));
    let queues =
        parse_queues(service.variable("PUSHONCE_ROUTE_QUEUES")?.unwrap_or_default()).map_err(invalid)?;
    let mut limits = Vec::new();
    for (consumer, queue) in queues {
        let queue = parse_exact_name(&queue, QUEUE_FORM)
            .map_err(|_| invalid(format!("PUSHONCE_ROUTE_QUEUES has an invalid queue for {consumer}")))?;
        let about = |verdict: Verdict| verdict.about(&consumer);
        let RateLimits { max_dispatches_per_second: rate, max_concurrent_dispatches: concurrency } =
            check_queue(google, &queue).await.map_err(about)?;
        Grant::Enqueue(&queue).check(google, service.account()?).await.map_err(about)?;
        limits.push(format!("{consumer} has at most {rate} wakes a second and {concurrency} at once"));
    }
    Ok((!limits.is_empty()).then(|| Verdict::passed(limits.join("; "))))
}

async fn check_queue(google: &Google, name: &str) -> Result<RateLimits, Verdict> {
    let Queue { state, retry_config, rate_limits } = google
        .get("cloudtasks", &format!("v2/{name}"))
        .await
        .map_err(|error| error.unreadable(name, "cloudtasks.queues.get"))?;
    if state != "RUNNING" {
        let detail = format!("its state is {state}, so no event is woken");
        return Err(Verdict::failed(detail, format!("gcloud tasks queues resume {name}")));
    }
    if retry_config.max_attempts != -1 || retry_config.max_retry_duration.is_some_and(|time| time != "0s") {
        return Err(Verdict::failed(
            "it limits the retries of a task, so an outage can leave waiting events stuck",
            format!("gcloud tasks queues update {name} --max-attempts=-1 --max-retry-duration=0s"),
        ));
    }
    Ok(rate_limits)
}

fn check_url(service: &Service) -> Checked {
    let remedy = "set PUSHONCE_SERVICE_URL to the service's run.app URL";
    match service.variable("PUSHONCE_SERVICE_URL")? {
        None => Err(Verdict::failed("PUSHONCE_SERVICE_URL is not set on the service", remedy)),
        Some(url) if service.owns(url) => Ok(Verdict::passed("tasks call this service")),
        Some(_) => Err(Verdict::warning("PUSHONCE_SERVICE_URL is none of the service's own URLs", remedy)),
    }
}

/// Only Cloud Run checks the token of a wake. The layer checks its secret.
async fn check_token(google: &Google, service: &Service) -> Checked {
    let Some(account) = service.variable("PUSHONCE_TIMER_SERVICE_ACCOUNT")? else {
        let remedy = "set PUSHONCE_TIMER_SERVICE_ACCOUNT to the push account";
        return Err(Verdict::warning("tasks have no token, which only a public service accepts", remedy));
    };
    if !service.invoker_iam_disabled {
        Grant::Invoke(&service.name).check(google, account).await?;
    }
    Grant::ActAs(&account_name(service, account)).check(google, service.account()?).await
}

/// Google's guide asks for this grant, although the agent's own role lets it make tokens too. `None` without tokens.
async fn check_agent(google: &Google, service: &Service, queue: &str) -> Result<Option<Verdict>, Verdict> {
    let Some(account) = service.variable("PUSHONCE_TIMER_SERVICE_ACCOUNT")? else { return Ok(None) };
    let agent = read_service_agent(google, queue, "cloudtasks").await?;
    Grant::ActAs(&account_name(service, account))
        .check(google, &agent)
        .await
        .map(Some)
        .map_err(Verdict::at_most_warning)
}

fn account_name(service: &Service, account: &str) -> String {
    let project = account.split_once('@').and_then(|(_, host)| host.strip_suffix(".iam.gserviceaccount.com"));
    let project = project.map_or_else(|| project_of(&service.name).to_owned(), |id| format!("projects/{id}"));
    format!("{project}/serviceAccounts/{account}")
}
