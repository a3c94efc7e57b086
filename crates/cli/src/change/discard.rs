//! `pushonce discard`.

use std::collections::HashMap;

use clap::Args;
use pushonce::Store;
use pushonce::inbox::{Depth, DiscardError, Discarded, EventRow, Inbox};

use super::task::OpenTask;
use super::{Change, HELP, Outcome, Selection, overlap, print_all};
use crate::actions::{Action, Case};
use crate::store::StoreArgs;
use crate::survey::{Reach, Survey, for_each};
use crate::target::{NO_REQUEST, Target};
use crate::{BoxError, Output};

/// Deletes stored requests, without stopping their sender's retries
///
/// For a key, it discards each of its stored events. A late copy of a dead letter is then skipped. The sender of an event
/// that is only failing may still retry it, which `cancel` rules out. The key keeps its steps and attempts, which `erase`
/// removes.
#[derive(Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Discard {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    selection: Selection,
    /// Only prints what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

const REDRIVEN: &str = "it was redriven, and stays as it is.";

impl Discard {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let survey = Survey::new(&self.store, &store);
        let events = match self.selection.resolve(&self.store, &survey, Reach::WholeInbox).await? {
            Ok(targets) => into_events(&store, targets).await?,
            Err(nothing) => return Ok(nothing),
        };
        let changes = events.into_iter().flatten().map(async |event| match event {
            Ok(event) => Box::pin(discard(&store, &event, self.dry_run)).await,
            Err(refusal) => Ok(refusal),
        });
        print_all(self.store.json, overlap(changes)).await
    }
}

/// Returns the events of each target. A key stands for its open events, or else for whatever gives it its status.
pub(crate) async fn into_events(
    store: &Store,
    targets: Vec<Target>,
) -> Result<Vec<Vec<Result<EventRow, Change>>>, BoxError> {
    let inbox = Inbox::new(store);
    let keys: Vec<_> = targets
        .iter()
        .filter(|target| matches!(target, Target::Key(_)))
        .filter_map(Target::key)
        .cloned()
        .collect();
    let requests = if keys.is_empty() { HashMap::new() } else { inbox.requests_of(&keys).await? };
    let events_of = async |target| {
        let key = match target {
            Target::Key(key) => key,
            Target::Event(event) => return Ok(vec![Ok(*event)]),
            Target::Unknown(text, why) => return Ok(vec![Err(Change::refusal((text, why)))]),
        };
        let mut events = Vec::new();
        for request in requests.get(&key).into_iter().flatten() {
            events.extend(inbox.event(&request.id).await?.map(Ok));
        }
        if events.is_empty() {
            let found = inbox.events_of(&key, Depth::Named).await?;
            let unknown =
                || Change::of_key(&key, &found).with(Outcome::Refused, "the store has nothing about it.");
            events.push(found.row().cloned().ok_or_else(unknown));
        }
        Ok(events)
    };
    for_each(targets, events_of).await
}

async fn discard(store: &Store, event: &EventRow, is_dry_run: bool) -> Result<Change, BoxError> {
    let (inbox, change) = (Inbox::new(store), Change::of_event(event));
    let planned = Case::of_event(event).plan(&Action::Discard);
    let Some(id) = &event.id else { return Ok(change.refused(&planned.err().unwrap_or_default())) };
    if !event.is_open && inbox.show(id).await?.is_some_and(|request| request.redriven.is_some()) {
        return Ok(change.with(Outcome::Refused, REDRIVEN));
    }
    // A discard that a crash has interrupted is finished by the next one.
    if !is_dry_run {
        let task = OpenTask::of(store, event).await?;
        match inbox.discard(id).await {
            Err(busy @ DiscardError::InProgress { .. }) => {
                return Ok(change.with(Outcome::Refused, format!("{busy}.")));
            }
            Err(error) => return Err(error.into()),
            Ok(Discarded::Discarded(_)) => {
                if let Some(task) = task {
                    task.end(store).await?;
                }
            }
            Ok(Discarded::Redriven(_)) => {
                return Ok(change.with(Outcome::Refused, REDRIVEN));
            }
            Ok(Discarded::Unknown) => return Ok(change.with(Outcome::Refused, format!("{NO_REQUEST}."))),
        }
    }
    Ok(match planned {
        Ok(effect) => {
            Change { deleted_requests: 1, ..change }.changed(is_dry_run, "discarded", &effect.consequence)
        }
        Err(_) => {
            change.with(Outcome::Unchanged, format!("it is {} already: {}.", event.status, event.detail))
        }
    })
}
