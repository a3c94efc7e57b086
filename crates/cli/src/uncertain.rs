//! Reads the ledger of uncertain keys: done records of the consumer `pushonce-uncertain`, which no service writes any more.

use pushonce::store::record::State;
use pushonce::store::{Filter, Found, Page, Status, Store};
use pushonce_core::key::spaces::Space;
use serde::Deserialize;

use crate::BoxError;
use crate::output::{chain, format_time, time, warn};
use crate::store::retry;

#[derive(Debug, Deserialize)]
struct LedgerEntry {
    consumer: String,
    key: String,
    #[serde(default)]
    hashed: bool,
    why: String,
    at_us: u64,
    fence: u64,
    message: Option<String>,
    settled: Option<Settlement>,
}

#[derive(Debug, Deserialize)]
struct Settlement {
    how: String,
}

/// Prints each entry to stderr, because it is no event.
pub(crate) async fn report(store: &Store, consumer: Option<&str>) -> Result<(), BoxError> {
    let filter = Filter { prefix: format!("{}:", Space::Uncertain.consumer()), state: Some(State::Done) };
    let mut page = Page { after: None, limit: 500 };
    loop {
        let listing = retry(async || store.list(&filter, &page).await).await?;
        for entry in listing.found.iter().filter_map(read_unexpired) {
            match entry {
                Ok(entry) if consumer.is_some_and(|wanted| wanted != entry.consumer) => {}
                Ok(entry) => warn(&entry.describe()),
                Err(unreadable) => warn(&unreadable),
            }
        }
        let Some(next) = listing.next else { return Ok(()) };
        page.after = Some(next);
    }
}

fn read_unexpired(found: &Found) -> Option<Result<LedgerEntry, String>> {
    let entry = match &found.stored {
        Ok(stored) if Status::of(stored) == Status::Expired => return None,
        Ok(stored) => serde_json::from_slice(&stored.record.data).map_err(|error| chain(&error)),
        Err(error) => Err(chain(error)),
    };
    Some(entry.map_err(|error| format!("{}: {error}", found.key)))
}

impl LedgerEntry {
    fn describe(&self) -> String {
        let became = match self.settled.as_ref().map_or(&self.why, |settled| &settled.how).as_str() {
            "recorded" => "recorded later",
            "fenced-out" => "fenced out",
            "unrecorded" => "not recorded",
            other => other,
        };
        let mark = if self.hashed { "#" } else { "" };
        let Self { consumer, key, fence, .. } = self;
        let (since, message) = (format_time(time(self.at_us)), self.message.as_deref().unwrap_or("unknown"));
        format!(
            "{consumer}:{mark}{key} was uncertain at {since}: {became} (fence {fence}, message {message})"
        )
    }
}
