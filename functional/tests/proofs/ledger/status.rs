//! Compares the status that an operator is told of each event and key with the book.

use std::collections::BTreeMap;

use pushonce::Store;
use pushonce::inbox::EventStatus::{self, *};
use pushonce::inbox::{Depth, Inbox};
use pushonce::key::IntoKey as _;
use pushonce::store::{Backend as _, Filter, Page};

use super::audit::RawRequest;
use super::book::{Book, Invariant, SLACK};
use super::excuses::Excuse;
use super::world::World;

impl World {
    /// Every lease has expired by now. `listed` has what the operator's listing has called each request.
    pub(super) async fn audit_statuses(
        &self,
        open: &[RawRequest],
        listed: Option<&BTreeMap<String, String>>,
    ) {
        let inbox = Inbox::new(Store::from(self.memory.clone()).with_clock(self.clock.clone()));
        self.book()
            .requests
            .extend(open.iter().map(|request| (request.id.clone(), (request.event, request.key.clone()))));
        let restarted = open.iter().filter_map(|request| Some((request.own_key.clone()?, request.event)));
        self.book().restart_ids.extend(restarted);
        let requests = self.book().requests.clone();
        for (id, (event, key)) in requests {
            let (status, mut book) = (inbox.status(&id).await.unwrap(), self.book());
            let request = open.iter().find(|request| request.id == id);
            let is_only = open.iter().filter(|request| request.event == event).count() == 1;
            let is_true = match (status, request) {
                (Some(status), Some(request)) => {
                    listed.and_then(|listed| listed.get(&id)).is_none_or(|name| name == status.name())
                        && book.allows_open(event, request, status, is_only)
                }
                (Some(status), None) => {
                    let is_done = status == Discarded && book.has_left_tombstone(event, key.as_ref());
                    book.allows_closed(event, key.as_ref(), status)
                        || book.excused.note(Excuse::DoneShownAsDiscarded, is_done)
                }
                (None, request) => request.is_none(),
            };
            book.note_status(event, &format!("its request {id}"), status, is_true);
        }
        let keys: BTreeMap<_, _> = (self.book().accounts.iter())
            .flat_map(|account| account.keys.iter().map(|key| (key.clone(), account.event.number)))
            .collect();
        for (key, event) in keys {
            let found = inbox.events_of(&("shop", &*key).into_key().unwrap(), Depth::All).await.unwrap();
            let status = found.row().map(|event| event.status);
            // That may have closed a cancelled event, and raised its entity's version.
            let all =
                self.memory.list(&Filter::default(), &Page { after: None, limit: usize::MAX }).await.unwrap();
            let mut book = self.book();
            all.found
                .iter()
                .for_each(|found| book.note_version(&found.key, &found.stored.as_ref().unwrap().record));
            let is_true = book.allows_key(&key, status, open);
            book.note_status(event, &format!("its key {key}"), status, is_true);
        }
    }
}

impl Book {
    fn note_status(&mut self, event: usize, what: &str, status: Option<EventStatus>, is_true: bool) {
        self.seen.extend(status.map(|status| format!("status {status}")));
        if !is_true {
            self.violate(Invariant::TrueStatus, event, &format!("has the status {status:?} for {what}"));
        }
    }

    fn allows_open(
        &mut self,
        event: usize,
        request: &RawRequest,
        status: EventStatus,
        is_only: bool,
    ) -> bool {
        match status {
            Done | Cancelled => {
                let is_owed = is_only && self.is_open(event) && !self.close_if_equal_is_done(event);
                !is_owed && self.allows_closed(event, request.key.as_ref(), status)
            }
            Stale => self.is_outdated(event),
            Waiting => self.route.timers.is_some() && !request.is_given_up,
            Failing | Stuck => !request.is_given_up,
            Lost => self.route.at_most_once,
            DeadLettered => request.is_given_up || request.key.iter().any(|key| self.rejected.contains(key)),
            _ => false,
        }
    }

    fn allows_closed(&self, event: usize, key: Option<&String>, status: EventStatus) -> bool {
        let account = &self.accounts[event];
        // Another tenant's event with the same id may have taken over the request's id.
        let namesakes = self.accounts.iter().filter(|other| other.event.id == account.event.id);
        let mut keys = namesakes.clone().flat_map(|account| &account.keys).chain(key);
        match status {
            Done => account.settled_at.is_some() || keys.any(|key| self.has_succeeded(key)),
            Cancelled => keys.any(|key| self.cancelled.contains(key)),
            Stale => {
                // Under `supersede`, a copy with a request of its own replaces the first request, like any equal version.
                let has_two_requests = self.requests.values().filter(|(own, _)| *own == event).count() > 1;
                namesakes.clone().any(|other| self.is_outdated(other.event.number))
                    || (self.route.supersedes() && has_two_requests)
            }
            Discarded => account.settled_at.is_some(),
            _ => false,
        }
    }

    /// A copy of a done event leaves a tombstone if an earlier rule's key is still rejected.
    fn has_left_tombstone(&self, event: usize, key: Option<&String>) -> bool {
        let is_rejected = key.is_some_and(|key| self.rejected.contains(key));
        self.accounts[event].keys.len() > 1 && is_rejected && self.allows_closed(event, key, Done)
    }

    fn allows_key(&mut self, key: &str, status: Option<EventStatus>, open: &[RawRequest]) -> bool {
        let own: Vec<_> = open.iter().filter(|request| request.key.as_deref() == Some(key)).collect();
        let is_only = |event| open.iter().filter(|request| request.event == event).count() == 1;
        let is_owed = own.iter().any(|request| is_only(request.event) && self.is_open(request.event));
        let mut accounts = self.accounts.iter().filter(|account| account.keys.contains(key));
        let is_deduplicated = accounts.clone().any(|account| {
            account.keys.len() == 1
                && account.deduplicated.is_some_and(|(at, _)| self.now() + SLACK < at + self.route.ttl)
        });
        match status {
            Some(Done | Cancelled | Discarded) | None if is_owed => false,
            // After a new rule, its event may be done under another key.
            Some(Done) => accounts.any(|account| account.keys.iter().any(|key| self.has_succeeded(key))),
            Some(Cancelled) => {
                accounts.any(|account| self.allows_closed(account.event.number, None, Cancelled))
            }
            Some(Incomplete) => false,
            _ if is_deduplicated && own.is_empty() => false,
            Some(Stale) => {
                let moved = self.requests.values().filter(|(_, last)| last.as_deref() == Some(key));
                // A wake can move an event to today's key and close it, before an audit has seen it there.
                let today =
                    self.accounts.iter().filter(|other| self.route.key(&other.event).as_deref() == Some(key));
                let events = accounts.chain(today).map(|account| account.event.number);
                // A replay can give an event a key of its own, and then refuse it as stale.
                let restarted = self.restart_ids.iter().filter(|(id, _)| key.ends_with(id));
                let events = events.chain(restarted.map(|(_, event)| *event));
                events.chain(moved.map(|(event, _)| *event)).any(|event| self.is_outdated(event))
            }
            Some(Waiting) => self.route.timers.is_some(),
            Some(Lost) => self.route.at_most_once,
            Some(Running) => false,
            _ => true,
        }
    }
}
