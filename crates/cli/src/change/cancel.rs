//! `pushonce cancel`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write as _};

use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pushonce::Store;
use pushonce::inbox::{Depth, EventRow, EventStatus, Inbox, KeyEvents};
use pushonce::key::Key;

use super::task::OpenTask;
use super::{Change, HELP, Outcome, Selection, count, overlap, print_all};
use crate::actions::{Action, Case, quote};
use crate::key_text::{display, first_recorded, full_readings};
use crate::store::StoreArgs;
use crate::survey::{CONCURRENT_KEYS, Reach, Survey, for_each};
use crate::target::{Target, reject_lookalike};
use crate::{BoxError, Output};

const NO_EVENT: &str =
    "it has had no event, and is not cancelled. Check its spelling, or use --force to skip its future events";

/// Ends a key's unfinished work, and skips its later deliveries
///
/// The key's steps and stored requests are deleted, and its events are skipped as duplicates until its TTL ends. A key
/// without a record is cancelled only in a terminal or with --force, and for at least 7 days. A run in flight can't record another step.
#[derive(Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Cancel {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    selection: Selection,
    /// Takes each target as CONSUMER:KEY, even if it has had no event, or the store doesn't know that consumer
    #[arg(long)]
    force: bool,
    /// Only prints what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Cancel {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let survey = Survey::new(&self.store, &store);
        let targets = match self.force && !self.selection.all {
            true => self.resolve_forced(&store).await?,
            false => match self.selection.resolve(&self.store, &survey, Reach::FirstPage).await? {
                Ok(targets) => targets,
                Err(nothing) => return Ok(nothing),
            },
        };
        let (mut refusals, mut keys) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        let searches = stream::iter(&targets).map(async |target| match target {
            Target::Key(key) if !self.force => Box::pin(survey.events_of(key)).await.map(Some),
            _ => Ok(None),
        });
        let searches: Vec<_> = searches.buffered(CONCURRENT_KEYS).try_collect().await?;
        for (target, found) in targets.into_iter().zip(searches) {
            let event = if let Target::Event(event) = &target { Some((**event).clone()) } else { None };
            match (event.as_ref().and_then(refuse_event), target.into_key()) {
                (Some(refusal), _) => refusals.push(Ok(refusal)),
                (_, Err((name, why))) if !full_readings(&name).is_empty() => {
                    refusals.push(Ok(Change::refusal((
                        name,
                        format!(
                            "{why}{} If it has had no event yet, use --force",
                            if why.ends_with('?') { "" } else { "." }
                        ),
                    ))));
                }
                (_, Err(unknown)) => refusals.push(Ok(Change::refusal(unknown))),
                (_, Ok(key))
                    if let Some(found) = &found
                        && !self.confirm(&key, found)? =>
                {
                    refusals.push(Ok(Change::of_key(&key, &Default::default()).refused(NO_EVENT)));
                }
                (_, Ok(key)) => keys.entry(key).or_default().extend(event),
            }
        }
        let changes = keys.into_iter().map(async |(key, selected)| {
            let before = match selected.is_empty() && !self.force {
                true => Box::pin(survey.events_of(&key)).await?,
                false => Box::pin(Inbox::new(&store).events_of(&key, Depth::Named)).await?,
            };
            Box::pin(cancel(&store, &key, (before, selected), self.dry_run)).await
        });
        print_all(self.store.json, stream::iter(refusals).chain(overlap(changes))).await
    }

    /// A key without an event needs --force or a yes in a terminal, because a typo would swallow a future event.
    fn confirm(&self, key: &Key, found: &KeyEvents) -> Result<bool, BoxError> {
        if found.row().is_some() {
            return Ok(true);
        }
        if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return Ok(false);
        }
        if self.dry_run {
            return Ok(true);
        }
        let name = display(key);
        let missing = if found.is_cut { "run" } else { "event" };
        write!(
            io::stderr(),
            "{name} has had no {missing}. Cancel it, and skip any that comes within its TTL? [y/N] "
        )?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
    }

    /// Takes each `CONSUMER:KEY` as it is.
    async fn resolve_forced(&self, store: &Store) -> Result<Vec<Target>, BoxError> {
        if !self.selection.filter.is_empty() {
            return Err(super::FILTERS_NEED_ALL.into());
        }
        for_each(&self.selection.targets, async |text| {
            let key = first_recorded(store, full_readings(text))
                .await?
                .ok_or("with --force, write each key as CONSUMER:KEY")?;
            reject_lookalike(store, &key, text).await?;
            Ok(Target::Key(key))
        })
        .await
    }
}

/// Refuses an event for itself, whatever its key has.
fn refuse_event(event: &EventRow) -> Option<Change> {
    Some(Change::of_event(event).refused(&Case::of_event(event).plan(&Action::Cancel).err()?))
}

/// `selected` are events of the key, which its record may not name.
async fn cancel(
    store: &Store,
    key: &Key,
    (mut before, selected): (KeyEvents, Vec<EventRow>),
    is_dry_run: bool,
) -> Result<Change, BoxError> {
    let (inbox, is_named) = (Inbox::new(store), selected.is_empty());
    for event in selected.into_iter().filter(|event| event.id.is_some()) {
        if before.events.iter().all(|named| named.id != event.id) {
            before.events.push(event);
        }
    }
    let mut case = Case::of_key(store, key, &before).await;
    let mut tasks = Vec::new();
    for event in before.events.iter().filter(|_| !is_dry_run) {
        tasks.extend(OpenTask::of(store, event).await?.zip(event.id.as_ref()));
    }
    if !is_dry_run {
        case.found = Some(inbox.cancel(key).await?);
    }
    let (mut deleted_requests, mut left) = (0, 0);
    for event in before.events.iter().filter(|event| event.is_open && event.status <= EventStatus::Stale) {
        let is_closed = match (&event.id, is_dry_run) {
            (Some(id), false) => inbox.close_if_cancelled(id).await?,
            _ => !event.needs_from_start,
        };
        if let Some(index) = tasks.iter().position(|(_, id)| is_closed && Some(*id) == event.id.as_ref()) {
            tasks.swap_remove(index).0.end(store).await?;
        }
        *(if is_closed { &mut deleted_requests } else { &mut left }) += 1;
    }
    let unfinished_runs = if is_named { name_unfinished_runs(&inbox, key).await? } else { String::new() };
    let others = (left > 0)
        .then(|| format!(" It still has {} of earlier work: use `pushonce discard`.", count(left, "event")));
    let others = others.unwrap_or_default() + &unfinished_runs;
    let is_partial = left > 0 || !unfinished_runs.is_empty();
    let change = Change { is_partial, ..Change::of_key(key, &before) };
    let was_cancelled = before.own.as_ref().is_some_and(|own| own.status == EventStatus::Cancelled);
    Ok(match case.plan(&Action::Cancel) {
        Err(_) if was_cancelled => {
            change.with(Outcome::Unchanged, format!("it was cancelled already.{others}"))
        }
        Err(why) => change.with(Outcome::Refused, format!("{why}.{others}")),
        Ok(effect) => Change { deleted_steps: case.step_names(), deleted_requests, ..change }.changed(
            is_dry_run,
            "cancelled",
            &(effect.consequence + &others),
        ),
    })
}

/// Another route's run of the same message may be healthy, so the operator decides about it.
async fn name_unfinished_runs(inbox: &Inbox, key: &Key) -> Result<String, BoxError> {
    let mut sentences = Vec::new();
    for run in inbox.other_runs(key).await? {
        let found = inbox.events_of(&run, Depth::Named).await?;
        if found.row().is_some_and(|event| event.status < EventStatus::Stale) {
            let name = quote(&display(&run));
            sentences.push(format!(" Another route still runs this message: `pushonce cancel {name}`."));
        }
    }
    Ok(sentences.concat())
}
