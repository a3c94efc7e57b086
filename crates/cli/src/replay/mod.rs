//! `pushonce replay`: runs stored requests again through their routes.

mod id_token;
mod report;
pub(crate) mod service;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io::{self, Write as _};
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use http::uri::PathAndQuery;
use pushonce::__private::letters::Marker;
use pushonce::inbox::{EventState, Inbox, ReplayOutcome as Outcome, Waiting};
use pushonce::{Key, Store};
use tokio::time::{Instant, sleep_until};

use self::report::{Report, describe};
use self::service::{Client, ServiceArgs, SuppliedArgs};
use crate::failures::FailureFilter;
use crate::failures::failure::Kind;
use crate::key_text::full_readings;
use crate::keys::first_recorded;
use crate::output::{line, unless_closed};
use crate::store::StoreArgs;
use crate::{BoxError, Output, progress};

/// Runs stored requests again, under their original keys and after their finished steps
///
/// The route must allow replays, and the CLI needs write access to the store. It is safe to interrupt, to run twice,
/// and to race with the sender's retry. A request stays stored until it is done.
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Replay {
    #[command(flatten)]
    store: StoreArgs,
    /// Keys as CONSUMER:KEY, or ids of dead letters
    #[arg(value_name = "KEY", required_unless_present = "all")]
    targets: Vec<String>,
    /// Replays every stored request that matches the filters, the oldest first
    #[arg(long, conflicts_with = "targets")]
    all: bool,
    /// Only failures of this consumer
    #[arg(long, value_name = "NAME")]
    consumer: Option<String>,
    #[command(flatten)]
    filter: FailureFilter,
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
    /// Also replays events whose steps are no longer recorded, which repeats those steps
    #[arg(long)]
    from_start: bool,
    /// Also replays events that are stale under `newest`, which can overwrite newer state
    #[arg(long)]
    allow_stale: bool,
    /// Also ends the sleep that an event is in, or lets its wait for a signal time out; a second call ends the next one
    #[arg(long, conflicts_with = "all")]
    now: bool,
    /// Only prints what would happen
    #[arg(long)]
    dry_run: bool,
}

const HELP: &str = "\
Example:
  pushonce replay --all --consumer payments --error 'no such template' --url https://shop-abc123.a.run.app

With --json it prints one object per line: id, consumer, key, display, detail, omitted (what the request had
and now lacks), and outcome (succeeded, already-done, would-replay, failed, refused).

Exit codes: 0 success; 1 a replay failed or was refused; 2 an error.";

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

/// A stored request, or a key that has none.
#[derive(Default)]
struct Target {
    id: String,
    key: Option<Key>,
    is_stored: bool,
    /// The stored path, if the selection has read it.
    path: Option<String>,
}

fn check_one_path(targets: &[Target]) -> Result<(), &'static str> {
    match targets.iter().filter_map(|target| target.path.as_ref()).collect::<BTreeSet<_>>().len() {
        0 | 1 => Ok(()),
        _ => Err(
            "these requests came on different paths, and --path would merge them: add --consumer or another filter, or name their ids",
        ),
    }
}

fn ids_that_share_a_key(targets: &[Target]) -> HashSet<String> {
    let mut by_key = HashMap::<_, Vec<_>>::new();
    for Target { id, key, .. } in targets.iter().filter(|target| target.key.is_some()) {
        by_key.entry(key).or_default().push(id.clone());
    }
    by_key.into_values().filter(|ids| ids.len() > 1).flatten().collect()
}

impl Replay {
    pub(crate) fn is_read_only(&self) -> bool {
        self.dry_run
    }

    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let service = if self.dry_run { None } else { Some(self.service.connect()?) };
        let inbox = if self.dry_run { Inbox::new(&store).without_sweeping() } else { Inbox::new(&store) };
        self.supplied.apply(inbox.replay("")).map(drop)?;
        let (mut targets, skipped) = self.select(&store, &inbox).await?;
        if let Some(path) = &self.path {
            check_one_path(&targets)?;
            if self.all && !self.filter.is_about_failures() {
                let waiting = self.select_waiting(&inbox, path, &targets).await?;
                targets.extend(waiting);
            }
        }
        let sharing_a_key = ids_that_share_a_key(&targets);
        let pause = if self.dry_run { Duration::ZERO } else { Duration::from_secs_f64(1.0 / self.rate) };
        let paced = stream::unfold((targets.iter(), Instant::now()), async |(mut rest, due)| {
            let target = rest.next()?;
            sleep_until(due).await;
            Some((target, (rest, due.max(Instant::now() - pause / 2) + pause)))
        });
        let reports = paced.map(|target| self.replay(&inbox, service.clone(), target));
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
        let text = if self.store.json { String::new() } else { self.summarize(&counts, &skipped) };
        Ok(Output { text, refused })
    }

    /// `service` is `None` in a dry run.
    async fn replay(
        &self,
        inbox: &Inbox,
        service: Option<Client>,
        target: &Target,
    ) -> Result<Report, BoxError> {
        let (id, key) = (&target.id, target.key.as_ref());
        let mut replay = self.supplied.apply(inbox.replay(id))?;
        if self.from_start {
            replay = replay.from_start();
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
        let replayed = match service {
            Some(service) => {
                Box::pin(replay.send(service.clone())).await.map_err(|error| service.explain(error))?
            }
            None => replay.dry_run().await?,
        };
        // Without a request, only the key can tell what has happened.
        let Some(key) = key.filter(|_| replayed.key.is_none()) else {
            return Ok(Report::of(id, key, replayed));
        };
        Ok(match inbox.key_state(key).await? {
            _ if target.is_stored => Report::new(id, Some(key), Outcome::AlreadyDone, None),
            Some(EventState::Done) => Report::new(id, Some(key), Outcome::AlreadyDone, None),
            Some(EventState::Incomplete) => {
                let why =
                    "it was acked as a success, and its steps are not kept: do the missing step by hand";
                Report::new(id, Some(key), Outcome::Refused, Some(why.to_owned()))
            }
            Some(_) => {
                let why = "its request is not stored: wait for the sender's retry, and see `keep-requests`";
                Report::new(id, Some(key), Outcome::Refused, Some(why.to_owned()))
            }
            None => Report::of(id, Some(key), replayed),
        })
    }

    /// Also returns the kind of each matching failure that `--all` leaves out.
    async fn select(&self, store: &Store, inbox: &Inbox) -> Result<(Vec<Target>, Vec<Kind>), BoxError> {
        if self.all {
            let failures = self.filter.find(inbox, self.consumer.as_deref()).await?;
            let mut replayable: Vec<_> = failures.iter().filter(|failure| failure.can_replay()).collect();
            replayable.sort_by_key(|failure| failure.dead_letter.as_ref().map(|letter| letter.received_at));
            let targets = replayable.into_iter().filter_map(|failure| {
                let (letter, key) =
                    (failure.dead_letter.as_ref()?, failure.consumer.as_ref().zip(failure.key.as_ref()));
                let key = key.and_then(|key| pushonce::IntoKey::into_key(key).ok());
                Some(Target { id: letter.id.clone(), key, is_stored: true, path: letter.path.clone() })
            });
            let skipped = failures.iter().filter(|failure| !failure.can_replay());
            return Ok((targets.collect(), skipped.map(|failure| failure.kind).collect()));
        }
        if self.consumer.is_some() || self.filter != FailureFilter::default() {
            return Err("filters need --all instead of keys".into());
        }
        let mut keys = Vec::new();
        for target in &self.targets {
            keys.push(first_recorded(store, full_readings(target)).await?);
        }
        let named: Vec<_> = keys.iter().flatten().cloned().collect();
        let requests = match self.from_start && !named.is_empty() {
            // A key doesn't name the events of its earlier work.
            true => inbox.requests_of(&named).await?,
            false => inbox.current_requests_of(&named).await?,
        };
        let mut targets = Vec::new();
        for (text, key) in self.targets.iter().zip(keys) {
            let Some(key) = key else {
                if !text.trim().starts_with("dl-") {
                    return Err(
                        format!("{text:?} is neither CONSUMER:KEY nor the id of a dead letter").into()
                    );
                }
                targets.push(Target { id: text.trim().to_owned(), ..Target::default() });
                continue;
            };
            let before = targets.len();
            targets.extend(requests.iter().filter(|request| request.named_key().as_ref() == Some(&key)).map(
                |request| {
                    let path = request.route().map(|(_, path)| path.to_owned());
                    Target { id: request.id.clone(), key: Some(key.clone()), is_stored: true, path }
                },
            ));
            if targets.len() == before {
                targets.push(Target { id: Marker::of_key(&key).id, key: Some(key), ..Target::default() });
            }
        }
        Ok((targets, Vec::new()))
    }

    /// The events whose timers still call the old path, which is that of the failures if there are any.
    async fn select_waiting(
        &self,
        inbox: &Inbox,
        path: &str,
        failures: &[Target],
    ) -> Result<Vec<Target>, BoxError> {
        let convert = |Waiting { key, request, .. }| {
            let path = request.route().map(|(_, path)| path.to_owned());
            Target { id: request.id, key: Some(key), is_stored: true, path }
        };
        let mut waiting = inbox.next_waiting(self.consumer.as_deref(), usize::MAX, convert).await?;
        let old = failures.iter().find_map(|failure| failure.path.as_deref()).filter(|old| *old != path);
        let listed: HashSet<_> = failures.iter().map(|failure| &failure.id).collect();
        waiting.retain(|target| {
            target.path.as_deref().is_some_and(|own| own != path && old.is_none_or(|old| old == own))
                && !listed.contains(&target.id)
        });
        check_one_path(&waiting)?;
        Ok(waiting)
    }

    fn summarize(&self, counts: &BTreeMap<Outcome, usize>, skipped: &[Kind]) -> String {
        let incomplete = skipped.iter().filter(|kind| **kind == Kind::Incomplete).count();
        let without_request = skipped.len() - incomplete;
        let counts: Vec<_> =
            counts.iter().map(|(outcome, count)| format!("{count} {}", describe(*outcome))).collect();
        let total = match counts.is_empty() {
            true if skipped.is_empty() => return self.filter.nothing_found().to_owned(),
            true => String::new(),
            false => format!("{}.\n", counts.join(", ")),
        };
        let skipped = (without_request > 0).then(|| {
            format!(
                "{without_request} more have no stored request, and need their sender's retry or a redrive.\n"
            )
        });
        let incomplete = (incomplete > 0)
            .then(|| format!("{incomplete} more are incomplete, and run only if you name their keys.\n"));
        total + &skipped.unwrap_or_default() + &incomplete.unwrap_or_default()
    }
}
