//! `pushonce keys list`.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum as _};
use pushonce::Store;
use pushonce::inbox::Inbox;
use pushonce::store::record::State;
use pushonce::store::{Filter, Found, Inspected, Page, Status};

use crate::failures::failure::{Failure, Kind};
use crate::filter::{self, Details, status_named};
use crate::output::{chain, escape};
use crate::rows::{Limit, Listed, list, print_rows};
use crate::show::record::{KeyReport, describe_status};
use crate::store::StoreArgs;
use crate::{BoxError, Output};

/// The prefix of the library's own consumers.
const RESERVED_PREFIX: &str = "pushonce-";

#[derive(Debug, Args)]
pub(super) struct List {
    /// Filters by consumer
    consumer: Option<String>,
    /// The deprecated spelling of CONSUMER
    #[arg(long = "consumer", hide = true, value_name = "NAME", conflicts_with = "consumer")]
    consumer_flag: Option<String>,
    /// Filters by key prefix
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Filters by status, or by the record's state; `claimed` covers `held` and `lapsed`, and `failed` every failure
    #[arg(long, value_parser = ["claimed", "held", "lapsed", "released", "started", "done", "expired", "failed", "failing", "stuck", "dead-lettered", "lost", "incomplete", "running", "waiting", "stale", "cancelled", "discarded"])]
    state: Option<String>,
    #[command(flatten)]
    limit: Limit,
    /// Includes internal consumers (`pushonce-*`)
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    failures: Details,
}

impl List {
    pub(super) async fn run(&self, args: &StoreArgs) -> Result<Output, BoxError> {
        let store = args.open()?;
        let kind = self.state.as_deref().and_then(|state| Kind::from_str(state, false).ok());
        if kind.is_some() || self.state.as_deref() == Some("failed") {
            return self.list_failures(args, &store, kind).await;
        }
        if let Some(status) = self.state.as_deref().filter(|state| *state != "done").and_then(status_named) {
            if self.prefix.is_some() {
                return Err(format!("--prefix doesn't work with --state {status}").into());
            }
            let filter = filter::Filter { statuses: vec![status], ..self.event_filter() };
            return crate::list::list(args, &filter, self.limit.get()).await;
        }
        if self.failures != Details::default() {
            return Err("--error, --step, --since, --until and --scan need --state failed".into());
        }
        let filter = self.filter();
        let listed = list(args.json, &self.limit, async |page| {
            let listing = store.list(&filter, page).await?;
            let taken = listing.found.into_iter().filter(|found| self.matches(found));
            Ok(Listed { rows: taken.map(row).collect(), next: listing.next })
        });
        let mut output = listed.await?;
        // Only an empty list has any output left.
        if let Some(consumer) = self.consumer().filter(|_| !output.text.is_empty()) {
            output.text += &other_consumers(&store, consumer).await.unwrap_or_default();
        }
        Ok(output)
    }

    async fn list_failures(
        &self,
        args: &StoreArgs,
        store: &Store,
        kind: Option<Kind>,
    ) -> Result<Output, BoxError> {
        let mut failures = Failure::all(self.event_filter().failures(&Inbox::new(store)).await?);
        failures.retain(|failure| {
            let has_prefix = |prefix| failure.key.as_ref().is_some_and(|key| key.starts_with(prefix));
            kind.is_none_or(|kind| kind == failure.kind) && self.prefix.as_deref().is_none_or(has_prefix)
        });
        failures.truncate(self.limit.get());
        print_rows(args.json, &failures, &self.event_filter().no_failure())
    }

    fn event_filter(&self) -> filter::Filter {
        filter::Filter {
            consumer: self.consumer().map(str::to_owned),
            statuses: Vec::new(),
            details: self.failures.clone(),
        }
    }

    fn consumer(&self) -> Option<&str> {
        self.consumer.as_deref().or(self.consumer_flag.as_deref())
    }

    fn filter(&self) -> Filter {
        let state = match self.state.as_deref() {
            Some("claimed" | "held" | "lapsed") => Some(State::Claimed),
            Some("released") => Some(State::Released),
            Some("started" | "done") => Some(State::Done),
            _ => None,
        };
        // A store's prefix begins with the consumer, so without one `matches` filters the text.
        let prefix = self.consumer().map(|consumer| {
            let text = self.prefix.as_deref().unwrap_or_default();
            format!("{consumer}:{text}")
        });
        Filter { prefix: prefix.unwrap_or_default(), state }
    }

    /// Filters what the store's own filter can't.
    fn matches(&self, found: &Found) -> bool {
        let (consumer, text) = parts(&found.key);
        let status = found.stored.as_ref().ok().map(|stored| describe_status(Status::of(stored)).0);
        let has_state =
            |(wanted, status)| wanted == status || matches!((wanted, status), ("claimed", "held" | "lapsed"));
        (self.all
            || !consumer.starts_with(RESERVED_PREFIX)
            || self.consumer().is_some_and(|named| named.starts_with(RESERVED_PREFIX)))
            && self.consumer().is_none_or(|named| named == consumer)
            && self.prefix.as_ref().is_none_or(|prefix| text.starts_with(prefix))
            && self.state.as_deref().zip(status).is_none_or(has_state)
    }
}

/// Names other consumers of the store if this one has no keys, because its name may be misspelt. `None` if it has some,
/// or if the store can't tell at once.
pub(super) async fn other_consumers(store: &Store, consumer: &str) -> Option<String> {
    let own = Filter { prefix: format!("{consumer}:"), state: None };
    let own = store.list(&own, &Page::default()).await.ok()?;
    if !own.found.is_empty() || own.next.is_some() {
        return None;
    }
    let all = store.list(&Filter::default(), &Page::default()).await.ok()?;
    let names: BTreeSet<_> = all.found.iter().map(|found| parts(&found.key).0).collect();
    let names: Vec<_> = names.into_iter().filter(|name| !name.starts_with(RESERVED_PREFIX)).collect();
    let (consumer, others) = (escape(consumer), escape(&names.join(", ")));
    (!names.is_empty()).then(|| format!("The store has no keys of {consumer}, but of {others}.\n"))
}

/// Splits a key into consumer and text. No consumer has a colon.
fn parts(shown: &str) -> (&str, &str) {
    shown.split_once(':').unwrap_or(("", shown))
}

fn row(found: Found) -> Result<KeyReport, String> {
    let (consumer, text) = parts(&found.key);
    match found.stored {
        Ok(stored) => Ok(KeyReport::of(consumer, text, &Inspected::from(stored))),
        Err(error) => Err(format!("{}: {}", found.key, chain(&error))),
    }
}
