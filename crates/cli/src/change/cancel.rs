//! `pushonce cancel`.

use std::collections::BTreeMap;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use pushonce::inbox::{Cancelled, Depth, EventStatus, Inbox, KeyEvents, Summary};
use pushonce::{Key, Store};

use super::{CONCURRENT_CHANGES, Change, HELP, Outcome, Selection, count, own_status, print_all, step_names};
use crate::key_text::{first_recorded, full_readings};
use crate::store::StoreArgs;
use crate::target::{Target, reject_lookalike};
use crate::{BoxError, Output};

/// Stops the work of a key for good, including its sender's retries
///
/// The key's steps and stored requests are deleted, and its events are skipped as duplicates until its TTL ends. A key
/// without a record is cancelled for 7 days. A run in flight can't record another step.
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Cancel {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    selection: Selection,
    /// Takes each target as CONSUMER:KEY, even if the store doesn't know that consumer yet
    #[arg(long)]
    force: bool,
    /// Only prints what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Cancel {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let targets = match self.force && !self.selection.all {
            true => self.resolve_forced(&store).await?,
            false => match self.selection.resolve(&self.store, &store).await? {
                Ok(targets) => targets,
                Err(nothing) => return Ok(nothing),
            },
        };
        let (mut refusals, mut keys) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for target in targets {
            let event = if let Target::Event(event) = &target { Some((**event).clone()) } else { None };
            match (event.as_ref().and_then(refuse_earlier_work), target.into_key()) {
                (Some(refusal), _) => refusals.push(Ok(refusal)),
                (_, Err((name, why))) if !full_readings(&name).is_empty() => {
                    refusals.push(Ok(Change::refusal((
                        name,
                        format!("{why}. If it has had no event yet, use --force"),
                    ))));
                }
                (_, Err(unknown)) => refusals.push(Ok(Change::refusal(unknown))),
                (_, Ok(key)) => keys.entry(key).or_default().extend(event),
            }
        }
        let changes = stream::iter(keys).map(async |(key, selected)| {
            // There may be very many, and those need no listing each.
            let depth = if selected.is_empty() && !self.force { Depth::Search } else { Depth::Named };
            Ok(Box::pin(cancel(&store, &key, (depth, selected), self.dry_run)).await?.1)
        });
        print_all(self.store.json, stream::iter(refusals).chain(changes.buffered(CONCURRENT_CHANGES))).await
    }

    /// Takes each `CONSUMER:KEY` as it is.
    async fn resolve_forced(&self, store: &Store) -> Result<Vec<Target>, BoxError> {
        if !self.selection.filter.is_empty() {
            return Err(super::FILTERS_NEED_ALL.into());
        }
        let mut targets = Vec::new();
        for text in &self.selection.targets {
            let key = first_recorded(store, full_readings(text))
                .await?
                .ok_or("with --force, write each key as CONSUMER:KEY")?;
            reject_lookalike(store, &key, text).await?;
            targets.push(Target::Key(key));
        }
        Ok(targets)
    }
}

/// Its key may have newer work, which the operator has not named.
fn refuse_earlier_work(event: &Summary) -> Option<Change> {
    let why = match event.status {
        EventStatus::Done => "it is done already, so nothing is cancelled.".to_owned(),
        _ if event.failure.as_ref().is_some_and(|failure| failure.needs_from_start) => {
            format!(
                "its key has expired or belongs to later work: use `pushonce discard {}`.",
                event.id.as_ref()?
            )
        }
        _ => return None,
    };
    Some(Change::of_event(event).with(Outcome::Refused, why))
}

/// `selected` are events of the key, which its record may not name.
pub(crate) async fn cancel(
    store: &Store,
    key: &Key,
    (depth, selected): (Depth, Vec<Summary>),
    is_dry_run: bool,
) -> Result<(Cancelled, Change), BoxError> {
    let inbox = Inbox::new(store);
    let mut before = inbox.events_of(key, depth).await?;
    for event in selected.into_iter().filter(|event| event.id.is_some()) {
        if before.events.iter().all(|named| named.id != event.id) {
            before.events.push(event);
        }
    }
    let deleted_steps = step_names(store, key, before.stored.as_ref()).await;
    let found = if is_dry_run { predict(&before) } else { inbox.cancel(key).await? };
    let (mut deleted_requests, mut left) = (0, 0);
    for event in before.events.iter().filter(|event| event.is_open && event.status <= EventStatus::Stale) {
        let is_closed = match (&event.id, is_dry_run) {
            (Some(id), false) => inbox.close_if_cancelled(id).await?,
            _ => event.failure.as_ref().is_none_or(|failure| !failure.needs_from_start),
        };
        *(if is_closed { &mut deleted_requests } else { &mut left }) += 1;
    }
    let mut rest = match found {
        Cancelled::Running => "It is running, so one more step may have its effect.",
        Cancelled::NotBegun if deleted_requests == 0 => {
            "It has had no run, so an event that comes within 7 days is skipped. If you expected a run, check its spelling."
        }
        _ => "The rest of its work never runs, and its sender's retries are skipped.",
    }
    .to_owned();
    if !deleted_steps.is_empty() {
        rest += " After a reset, every step would run again.";
    }
    let others = (left > 0)
        .then(|| format!(" It still has {} of earlier work: use `pushonce discard`.", count(left, "event")));
    let (change, others) =
        (Change { is_partial: left > 0, ..Change::of_key(key, &before) }, others.unwrap_or_default());
    let change = match (found, own_status(&before)) {
        (Cancelled::AlreadyDone, Some(EventStatus::Cancelled)) => {
            change.with(Outcome::Unchanged, format!("it was cancelled already.{others}"))
        }
        (Cancelled::AlreadyDone, _) => {
            change.with(Outcome::Refused, format!("it is done already, so nothing is cancelled.{others}"))
        }
        _ => Change { deleted_steps, deleted_requests, ..change }.changed(
            is_dry_run,
            "cancelled",
            &(rest + &others),
        ),
    };
    Ok((found, change))
}

pub(super) fn predict(found: &KeyEvents) -> Cancelled {
    let Some(stored) = &found.stored else { return Cancelled::NotBegun };
    let is_waiting = found.summary().is_some_and(|event| event.wait.is_some());
    match own_status(found) {
        Some(EventStatus::Done | EventStatus::Cancelled | EventStatus::Incomplete)
            if !stored.record.is_rejected() =>
        {
            match stored.is_past_ttl() {
                _ if is_waiting => Cancelled::Unfinished,
                true => Cancelled::NotBegun,
                false => Cancelled::AlreadyDone,
            }
        }
        _ if stored.may_run_for().is_some() => Cancelled::Running,
        _ => Cancelled::Unfinished,
    }
}

/// Its name in JSON.
pub(crate) fn name(found: Cancelled) -> &'static str {
    match found {
        Cancelled::Running => "running",
        Cancelled::NotBegun => "not-begun",
        Cancelled::AlreadyDone => "already-done",
        _ => "unfinished",
    }
}
