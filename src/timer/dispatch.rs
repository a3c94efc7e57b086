//! Sends the wakes of in-process timers when they are due and have a slot, and deletes or retries each timer by its
//! response.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum_core::body::Body;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::{Request, Response};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::sleep;

use super::local::Lane;
use super::lock;
use super::slots::Slot;
use super::wake::{self, Target};
use crate::inbox::storage::timer::TimerRecord;
use pushonce_core::__private::heartbeat_period;
use pushonce_core::chain::chain;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::outcome::HEADER;
use pushonce_core::store::{Store, StoreError};
use pushonce_core::time::{duration_micros, micros};
use pushonce_core::{random, task};

/// The most timers of a consumer in memory. A backlog waits in the store.
pub(super) const MAX_SCHEDULED: usize = 4096;
/// A retry that is further ahead is left to a poll.
const RETRY_HORIZON: Duration = Duration::from_secs(10);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(5 * 60);
/// tokio's timers stop while a machine is suspended, and the wall clock does not.
const MAX_SLEEP: Duration = Duration::from_secs(5);

/// The extension that authenticates a wake of the in-process timer.
#[derive(Debug, Clone)]
pub(crate) struct LocalWake(Arc<Firing>);

#[derive(Debug)]
struct Firing {
    consumer: Consumer,
    timer: TimerRecord,
    turn: Turn,
    claim: Mutex<Claim>,
    claimed: Notify,
}

/// Why a timer fires now.
#[derive(Debug)]
pub(super) enum Turn {
    /// It is due, and has this slot.
    InSlot(Arc<Slot>),
    /// A test has moved the clock to its time.
    Due,
    /// A test wants it to run as if it were due.
    Early,
}

/// The layer claims the timer, so that an app without its route leaves it to the one that has it.
#[derive(Debug, Clone)]
enum Claim {
    Unasked,
    /// The service is down.
    Declined,
    Lost,
    Held(Box<TimerRecord>, Duration),
}

pub(super) enum Fired {
    /// The timer is another instance's or app's.
    Elsewhere,
    Declined,
    /// With the timer, if it must fire again.
    Responded(Response<Body>, Option<Box<TimerRecord>>),
}

impl LocalWake {
    pub(crate) fn is_for(&self, store: &Store, consumer: &Consumer) -> bool {
        self.0.timer.at.store.is(store) && self.0.consumer == *consumer
    }

    pub(crate) fn skips_wait(&self) -> bool {
        matches!(self.0.turn, Turn::Early)
    }

    /// The run holds it too, because it outlives a response that middleware has timed out.
    pub(crate) fn slot(&self) -> Option<Arc<Slot>> {
        if let Turn::InSlot(slot) = &self.0.turn { Some(slot.clone()) } else { None }
    }

    /// Leaves the timer to other instances, and asks for the wake again soon.
    pub(crate) fn decline(&self) {
        *lock(&self.0.claim) = Claim::Declined;
    }

    /// Returns false if another instance sends this wake.
    pub(crate) async fn claim(&self, lease: Duration) -> Result<bool, StoreError> {
        *lock(&self.0.claim) = Claim::Lost;
        let Some(claimed) = self.0.timer.claim(lease).await? else { return Ok(false) };
        *lock(&self.0.claim) = Claim::Held(Box::new(claimed), lease);
        self.0.claimed.notify_one();
        Ok(true)
    }
}

impl Firing {
    /// Without jitter under a test's clock, because a rehearsal must play the same way each time.
    fn backoff(&self, timer: &TimerRecord) -> Duration {
        let backoff = MIN_BACKOFF.saturating_mul(1 << timer.nacks().min(16)).min(MAX_BACKOFF);
        if matches!(self.turn, Turn::InSlot(_)) { random::jitter(backoff) } else { backoff }
    }

    async fn heartbeat(&self) -> Infallible {
        self.claimed.notified().await;
        loop {
            let Claim::Held(timer, lease) = lock(&self.claim).clone() else {
                match std::future::pending::<Infallible>().await {}
            };
            sleep(heartbeat_period(lease)).await;
            if let Ok(Some(renewed)) = timer.renew(lease).await {
                *lock(&self.claim) = Claim::Held(Box::new(renewed), lease);
            }
        }
    }
}

impl Lane {
    /// Keeps the schedule of one started app. `found` may bring a timer any number of times.
    pub(super) async fn dispatch(self: Arc<Self>, mut found: mpsc::Receiver<TimerRecord>, target: Target) {
        let mut scheduled = BTreeMap::<(u64, i64, Key), TimerRecord>::new();
        let (mut known, mut due) = (HashSet::new(), FuturesUnordered::new());
        loop {
            let now_us = micros(self.store.clock().wall());
            let left = scheduled
                .first_key_value()
                .map(|(_, next)| Duration::from_micros(next.not_before_us().saturating_sub(now_us)));
            if left.is_some_and(|left| left.is_zero())
                && let Some(((.., key), timer)) = scheduled.pop_first()
            {
                let (slot, lane) = (self.slots.acquire(timer.place()), self.clone());
                let target = target.clone();
                due.push(async { (key, lane.spawn_wake(timer, slot.await, target).await.ok()) });
                continue;
            }
            let timer = tokio::select! {
                biased;
                Some((key, retry)) = due.next() => {
                    known.remove(&key);
                    let horizon_us = micros(self.store.clock().wall()) + duration_micros(RETRY_HORIZON);
                    retry.filter(|retry| retry.not_before_us() <= horizon_us)
                }
                timer = found.recv(), if known.len() < MAX_SCHEDULED => timer,
                () = sleep(left.unwrap_or_default().min(MAX_SLEEP)), if left.is_some() => None,
            };
            if let Some(timer) = timer.filter(|timer| known.insert(timer.at.key.clone())) {
                scheduled
                    .insert((timer.not_before_us(), timer.place().received_us, timer.at.key.clone()), timer);
            }
        }
    }

    /// Returns the timer if it must fire again.
    fn spawn_wake(
        self: Arc<Self>,
        timer: TimerRecord,
        slot: Slot,
        target: Target,
    ) -> oneshot::Receiver<TimerRecord> {
        let ((sender, retry), slot) = (oneshot::channel(), Arc::new(slot));
        drop(task::spawn(async move {
            // A declined wake keeps its slot, so the others wait behind it in their order.
            while !task::draining() {
                match Box::pin(self.fire(timer.clone(), Turn::InSlot(slot.clone()), |wake| target(wake)))
                    .await
                {
                    Fired::Declined => sleep(MIN_BACKOFF).await,
                    Fired::Responded(_, Some(retry)) => return drop(sender.send(*retry)),
                    _ => return,
                }
            }
        }));
        retry
    }

    pub(super) async fn fire<F: Future<Output = Response<Body>>>(
        &self,
        timer: TimerRecord,
        turn: Turn,
        app: impl FnOnce(Request<Body>) -> F,
    ) -> Fired {
        let Ok(mut wake) = wake::request_for(&timer) else { return Fired::Elsewhere };
        let (consumer, claim) = (self.consumer.clone(), Mutex::new(Claim::Unasked));
        let firing = Arc::new(Firing { consumer, timer, turn, claim, claimed: Notify::new() });
        wake.extensions_mut().insert(LocalWake(firing.clone()));
        let response = tokio::select! {
            biased;
            response = app(wake) => response,
            never = firing.heartbeat() => match never {},
        };
        let claim = lock(&firing.claim).clone();
        let settled = match claim {
            Claim::Declined => return Fired::Declined,
            Claim::Lost => return Fired::Elsewhere,
            Claim::Unasked if self.is_shared() => return Fired::Elsewhere,
            // Middleware may have replaced the layer's response.
            Claim::Held(timer, _)
                if response.status().is_success() && response.headers().contains_key(HEADER) =>
            {
                timer.delete().await.map(|()| None)
            }
            Claim::Held(timer, _) => timer.back_off(firing.backoff(&timer)).await,
            Claim::Unasked if matches!(firing.timer.has_ended().await, Ok(true)) => {
                firing.timer.delete().await.map(|()| None)
            }
            Claim::Unasked => {
                tracing::error!(
                    consumer = %self.consumer,
                    id = firing.timer.request_id(),
                    status = response.status().as_u16(),
                    "a wake has not reached its route: if its path has changed, use `pushonce replay --all --consumer NAME \
                     --path NEW`. In a Rust app, make your middleware pass the extension `pushonce::timer::Wake`"
                );
                firing.timer.back_off(firing.backoff(&firing.timer)).await
            }
        };
        let retry = settled.inspect_err(|error| {
            tracing::warn!(consumer = %self.consumer, error = chain(error), "a timer was not updated, so it fires again");
        });
        Fired::Responded(response, retry.ok().flatten().map(Box::new))
    }
}
