//! The histories in which the handler waits for a signal instead of sleeping, and senders signal at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pushonce::Lease;
use pushonce::error::StepError;
use pushonce::inbox::{Inbox, Signalled, WaitReason};
use pushonce::key::IntoKey as _;

use super::book::{Book, Invariant, Run, SLACK, is_restart_key};
use super::excuses::Excuse;
use super::process::Process;
use super::route::Bug;
use super::world::World;

const SIGNAL: &str = "paid";

/// After a timeout of an hour, it waits once more.
pub(super) async fn wait_for_signal(lease: &Lease, timeout: Duration) -> Result<Option<usize>, StepError> {
    match lease.wait_for(SIGNAL, timeout).await? {
        None if timeout.as_secs() == 3600 => lease.wait_for(SIGNAL, timeout).await,
        value => Ok(value),
    }
}

pub(super) async fn wait_twice(lease: &Lease, timeout: Duration) -> Result<Option<usize>, StepError> {
    match lease.interim_wait(SIGNAL, timeout).await? {
        None => lease.wait_for(SIGNAL, timeout).await,
        value => Ok(value),
    }
}

/// One try of a sender. Its value is its number.
#[derive(Debug)]
pub(super) struct Signal {
    key: String,
    began: Duration,
    /// What it was told, and when.
    told: Option<(Signalled, Duration)>,
    /// When a run that had got it has succeeded.
    used_at: Option<Duration>,
    /// If the success fails to remove its value, a listing does that, unless the key was reset or the request discarded.
    may_stay: bool,
}

/// What the book knows about signals.
#[derive(Debug, Default)]
pub(super) struct Signals {
    sent: Vec<Signal>,
    /// By key: when its first step has last run, which begins new work, or an operator has last reset it.
    began: BTreeMap<String, Duration>,
    /// By key: the branch that its current work has taken.
    branches: BTreeMap<String, Option<usize>>,
    /// The keys that have ever had a record.
    pub(super) written: BTreeSet<String>,
}

impl Signals {
    pub(super) fn begin_work(&mut self, key: &str, now: Duration) {
        self.began.insert(key.to_owned(), now);
        self.branches.remove(key);
    }

    pub(super) fn note_reset(&mut self, key: &str) {
        let used = self.sent.iter_mut().filter(|signal| signal.key == key && signal.used_at.is_some());
        used.for_each(|signal| signal.may_stay = true);
    }

    /// A discard removes the values of a success that it has seen, but not of one that comes while it runs.
    pub(super) fn note_discard(&mut self, key: &str, started: Duration) {
        let used = self.sent.iter_mut().filter(|signal| signal.key == key && signal.used_at >= Some(started));
        used.for_each(|signal| signal.may_stay = true);
    }

    pub(super) fn note_success(&mut self, key: &str, now: Duration, is_discarded: bool) {
        if let Some(Some(value)) = self.branches.get(key) {
            (self.sent[*value].used_at, self.sent[*value].may_stay) = (Some(now), is_discarded);
        }
    }

    /// Whether a sender was told, during the key's current work, that its signal counts and its handler is woken.
    fn has_confirmed(&self, key: &str) -> bool {
        self.sent.iter().any(|signal| {
            signal.key == key
                && self.began.get(key).is_some_and(|began| *began + Duration::from_secs(2) < signal.began)
                && matches!(signal.told, Some((Signalled::Sent | Signalled::AlreadySent, _)))
        })
    }
}

impl Book {
    /// Called when a run has passed the wait.
    pub(super) fn check_branch(&mut self, process: &Process, run: &Run, value: Option<usize>) {
        let Some(key) = &run.key else { return };
        self.log(format!("    event {} gets the signal {value:?}", run.event));
        self.seen.insert(format!("branch {}", if value.is_some() { "signal" } else { "timeout" }));
        let (signals, account) = (&mut self.signals, &self.accounts[run.event]);
        // An event that `--from-start` has moved to a key of its own gets the signals to its usual key.
        let is_own = |to: &String| {
            to == key || (is_restart_key(key) && account.derived_keys.contains(&Some(to.clone())))
        };
        let earlier = signals.branches.insert(key.clone(), value);
        let fault = match value.map(|value| &signals.sent[value]) {
            _ if earlier.is_some_and(|earlier| earlier != value) => {
                "takes another branch than an earlier run"
            }
            Some(signal) if !is_own(&signal.key) => "gets the signal of another key",
            Some(Signal { told: Some((Signalled::Late, _)), .. }) => "gets a signal that was late",
            Some(Signal { told: Some((Signalled::NotFound, _)), .. }) => "gets a signal that was refused",
            Some(Signal { used_at: Some(at), .. }) if *at < process.started => {
                "gets the signal of earlier work"
            }
            None if signals.has_confirmed(key) => "times out after a signal",
            _ => return,
        };
        self.violate(Invariant::OneBranch, run.event, fault);
    }

    /// `signal_existing` refuses a key that has never had a record, and no key whose event began within the ttl.
    fn check_existing(&mut self, process: &Process, key: &str, told: Signalled) {
        let first = self.calls.iter().find(|call| call.key.as_deref() == Some(key));
        let is_known = first
            .is_some_and(|call| call.at < process.started && self.now() + SLACK < call.at + self.route.ttl);
        let event = first.map_or(0, |call| call.event);
        match told {
            Signalled::NotFound if is_known => {
                self.violate(Invariant::OneBranch, event, "is not found by its signal");
            }
            Signalled::NotFound => {}
            _ if self.signals.written.contains(key) => drop(self.seen.insert("signal existing".to_owned())),
            _ => self.violate(
                Invariant::OneBranch,
                event,
                &format!("or none has {key}, whose signal is accepted"),
            ),
        }
    }

    /// The values that no record may have any more, with their keys, and whether they may stay all the same.
    fn used_values(&self) -> Vec<(String, String, bool)> {
        let sent = self.signals.sent.iter().enumerate();
        let is_recent = |at: Duration| self.now() < at + SLACK;
        let used = sent.filter(|(_, signal)| signal.used_at.is_some_and(is_recent));
        used.map(|(number, signal)| (format!(r#""signal":{number}}}"#), signal.key.clone(), signal.may_stay))
            .collect()
    }
}

impl World {
    pub(super) async fn signal(&self, key: String, needs_event: bool, process: Arc<Process>) {
        let (route, number) = {
            let mut book = self.book();
            let signal = Signal {
                key: key.clone(),
                began: process.started,
                told: None,
                used_at: None,
                may_stay: false,
            };
            book.signals.sent.push(signal);
            (book.route, book.signals.sent.len() - 1)
        };
        // The sender is in the same service, whose queue it uses.
        let _app = route.app(&process, &self.book, Bug::None);
        let (inbox, to) = (Inbox::new(process.store()), ("shop", key).into_key().unwrap());
        let told = match needs_event {
            true => process.run(inbox.signal_existing(&to, SIGNAL, &number)).await,
            false => process.run(inbox.signal(&to, SIGNAL, &number)).await,
        };
        let (told, mut book) = (told.and_then(Result::ok), self.book());
        if let Some(told) = told.filter(|_| needs_event) {
            book.check_existing(&process, to.text(), told);
        }
        book.log(format!("    signal {number} to {to}: {told:?}"));
        book.seen.extend(told.map(|told| format!("signal {}", told.name())));
        let now = book.now();
        book.signals.sent[number].told = told.map(|told| (told, now));
    }

    /// An event whose signal is confirmed has a timer that is due, and what is done has left no value.
    pub(super) async fn audit_signals(&self, events: &BTreeMap<String, usize>, records: &str) {
        if self.book().route.timers.is_none_or(|timers| !timers.has_signals) {
            return;
        }
        let waiting = Inbox::new(Arc::new(self.process(None, 0)).store()).waiting().await.unwrap();
        let mut book = self.book();
        for waiting in waiting.iter().filter(|waiting| waiting.wait.unwrap().0 == WaitReason::Signal) {
            let key = waiting.key.as_ref().unwrap().text();
            let (event, now) = (events[waiting.id.as_ref().unwrap()], book.now());
            let mut tasks = book.tasks.iter().chain(&book.lost_tasks);
            // Any event with its key may finish the work.
            let has_key = |event: usize| book.accounts[event].keys.contains(key);
            // If another event has taken the signal already, its next timer continues that work.
            let is_taken = matches!(book.signals.branches.get(key), Some(Some(_)));
            let is_due = tasks
                .any(|task| has_key(task.event) && (task.at <= now || (is_taken && task.event != event)));
            let account = &book.accounts[event];
            // Under a key of its own, it doesn't get the signals to the key that it is listed with.
            if !is_due && account.restarted_at.is_none() && book.signals.has_confirmed(key) {
                book.violate(Invariant::HasTimer, event, "is not woken by its signal");
            }
            book.seen.insert("listed signal".to_owned());
        }
        for (value, key, may_stay) in book.used_values() {
            if records.contains(&value) && !book.excused.note(Excuse::SignalStays, may_stay) {
                book.violate(
                    Invariant::Erased,
                    0,
                    &format!("or another is done, and {key} still has {value}"),
                );
            }
        }
    }
}
