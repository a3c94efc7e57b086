//! Timers as tasks in Google Cloud Tasks.

use std::time::{Duration, UNIX_EPOCH};

use google_cloud_auth::credentials::anonymous;
use google_cloud_gax::retry_policy::NeverRetry;
use google_cloud_tasks_v2::client::CloudTasks;
use google_cloud_tasks_v2::model::{HttpMethod, HttpRequest, OidcToken, Task};
use http::Uri;
use tokio::sync::OnceCell;

use super::queue::Queue;
use super::wake::Timer;
use crate::delivery::GRANT_HEADER;
use pushonce_core::__private::env::{Env, clean};
use pushonce_core::__private::event_name;
use pushonce_core::store::{BoxError, BoxFuture};
use pushonce_core::{disabled, google};

/// Holds the `host:port` of a server with the REST API of Cloud Tasks.
const EMULATOR: &str = "CLOUD_TASKS_EMULATOR_HOST";
/// The dispatch deadlines that Cloud Tasks allows.
const MIN_DEADLINE: Duration = Duration::from_secs(15);
const MAX_DEADLINE: Duration = Duration::from_secs(30 * 60);

#[derive(Debug)]
pub(super) struct TaskQueue {
    name: String,
    /// Without a trailing slash.
    url: String,
    token: Option<OidcToken>,
    emulator: String,
    client: OnceCell<CloudTasks>,
}

impl TaskQueue {
    pub(super) fn new(name: String, env: Env) -> Result<Self, String> {
        let ([_, url, account], [_, audiences, ..]) = (env.timer, env.push_auth);
        let parts: Vec<_> = name.split('/').collect();
        if !matches!(parts[..], ["projects", _, "locations", _, "queues", _]) || parts.contains(&"") {
            return Err(format!(
                "the queue in `PUSHONCE_TIMER_QUEUE` or `PUSHONCE_ROUTE_QUEUES` is {name:?}: expected projects/PROJECT/locations/REGION/queues/QUEUE"
            ));
        }
        let is_base = |url: Uri| matches!(url.scheme_str(), Some("http" | "https")) && url.query().is_none();
        if !url.parse().is_ok_and(is_base) || url.contains(['@', '#']) {
            return Err(
                "`PUSHONCE_TIMER_QUEUE` needs the service's base URL in `PUSHONCE_SERVICE_URL`, such as \
                https://shop-123456789.europe-west1.run.app"
                    .to_owned(),
            );
        }
        let (url, audiences) = (url.trim_end_matches('/').to_owned(), audiences.unwrap_or_default());
        let audience = choose_audience(&url, &audiences);
        let token = OidcToken::new().set_service_account_email(&account).set_audience(audience);
        Ok(Self {
            name,
            token: (!account.is_empty()).then_some(token),
            url,
            emulator: disabled::emulator(EMULATOR).map_err(|error| error.to_string())?,
            client: OnceCell::new(),
        })
    }

    async fn connect(&self) -> Result<CloudTasks, BoxError> {
        // An error means that the process has already chosen a provider.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let builder = CloudTasks::builder().with_retry_policy(NeverRetry);
        let builder = match &*self.emulator {
            "" => builder.with_credentials(google::credentials()?),
            host => builder
                .with_credentials(anonymous::Builder::new().build())
                .with_endpoint(format!("http://{host}")),
        };
        Ok(builder.build().await?)
    }

    /// It has no name, because a named task is slower to create, and a second one does no harm.
    fn task(&self, timer: &Timer, time_limit: Duration) -> Result<Task, BoxError> {
        let request = HttpRequest::new()
            .set_url(format!("{}{}", self.url, timer.path))
            .set_http_method(HttpMethod::from(timer.method.as_str()))
            .set_headers([(GRANT_HEADER, timer.token.to_header())]);
        let request = self.token.clone().into_iter().fold(request, HttpRequest::set_oidc_token);
        let time = google_cloud_wkt::Timestamp::try_from(UNIX_EPOCH + Duration::from_micros(timer.at_us))?;
        let deadline = google_cloud_wkt::Duration::try_from(time_limit.clamp(MIN_DEADLINE, MAX_DEADLINE))?;
        Ok(Task::new().set_http_request(request).set_schedule_time(time).set_dispatch_deadline(deadline))
    }
}

/// Cloud Run accepts a service's default URL whatever its custom audiences, so pending tasks survive a change of those.
/// It doesn't accept a custom domain or the URL of a tag.
fn choose_audience<'a>(url: &'a str, push_audiences: &'a str) -> &'a str {
    let is_custom = url.starts_with("https://") && (!url.ends_with(".run.app") || url.contains("---"));
    push_audiences.split(',').map(clean).find(|audience| is_custom && !audience.is_empty()).unwrap_or(url)
}

impl Queue for TaskQueue {
    fn create<'a>(&'a self, timer: &'a Timer, time_limit: Duration) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            let (client, task) =
                (self.client.get_or_try_init(|| self.connect()).await?, self.task(timer, time_limit)?);
            client.create_task().set_parent(&self.name).set_task(task).send().await?;
            Ok(())
        })
    }

    fn service(&self) -> Option<String> {
        Some(event_name(&self.url))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_url_that_cloud_run_would_reject_gets_the_push_audience() {
        for (url, is_own_audience) in [
            ("https://shop-123.europe-west1.run.app", true),
            ("https://shop-abc-ew.a.run.app", true),
            ("https://green---shop-abc-ew.a.run.app", false),
            ("https://shop.example.com", false),
        ] {
            assert_eq!(super::choose_audience(url, "push, more"), if is_own_audience { url } else { "push" });
            assert_eq!(super::choose_audience(url, ""), url);
        }
    }
}
