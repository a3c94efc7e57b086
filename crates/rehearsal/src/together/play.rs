//! Plays one history of two events, until their senders and timers have nothing left to do.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use pushonce::__private::timer::Manual;
use pushonce::Outcome;
use pushonce::key::Key;
use pushonce_core::__private::{NoWait, Point, Probe};
use tokio::sync::oneshot;
use tower_service::Service as _;

use super::{Checked, Pair};
use crate::earlier::Earlier;
use crate::fault::{Fault, Faults, lock};
use crate::play::{MAX_FAILURES, MAX_WAITS, MAX_WAKES, is_sent_step, read};
use crate::{Failed, Observed, Reply};

/// More deliveries than Pub/Sub makes, so that `max_failures` is reached.
const MAX_COUNTED_FAILURES: usize = 101;
/// In real time.
const MAX_RUN: Duration = Duration::from_secs(10);

/// When the later event arrives, as seen from the earlier one.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Arrival {
    Never,
    /// Never, and the earlier event is not retried after this fault.
    NeverAfter(Fault),
    /// Never, and the earlier event is retried after this fault.
    NeverAfterRetry(Fault),
    /// Or after a failure, which may mean that the earlier event needs the later one.
    AtEnd,
    /// When the earlier event, which fails by itself, has used up its `max_failures`.
    AfterGivingUp,
    /// Halfway through the wait that follows this run, counted from 1.
    AfterRun(usize),
    /// Before the retry.
    AfterFault(Fault),
    /// While the run stands still where this fault would strike.
    During(Fault),
}

impl Arrival {
    pub(super) fn complexity(&self) -> u8 {
        match self {
            Self::Never | Self::NeverAfter(_) | Self::NeverAfterRetry(_) | Self::AtEnd => 0,
            Self::AfterRun(_) | Self::AfterGivingUp => 1,
            Self::During(_) => 2,
            Self::AfterFault(Fault::Fail(_) | Fault::FailCall(..)) => 3,
            Self::AfterFault(_) => 4,
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) first: usize,
    pub(super) arrival: Arrival,
}

#[derive(Debug, PartialEq)]
pub(super) enum Happened {
    Arrived,
    Started,
    /// The handler has asked for the step, which may not get to its work.
    Called(String),
    Began(String),
    Waits(String),
    /// `is_through` is false if the run has failed, or is still to come.
    Ended {
        outcome: Option<Outcome>,
        status: u16,
        is_through: bool,
    },
}

#[derive(Debug)]
pub(super) struct Line {
    pub(super) at: Duration,
    /// `None` for a wake that didn't reach the handler.
    pub(super) event: Option<usize>,
    pub(super) what: Happened,
}

impl Line {
    pub(super) fn step(&self) -> Option<&str> {
        if let Happened::Began(step) | Happened::Waits(step) = &self.what { Some(step) } else { None }
    }

    pub(super) fn has_reached(&self, step: &str) -> bool {
        self.step() == Some(step) || matches!(&self.what, Happened::Called(own) if own == step)
    }
}

#[derive(Debug)]
pub(super) struct Played {
    pub(super) plan: Plan,
    pub(super) lines: Vec<Line>,
    /// The earlier event's key, and its runs before the later event arrived.
    pub(super) key: Option<Key>,
    pub(super) runs: usize,
    /// The earlier event's entity, and whether that has a version.
    pub(super) entity: Option<(Key, bool)>,
    /// Whether a failure has counted toward `max_failures`.
    pub(super) has_counted_failure: bool,
    pub(super) has_interrupted_publish: bool,
    /// Why the history has not ended.
    pub(super) unsettled: Option<String>,
    pub(super) observed: Observed,
    pub(super) checked: Option<Checked>,
}

#[derive(Default)]
struct State {
    lines: Vec<Line>,
    now: Duration,
    key: Option<Key>,
    runs: usize,
    entity: Option<(Key, bool)>,
    has_counted_failure: bool,
    deliveries: [u32; 2],
    /// The error of each event that its sender must retry.
    nacks: [Option<String>; 2],
}

impl State {
    fn add(&mut self, event: Option<usize>, what: Happened) {
        if !(matches!(what, Happened::Waits(_)) && event.is_some_and(|event| self.has(event, &what))) {
            self.lines.push(Line { at: self.now, event, what });
        }
    }

    fn has(&self, event: usize, what: &Happened) -> bool {
        self.lines.iter().any(|line| line.event == Some(event) && line.what == *what)
    }
}

struct Player<'a, S> {
    stage: &'a S,
    plan: &'a Plan,
    keys: &'a [Option<Key>; 2],
    app: Router,
    timers: Manual,
    earlier: Earlier,
    faults: Faults,
    state: Arc<Mutex<State>>,
    progress: mpsc::Sender<()>,
}

pub(super) async fn play(stage: &impl Pair, plan: &Plan, keys: &[Option<Key>; 2]) -> Result<Played, Failed> {
    use Arrival::{AfterFault, During, NeverAfter, NeverAfterRetry};
    let (faults, state) = (Faults::default(), Arc::<Mutex<State>>::default());
    if let AfterFault(fault) | During(fault) | NeverAfter(fault) | NeverAfterRetry(fault) = &plan.arrival {
        faults.add(fault.clone());
    }
    // A test may have paused tokio's clock, so a thread measures the time.
    let ((progress, watched), (alarm, is_stuck)) = (mpsc::channel(), oneshot::channel());
    std::thread::spawn(move || {
        let end = std::iter::repeat_with(|| watched.recv_timeout(MAX_RUN)).find_map(Result::err);
        (end == Some(RecvTimeoutError::Timeout)).then(|| alarm.send(()))
    });
    let played = async {
        let (app, timers) = (stage.set_up(&faults).await?, Manual::of_unstarted());
        let _paused = timers.pause_clocks();
        let (faults, state) = (faults.clone(), state.clone());
        let earlier = Earlier::of(&app, &timers).await?;
        let player = Player { stage, plan, keys, app, timers, earlier, faults, state, progress };
        let unsettled = Box::pin(player.play()).await?;
        Ok::<_, Failed>((unsettled, stage.observe().await?))
    };
    let (unsettled, observed) = tokio::select! {
        played = played => played?,
        Ok(()) = is_stuck => {
            let why = format!("nothing has happened for {MAX_RUN:?}. Does a fake still hold a lock or a transaction?");
            (Some(why), Observed::default())
        }
    };
    let State { lines, key, runs, entity, has_counted_failure, .. } = std::mem::take(&mut *lock(&state));
    let (plan, has_interrupted_publish) = (plan.clone(), faults.has_interrupted_publish());
    Ok(Played {
        plan,
        lines,
        key,
        runs,
        entity,
        has_counted_failure,
        has_interrupted_publish,
        unsettled,
        observed,
        checked: None,
    })
}

impl<S: Pair> Player<'_, S> {
    /// Returns why the history doesn't settle.
    async fn play(&self) -> Result<Option<String>, Failed> {
        let ((paused, is_paused), (resume, resumed)) = (oneshot::channel(), mpsc::channel());
        self.faults.set_pause(matches!(self.plan.arrival, Arrival::During(_)).then_some((paused, resumed)));
        let earlier = async {
            let played = self.play_earlier().await;
            self.faults.set_pause(None);
            played
        };
        let overlap = async {
            let _resume = resume;
            if is_paused.await.is_ok() { self.deliver_later().await } else { Ok(()) }
        };
        tokio::try_join!(earlier, overlap)?;
        match self.plan.arrival {
            Arrival::Never | Arrival::NeverAfter(_) => return Ok(None),
            Arrival::NeverAfterRetry(_) => return self.settle().await,
            Arrival::AfterGivingUp => self.retry_earlier().await?,
            _ => {}
        }
        if !self.has_later_arrived() {
            self.deliver_later().await?;
        }
        self.settle().await
    }

    fn has_later_arrived(&self) -> bool {
        lock(&self.state).has(1 - self.plan.first, &Happened::Arrived)
    }

    async fn play_earlier(&self) -> Result<(), Failed> {
        let mut reply = Some(self.arrive(self.plan.first).await?);
        for runs in 1.. {
            lock(&self.state).runs = runs;
            let is_waiting = reply.is_some_and(|reply| reply.outcome == Some(Outcome::Waiting));
            let has_stopped = matches!(self.plan.arrival, Arrival::NeverAfter(_)) && self.faults.are_spent();
            if !is_waiting || has_stopped || self.has_later_arrived() {
                break;
            }
            if runs == MAX_WAITS || self.plan.arrival == Arrival::AfterRun(runs) {
                let left = self.next_due().await?.unwrap_or_default();
                let half = Duration::from_secs(to_whole_seconds(left).as_secs() / 2);
                return if half.is_zero() { Ok(()) } else { self.advance(half).await.map(drop) };
            }
            reply = None;
            while let Some(due) = self.next_due().await?.filter(|_| reply.is_none()) {
                reply = self.advance(due).await?;
            }
        }
        Ok(())
    }

    /// Retries the earlier event, by its sender or its timer, until it has ended.
    async fn retry_earlier(&self) -> Result<(), Failed> {
        for _ in 0..MAX_WAKES {
            let is_nacked = lock(&self.state).nacks[self.plan.first].is_some();
            match self.next_due().await? {
                _ if is_nacked => drop(self.deliver(self.plan.first).await?),
                Some(due) => drop(self.advance(due).await?),
                None => break,
            }
        }
        Ok(())
    }

    /// A deferred event runs at once.
    async fn deliver_later(&self) -> Result<(), Failed> {
        let later = 1 - self.plan.first;
        let is_waiting = self.arrive(later).await?.outcome == Some(Outcome::Waiting);
        if is_waiting && !lock(&self.state).has(later, &Happened::Started) {
            self.advance(Duration::ZERO).await?;
        }
        Ok(())
    }

    /// Senders retry before time passes. The later event goes first, because it may have been waiting for its turn.
    async fn settle(&self) -> Result<Option<String>, Failed> {
        let (mut rounds, mut wakes) = (0, 0);
        let max_rounds =
            || if lock(&self.state).has_counted_failure { MAX_COUNTED_FAILURES } else { MAX_FAILURES };
        while rounds < max_rounds() && wakes < MAX_WAKES {
            let before = lock(&self.state).nacks.clone().map(|nack| nack.is_some());
            for event in [1 - self.plan.first, self.plan.first].into_iter().filter(|event| before[*event]) {
                self.deliver(event).await?;
            }
            let after = lock(&self.state).nacks.clone().map(|nack| nack.is_some());
            match self.next_due().await? {
                _ if after != before => {}
                Some(due) => wakes += self.advance(due).await.map(|_| 1)?,
                None if after == [false; 2] => return Ok(None),
                None => rounds += 1,
            }
        }
        let nack = lock(&self.state).nacks.iter().flatten().next().cloned();
        Ok(Some(nack.map_or_else(
            || format!("a timer is still set after {MAX_WAKES} wakes"),
            |error| format!("an event fails each time that its sender retries: {error}"),
        )))
    }

    async fn arrive(&self, event: usize) -> Result<Reply, Failed> {
        lock(&self.state).add(Some(event), Happened::Arrived);
        self.stage.announce(event).await?;
        self.deliver(event).await
    }

    async fn deliver(&self, event: usize) -> Result<Reply, Failed> {
        let retries = lock(&self.state).deliveries[event];
        self.faults.note_event(event);
        let reply = read(self.call(self.stage.request(event, retries), Some(event)).await).await?;
        // Nobody retries a request that no layer guards, such as a form's.
        let is_nacked = reply.outcome.is_some() && !reply.is_acked();
        let error = reply.error.clone().unwrap_or_else(|| format!("the response is {}", reply.status));
        let state = &mut *lock(&self.state);
        (state.deliveries[event], state.nacks[event]) = (retries + 1, is_nacked.then_some(error));
        Ok(reply)
    }

    async fn next_due(&self) -> Result<Option<Duration>, Failed> {
        Box::pin(self.timers.next_due()).await.map_err(|error| format!("the timers can't fire: {error}"))
    }

    /// Returns the last reply to a wake that had something to do.
    async fn advance(&self, by: Duration) -> Result<Option<Reply>, Failed> {
        lock(&self.state).now += to_whole_seconds(by);
        let (fired, mut last) = (Box::pin(self.timers.advance(by, |wake| self.call(wake, None))).await, None);
        for response in fired.map_err(|error| format!("the timers can't fire: {error}"))? {
            last =
                Some(read(response).await?).filter(|reply| reply.outcome != Some(Outcome::Skipped)).or(last);
        }
        Ok(last)
    }

    /// `event` is `None` for a wake.
    async fn call(&self, mut request: Request, event: Option<usize>) -> Response {
        if self.earlier.owns(&request) {
            return self.earlier.wake(request).await;
        }
        let (_, owner) = (self.progress.send(()), Arc::new(event.map(OnceLock::from).unwrap_or_default()));
        request.extensions_mut().insert(self.probe(owner.clone()));
        request.extensions_mut().insert(NoWait);
        let mut app = self.app.clone();
        let call = async move { app.call(request).await.unwrap_or_else(|never| match never {}) };
        let will_pause = matches!(self.plan.arrival, Arrival::During(_)) && !self.has_later_arrived();
        let response = match self.stage.other_thread().filter(|_| will_pause) {
            Some(thread) => {
                thread.spawn(call).await.unwrap_or_else(|end| std::panic::resume_unwind(end.into_panic()))
            }
            None => call.await,
        };
        let (outcome, status) = (Reply::outcome_of(response.headers()), response.status().as_u16());
        let (state, event) = (&mut *lock(&self.state), owner.get().copied());
        let has_started = event.is_some_and(|event| state.has(event, &Happened::Started));
        let is_through =
            outcome != Some(Outcome::Failed) && (has_started || outcome != Some(Outcome::Waiting));
        state.add(event, Happened::Ended { outcome, status, is_through });
        response
    }

    /// `owner` is the request's event. A wake's is known once its run has a key.
    fn probe(&self, owner: Arc<OnceLock<usize>>) -> Probe {
        let (state, faults, keys, first) =
            (self.state.clone(), self.faults.clone(), self.keys.clone(), self.plan.first);
        Probe(Arc::new(move |lease, point| {
            let (mut state, has_key) =
                (lock(&state), |event: usize| keys[event].as_ref() == Some(lease.key()));
            let is_later =
                has_key(1 - first) && (!has_key(first) || state.has(1 - first, &Happened::Started));
            let event = *owner.get_or_init(|| if is_later { 1 - first } else { first });
            let (point, what) = match point {
                Point::Before(step) | Point::Work(step) | Point::AfterWork(step) if is_sent_step(step) => {
                    (Point::Returned, None)
                }
                Point::Start => {
                    state.key.get_or_insert_with(|| lease.key().clone());
                    if event == first {
                        state.entity =
                            lease.holder().entity().map(|(key, has_version)| (key.clone(), has_version));
                    }
                    faults.note_event(event);
                    (point, Some(Happened::Started))
                }
                Point::CountedFailure => {
                    state.has_counted_failure = true;
                    (point, None)
                }
                Point::Before(step) => (point, Some(Happened::Called(step.to_owned()))),
                Point::Work(step) => (point, Some(Happened::Began(step.to_owned()))),
                Point::BeforeWait(step) => (point, Some(Happened::Waits(step.to_owned()))),
                _ => (point, None),
            };
            what.into_iter().for_each(|what| state.add(Some(event), what));
            drop(state);
            faults.pass(lease, point)
        }))
    }
}

/// Drops the microseconds that the paused clock has ticked since the timer was set.
fn to_whole_seconds(duration: Duration) -> Duration {
    Duration::from_secs((duration + Duration::from_millis(500)).as_secs())
}
