//! `pushonce cancel`.

use clap::Args;
use futures_util::{StreamExt as _, stream};
use pushonce::inbox::{Cancelled, Depth, EventStatus, Inbox, KeyEvents};
use pushonce::{Key, Store};

use super::{
    CONCURRENT_CHANGES, Change, HELP, Outcome, Selection, count, into_keys, own_status, print_all, step_names,
};
use crate::key_text::full_readings;
use crate::store::StoreArgs;
use crate::target::Target;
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
    /// Also cancels under a consumer that the store doesn't know yet
    #[arg(long)]
    force: bool,
    /// Only prints what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Cancel {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let mut targets = match self.selection.resolve(&self.store, &store).await? {
            Ok(targets) => targets,
            Err(nothing) => return Ok(nothing),
        };
        for (target, text) in targets.iter_mut().zip(&self.selection.targets) {
            if let (Target::Unknown(_, why), Some(key)) = (&mut *target, full_readings(text).pop()) {
                match self.force {
                    true => *target = Target::Key(key),
                    false => why.push_str(". If it has had no event yet, use --force"),
                }
            }
        }
        // A filter may select very many, and none of them must cost a listing of its own.
        let depth = if self.selection.all { Depth::Named } else { Depth::Search };
        let changes = stream::iter(into_keys(targets)).map(async |key| match key {
            Ok(key) => Ok(Box::pin(cancel(&store, &key, depth, self.dry_run)).await?.1),
            Err(unknown) => Ok(Change::refusal(unknown)),
        });
        print_all(self.store.json, changes.buffered(CONCURRENT_CHANGES)).await
    }
}

pub(crate) async fn cancel(
    store: &Store,
    key: &Key,
    depth: Depth,
    is_dry_run: bool,
) -> Result<(Cancelled, Change), BoxError> {
    let inbox = Inbox::new(store);
    let before = inbox.events_of(key, depth).await?;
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
