//! Cloud Tasks.

use http::StatusCode;

use super::{Content, NotAccepted, Profile, Request, Sender, Signing};
use crate::delivery::Delivery;
use pushonce_core::key::join;
use pushonce_core::key::spaces::hash;
use pushonce_core::outcome::Outcome;

const QUEUE_NAME: &str = "x-cloudtasks-queuename";
const TASK_NAME: &str = "x-cloudtasks-taskname";

/// Google Cloud Tasks with an HTTP target. The key is queue and task.
///
/// Its headers prove nothing. With `PUSHONCE_PUSH_AUTH` the layer checks the task's token.
#[derive(Debug, Clone, Copy)]
pub struct CloudTasks;

impl CloudTasks {
    /// The name of a submitted task in its queue. Ids begin with the time, and sequential names slow a queue down.
    #[doc(hidden)]
    pub fn task_name(id: &str) -> String {
        format!("{:.16}-{id}", hash(id))
    }
}

/// Undoes [`CloudTasks::task_name`], so that a task has one key whether or not its name has the hash.
fn without_hash<'a>(name: &'a str, id: Option<&'a str>) -> &'a str {
    id.filter(|id| CloudTasks::task_name(id) == name).unwrap_or(name)
}

impl Sender for CloudTasks {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        let names = request.header(QUEUE_NAME).zip(request.header(TASK_NAME));
        let id = names.map(|(queue, task)| {
            join(&[queue.to_owned(), without_hash(task, request.header("task-id")).to_owned()])
        });
        let retries = request.header("x-cloudtasks-taskretrycount").and_then(|count| count.parse().ok());
        let event = Delivery::new(id, request.body.clone()).with_headers(&request.head.headers)?;
        Ok(event.with_attempt(retries.map(|retries: u32| retries.saturating_add(1))).into())
    }

    fn profile(&self) -> Profile {
        Profile {
            id_headers: &[QUEUE_NAME, TASK_NAME],
            has_google_token: true,
            takes_slices: true,
            ..Profile::default()
        }
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        // A replay has no time, and keeps the headers that it arrived with.
        if request.time.is_none() {
            return Ok(());
        }
        request.default_header(QUEUE_NAME, "local")?;
        request.default_header(TASK_NAME, request.id)
    }

    fn status(&self, outcome: Outcome, status: StatusCode) -> StatusCode {
        match outcome {
            // After a 503 the whole queue would slow down.
            Outcome::InProgress => StatusCode::CONFLICT,
            _ => status,
        }
    }
}
