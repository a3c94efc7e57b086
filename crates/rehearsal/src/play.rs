//! Plays one history against a fresh app: deliveries, wakes and signals, until the event is over.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use axum::body::to_bytes;
use axum::extract::Request;
use axum::response::Response;
use axum::{Extension, Router};
use pushonce::__private::timer::Manual;
use pushonce::inbox::{Inbox, Signalled};
use pushonce::key::Key;
use pushonce::{Lease, Outcome};
use pushonce_core::__private::{Point, Probe, StepEnd, signal_name};
use serde_json::value::RawValue;
use tower_service::Service as _;

use crate::earlier::Earlier;
use crate::effects::surplus;
use crate::fault::{Fault, Faults, lock};
use crate::random::mask;
use crate::{Failed, Observed, Reply, Stage};

/// A history stops at this wait, so that a handler which polls for a day can be rehearsed too.
pub(crate) const MAX_WAITS: usize = 30;
pub(crate) const MAX_FAILURES: usize = 10;
pub(crate) const MAX_WAKES: usize = 400;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timing {
    BeforeEvent,
    /// During the first or a later wait for its name, counted from 1.
    DuringWait(usize),
    AfterFirstWait,
}

#[derive(Debug, Clone)]
pub(crate) struct Signal {
    pub(crate) name: String,
    pub(crate) value: Box<RawValue>,
    pub(crate) timing: Timing,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    pub(crate) fault: Option<Fault>,
    /// Whether a copy of the event arrives during each wait, and after the end.
    pub(crate) has_duplicates: bool,
    pub(crate) signals: Vec<Signal>,
}

#[derive(Debug, Default)]
pub(crate) struct Played {
    /// With random values masked, once they are compared.
    pub(crate) effects: Vec<String>,
    pub(crate) observed: Observed,
    /// Set if the effects have random values: the words that are the same in each run without faults.
    pub(crate) fixed_words: Option<BTreeSet<String>>,
    /// Each step whenever its work began, and each wait once. The flag is true for a wait.
    pub(crate) begun: Vec<(String, bool)>,
    /// That of the last delivery or wake.
    pub(crate) outcome: Option<Outcome>,
    pub(crate) error: Option<String>,
    pub(crate) key: Option<Key>,
    /// The names of the signals that have counted.
    pub(crate) sent: BTreeSet<String>,
    /// The steps whose failure the handler has accepted, and the at-most-once steps that it has found lost.
    pub(crate) given_up: BTreeSet<String>,
    /// The steps that have run, and that the handler may leave out.
    pub(crate) optional: BTreeSet<String>,
    /// A signal for which the handler has waited again after its deadline.
    pub(crate) reopened: Option<String>,
    /// The steps that have failed permanently.
    pub(crate) refused: BTreeSet<String>,
    pub(crate) has_interrupted_publish: bool,
    pub(crate) failed_runs: usize,
    /// Whether `max_failures` has made the event a dead letter.
    pub(crate) is_exhausted: bool,
}

impl Played {
    pub(crate) fn mask_random_values(&mut self, fixed_words: Option<&BTreeSet<String>>) {
        if let Some(fixed) = fixed_words {
            self.effects = mask(&self.observed.effects, fixed);
        }
    }

    pub(crate) fn list_effects_after_crashes(&self) -> Vec<&str> {
        let Observed { effects: texts, around_crashes, .. } = &self.observed;
        let late: Vec<_> = around_crashes.iter().flat_map(|[before, after]| surplus(after, before)).collect();
        let effects = texts.iter().zip(&self.effects).filter(|(text, _)| late.contains(&text.as_str()));
        effects.map(|(_, effect)| effect.as_str()).collect()
    }

    /// Whether the handler itself has made the event a dead letter.
    pub(crate) fn is_rejected(&self) -> bool {
        self.outcome == Some(Outcome::DeadLettered) && !self.is_exhausted
    }

    pub(crate) fn steps(&self) -> BTreeSet<&str> {
        self.begun.iter().map(|(name, _)| name.as_str()).collect()
    }

    pub(crate) fn waits(&self) -> BTreeSet<&str> {
        self.begun.iter().filter(|(_, is_wait)| *is_wait).map(|(name, _)| name.as_str()).collect()
    }

    pub(crate) fn count_waits_for(&self, signal: &str) -> usize {
        self.waits().into_iter().filter(|wait| signal_name(wait) == signal).count()
    }

    fn note_run(&mut self, lease: &Lease) {
        // A step that this run lacks stays as it was, because it may be inside a finished step.
        for (step, _) in lease.holder().story(|_| true) {
            self.refused.extend((step.end == StepEnd::Failed).then(|| step.name.clone()));
            match step.end {
                StepEnd::Accepted | StepEnd::Unknown if !step.is_skipped => self.given_up.insert(step.name),
                _ => self.given_up.remove(&step.name),
            };
        }
        self.optional.extend(
            self.begun.iter().map(|(name, _)| name.clone()).filter(|name| lease.holder().may_skip(name)),
        );
        let steps = lease.holder().steps().unwrap_or_default();
        self.reopened = self.reopened.take().or(steps.reopened_signal);
        self.key = Some(lease.key().clone());
    }
}

/// What the probe has seen since the last response.
#[derive(Default)]
struct Seen {
    lease: Option<Lease>,
    begun: Vec<(String, bool)>,
    is_exhausted: bool,
}

struct Player {
    app: Router,
    timers: Manual,
    earlier: Earlier,
    faults: Faults,
    seen: Arc<Mutex<Seen>>,
    unsent: Vec<Signal>,
    played: Played,
}

/// `key` is the event's key, which a signal that comes before the event needs.
pub(crate) async fn play(stage: &impl Stage, history: &History, key: Option<Key>) -> Result<Played, Failed> {
    let faults = Faults::default();
    history.fault.iter().for_each(|fault| faults.add(fault.clone()));
    let mut player = Player::new(stage.set_up(&faults).await?, faults, history, key).await?;
    player.send_signals(|signal, _| signal.timing == Timing::BeforeEvent).await?;
    let (mut retries, mut is_acked, mut failures) = (0, false, 0);
    let mut next = Some(player.send(stage.request(0, retries)).await?);
    while let Some(reply) = next {
        is_acked |= reply.is_acked();
        let lease = player.note_reply(reply);
        retries += 1;
        match (player.played.outcome, lease.as_ref().map(|lease| lease.holder().sleeper())) {
            (Some(Outcome::Waiting), Some(Some(_))) if player.played.waits().len() >= MAX_WAITS => break,
            (Some(Outcome::Waiting), Some(Some(sleeper))) => {
                if history.has_duplicates {
                    player.send(stage.request(0, retries)).await?;
                }
                failures = 0;
                player.wait_in(&sleeper.name).await?;
            }
            // The event is deferred, or a timer has continued a long wait.
            (Some(Outcome::Waiting), None) => {}
            (Some(Outcome::Failed | Outcome::Waiting | Outcome::Unavailable), _)
                if failures < MAX_FAILURES =>
            {
                (failures, player.played.failed_runs) = (failures + 1, player.played.failed_runs + 1);
                player.send_signals_between_waits().await?;
            }
            (Some(Outcome::Waiting), _) => {
                player.played.outcome = Some(Outcome::Failed);
                break;
            }
            _ => break,
        }
        next =
            if is_acked { player.wake().await? } else { Some(player.send(stage.request(0, retries)).await?) };
    }
    if history.has_duplicates {
        let reply = player.send(stage.request(0, retries)).await?;
        if reply.outcome == Some(Outcome::Waiting) && player.played.outcome != reply.outcome {
            player.wake().await?;
        }
    }
    if !player.earlier.is_empty() && player.played.outcome != Some(Outcome::Waiting) {
        player.wake().await?;
    }
    // The lease holds the probe, which holds this.
    lock(&player.seen).lease = None;
    let (mut observed, mut played) = (stage.observe().await?, player.played);
    if played.outcome == Some(Outcome::Failed) || played.is_exhausted {
        played.error = observed.error.take().or(played.error);
    }
    played.has_interrupted_publish = player.faults.has_interrupted_publish();
    Ok(Played { effects: observed.effects.clone(), observed, ..played })
}

impl Player {
    async fn new(app: Router, faults: Faults, history: &History, key: Option<Key>) -> Result<Self, Failed> {
        let timers = Manual::of_unstarted();
        let earlier = Earlier::of(&app, &timers).await?;
        let seen = Arc::<Mutex<Seen>>::default();
        let (striking, seeing) = (faults.clone(), seen.clone());
        let probe = Probe(Arc::new(move |lease, point| {
            match point {
                // The proxy runs a client's signal or cancel as a step, but the handler knows it only as an effect.
                Point::Before(step) | Point::Work(step) | Point::AfterWork(step) if is_sent_step(step) => {
                    return striking.pass(lease, Point::Returned);
                }
                Point::Start => lock(&seeing).lease = Some(lease.clone()),
                Point::Work(step) => lock(&seeing).begun.push((step.to_owned(), false)),
                Point::BeforeWait(step) => lock(&seeing).begun.push((step.to_owned(), true)),
                Point::GiveUp => lock(&seeing).is_exhausted = true,
                _ => {}
            }
            striking.pass(lease, point)
        }));
        let (app, played) = (app.layer(Extension(probe)).with_state(()), Played { key, ..Played::default() });
        Ok(Self { app, timers, earlier, faults, seen, unsent: history.signals.clone(), played })
    }

    async fn call(&self, request: Request) -> Response {
        if self.earlier.owns(&request) {
            return self.earlier.wake(request).await;
        }
        let Ok(response) = self.app.clone().call(request).await;
        response
    }

    async fn send(&self, request: Request) -> Result<Reply, Failed> {
        read(self.call(request).await).await
    }

    /// Returns the lease, if the handler has run.
    fn note_reply(&mut self, reply: Reply) -> Option<Lease> {
        let Seen { lease, begun, is_exhausted } = std::mem::take(&mut *lock(&self.seen));
        let played = &mut self.played;
        for step in begun {
            if !(step.1 && played.begun.contains(&step)) {
                played.begun.push(step);
            }
        }
        lease.iter().for_each(|lease| played.note_run(lease));
        // After a crash, the next delivery gives up without a run.
        played.is_exhausted = is_exhausted
            || (reply.outcome == Some(Outcome::DeadLettered) && lease.is_none() && played.failed_runs > 0);
        played.failed_runs += usize::from(is_exhausted);
        // The effects show whether a step after the commit matters.
        played.outcome = reply.outcome.map(|end| if end == Outcome::Incomplete { Outcome::Ran } else { end });
        played.error = reply.error.or(Some(format!("the response is {}", reply.status)));
        lease
    }

    async fn wait_in(&mut self, name: &str) -> Result<(), Failed> {
        self.send_signals(|signal, round| signal.name == name && signal.timing == Timing::DuringWait(round))
            .await?;
        // The handler must stand still between its two waits, and a crash is the simplest way.
        if self.unsent.iter().any(|signal| signal.name == name && signal.timing == Timing::AfterFirstWait) {
            self.faults.add(Fault::CrashBeforeNextStep);
        }
        Ok(())
    }

    async fn send_signals_between_waits(&mut self) -> Result<(), Failed> {
        let has_crashed = self.faults.are_spent();
        self.send_signals(|signal, waits| has_crashed && signal.timing == Timing::AfterFirstWait && waits > 0)
            .await
    }

    /// `is_due` also gets how many waits for the signal have begun.
    async fn send_signals(&mut self, is_due: impl Fn(&Signal, usize) -> bool) -> Result<(), Failed> {
        let due =
            self.unsent.extract_if(.., |signal| is_due(signal, self.played.count_waits_for(&signal.name)));
        for Signal { name, value, .. } in due.collect::<Vec<_>>() {
            let Some(key) = &self.played.key else { break };
            let Some(store) = self.timers.store_of(key.consumer()) else { break };
            let sent = Box::pin(Inbox::new(store).signal(key, &name, &value)).await;
            if sent.map_err(|error| error.to_string())? != Signalled::Late {
                self.played.sent.insert(name);
            }
        }
        Ok(())
    }

    /// Lets time pass until a timer has called the route. `None` if no timer is left.
    async fn wake(&self) -> Result<Option<Reply>, Failed> {
        let failed = |error| format!("the timers can't fire: {error}");
        for _ in 0..MAX_WAKES {
            let Some(due) = Box::pin(self.timers.next_due()).await.map_err(failed)? else { break };
            let mut last = None;
            for response in
                Box::pin(self.timers.advance(due, |wake| self.call(wake))).await.map_err(failed)?
            {
                last = Some(read(response).await?)
                    .filter(|reply| reply.outcome != Some(Outcome::Skipped))
                    .or(last);
            }
            if last.is_some() {
                return Ok(last);
            }
        }
        Ok(None)
    }
}

/// Reads the body too, because a middleware may still work while it writes.
pub(crate) async fn read(response: Response) -> Result<Reply, Failed> {
    let (parts, body) = response.into_parts();
    to_bytes(body, usize::MAX).await.map_err(|error| format!("the push got no response: {error}"))?;
    Reply::read(&parts)
}

/// The proxy names such a step `signal/NAME/CONSUMER:#HASH` or `cancel/CONSUMER:#HASH`.
pub(crate) fn is_sent_step(name: &str) -> bool {
    (name.starts_with("signal/") || name.starts_with("cancel/")) && name.contains(":#")
}
