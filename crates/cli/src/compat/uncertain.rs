//! `pushonce uncertain list`: reads the ledger of uncertain keys, which only commit 81f5436 writes.

use chrono::{DateTime, Utc};
use clap::{Args, Subcommand};
use pushonce::store::record::State;
use pushonce::store::{Filter, Found, Status};
use serde::{Deserialize, Deserializer, Serialize};

use crate::output::{chain, format_time, time};
use crate::rows::{Limit, Listed, Row, list};
use crate::store::StoreArgs;
use crate::{BoxError, Output};

/// Deprecated: search the log for the event `uncertain`.
#[derive(Debug, Args)]
pub(crate) struct Uncertain {
    #[command(flatten)]
    store: StoreArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Lists the uncertain keys that services older than 0.1.0 have recorded
    List(Limit),
}

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize, Deserialize)]
struct LedgerEntry {
    consumer: String,
    key: String,
    #[serde(default)]
    hashed: bool,
    why: String,
    #[serde(rename(deserialize = "at_us"), deserialize_with = "from_micros")]
    at: Option<DateTime<Utc>>,
    fence: u64,
    message: Option<String>,
    delivery: Option<String>,
    settled: Option<Settlement>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Settlement {
    how: String,
    #[serde(rename(deserialize = "at_us"), deserialize_with = "from_micros")]
    at: Option<DateTime<Utc>>,
}

impl Uncertain {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let Command::List(limit) = &self.command;
        let store = self.store.open()?;
        super::warn(
            "only services older than 0.1.0 write this list: for newer ones, search the log for the event `uncertain`",
        );
        let filter = Filter { prefix: "pushonce-uncertain:".to_owned(), state: Some(State::Done) };
        list(self.store.json, limit, async |page| {
            let listing = store.list(&filter, page).await?;
            Ok(Listed { rows: listing.found.iter().filter_map(read_unexpired).collect(), next: listing.next })
        })
        .await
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

fn from_micros<'de, D: Deserializer<'de>>(micros: D) -> Result<Option<DateTime<Utc>>, D::Error> {
    u64::deserialize(micros).map(time)
}

impl Row for LedgerEntry {
    const HEAD: &'static [&'static str] = &["SINCE", "BECAME", "FENCE", "MESSAGE", "KEY"];

    fn cells(&self) -> Vec<String> {
        let became = match self.settled.as_ref().map_or(&self.why, |settled| &settled.how).as_str() {
            "recorded" => "recorded later",
            "fenced-out" => "fenced out",
            "unrecorded" => "not recorded",
            other => other,
        };
        let mark = if self.hashed { "#" } else { "" };
        vec![
            format_time(self.at),
            became.to_owned(),
            self.fence.to_string(),
            self.message.clone().unwrap_or_else(|| "-".to_owned()),
            format!("{}:{mark}{}", self.consumer, self.key),
        ]
    }
}
