//! Compares the book with the operator's listing and with the store's raw records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use pushonce::inbox::{Inbox, Source};
use pushonce::store::{Backend as _, Filter, Memory, Page, Status};
use serde_json::Value;

use super::book::{Invariant, RETENTION, SLACK};
use super::excuses::Excuse;
use super::operator::{self, Row};
use super::route::{Event, RegionIn};
use super::world::World;

/// A request that the store has, found without pushonce's listing.
pub(super) struct RawRequest {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) event: usize,
    pub(super) key: Option<String>,
    pub(super) is_given_up: bool,
    /// What its key is named after, if it has restarted under one of its own.
    pub(super) own_key: Option<String>,
    pub(super) is_skipped: bool,
    is_expired: bool,
}

/// The stored requests that are neither discarded, redriven nor expired, and the data of all records as text.
pub(super) async fn read_raw(memory: &Memory) -> (Vec<RawRequest>, String) {
    let (mut requests, text) = read_with_expired(memory).await;
    requests.retain(|request| !request.is_expired);
    (requests, text)
}

async fn read_with_expired(memory: &Memory) -> (Vec<RawRequest>, String) {
    let listing = memory.list(&Filter::default(), &Page { after: None, limit: usize::MAX }).await.unwrap();
    let (mut requests, mut text) = (Vec::new(), String::new());
    for found in listing.found {
        let stored = found.stored.unwrap();
        let data = &stored.record.data;
        text += &String::from_utf8_lossy(&data[..data.len().min(200)]);
        // The first chunk of an envelope.
        let start = String::from_utf8_lossy(&data[..data.len().min(400)]);
        if let Some(encoded) = start.split_once(r#""data":""#).and_then(|(_, rest)| rest.get(..40)) {
            text += &String::from_utf8_lossy(&BASE64_STANDARD.decode(encoded).unwrap_or_default());
        }
        let Ok(entry) = serde_json::from_slice::<Value>(data) else { continue };
        if let Some(payload) = entry["data"].as_str() {
            text += &String::from_utf8_lossy(&BASE64_STANDARD.decode(payload).unwrap());
        }
        let headers = entry["request"]["headers"].as_array().into_iter().flatten();
        if let Some(number) = headers.into_iter().find(|header| header[0] == "x-number")
            && entry["state"] == "kept"
        {
            requests.push(RawRequest {
                name: found.key,
                id: entry["id"].as_str().unwrap().to_owned(),
                event: number[1].as_str().unwrap().parse().unwrap(),
                key: entry["key"].as_str().map(str::to_owned),
                is_given_up: entry["source"] != "unfinished",
                own_key: (entry["restart_id"].as_str().or(entry["id"].as_str()))
                    .filter(|_| entry["progress"]["has_own_key"] == true)
                    .map(str::to_owned),
                is_skipped: entry["is_skipped"] == true,
                is_expired: Status::of(&stored) == Status::Expired,
            });
        }
    }
    (requests, text)
}

impl World {
    /// Notes whether a discard has had its effect, which its caller may not have learnt.
    pub(super) async fn note_discard(&self, row: &Row, started: Duration) {
        let found = Inbox::new(self.memory.clone()).show(&row.id).await.unwrap();
        let (requests, _) = read_raw(&self.memory).await;
        let book = &mut *self.book();
        let (now, account) = (book.now(), &mut book.accounts[row.event]);
        if found.as_ref().is_none_or(|found| found.is_tombstone()) {
            (account.settled_at, account.was_discarded) = (Some(now), true);
            // Another's rejection may have made it look like a dead letter, until a concurrent run took the key.
            let is_acked = found.as_ref().is_some_and(|found| found.source != Source::Unfinished);
            // An event that other work has skipped stays a duplicate, which runs once its key is free.
            let is_skipped =
                found.and_then(|found| found.reason).is_some_and(|why| why.contains("has used its key"));
            // After a new key rule an event may have two requests, and each needs its own decision.
            let is_last = requests.iter().all(|request| request.event != row.event);
            if is_acked
                && row.is_dead_letter
                && is_last
                && account.done_at.is_none()
                && !book.excused.note(Excuse::Skipped, is_skipped)
                && !book.excused.note(Excuse::CopyMissesRequest, account.may_miss_request)
            {
                account.discarded_at.get_or_insert(now);
                book.seen.insert("discard".to_owned());
            }
            row.key.iter().for_each(|key| book.signals.note_discard(key, started));
        }
    }

    /// Also notes the requests that an operator may act on next.
    pub(super) async fn audit(&self, lists: bool) {
        let has_timers = self.book().route.timers.is_some();
        let (mut listed, mut versions) = (None, None);
        // A listing that closes a cancelled event can replace an older event, which only the next listing closes.
        while lists && versions.replace(self.book().claimed_versions.clone()) != versions {
            listed =
                Some(operator::list(&Arc::new(self.process(None, 0)).store(), has_timers).await.unwrap());
        }
        let (mut requests, text) = read_with_expired(&self.memory).await;
        let expired: Vec<_> = requests.extract_if(.., |request| request.is_expired).collect();
        if lists {
            let events = requests.iter().map(|request| (request.id.clone(), request.event)).collect();
            self.audit_signals(&events, &text).await;
        }
        self.audit_statuses(&requests, listed.as_ref()).await;
        let held_twins = match &listed {
            Some(listed) => self.find_held_twins(listed).await,
            None => BTreeSet::new(),
        };
        let mut book = self.book();
        let now = book.now();
        for event in 0..book.accounts.len() {
            let is_open = book.is_open(event);
            book.check_timer(event, is_open, &requests);
            let is_stored = requests.iter().any(|request| request.event == event);
            let Event { payload, region, .. } = book.accounts[event].event;
            let twins = || book.accounts.iter().filter(|other| other.event.payload == payload);
            // Behind a dead letter, its redriven copy or its original stands for it.
            // Skipped events with one key and the same data have one request, whatever their query is.
            let is_skipped = book.accounts[event].was_skipped && book.route.region_in == RegionIn::Query;
            let copies = || twins().filter(|other| other.event.region == region || is_skipped);
            let has_stored_twin =
                copies().any(|other| requests.iter().any(|request| request.event == other.event.number));
            // It stays acked behind that dead letter after an operator has discarded that, or that has succeeded.
            let has_settled_twin = copies().filter(|other| other.event.number != event).any(|other| {
                other.was_discarded || other.succeeded_at > book.accounts[event].owed.last().copied()
            });
            let is_shared = twins().count() > 1;
            let current = book.route.key(&book.accounts[event].event);
            let has_lost_steps = (book.accounts[event].resumable.values())
                .any(|(key, _)| book.may_lose_key(event, key) && current.as_ref() != Some(key));
            let is_covered = !is_open && current.as_ref().is_some_and(|key| book.has_succeeded(key));
            let is_stored_anew = is_stored && !book.accounts[event].was_stored;
            let has_lost_steps =
                is_stored_anew && book.excused.note(Excuse::DecisionLosesKey, has_lost_steps);
            let account = &mut book.accounts[event];
            account.discarded_at.take_if(|_| now + SLACK > account.last_stored + RETENTION);
            account.was_given_up =
                requests.iter().any(|request| request.event == event && request.is_given_up);
            let was_stored = std::mem::replace(&mut account.was_stored, is_stored);
            // A success under today's key has closed it, and only its request led to its steps under an earlier key.
            if was_stored && !is_stored && is_covered && !account.was_discarded {
                account.resumable.retain(|_, (key, _)| current.as_ref() == Some(key));
            }
            if is_stored && !was_stored {
                // A copy that has missed a tombstone doesn't renew it.
                if account.discarded_at.is_none() {
                    account.last_stored = now;
                }
                account.resumable.retain(|_, _| !has_lost_steps);
                // The next copy finds the discard that an unchecked one has missed.
                account.was_discarded &= account.may_have_unchecked_copy;
            }
            let has_payload = text.contains(&account.event.marker()) && !is_shared;
            let (is_done, is_unchecked) = (account.done_at.is_some(), account.may_have_unchecked_copy);
            // No listing sees an expired request, so it stays until the store purges it.
            let may_stay_open = account.keys.len() != 1
                || account.may_stay_open
                || expired.iter().any(|request| request.event == event);
            let (is_discarded, may_have_orphans) = (account.discarded_at.is_some(), account.may_have_orphans);
            let is_forwarded = account.forwards > 0;
            let is_missing = is_open
                && !has_stored_twin
                && !book.excused.note(Excuse::SettledTwin, has_settled_twin && !was_stored)
                && !book.close_if_equal_is_done(event);
            if is_missing && was_stored {
                book.violate(Invariant::Untouched, event, "has lost its stored request");
            } else if is_missing {
                book.violate(Invariant::Accounted, event, "is neither done nor stored");
            }
            let id = &book.accounts[event].event.id;
            let shares_id = book.accounts.iter().filter(|other| other.event.id == *id).count() > 1;
            let unchecked = if shares_id { Excuse::UncheckedCopy } else { Excuse::CopyMissesDiscard };
            if is_discarded && is_stored && !book.excused.note(unchecked, is_unchecked) {
                book.violate(Invariant::DecisionStays, event, "is stored again after its discard");
            }
            let must_be_gone =
                (is_done && !may_stay_open) || (is_discarded && !is_unchecked && !is_forwarded);
            let may_stay = may_have_orphans || !must_be_gone;
            if held_twins.contains(&event) {
                book.held_twins.insert(event);
            } else if lists
                && has_payload
                && (is_done || is_discarded)
                && !book.excused.note(Excuse::PayloadStays, may_stay)
            {
                book.violate(Invariant::Erased, event, "is closed, and its payload is still stored");
            }
        }
        let mut rows = Vec::new();
        for RawRequest { id, event, key, .. } in requests {
            let kind = listed.as_ref().and_then(|listed| listed.get(&id));
            if lists && kind.is_none() {
                book.violate(Invariant::Listed, event, "is stored, but not listed");
            }
            if kind.is_some_and(|kind| kind == "waiting") {
                book.check_waiting(event);
            }
            book.seen.extend(kind.map(|kind| format!("listed {kind}")));
            rows.push(Row {
                id,
                event,
                key,
                is_dead_letter: kind.is_some_and(|kind| kind == "dead-lettered" || kind == "incomplete"),
            });
        }
        book.rows = rows;
    }
}
