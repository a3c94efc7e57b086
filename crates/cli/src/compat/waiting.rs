//! `pushonce waiting`: the hidden command of release 0.1.2, with its JSON.

use chrono::{DateTime, Utc};
use clap::Args;
use pushonce::Key;
use pushonce::inbox::{self, EventStatus, Inbox, WaitReason};
use serde::ser::{Serialize, SerializeMap as _, Serializer};

use crate::key_text::display;
use crate::output::format_time;
use crate::rows::{Limit, Row, print_many};
use crate::store::StoreArgs;
use crate::{BoxError, Output};

/// Deprecated: use `list --status waiting`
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
  reason          deferred, sleep, signal, retry-after, backoff (after a failure), duplicate (another event with its key waits)
  step            the name of its sleep or signal";

/// There may be very many, so it has no text that can be derived.
#[derive(Debug)]
struct Report {
    id: Box<str>,
    key: Key,
    due_at: DateTime<Utc>,
    received_at: DateTime<Utc>,
    reason: WaitReason,
    step: Option<Box<str>>,
}

impl Waiting {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let inbox = Inbox::new(self.store.open()?);
        let rows = inbox.next_waiting(self.consumer.as_deref(), self.limit.get(), Report::of).await?;
        print_many(self.store.json, &rows, "No event waits for a timer.\n")
    }
}

impl Report {
    fn of(inbox::Waiting { key, due_at, reason, step, request, .. }: inbox::Waiting) -> Self {
        Self {
            id: request.id.into(),
            key,
            due_at,
            received_at: request.received_at,
            reason,
            step: step.map(Into::into),
        }
    }

    fn display(&self) -> String {
        display(self.key.consumer().as_str(), self.key.text())
    }
}

/// Scripts depend on the names of these fields.
impl Serialize for Report {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("id", &self.id)?;
        map.serialize_entry("consumer", self.key.consumer().as_str())?;
        map.serialize_entry("key", self.key.text())?;
        map.serialize_entry("display", &self.display())?;
        map.serialize_entry("due_at", &self.due_at)?;
        map.serialize_entry("received_at", &self.received_at)?;
        map.serialize_entry("reason", self.reason.name())?;
        let status =
            if self.reason == WaitReason::Backoff { EventStatus::Failing } else { EventStatus::Waiting };
        map.serialize_entry("event_status", status.name())?;
        map.serialize_entry("step", &self.step)?;
        map.end()
    }
}

impl Row for Report {
    const HEAD: &'static [&'static str] = &["DUE", "REASON", "STEP", "KEY"];

    fn cells(&self) -> Vec<String> {
        let step = self.step.as_deref().unwrap_or("-").to_owned();
        vec![format_time(Some(self.due_at)), self.reason.name().to_owned(), step, self.display()]
    }
}
