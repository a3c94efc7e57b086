//! Builds the message of a task and publishes it once.

use super::scope::encoded;
use super::submission::Submission;
use super::{InvalidSubmission, SubmitError, Task};
use crate::publish::violated_limit;
use pushonce::__private::TENANT;
use pushonce::publish::{Message, PublishError};
use pushonce_core::key::spaces::hash;
use pushonce_core::time::{NoAnswer, answer_within};

/// Rejects a message that the publisher would never accept, before its key is taken.
pub(super) fn check(submission: &Submission, task: &Task) -> Result<(), InvalidSubmission> {
    let message = message(submission, task);
    match submission.settings.publisher.check_message(&message).err().or_else(|| violated_limit(&message)) {
        Some(what) => Err(InvalidSubmission::new(format!("the message can't be published: {what}"))),
        None => Ok(()),
    }
}

/// Publishes the message of a task once. The caller decides about a retry.
pub(super) async fn publish(submission: &Submission, task: &Task) -> Result<(), SubmitError> {
    let settings = &submission.settings;
    let topic = task.queue.as_ref().and_then(|queue| settings.queues.get(queue)).unwrap_or(&settings.topic);
    let (message, limit) = (message(submission, task), settings.publish_timeout);
    let unanswered = |what| PublishError::Unanswered { what, source: None };
    let failed = match answer_within(limit, async || settings.publisher.publish(topic, &message).await).await
    {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error,
        Err(NoAnswer::Panicked) => unanswered("the publisher panicked".to_owned()),
        Err(NoAnswer::TimedOut) => unanswered(format!("no response within {limit:?}")),
    };
    Err(SubmitError::Publish { task_id: task.task_id, keyed: task.idempotency_key.is_some(), source: failed })
}

fn message(submission: &Submission, task: &Task) -> Message {
    let ours = [
        ("task-id", Some(task.task_id.to_string())),
        ("task-type", Some(task.task_type.clone())),
        ("task-scope", task.scope.clone()),
        // The scope has the tenant already, and a message has only 100 attributes.
        (
            TENANT,
            task.tenant.as_deref().filter(|_| task.scope.is_none()).map(|tenant| hash(&encoded(tenant))),
        ),
        ("idempotency-key", task.idempotency_key.clone()),
        // The name that Google's client libraries use.
        ("googclient_traceparent", submission.traceparent.clone()),
    ];
    let mut attributes = submission.attributes.clone();
    attributes.extend(ours.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    Message { data: submission.payload.clone(), attributes, ordering_key: submission.ordering_key.clone() }
}
