//! Plays one history against a fresh app: deliveries, wakes and signals, until the event is over.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use axum::{Extension, Router};
use pushonce::__private::timer::Manual;
use pushonce::inbox::Inbox;
use pushonce::signal::Signalled;
use pushonce::{Key, Lease, Outcome};
use pushonce_core::__private::{Point, Probe, StepEnd, signal_name};
use serde_json::Value;

use super::Effects;
use super::random::mask;
use crate::fault::{Fault, Faults, lock};
use crate::push::forward;
use crate::timer::read_all;
use crate::{Answer, Push, fail_test};

/// A history stops at this wait, so that a handler which polls for a day can be rehearsed too.
pub(super) const MAX_WAITS: usize = 30;
const MAX_FAILURES: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    BeforeEvent,
    /// During the first or a later wait for its name, counted from 1.
    DuringWait(usize),
    AfterFirstWait,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Signal {
    pub(super) name: String,
    pub(super) value: Value,
    pub(super) timing: Timing,
}

#[derive(Debug, Clone, Default)]
pub(super) struct History {
    pub(super) fault: Option<Fault>,
    /// Whether a copy of the event arrives during each wait, and after the end.
    pub(super) has_duplicates: bool,
    pub(super) signals: Vec<Signal>,
}

#[derive(Debug, Default)]
pub(super) struct Played {
    /// With random values masked, once they are compared.
    pub(super) effects: Vec<String>,
    pub(super) recorded: Vec<String>,
    /// Set if the effects have random values: the words that are the same in each run without faults.
    pub(super) fixed_words: Option<BTreeSet<String>>,
    /// For each call of `may_fail`, the step that had begun last.
    pub(super) calls: Vec<Option<String>>,
    /// Each step whenever its work began, and each wait once. The flag is true for a wait.
    pub(super) begun: Vec<(String, bool)>,
    /// That of the last delivery or wake.
    pub(super) outcome: Option<Outcome>,
    pub(super) error: Option<String>,
    pub(super) key: Option<Key>,
    /// The names of the signals that have counted.
    pub(super) sent: BTreeSet<String>,
    /// The steps whose failure the handler has accepted, and the at-most-once steps that it has found lost.
    pub(super) given_up: BTreeSet<String>,
    /// The steps that have run, and that the handler may leave out.
    pub(super) optional: BTreeSet<String>,
    /// A signal for which the handler has waited again after its deadline.
    pub(super) reopened: Option<String>,
    pub(super) has_ignored_error: bool,
    pub(super) has_failed_run: bool,
}

impl Played {
    pub(super) fn mask_random_values(&mut self, fixed_words: Option<&BTreeSet<String>>) {
        if let Some(fixed) = fixed_words {
            self.effects = mask(&self.recorded, fixed);
        }
    }

    pub(super) fn steps(&self) -> BTreeSet<&str> {
        self.begun.iter().map(|(name, _)| name.as_str()).collect()
    }

    pub(super) fn waits(&self) -> BTreeSet<&str> {
        self.begun.iter().filter(|(_, is_wait)| *is_wait).map(|(name, _)| name.as_str()).collect()
    }

    pub(super) fn count_waits_for(&self, signal: &str) -> usize {
        self.waits().into_iter().filter(|wait| signal_name(wait) == signal).count()
    }

    fn note_run(&mut self, lease: &Lease) {
        // A step that this run lacks stays as it was, because it may be inside a finished step.
        for (step, _) in lease.holder().story(|_| true) {
            match step.end {
                StepEnd::Accepted | StepEnd::Unknown if !step.is_skipped => self.given_up.insert(step.name),
                _ => self.given_up.remove(&step.name),
            };
        }
        self.optional.extend(
            self.begun.iter().map(|(name, _)| name.clone()).filter(|name| lease.holder().may_skip(name)),
        );
        self.reopened =
            self.reopened.take().or(lease.holder().steps().and_then(|steps| steps.reopened_signal));
        (self.key, self.has_ignored_error) =
            (Some(lease.key().clone()), lease.holder().unfinished_step().is_some());
    }
}

/// What the probe has seen since the last response.
type Seen = Arc<Mutex<(Option<Lease>, Vec<(String, bool)>)>>;

struct Player {
    app: Router,
    timers: Manual,
    faults: Faults,
    seen: Seen,
    unsent: Vec<Signal>,
    played: Played,
}

/// `key` is the event's key, which a signal that comes before the event needs.
pub(super) async fn play(
    app: Router,
    effects: Effects,
    mut push: Push,
    history: &History,
    key: Option<Key>,
) -> Played {
    let mut player = Player::new(app, history, key, effects.clone());
    player.send_signals(|signal, _| signal.timing == Timing::BeforeEvent).await;
    let (mut next, mut is_acked, mut failures) = (Some(push.send(&player.app).await), false, 0);
    while let Some(answer) = next {
        is_acked |= answer.acked();
        let lease = player.note_answer(answer);
        match (player.played.outcome, lease.as_ref().map(|lease| lease.holder().sleeper())) {
            (Some(Outcome::Waiting), Some(Some(_))) if player.played.waits().len() >= MAX_WAITS => break,
            (Some(Outcome::Waiting), Some(Some(sleeper))) => {
                if history.has_duplicates {
                    push.clone().again().send(&player.app).await;
                }
                failures = 0;
                player.wait_in(&sleeper.name).await;
            }
            // The event is deferred, or a timer has continued a long wait.
            (Some(Outcome::Waiting), None) => {}
            (Some(Outcome::Failed | Outcome::Waiting | Outcome::Unavailable), _)
                if failures < MAX_FAILURES =>
            {
                (failures, player.played.has_failed_run) = (failures + 1, true);
                player.send_signals_between_waits().await;
            }
            (Some(Outcome::Waiting), _) => {
                player.played.outcome = Some(Outcome::Failed);
                break;
            }
            _ => break,
        }
        push = push.again();
        next = if is_acked { player.wake().await } else { Some(push.send(&player.app).await) };
    }
    if history.has_duplicates {
        let answer = push.again().send(&player.app).await;
        if answer.outcome == Some(Outcome::Waiting) && player.played.outcome != answer.outcome {
            player.wake().await;
        }
    }
    // The lease holds the probe, which holds this.
    lock(&player.seen).0 = None;
    let (effects, calls) = effects.take().await;
    Played { recorded: effects.clone(), effects, calls, ..player.played }
}

impl Player {
    fn new(app: Router, history: &History, key: Option<Key>, effects: Effects) -> Self {
        if let Some(Fault::FailCall(number, _)) = history.fault {
            effects.fail_call(number);
        }
        let (faults, seen) = (Faults::default(), Seen::default());
        history.fault.iter().for_each(|fault| faults.add(fault.clone()));
        let (striking, seeing) = (faults.clone(), seen.clone());
        let probe = Probe(Arc::new(move |lease, point| {
            match point {
                Point::Start => lock(&seeing).0 = Some(lease.clone()),
                Point::Work(step) => {
                    effects.note_step(step);
                    lock(&seeing).1.push((step.to_owned(), false));
                }
                Point::BeforeWait(step) => lock(&seeing).1.push((step.to_owned(), true)),
                _ => {}
            }
            striking.pass(lease, point)
        }));
        let (app, played) = (app.layer(Extension(probe)).with_state(()), Played { key, ..Played::default() });
        Self { app, timers: Manual::of_unstarted(), faults, seen, unsent: history.signals.clone(), played }
    }

    /// Returns the lease, if the handler has run.
    fn note_answer(&mut self, answer: Answer) -> Option<Lease> {
        let (lease, begun) = std::mem::take(&mut *lock(&self.seen));
        for step in begun {
            if !(step.1 && self.played.begun.contains(&step)) {
                self.played.begun.push(step);
            }
        }
        lease.iter().for_each(|lease| self.played.note_run(lease));
        self.played.outcome = answer.outcome;
        self.played.error = answer.error.or(Some(format!("the response is {}", answer.status)));
        lease
    }

    async fn wait_in(&mut self, name: &str) {
        self.send_signals(|signal, round| signal.name == name && signal.timing == Timing::DuringWait(round))
            .await;
        // The handler must stand still between its two waits, and a crash is the simplest way.
        if self.unsent.iter().any(|signal| signal.name == name && signal.timing == Timing::AfterFirstWait) {
            self.faults.add(Fault::CrashBeforeNextStep);
        }
    }

    async fn send_signals_between_waits(&mut self) {
        if self.faults.are_spent() {
            self.send_signals(|signal, waits| signal.timing == Timing::AfterFirstWait && waits > 0).await;
        }
    }

    /// `is_due` also gets how many waits for the signal have begun.
    async fn send_signals(&mut self, is_due: impl Fn(&Signal, usize) -> bool) {
        let due =
            self.unsent.extract_if(.., |signal| is_due(signal, self.played.count_waits_for(&signal.name)));
        for Signal { name, value, .. } in due.collect::<Vec<_>>() {
            let Some(key) = &self.played.key else { return };
            let Some(store) = self.timers.store_of(key.consumer()) else { return };
            match Inbox::new(store).signal(key, &name, &value).await {
                Ok(Signalled::Late) => {}
                Ok(_) => drop(self.played.sent.insert(name)),
                Err(error) => fail_test(error),
            }
        }
    }

    /// Lets time pass until a timer has called the route. `None` if no timer is left.
    async fn wake(&self) -> Option<Answer> {
        loop {
            let due = Box::pin(self.timers.next_due()).await.unwrap_or_else(|error| fail_test(error))?;
            let mut answers =
                read_all(Box::pin(self.timers.advance(due, |wake| forward(&self.app, wake))).await).await;
            answers.retain(|answer| answer.outcome != Some(Outcome::Skipped));
            if let Some(last) = answers.pop() {
                return Some(last);
            }
        }
    }
}
