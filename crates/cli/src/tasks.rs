//! `pushonce tasks`: lists, shows and cancels tasks.

use clap::{Args, Subcommand};
use pushonce_submit::{Cancelled, Task, TaskId, Tasks as SubmittedTasks};

use serde_json::json;

use crate::output::{format_time, render};
use crate::rows::{Limit, Row, list};
use crate::store::StoreArgs;
use crate::{BoxError, Output, table};

/// Lists, shows and cancels submitted tasks.
#[derive(Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Tasks {
    #[command(flatten)]
    store: StoreArgs,
    #[command(subcommand)]
    command: Command,
}

const HELP: &str = "\
With --json, `get` prints one document, and `list` one object per line. Fields without a value are omitted:
  task_id, task_type     the task's id and type
  state                  creating, processing, completed, failed
  why                    why it failed: cancelled, expired, dead-lettered, lost
  queue, tenant          the queue and the tenant of the submission
  scope, idempotency_key the idempotency key, and the scope in which it is unique
  created_at, updated_at, run_before
`get` prints null for an unknown task. `cancel` prints cancelled (true, false) and task (null if it is unknown).

Exit codes: 0 success; 1 the task is unknown, or has ended (`cancel`); 2 an error.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Lists submitted tasks, unsorted
    List {
        /// Filters by state
        #[arg(long, value_parser = ["processing", "completed", "failed"])]
        state: Option<String>,
        #[command(flatten)]
        limit: Limit,
    },
    /// Shows a task; exit code 1 if it does not exist
    #[command(alias = "show")]
    Get {
        /// The task's id
        id: TaskId,
    },
    /// Cancels a submitted task that has not started
    ///
    /// The task's message stays in its queue, and is acked without a run. A run in progress continues, and completes
    /// the task if it succeeds. No retry follows, and a task that sleeps stops there, without its remaining steps.
    Cancel {
        /// The task's id
        id: TaskId,
    },
}

impl Row for Task {
    const HEAD: &'static [&'static str] = &["TASK", "STATE", "UPDATED", "TYPE", "KEY"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.task_id.to_string(),
            state(self),
            format_time(Some(self.updated_at)),
            self.task_type.clone(),
            self.idempotency_key.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    }
}

impl Tasks {
    /// Whether the command only reads.
    pub(crate) fn is_read_only(&self) -> bool {
        !matches!(self.command, Command::Cancel { .. })
    }

    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let (tasks, json) = (SubmittedTasks::new(self.store.open()?), self.store.json);
        match &self.command {
            Command::List { state, limit } => {
                let matches =
                    |task: &Task| state.as_ref().is_none_or(|state| *state == task.state.to_string());
                list(json, limit, "a task", matches, async |page| tasks.list(page).await).await
            }
            &Command::Get { id } => {
                let task = tasks.get(id).await?;
                let text = || task.as_ref().map_or_else(|| unknown(id), details);
                render(json, &task, text, task.is_none())
            }
            &Command::Cancel { id } => {
                let (cancelled, task, text) = match tasks.cancel(id).await? {
                    Cancelled::Cancelled(task) => (
                        true,
                        Some(task),
                        format!(
                            "Task {id} is cancelled. A run in progress continues, but not past a sleep.\n"
                        ),
                    ),
                    Cancelled::Over(task) => {
                        let text = format!("Task {id} is over and stays as it is: {}.\n", state(&task));
                        (false, Some(task), text)
                    }
                    Cancelled::Unknown => (false, None, unknown(id)),
                };
                render(json, &json!({"cancelled": cancelled, "task": task}), || text, !cancelled)
            }
        }
    }
}

fn unknown(id: TaskId) -> String {
    format!("There is no task {id}.\n")
}

fn state(task: &Task) -> String {
    let why = task.why.map(|why| format!(", {why}")).unwrap_or_default();
    format!("{}{why}", task.state)
}

fn details(task: &Task) -> String {
    table::details([
        ("task", Some(task.task_id.to_string())),
        ("type", Some(task.task_type.clone())),
        ("state", Some(state(task))),
        ("queue", task.queue.clone()),
        ("tenant", task.tenant.clone()),
        ("scope", task.scope.clone()),
        ("key", task.idempotency_key.clone()),
        ("created", Some(format_time(Some(task.created_at)))),
        ("updated", Some(format_time(Some(task.updated_at)))),
        ("run before", task.run_before.map(|time| format_time(Some(time)))),
    ])
}
