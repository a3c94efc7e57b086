//! `pushonce list`.

use std::collections::BTreeMap;
use std::io::{self, Write as _};

use chrono::{DateTime, Utc};
use clap::Args;
use pushonce::Store;
use pushonce::inbox::{EventRow, EventStatus, Inbox, Listing};
use pushonce::store::Page;
use pushonce_core::key::spaces::Space;
use pushonce_submit::Tasks;
use serde::Serialize;
use serde_json::json;

use crate::actions::FORWARDED;
use crate::event_row::{FIELDS, Printed};
use crate::filter::Filter;
use crate::finding::FindingRow;
use crate::output::{line, time};
use crate::rows::{Limit, print_many};
use crate::store::StoreArgs;
use crate::survey::sample_size;
use crate::target::refuse_unknown_consumer;
use crate::{BoxError, Output, uncertain};

/// Lists running and waiting events, and those that need attention
///
/// Failures come first, the newest at the top, then waiting events, the next one at the top. Done and other closed keys
/// have no index, so only --scan finds all of them in a large store.
#[derive(Args)]
#[command(after_long_help = format!("With --json it prints one object per line:\n  {FIELDS}\n\n{EXIT_CODES}"))]
pub(crate) struct List {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    limit: Limit,
    /// Lists the audit's findings instead: consumer, key, display, step, detail, pattern, found_at
    #[arg(long, conflicts_with = "statuses")]
    findings: bool,
    /// Ends with `{"totals":..}`, and doesn't limit failures, for the console
    #[arg(long, hide = true)]
    totals: bool,
}

const EXIT_CODES: &str =
    "Exit codes: 0 success, even if nothing matches; 1 the consumer is unknown; 2 an error.";

#[derive(Debug, Default, Serialize)]
struct Handler {
    consumer: Option<String>,
    counts: BTreeMap<&'static str, usize>,
    last_success_at: Option<DateTime<Utc>>,
    reported_at: Option<DateTime<Utc>>,
    succeeded: u64,
    failed: u64,
    duplicates: u64,
}

impl List {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let inbox = Inbox::new(&store);
        if self.findings {
            let listing = self.filter.failures(&inbox).await?;
            inbox.tidy(&listing).await;
            let mut findings = listing.findings;
            if findings.is_empty()
                && let Some(refusal) = refuse_unknown_consumer(&store, &self.filter).await?
            {
                return Ok(refusal);
            }
            findings.truncate(self.limit.get());
            return print_many(self.store.json, &FindingRow::all(findings), "No finding matches.\n");
        }
        if !self.totals {
            return list(&self.store, &store, &self.filter, self.limit.get()).await;
        }
        let max_records = sample_size(&self.store).max(self.limit.get());
        let mut events = self.filter.events(&inbox, self.limit.get(), max_records).await?;
        inbox.tidy(&events).await;
        let mut output = print_many(true, &Printed::all(std::mem::take(&mut events.found)), "")?;
        output.text += &totals(&store, events).await?;
        Ok(output)
    }
}

async fn list(args: &StoreArgs, store: &Store, filter: &Filter, limit: usize) -> Result<Output, BoxError> {
    let inbox = Inbox::new(store);
    if filter.details.scan.is_wanted() && filter.statuses.is_empty() {
        uncertain::report(store, filter.consumer.as_deref()).await?;
    }
    if let Some(next) = next_waiting(&inbox, filter, limit).await? {
        return print_many(args.json, &Printed::all(next), "");
    }
    let listing = filter.events(&inbox, limit, sample_size(args)).await?;
    inbox.tidy(&listing).await;
    let Listing { found, counts, has_unread_keys, findings, .. } = listing;
    if found.is_empty()
        && let Some(refusal) = refuse_unknown_consumer(store, filter).await?
    {
        return Ok(refusal);
    }
    let mut rows = Printed::all(found);
    rows.truncate(limit);
    let mut output = print_many(args.json, &rows, "")?;
    let is_cut = has_unread_keys && rows.len() < limit;
    let unread = "Not every record was read: --scan may find more.\n";
    if args.json {
        write!(io::stderr(), "{}", if is_cut { unread } else { "" })?;
        return Ok(output);
    }
    let mut by_status = BTreeMap::<_, usize>::new();
    counts.into_iter().for_each(|((_, status), count)| *by_status.entry(status).or_default() += count);
    let counts: Vec<_> = by_status.iter().map(|(status, count)| format!("{count} {status}")).collect();
    output.text += &match rows.len() {
        0 if filter.is_empty() => "No event fails or waits.\n".to_owned(),
        0 => "No event matches.\n".to_owned(),
        _ if has_unread_keys => format!("\nAt least {}.\n", counts.join(", ")),
        _ => format!("\n{}.\n", counts.join(", ")),
    };
    if rows.is_empty() && filter.statuses.contains(&EventStatus::DeadLettered) {
        output.text += &format!("{FORWARDED}\n");
    }
    if !findings.is_empty() {
        output.text += "The audit has findings, which --findings lists.\n";
    }
    if is_cut {
        output.text += unread;
    } else if filter.statuses.is_empty() || filter.statuses.contains(&EventStatus::Stuck) {
        output.text += &filter.coverage();
    }
    Ok(output)
}

/// The next few waiting events, which a large inbox finds without a listing. `None` if they don't fill the list.
async fn next_waiting(
    inbox: &Inbox,
    filter: &Filter,
    limit: usize,
) -> Result<Option<Vec<EventRow>>, BoxError> {
    if filter.statuses != [EventStatus::Waiting] || !filter.details.is_empty() || limit == usize::MAX {
        return Ok(None);
    }
    let next = inbox.next_waiting(filter.consumer.as_deref(), limit).await?;
    Ok((next.len() == limit && next.iter().all(|event| event.status == EventStatus::Waiting)).then_some(next))
}

async fn totals(
    store: &Store,
    Listing { counts, has_unread_keys, findings, .. }: Listing,
) -> Result<String, BoxError> {
    let (mut activity, known) = tokio::try_join!(store.activity(), store.consumers())?;
    // Tasks have no index. Those of a quiet or an older service show only in a small store.
    let has_tasks = activity.remove(Space::Tasks.consumer().as_str()).is_some()
        || !Tasks::new(store).list(&Page::default()).await?.found.is_empty();
    let mut handlers: BTreeMap<_, _> =
        known.iter().map(|consumer| (Some(consumer.to_string()), Handler::default())).collect();
    for (consumer, recent) in activity {
        let handler = handlers.entry(Some(consumer)).or_default();
        (handler.last_success_at, handler.reported_at) =
            (recent.last_success_us.and_then(time), time(recent.reported_us));
        (handler.succeeded, handler.failed, handler.duplicates) =
            (recent.succeeded, recent.failed, recent.duplicates);
    }
    for ((consumer, status), count) in counts {
        handlers.entry(consumer).or_default().counts.insert(status.name(), count);
    }
    let handlers: Vec<_> =
        handlers.into_iter().map(|(consumer, handler)| Handler { consumer, ..handler }).collect();
    let findings = FindingRow::all(findings);
    let totals = json!({ "handlers": handlers, "findings": findings, "has_tasks": has_tasks, "has_unread_keys": has_unread_keys });
    line(&json!({ "totals": totals }))
}
