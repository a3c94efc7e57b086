//! `pushonce replay`: runs stored requests again through their routes.

mod endpoint;
mod id_token;
mod report;
mod select;
pub(crate) mod service;

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::uri::PathAndQuery;
use pushonce::__private::letters::Origins;
use pushonce::Store;
use pushonce::inbox::{Depth, EventRow, EventStatus, Inbox, ReplayOutcome as Outcome};
use tokio::time::{Instant, sleep_until};

use self::endpoint::Endpoint;
use self::report::{Report, describe};
use self::select::{Target, check_one_path, ids_that_share_a_key, prefer_newest};
use self::service::{Client, ServiceArgs, SuppliedArgs};
use crate::actions::{Action, Case, Effect, FORWARDED};
use crate::filter::Filter;
use crate::output::{line, shorten, unless_closed};
use crate::queue::{Queue, Queued};
use crate::store::StoreArgs;
use crate::target::{self, refuse_unknown_consumer};
use crate::{BoxError, Output, progress};

/// Runs stored events again, skipping their finished steps
///
/// The CLI needs write access to the store. It is safe to interrupt, to run twice,
/// and to race with the sender's retry. A request stays stored until it is done.
///
/// What `receive` has stored runs on the route to which its subscription pushes, so
/// the CLI needs roles/pubsub.viewer on that subscription. Messages of one ordering
/// key run oldest first, and one that fails stops the later ones.
#[derive(Args)]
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
    /// Maximum replays per second; by default only --concurrency limits them
    #[arg(long, value_name = "N", value_parser = parse_rate)]
    rate: Option<f64>,
    /// Maximum replays in flight, and fewer while the service returns 429 or 503; 1 runs them oldest first
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    /// The route's path, if it has moved; with --all, its waiting events move too
    #[arg(long, value_name = "PATH", value_parser = parse_path)]
    path: Option<String>,
    #[command(flatten)]
    supplied: SuppliedArgs,
    /// Also replays events that are held back or whose steps are no longer recorded, which may repeat those steps, or whose key other work has used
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
    pub(crate) dry_run: bool,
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

/// What the replays of one command share.
struct Shared {
    store: Store,
    inbox: Inbox,
    origins: Arc<Origins>,
    endpoints: HashMap<String, Endpoint>,
    /// `None` in a dry run.
    service: Option<Client>,
}

#[derive(Default)]
struct Totals {
    counts: BTreeMap<Outcome, usize>,
    held_back: usize,
}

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
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let service =
            (!self.dry_run).then(|| self.service.clone().or_local(&self.store).connect()).transpose()?;
        let inbox = Inbox::new(&store);
        self.supplied.apply(inbox.replay("")).map(drop)?;
        let (origins, (mut targets, mut skipped)) =
            (Origins::new(&store), Box::pin(self.select(&store, &inbox)).await?);
        let has_letters = targets.iter().any(|target| target.source().is_some());
        if self.all && has_letters && !self.dry_run && Box::pin(origins.join_requests()).await? {
            (targets, skipped) = Box::pin(self.select(&store, &inbox)).await?;
        }
        if self.all || targets.iter().any(|target| target.queued().ordering_key.is_some()) {
            targets.sort_by_cached_key(|target| target.queued().age);
        }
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
        let known = service.clone().or_else(|| self.service.connect().ok());
        let endpoints = Box::pin(self.find_endpoints(&targets, known.as_ref().map(Client::base))).await;
        let totals =
            Box::pin(self.replay_all(&Shared { store, inbox, origins, endpoints, service }, &targets))
                .await?;
        let refused = totals.held_back > 0
            || [Outcome::Failed, Outcome::Refused].iter().any(|it| totals.counts.contains_key(it));
        if self.store.json {
            write!(io::stderr(), "{}", describe_skipped(&skipped, targets.is_empty()))?;
        }
        let text = if self.store.json { String::new() } else { self.summarize(&totals, &skipped) };
        Ok(Output { text, refused })
    }

    /// Runs several at a time, and prints the result of each.
    async fn replay_all(&self, shared: &Shared, targets: &[Target]) -> Result<Totals, BoxError> {
        let (sharing_a_key, most) = (ids_that_share_a_key(targets), usize::from(self.concurrency));
        let queued: Vec<_> = targets.iter().map(Target::queued).collect();
        let (mut queue, mut in_flight, mut due) =
            (Queue::new(&queued, most), FuturesUnordered::new(), Instant::now());
        let pause = self
            .rate
            .filter(|_| !self.dry_run)
            .map_or(Duration::ZERO, |rate| Duration::from_secs_f64(1.0 / rate));
        let (bar, mut totals) = (progress::start(Some(targets.len()), "replayed"), Totals::default());
        loop {
            while in_flight.len() < shared.service.as_ref().map_or(most, |service| service.window(most))
                && let Some((position, stopper)) = queue.start()
            {
                let start = due.max(Instant::now());
                due = start + pause;
                in_flight.push(async move {
                    sleep_until(start).await;
                    (position, Box::pin(self.replay(shared, &targets[position], stopper)).await)
                });
            }
            let Some((position, report)) = in_flight.next().await else { return Ok(totals) };
            let mut report = report?;
            queue.finish(position, matches!(report.outcome, Outcome::Failed | Outcome::Refused));
            if !report.is_held_back() {
                *totals.counts.entry(report.outcome).or_default() += 1;
            } else {
                totals.held_back += 1;
                let entry = if self.dry_run { shared.inbox.show(&targets[position].id).await? } else { None };
                report.preview =
                    entry.and_then(|entry| Some(shorten(&String::from_utf8_lossy(&entry.data?))));
            }
            let text = if self.store.json { line(&report)? } else { report.text(&sharing_a_key) };
            bar.inc(1);
            if bar.suspend(|| unless_closed(io::stdout().write_all(text.as_bytes())))?.is_break() {
                return Ok(totals);
            }
        }
    }

    /// `stopper` is an earlier message of its ordering key that has not succeeded.
    async fn replay(
        &self,
        shared: &Shared,
        target: &Target,
        stopper: Option<&Queued>,
    ) -> Result<Report, BoxError> {
        let Shared { store, inbox, origins, endpoints, service } = shared;
        let (id, key) = (&target.id, target.key.as_ref());
        let endpoint = target.source().and_then(|source| endpoints.get(source)).cloned().transpose();
        let behind =
            stopper.map(|earlier| format!("held back behind {}, which has its ordering key", earlier.id));
        if let Some(why) = target.refusal.clone().or(behind).or(endpoint.clone().err()) {
            return Ok(Report::new(id, key, Outcome::Refused, Some(why)));
        }
        // Only the operator knows whether a rejected event or its correction should count.
        if let Some(key) = key.filter(|_| !target.is_chosen && target.source().is_none())
            && inbox.has_correction(key).await?
        {
            return Ok(Report::new(id, Some(key), Outcome::Refused, Some(CORRECTED.to_owned())));
        }
        if key.is_none()
            && target.source().is_none()
            && target.is_done_unless_stored
            && inbox.event(id).await?.is_none()
        {
            return Ok(Report::new(id, None, Outcome::AlreadyDone, None));
        }
        let mut replay =
            self.supplied.apply(inbox.replay(id))?.in_command(origins.clone(), endpoint.ok().flatten());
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
        let status = found.row().map(|event| event.status);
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

    fn summarize(&self, Totals { counts, held_back }: &Totals, skipped: &[EventRow]) -> String {
        let counts = counts.iter().map(|(outcome, count)| format!("{count} {}", describe(*outcome)));
        let counts: Vec<_> =
            counts.chain((*held_back > 0).then(|| format!("{held_back} held back"))).collect();
        let total = match counts.is_empty() {
            true if skipped.is_empty() => return format!("{}{FORWARDED}\n", self.filter.no_failure()),
            true => String::new(),
            false => format!("{}.\n", counts.join(", ")),
        };
        let limits = if self.dry_run { DRY_RUN_LIMITS } else { "" };
        total + &describe_skipped(skipped, counts.is_empty()) + limits
    }
}

fn describe_skipped(skipped: &[EventRow], are_all: bool) -> String {
    let more = if are_all { "" } else { " more" };
    let incomplete = skipped.iter().filter(|failure| failure.status == EventStatus::Incomplete).count();
    let other_events = skipped.iter().filter(|failure| failure.is_other_event).count();
    let without_request = skipped.len() - incomplete - other_events;
    let skipped = (without_request > 0).then(|| {
        format!("{without_request}{more} can't be replayed: `pushonce list` names them, and `pushonce show` says what to do. {FORWARDED}\n")
    });
    let incomplete = (incomplete > 0).then(|| {
        format!("{incomplete}{more} left out as incomplete. Such an event runs only if you name its key.\n")
    });
    let other_events = (other_events > 0).then(|| {
        format!("{other_events}{more} left out, because another event has used the same key. `pushonce show ID` says what to do.\n")
    });
    [skipped, incomplete, other_events].into_iter().flatten().collect()
}
