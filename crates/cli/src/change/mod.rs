//! `cancel`, `discard`, `dismiss`, `reset` and `erase`, and the report that they share.

pub(crate) mod cancel;
pub(crate) mod discard;
pub(crate) mod dismiss;
pub(crate) mod erase;
pub(crate) mod reset;
mod task;

use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use pushonce::inbox::{EventRow, EventStatus, Inbox, KeyEvents};
use pushonce::key::Key;
use serde::Serialize;

use crate::actions::name_steps;
use crate::event_row::name_of;
use crate::filter::Filter;
use crate::key_text::display;
use crate::output::{escape, line, unless_closed};
use crate::store::StoreArgs;
use crate::survey::{CONCURRENT_KEYS, Reach, Survey, sample_size};
use crate::target::{self, Target, refuse_unknown_consumer};
use crate::{BoxError, Output};

const FILTERS_NEED_ALL: &str = "filters need --all instead of targets";

/// Among more lines, a refusal is easily overlooked.
const MAX_WITHOUT_TOTAL: usize = 10;

const HELP: &str = "\
With --json it prints one object per line:
  outcome         changed, would-change, unchanged (it was so already), refused
  consumer, key, display, id
  previous_status, deleted_steps, deleted_requests
  detail          what it did, and what can still run
  consequence     only the latter

Exit codes: 0 success; 1 something was refused, is unknown or is left to do; 2 an error.";

/// The targets of a command that also takes filters.
#[derive(Debug, Args)]
struct Selection {
    #[arg(value_name = "TARGET", required_unless_present = "all", help = target::ABOUT)]
    targets: Vec<String>,
    /// Takes every failure that matches the filters; waiting events only with --status waiting
    #[arg(long, conflicts_with = "targets")]
    all: bool,
    #[command(flatten)]
    filter: Filter,
}

impl Selection {
    /// The error is the output of a filter that matches nothing.
    async fn resolve(
        &self,
        args: &StoreArgs,
        survey: &Survey<'_>,
        reach: Reach,
    ) -> Result<Result<Vec<Target>, Output>, BoxError> {
        match (self.all, self.filter.is_empty()) {
            (false, true) => return Ok(Ok(Target::resolve_all(survey, &self.targets, reach).await?)),
            (false, false) => return Err(FILTERS_NEED_ALL.into()),
            (true, true) => return Err("--all needs a filter, such as --consumer or --status".into()),
            (true, false) => {}
        }
        let inbox = Inbox::new(survey.store);
        let mut found = match self.filter.statuses.is_empty() {
            true => self.filter.failures(&inbox).await?.found,
            false => {
                let events = self.filter.events(&inbox, usize::MAX, sample_size(args)).await?;
                if events.has_unread_keys && self.filter.statuses.contains(&EventStatus::Running) {
                    writeln!(io::stderr(), "Not every record was read: --scan may find more running keys.")?;
                }
                events.found
            }
        };
        found.retain(|event| event.is_open || event.status <= EventStatus::Waiting);
        if found.is_empty() {
            let text = match self.filter.statuses.is_empty() {
                _ if args.json => "",
                true => "No failure matches. For waiting events, add --status waiting.\n",
                false => "No open event matches.\n",
            };
            let text = text.to_owned();
            let refusal = refuse_unknown_consumer(survey.store, &self.filter).await?;
            return Ok(Err(refusal.unwrap_or(Output { text, refused: false })));
        }
        Ok(Ok(found.into_iter().map(|event| Target::Event(Box::new(event))).collect()))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    Changed,
    WouldChange,
    Unchanged,
    Refused,
}

/// What a command has done to one target. Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(crate) struct Change {
    pub(crate) outcome: Outcome,
    consumer: Option<String>,
    key: Option<String>,
    display: String,
    id: Option<String>,
    previous_status: Option<&'static str>,
    deleted_steps: Vec<String>,
    deleted_requests: usize,
    detail: String,
    consequence: Option<String>,
    /// Whether the command must be repeated, or another one must follow.
    #[serde(skip)]
    is_partial: bool,
}

impl Change {
    fn refusal((display, detail): (String, String)) -> Self {
        Self {
            outcome: Outcome::Refused,
            consumer: None,
            key: None,
            display,
            id: None,
            previous_status: None,
            deleted_steps: Vec::new(),
            deleted_requests: 0,
            detail: format!("{detail}{}", if detail.ends_with('?') { "" } else { "." }),
            consequence: None,
            is_partial: false,
        }
    }

    fn of_key(key: &Key, found: &KeyEvents) -> Self {
        Self {
            consumer: Some(key.consumer().to_string()),
            key: Some(key.text().to_owned()),
            previous_status: found.row().map(|event| event.status.name()),
            ..Self::refusal((display(key), String::new()))
        }
    }

    fn of_event(event: &EventRow) -> Self {
        Self {
            consumer: event.consumer.clone(),
            key: event.key.as_ref().map(|key| key.text().to_owned()),
            id: event.id.clone(),
            previous_status: Some(event.status.name()),
            ..Self::refusal((name_of(event), String::new()))
        }
    }

    fn with(self, outcome: Outcome, detail: impl Into<String>) -> Self {
        Self { outcome, detail: detail.into(), ..self }
    }

    fn refused(self, why: &str) -> Self {
        self.with(Outcome::Refused, format!("{why}."))
    }

    /// Begins the detail with `done`, such as "cancelled", and with what is deleted.
    fn changed(self, is_dry_run: bool, done: &str, rest: &str) -> Self {
        let was = self
            .previous_status
            .map(|status| format!(" (it {} {status})", if is_dry_run { "is" } else { "was" }));
        let deleted = [
            (!self.deleted_steps.is_empty()).then(|| name_steps(&self.deleted_steps)),
            (self.deleted_requests > 0).then(|| count(self.deleted_requests, "stored request")),
        ];
        let deleted = match deleted.into_iter().flatten().collect::<Vec<_>>().join(" and ") {
            deleted if deleted.is_empty() => deleted,
            deleted => format!(" {} {deleted}.", if is_dry_run { "It would delete" } else { "Deleted" }),
        };
        let (outcome, tense) =
            if is_dry_run { (Outcome::WouldChange, "would be ") } else { (Outcome::Changed, "") };
        let detail = format!("{tense}{done}{}.{deleted} {rest}", was.unwrap_or_default());
        Self { consequence: Some(rest.to_owned()), ..self.with(outcome, detail) }
    }

    fn is_refused(&self) -> bool {
        self.outcome == Outcome::Refused || self.is_partial
    }

    fn text(&self) -> String {
        format!("{}: {}\n", self.display, escape(&self.detail))
    }
}

/// Makes several changes at once. After an error it begins no more, and those that have begun still end.
fn overlap(
    changes: impl IntoIterator<Item: Future<Output = Result<Change, BoxError>>>,
) -> impl Stream<Item = Result<Change, BoxError>> {
    let has_failed = Arc::new(AtomicBool::new(false));
    let must_stop = has_failed.clone();
    let changes = changes.into_iter().take_while(move |_| !must_stop.load(Ordering::Relaxed));
    stream::iter(changes)
        .buffered(CONCURRENT_KEYS)
        .inspect_err(move |_| has_failed.store(true, Ordering::Relaxed))
}

/// Prints each change when it is made, so that an error hides none. It returns the first error.
async fn print_all(
    json: bool,
    changes: impl Stream<Item = Result<Change, BoxError>>,
) -> Result<Output, BoxError> {
    let (mut changes, mut total, mut refused) = (Box::pin(changes), 0, 0);
    let mut failure = None;
    while let Some(change) = changes.next().await {
        let Ok(change) = change.map_err(|error| failure.get_or_insert(error)) else { continue };
        (total, refused) = (total + 1, refused + usize::from(change.is_refused()));
        let text = if json { line(&change)? } else { change.text() };
        // Without a reader, the remaining targets are still changed.
        let _ = unless_closed(io::stdout().write_all(text.as_bytes()))?;
    }
    if let Some(error) = failure {
        return Err(error);
    }
    if !json && refused > 0 && total > MAX_WITHOUT_TOTAL {
        writeln!(io::stderr(), "{refused} of {total} were refused, or are left to do.")?;
    }
    Ok(Output { text: String::new(), refused: refused > 0 })
}

/// Each key once, in the order of the targets.
fn into_keys(targets: Vec<Target>) -> Vec<Result<Key, (String, String)>> {
    let mut seen = std::collections::HashSet::new();
    let mut keys: Vec<_> = targets.into_iter().map(Target::into_key).collect();
    keys.retain(|key| key.as_ref().ok().is_none_or(|key| seen.insert(key.clone())));
    keys
}

fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
