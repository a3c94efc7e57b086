//! The rules that are checked at each answer and at regular intervals.

use pushonce::key::Key;
use pushonce::store::record::State;
use pushonce_core::key::spaces::Space;
use serde_json::Value;
use tokio::time::Instant;

use super::{End, Health, Ledger, QUIET, Records, Rule, UNDOING, finished};
use crate::simulation::schedule::{Route, Schedule};
use crate::simulation::totals::Seen;

impl Ledger {
    /// Checks the answer to a delivery.
    pub(crate) fn answered(&mut self, route: Route, key: &Key, delivery: u64, status: u16, outcome: &str) {
        let run = self.runs.iter().find(|run| run.delivery == delivery);
        let (fence, end) = run.map_or((0, None), |run| (run.fence, run.end.map(|(end, _)| end)));
        let log = self.keys.get(key);
        let recorded = log.is_some_and(|log| !log.recorded.is_empty());
        let mine = log.is_some_and(|log| log.recorded.contains(&fence));
        let marked = route.marks() && self.won.keys().any(|(won, _)| won == key);
        let succeeded = end == Some(End::Succeeded);
        let said = format!("{key}: delivery {delivery} was answered {status} {outcome}, its run: {end:?}");
        let (seen, justified) = match outcome {
            "ran" => (Seen::Ran, succeeded),
            "uncertain" => (Seen::Uncertain, succeeded),
            "duplicate" => (Seen::Duplicates, recorded || marked),
            "lost" => (Seen::Lost, status >= 300 || marked),
            "in-progress" => (Seen::InProgress, status >= 300),
            "failed" => (Seen::Failed, status >= 300),
            "unavailable" => (Seen::Unavailable, status >= 300),
            _ => (Seen::Failed, false),
        };
        self.totals.add(seen);
        if !justified {
            self.violated(Rule::AckedWasDone, &said);
        }
        if succeeded && status >= 300 {
            self.violated(Rule::SuccessIsAcked, &said);
        }
        // A mutex records nothing, and `at_most_once` has recorded its mark before the work.
        if outcome == "ran" && !mine && !route.marks() && route != Route::MutexVerb {
            self.violated(Rule::RanIsRecorded, said);
        }
    }

    /// Checks the outcome `conflict`. After its ttl, a retry whose key another message has taken could repeat its steps. So it
    /// is nacked, and stays stored for an operator.
    pub(crate) fn held_back(&mut self, schedule: &Schedule, records: &Records, delivery: u64, status: u16) {
        let own = &self.delivered[delivery as usize];
        let is_old = self.delivered[..delivery as usize]
            .iter()
            .any(|earlier| earlier.message == own.message && earlier.wall + schedule.ttl <= own.wall);
        let has_rival =
            self.delivered.iter().any(|other| other.key == own.key && other.message != own.message);
        let has_run = self.runs.iter().any(|run| run.delivery == delivery);
        let is_stored = records.iter().any(|(key, entry)| {
            let request: Value = serde_json::from_slice(&entry.record.data).unwrap_or_default();
            *key.consumer() == Space::Requests.consumer()
                && request["state"] == "kept"
                && request["source_message_id"] == format!("m{}", own.message)
        });
        self.totals.add(Seen::HeldBack);
        if !(status == 409 && is_old && has_rival && is_stored && !has_run) {
            let text = format!("{}: delivery {delivery} was answered {status} conflict", own.key);
            self.violated(Rule::HoldHasCause, text);
        }
    }

    /// Checks that every claim in the store has a running holder or was ended in time.
    pub(crate) fn looked(
        &mut self,
        schedule: &Schedule,
        records: &Records,
        now: Instant,
        health: impl Fn(usize) -> Health,
    ) {
        for (key, entry) in records {
            if entry.record.state == State::Released || finished(&entry.record) {
                continue;
            }
            let Some(won) = self.won.get(&(key.clone(), entry.record.fence)) else { continue };
            let health = health(won.instance);
            if !health.alive {
                continue;
            }
            let Some(run) = won.run else {
                // An undo is given up after one lease; a claim that lands later lapses.
                let waits = if schedule.route == Route::Serialize { QUIET } else { UNDOING };
                let due = health.quiet_since.max(won.landed) + waits;
                if now >= due && due <= won.sent + schedule.lease_of(won.instance) && entry.live(now) {
                    let text = format!("{key}: no work runs under the claim {:?}", entry.record);
                    self.violated(Rule::AbandonedIsUndone, text);
                }
                continue;
            };
            if now < health.quiet_since + QUIET {
                continue;
            }
            let Some((end, at)) = self.runs[run].end else { continue };
            // The claim of a cancelled run lapses; a mark stays in any case.
            let stored = match end {
                End::Succeeded => true,
                End::Failed | End::Panicked => !schedule.route.marks(),
                End::Cancelled | End::Crashed => false,
            };
            if stored && now >= at + QUIET {
                let text =
                    format!("{key}: its run {end:?} {:?} ago; the store has {:?}", now - at, entry.record);
                self.violated(Rule::EndIsStored, text);
            }
        }
    }
}
