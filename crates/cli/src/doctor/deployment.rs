//! Reads the subscription and the service, and runs their checks.

use futures_util::future::OptionFuture;

use super::cloud_run::Service;
use super::google::Google;
use super::report::{Check, Verdict};
use super::resources::Deployment;
use super::sizing::HandlerTimes;
use super::{dead_letter, service, sizing, subscription, timers};

pub(super) async fn check(
    google: &Google,
    name: &str,
    service_name: Option<&str>,
    times: &HandlerTimes,
) -> Vec<Check> {
    let read_service = service_name.map(async |name| {
        Service::read(google, name)
            .await
            .map_err(|error| error.unreadable(name, "run.services.get").required())
    });
    let (subscription, service) = tokio::join!(google.subscription(name), OptionFuture::from(read_service));
    // Without the subscription or the service next to nothing is checked, and the run must not look like a success.
    let subscription =
        subscription.map_err(|error| error.unreadable(name, "pubsub.subscriptions.get").required());
    let deployment = &Deployment { google, subscription, service };
    let (topic, publisher, subscriber, invoker) = tokio::join!(
        dead_letter::check_topic(deployment),
        dead_letter::check_publisher(deployment),
        dead_letter::check_subscriber(deployment),
        service::check_invoker(deployment),
    );
    let state = deployment.subscription.as_ref().map_err(Verdict::clone).and_then(subscription::check_state);
    let mut checks = vec![
        ("subscription.state", state),
        ("subscription.endpoint", subscription::check_endpoint(deployment)),
        ("subscription.token", subscription::check_token(deployment)),
        ("subscription.expiration", subscription::check_expiration(deployment)),
        ("subscription.ack-deadline", sizing::check_ack_deadline(deployment, times)),
        ("subscription.retry-policy", sizing::check_retry_policy(deployment)),
        ("subscription.attempts", sizing::check_attempts(deployment, times)),
        ("subscription.retention", sizing::check_retention(deployment)),
        ("subscription.ttl", sizing::check_ttl(deployment, times)),
        ("dead-letter.policy", dead_letter::check_policy(deployment)),
        ("dead-letter.topic", topic),
        ("dead-letter.publisher", publisher),
        ("dead-letter.subscriber", subscriber),
    ];
    if let Some(read) = &deployment.service {
        checks.extend([
            ("service.state", read.as_ref().map_err(Verdict::clone).and_then(service::check_state)),
            ("service.endpoint", service::check_endpoint(deployment)),
            ("service.auth", service::check_auth(deployment)),
            ("service.invoker", invoker),
            ("service.audience", service::check_audience(deployment)),
            ("service.account", service::check_account(deployment)),
            ("service.sizing", sizing::check_variables(deployment)),
        ]);
    }
    if let Ok(service) = deployment.service() {
        checks.extend(timers::check(google, service).await);
    }
    checks.into_iter().map(|(id, checked)| Check::new(id, checked)).collect()
}
