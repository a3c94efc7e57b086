//! Checks that a message which runs out of attempts is kept.

use google_cloud_pubsub::model::Subscription;
use pushonce::sizing::Sizing;

use super::iam::{Grant, read_service_agent};
use super::report::{Checked, Verdict};
use super::resources::Deployment;
use super::subscription::update_command;

pub(super) fn topic(subscription: &Subscription) -> Result<&str, Verdict> {
    let topic = subscription.dead_letter_policy.as_ref().map(|policy| &*policy.dead_letter_topic);
    topic.filter(|topic| !topic.is_empty()).ok_or_else(|| Verdict::blocked_by("dead-letter.policy"))
}

pub(super) fn check_policy(deployment: &Deployment<'_>) -> Checked {
    let subscription = deployment.subscription()?;
    let detail = match topic(subscription) {
        Ok(topic) if topic == subscription.topic => "dead letters return to the subscription's own topic",
        Ok(topic) => return Ok(Verdict::passed(format!("dead letters go to {topic}"))),
        Err(_) => "there is none, so a message that keeps failing is lost when its retention ends",
    };
    let attempts = Sizing::default().max_delivery_attempts;
    let flags = format!("--dead-letter-topic=TOPIC --max-delivery-attempts={attempts}");
    Err(Verdict::failed(detail, update_command(subscription, &flags)))
}

pub(super) async fn check_topic(deployment: &Deployment<'_>) -> Checked {
    let topic = topic(deployment.subscription()?)?;
    match deployment.google.has_subscription(topic).await {
        Ok(true) => Ok(Verdict::passed("the topic has a subscription")),
        Ok(false) => Err(Verdict::failed(
            "the topic has no subscription, so dead letters are lost",
            format!("gcloud pubsub subscriptions create NAME --topic={topic} --expiration-period=never"),
        )),
        Err(error) if error.not_found => {
            Err(Verdict::failed(format!("{topic} doesn't exist"), "create it, with a subscription"))
        }
        Err(error) => Err(error.not_checked("the topic's subscriptions", "pubsub.topics.get")),
    }
}

pub(super) async fn check_publisher(deployment: &Deployment<'_>) -> Checked {
    check_agent(deployment, Grant::Publish(topic(deployment.subscription()?)?)).await
}

pub(super) async fn check_subscriber(deployment: &Deployment<'_>) -> Checked {
    let subscription = deployment.subscription()?;
    topic(subscription)?;
    check_agent(deployment, Grant::Acknowledge(&subscription.name)).await
}

/// The agent is that of the subscription's project, even if the topic is in another one.
async fn check_agent(deployment: &Deployment<'_>, grant: Grant<'_>) -> Checked {
    let agent = read_service_agent(deployment.google, &deployment.subscription()?.name, "pubsub").await?;
    grant.check(deployment.google, &agent).await
}
