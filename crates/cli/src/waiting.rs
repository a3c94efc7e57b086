//! `pushonce waiting`.

use chrono::{DateTime, Utc};
use clap::Args;
use pushonce::inbox::{self, Inbox};
use serde::Serialize;

use crate::key_text::display;
use crate::list::{Limit, Row, print_many};
use crate::output::format_time;
use crate::store::StoreArgs;
use crate::{BoxError, Output};

/// Lists the events that wait for a timer, the next one first
///
/// `replay --now` runs one at once, and `keys cancel` cancels it. An overdue one is in `failures` instead.
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Waiting {
    #[command(flatten)]
    store: StoreArgs,
    /// Only events of this consumer
    #[arg(long, value_name = "NAME")]
    consumer: Option<String>,
    #[command(flatten)]
    limit: Limit,
}

const HELP: &str = "\
With --json it prints one object per line:
  id              its stored request
  consumer, key, display, due_at, received_at
  reason          deferred, sleep, retry-after, backoff (after a failure), duplicate (another event with its key waits)
  step            the name of its sleep";

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
struct Report {
    id: String,
    consumer: String,
    key: String,
    display: String,
    due_at: DateTime<Utc>,
    received_at: DateTime<Utc>,
    reason: &'static str,
    step: Option<String>,
}

impl Waiting {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let inbox = Inbox::new(self.store.open()?);
        let rows = inbox.next_waiting(self.consumer.as_deref(), self.limit.get(), Report::of).await?;
        print_many(self.store.json, &rows, "No event waits for a timer.\n")
    }
}

impl Report {
    fn of(waiting: inbox::Waiting) -> Self {
        let (consumer, key) = (waiting.key.consumer().as_str(), waiting.key.text());
        Self {
            display: display(consumer, key),
            consumer: consumer.to_owned(),
            key: key.to_owned(),
            due_at: waiting.due_at,
            received_at: waiting.request.received_at,
            id: waiting.request.id,
            reason: waiting.reason.name(),
            step: waiting.step,
        }
    }
}

impl Row for Report {
    const HEAD: &'static [&'static str] = &["DUE", "REASON", "STEP", "KEY"];

    fn cells(&self) -> Vec<String> {
        let step = self.step.clone().unwrap_or_else(|| "-".to_owned());
        vec![format_time(Some(self.due_at)), self.reason.to_owned(), step, self.display.clone()]
    }
}
