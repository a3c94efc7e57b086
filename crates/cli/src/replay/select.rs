//! Chooses the requests of a replay.

use std::collections::{BTreeSet, HashMap, HashSet};

use pushonce::__private::letters::Marker;
use pushonce::Store;
use pushonce::inbox::{Depth, EventRow, Inbox, StoredRequest};
use pushonce::key::Key;

use super::Replay;
use crate::event_row::is_replayed_in_bulk;
use crate::filter::Filter;
use crate::queue::Queued;
use crate::survey::{Reach, Survey, for_each};
use crate::{BoxError, target};

/// A key that names this many of its events may have more.
const MAX_NAMED: usize = 8;

/// A stored request, or a key that has none.
#[derive(Default)]
pub(super) struct Target {
    pub(super) id: String,
    pub(super) key: Option<Key>,
    /// Whether it is done if it has no request now.
    pub(super) is_done_unless_stored: bool,
    /// Why it must not run.
    pub(super) refusal: Option<String>,
    /// Whether the operator has named this very event.
    pub(super) is_chosen: bool,
    /// The stored path, if the selection has read it.
    path: Option<String>,
    /// Its place in the order of the replays, if the selection has read its request.
    queued: Option<Box<Queued>>,
}

pub(super) fn check_one_path(targets: &[Target]) -> Result<(), &'static str> {
    let paths: BTreeSet<_> = targets.iter().filter_map(|target| target.path.as_deref()).collect();
    // A received message has no path, so only its subscription says that it shares a route with the others.
    let has_letters = targets.iter().any(|target| target.source().is_some());
    let subscriptions: BTreeSet<_> = targets
        .iter()
        .filter(|_| has_letters)
        .filter_map(|target| Some(&target.queued.as_ref()?.subscription))
        .collect();
    match paths.len().max(subscriptions.len()) {
        0 | 1 => Ok(()),
        _ => Err(
            "these requests came on different paths, and --path would merge them: add --consumer or another filter, or name their ids",
        ),
    }
}

pub(super) fn ids_that_share_a_key(targets: &[Target]) -> HashSet<String> {
    let mut by_key = HashMap::<_, Vec<_>>::new();
    for Target { id, key, .. } in targets.iter().filter(|target| target.key.is_some()) {
        by_key.entry(key).or_default().push(id.clone());
    }
    by_key.into_values().filter(|ids| ids.len() > 1).flatten().collect()
}

/// Replaces the events of each key by the one that arrived last, whose success closes the others.
pub(super) async fn prefer_newest(inbox: &Inbox, targets: Vec<Target>) -> Result<Vec<Target>, BoxError> {
    // An event from before the key's current work is not closed by that success, so it keeps its own replay.
    let is_current = |event: &EventRow| event.is_open && (!event.needs_from_start || event.can_correct);
    let choose = async |target: Target| {
        let may_yield = !target.is_chosen && inbox.event(&target.id).await?.as_ref().is_some_and(is_current);
        let Some(key) = target.key.clone().filter(|_| may_yield) else { return Ok((None, target)) };
        let mut events = inbox.events_of(&key, Depth::Named).await?.events;
        if events.len() >= MAX_NAMED {
            events = inbox.events_of(&key, Depth::All).await?.events;
        }
        // The retry of a corrected event arrives after its correction, but is older.
        let is_standing = |event: &EventRow| !event.is_corrected;
        let newest = events.into_iter().filter(is_current).max_by_key(is_standing).and_then(|event| event.id);
        Ok((Some(key), Target { id: newest.unwrap_or_else(|| target.id.clone()), is_chosen: true, ..target }))
    };
    let (mut chosen, mut decided) = (for_each(targets, choose).await?, HashSet::new());
    chosen.retain_mut(|(key, _)| key.take().is_none_or(|key| decided.insert(key)));
    Ok(chosen.into_iter().map(|(_, target)| target).collect())
}

impl Target {
    fn of(request: &StoredRequest) -> Self {
        Self {
            id: request.id.clone(),
            key: request.named_key(),
            is_done_unless_stored: true,
            refusal: None,
            is_chosen: false,
            path: request.route().map(|(_, path)| path.to_owned()),
            queued: Some(Queued::of(request).into()),
        }
    }

    /// The subscription that has given up on it, if it is a dead letter of a topic.
    pub(super) fn source(&self) -> Option<&str> {
        self.queued.as_ref().filter(|_| self.path.is_none())?.subscription.as_deref()
    }

    pub(super) fn queued(&self) -> Queued {
        self.queued.as_deref().cloned().unwrap_or_else(|| Queued::unknown(self.id.clone()))
    }
}

impl Replay {
    /// Also returns each matching failure that `--all` leaves out.
    pub(super) async fn select(
        &self,
        store: &Store,
        inbox: &Inbox,
    ) -> Result<(Vec<Target>, Vec<EventRow>), BoxError> {
        if !self.all {
            return Ok((self.select_named(store, inbox).await?, Vec::new()));
        }
        let (mut requests, mut skipped) = (Vec::new(), Vec::new());
        let listing = self.filter.failures(inbox).await?;
        if !self.dry_run {
            inbox.tidy(&listing).await;
        }
        for failure in listing.found {
            // Another event under a used key runs only if the operator has singled it out.
            let is_wanted = (self.prefer_newest && failure.can_correct)
                || (self.from_start && !self.filter.details.is_empty());
            match failure
                .request
                .as_ref()
                .filter(|_| is_replayed_in_bulk(&failure) && (is_wanted || !failure.is_other_event))
            {
                Some(request) => requests.push(Target::of(request)),
                None => skipped.push(failure),
            }
        }
        Ok((requests, skipped))
    }

    async fn select_named(&self, store: &Store, inbox: &Inbox) -> Result<Vec<Target>, BoxError> {
        if self.filter != Filter::default() {
            return Err("filters need --all instead of keys".into());
        }
        let named =
            target::Target::resolve_all(&Survey::new(&self.store, store), &self.targets, Reach::WholeInbox)
                .await?;
        let is_key = |named: &&target::Target| matches!(named, target::Target::Key(_));
        let keys: Vec<_> = named.iter().filter(is_key).filter_map(target::Target::key).cloned().collect();
        let requests = match self.from_start && !keys.is_empty() {
            // A key doesn't name the events of its earlier work.
            true => inbox.requests_of(&keys).await?,
            false => inbox.current_requests_of(&keys).await?,
        };
        let mut targets = Vec::new();
        for named in named {
            match named {
                // The console has listed it, so an earlier batch has completed its key.
                target::Target::Unknown(id, why) if self.bulk && why == target::NO_REQUEST => {
                    targets.push(Target { id, is_done_unless_stored: true, ..Target::default() });
                }
                target::Target::Unknown(id, why) => {
                    targets.push(Target { id, refusal: Some(why), ..Target::default() });
                }
                target::Target::Event(event) => {
                    // Without a request, it is the event that has completed its key.
                    let request = event.request.as_deref().map(Target::of);
                    let (is_done, id) = (event.id.is_none(), event.id.or(event.event_id).unwrap_or_default());
                    targets.push(Target {
                        id,
                        key: event.key,
                        is_done_unless_stored: is_done,
                        is_chosen: !self.bulk || is_done,
                        ..request.filter(|request| request.path.is_none()).unwrap_or_default()
                    });
                }
                target::Target::Key(key) => {
                    let mut own: Vec<_> = requests.get(&key).into_iter().flatten().map(Target::of).collect();
                    if own.is_empty() {
                        own.push(Target { id: Marker::of_key(&key).id, key: Some(key), ..Target::default() });
                    }
                    targets.extend(own);
                }
            }
        }
        Ok(targets)
    }

    /// The events whose timers still call the old path, which is that of the failures if there are any.
    pub(super) async fn select_waiting(
        &self,
        inbox: &Inbox,
        path: &str,
        failures: &[Target],
    ) -> Result<Vec<Target>, BoxError> {
        let convert = |EventRow { id, key, path, .. }| {
            Some(Target { id: id?, key, is_done_unless_stored: true, path, ..Target::default() })
        };
        let waiting = inbox.next_waiting(self.filter.consumer.as_deref(), usize::MAX).await?;
        let mut waiting: Vec<_> = waiting.into_iter().filter_map(convert).collect();
        let old = failures.iter().find_map(|failure| failure.path.as_deref()).filter(|old| *old != path);
        let listed: HashSet<_> = failures.iter().map(|failure| &failure.id).collect();
        waiting.retain(|target| {
            target.path.as_deref().is_some_and(|own| own != path && old.is_none_or(|old| old == own))
                && !listed.contains(&target.id)
        });
        check_one_path(&waiting)?;
        Ok(waiting)
    }
}
