//! `pushonce replay`: runs stored requests again through their routes.

mod id_token;
mod report;
mod select;
pub(crate) mod service;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use http::uri::PathAndQuery;
use pushonce::Store;
use pushonce::inbox::{Depth, EventStatus, Inbox, ReplayOutcome as Outcome, Source};
use tokio::time::{Instant, sleep_until};

use self::report::{Report, describe};
use self::select::{Target, check_one_path, ids_that_share_a_key, prefer_newest};
use self::service::{Client, ServiceArgs, SuppliedArgs};
use crate::actions::{Action, Case, Effect, FORWARDED};
use crate::failures::failure::{Failure, Kind, describe_redrives};
use crate::filter::Filter;
use crate::output::{line, unless_closed};
use crate::store::StoreArgs;
use crate::target::{self, refuse_unknown_consumer};
use crate::{BoxError, Output, progress};

/// Runs stored events again, skipping their finished steps
///
/// The CLI needs write access to the store. It is safe to interrupt, to run twice,
/// and to race with the sender's retry. A request stays stored until it is done.
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Replay {
    #[command(flatten)]
    store: StoreArgs,
    #[arg(value_name = "TARGET", required_unless_present = "all", help = target::ABOUT)]
    targets: Vec<String>,
    /// Replays every stored failure that matches the filters, the oldest first
    #[arg(long, conflicts_with = "targets")]
    all: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    service: ServiceArgs,
    /// Maximum replays per second
    #[arg(long, value_name = "N", default_value = "10", value_parser = parse_rate)]
    rate: f64,
    /// Maximum replays in flight; 1 keeps the order of arrival
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    /// The route's path, if it has moved; with --all, its waiting events move too
    #[arg(long, value_name = "PATH", value_parser = parse_path)]
    path: Option<String>,
    #[command(flatten)]
    supplied: SuppliedArgs,
    /// Also replays events whose steps are no longer recorded, which repeats those steps, or whose key other work has used
    #[arg(long)]
    from_start: bool,
    /// Also replays events that are stale under `newest`, which can overwrite newer state
    #[arg(long)]
    allow_stale: bool,
    /// Also ends the sleep that an event is in, or lets its wait for a signal time out; a second call ends the next one
    #[arg(long, conflicts_with = "all")]
    now: bool,
    /// If a key has several events, replays only the one that arrived last, even if the filters leave it out
    #[arg(long)]
    prefer_newest: bool,
    /// Treats ids like a selection by --all, for the console
    #[arg(long, hide = true)]
    bulk: bool,
    /// Only prints what would happen
    #[arg(long)]
    dry_run: bool,
}

const HELP: &str = "\
Example:
  pushonce replay --all --consumer payments --error 'no such template' --url https://shop-abc123.a.run.app

With --json it prints one object per line: id, consumer, key, display, detail, omitted (what the request had
and now lacks), and outcome (succeeded, already-done, waiting, would-replay, failed, refused).

Exit codes: 0 success; 1 a replay failed or was refused, or the consumer is unknown; 2 an error.";

const CORRECTED: &str = "another event with its key has other data, and whichever succeeds first closes the other: \
    replay the right one by its id, or add --prefer-newest";
const DRY_RUN_LIMITS: &str = "A dry run doesn't call the service, so it can't know whether the handler succeeds, or whether \
    the route still exists and has the same rules.\n";

fn parse_rate(text: &str) -> Result<f64, &'static str> {
    text.trim()
        .parse()
        .ok()
        .filter(|rate| (0.001..=1e6).contains(rate))
        .ok_or("expected a number such as 10 or 0.5")
}

fn parse_path(text: &str) -> Result<String, &'static str> {
    let is_valid = text.trim().parse::<PathAndQuery>().is_ok_and(|path| path.query().is_none())
        && text.trim().starts_with('/');
    is_valid
        .then(|| text.trim().to_owned())
        .ok_or("expected a path such as /hooks/stripe; a query goes into --set-query")
}

impl Replay {
    pub(crate) fn is_read_only(&self) -> bool {
        self.dry_run
    }

    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let service =
            (!self.dry_run).then(|| self.service.clone().or_local(&self.store).connect()).transpose()?;
        let inbox = if self.dry_run { Inbox::new(&store).without_sweeping() } else { Inbox::new(&store) };
        self.supplied.apply(inbox.replay("")).map(drop)?;
        let (mut targets, skipped) = Box::pin(self.select(&store, &inbox)).await?;
        if self.prefer_newest {
            targets = prefer_newest(&inbox, targets).await?;
        }
        if let Some(path) = &self.path {
            check_one_path(&targets)?;
            if self.all && self.filter.details.is_empty() && self.filter.statuses.is_empty() {
                let waiting = self.select_waiting(&inbox, path, &targets).await?;
                targets.extend(waiting);
            }
        }
        if targets.is_empty()
            && skipped.is_empty()
            && let Some(refusal) = refuse_unknown_consumer(&store, &self.filter).await?
        {
            return Ok(refusal);
        }
        let sharing_a_key = ids_that_share_a_key(&targets);
        let pause = if self.dry_run { Duration::ZERO } else { Duration::from_secs_f64(1.0 / self.rate) };
        let paced = stream::unfold((targets.iter(), Instant::now()), async |(mut rest, due)| {
            let target = rest.next()?;
            sleep_until(due).await;
            Some((target, (rest, due.max(Instant::now() - pause / 2) + pause)))
        });
        let reports = paced.map(|target| self.replay((&store, &inbox), service.clone(), target));
        let mut reports = pin!(reports.buffer_unordered(self.concurrency.into()));
        let (bar, mut counts) = (progress::start(Some(targets.len()), "replayed"), BTreeMap::new());
        while let Some(report) = reports.next().await.transpose()? {
            let text = if self.store.json { line(&report)? } else { report.text(&sharing_a_key) };
            *counts.entry(report.outcome).or_insert(0_usize) += 1;
            bar.inc(1);
            if bar.suspend(|| unless_closed(io::stdout().write_all(text.as_bytes())))?.is_break() {
                break;
            }
        }
        let refused = counts.contains_key(&Outcome::Failed) || counts.contains_key(&Outcome::Refused);
        if self.store.json {
            write!(io::stderr(), "{}", describe_skipped(&skipped, counts.is_empty()))?;
        }
        let text = if self.store.json { String::new() } else { self.summarize(&counts, &skipped) };
        Ok(Output { text, refused })
    }

    /// `service` is `None` in a dry run.
    async fn replay(
        &self,
        (store, inbox): (&Store, &Inbox),
        service: Option<Client>,
        target: &Target,
    ) -> Result<Report, BoxError> {
        let (id, key) = (&target.id, target.key.as_ref());
        if let Some(why) = &target.refusal {
            return Ok(Report::new(id, key, Outcome::Refused, Some(why.clone())));
        }
        // Only the operator knows whether a rejected event or its correction should count.
        if let Some(key) = key.filter(|_| !target.is_chosen)
            && inbox.has_correction(key).await?
        {
            return Ok(Report::new(id, Some(key), Outcome::Refused, Some(CORRECTED.to_owned())));
        }
        if key.is_none() && target.is_done_unless_stored && inbox.event(id).await?.is_none() {
            return Ok(Report::new(id, None, Outcome::AlreadyDone, None));
        }
        let mut replay = self.supplied.apply(inbox.replay(id))?;
        if self.from_start {
            replay = replay.from_start();
        }
        if self.prefer_newest {
            replay = replay.as_correction();
        }
        if (self.all || self.bulk) && !self.filter.details.has_step() {
            replay = replay.in_bulk();
        }
        if self.allow_stale {
            replay = replay.allow_stale();
        }
        if self.now {
            replay = replay.now();
        }
        if let Some(path) = &self.path {
            replay = replay.path(path.parse()?);
        }
        let mut replayed = match service {
            Some(service) => {
                Box::pin(replay.send(service.clone())).await.map_err(|error| service.explain(error))?
            }
            None => replay.dry_run().await?,
        };
        if self.now
            && replayed.outcome == Outcome::WouldReplay
            && let Some(event) = inbox.event(id).await?.filter(|event| event.status == EventStatus::Waiting)
            && let Ok(Effect { consequence, .. }) = Case::of_event(&event).plan(&Action::ReplayNow)
        {
            replayed.detail =
                replayed.detail.map(|detail| format!("{detail}. {consequence}").trim_end().to_owned());
        }
        // Without a request, only the key can tell what has happened.
        let Some(key) = key.filter(|_| replayed.key.is_none()) else {
            return Ok(Report::of(id, key, replayed));
        };
        let found = inbox.events_of(key, Depth::Named).await?;
        let status = found.summary().map(|event| event.status);
        let (outcome, detail) = match status {
            Some(status @ (EventStatus::Cancelled | EventStatus::Stale)) => {
                (Outcome::AlreadyDone, Some(format!("it is {status}")))
            }
            _ if target.is_done_unless_stored || status == Some(EventStatus::Done) => {
                (Outcome::AlreadyDone, None)
            }
            Some(_) => (Outcome::Refused, Case::of_key(store, key, &found).await.plan(&Action::Replay).err()),
            None => return Ok(Report::of(id, Some(key), replayed)),
        };
        Ok(Report::new(id, Some(key), outcome, detail))
    }

    fn summarize(&self, counts: &BTreeMap<Outcome, usize>, skipped: &[Failure]) -> String {
        let counts: Vec<_> =
            counts.iter().map(|(outcome, count)| format!("{count} {}", describe(*outcome))).collect();
        let total = match counts.is_empty() {
            true if skipped.is_empty() => return format!("{}{FORWARDED}\n", self.filter.no_failure()),
            true => String::new(),
            false => format!("{}.\n", counts.join(", ")),
        };
        let limits = if self.dry_run { DRY_RUN_LIMITS } else { "" };
        total + &describe_skipped(skipped, counts.is_empty()) + limits
    }
}

fn describe_skipped(skipped: &[Failure], are_all: bool) -> String {
    let more = if are_all { "" } else { " more" };
    let incomplete = skipped.iter().filter(|failure| failure.kind == Kind::Incomplete).count();
    let other_events = skipped.iter().filter(|failure| failure.is_other_event).count();
    let without_request = skipped.len() - incomplete - other_events;
    let has_received = skipped
        .iter()
        .flat_map(|failure| &failure.dead_letter)
        .any(|letter| letter.source == Source::Attempts);
    let advice = match skipped.iter().filter_map(Failure::subscription_to_redrive).count() == without_request
    {
        true => "",
        false => {
            " `pushonce redrive` runs those that are dead-lettered, and the others must be delivered again."
        }
    };
    let skipped = (without_request > 0).then(|| {
        let forwarded = if has_received { String::new() } else { format!(" {FORWARDED}") };
        format!(
            "{without_request}{more} can't be replayed.{advice}{forwarded}\n{}",
            describe_redrives(skipped)
        )
    });
    let incomplete = (incomplete > 0).then(|| {
        format!("{incomplete}{more} left out as incomplete. Such an event runs only if you name its key.\n")
    });
    let other_events = (other_events > 0).then(|| {
        format!("{other_events}{more} left out, because another event has used the same key. `pushonce show ID` says what to do.\n")
    });
    [skipped, incomplete, other_events].into_iter().flatten().collect()
}
