//! An in-process timer that fires only when a test says so.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum_core::body::Body;
use http::{Request, Response};

use super::dispatch::{Fired, Turn};
use super::local::{Lane, adopt_lanes};
use crate::document::read_key;
use crate::inbox::storage::timer::TimerRecord;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::random::Id;
use pushonce_core::store::{Store, StoreError};
use pushonce_core::time::micros;

/// The routes that were built in this runtime. Each method that fires gets the `app` that takes the wakes.
#[derive(Debug, Default, Clone)]
pub struct Manual {
    lanes: Vec<Arc<Lane>>,
}

/// Wakes that keep causing each other at one time would never let it pass.
const MAX_ROUNDS_AT_ONCE: u32 = 1000;

type Fires = Result<Vec<Response<Body>>, StoreError>;

impl Manual {
    /// Lets `set_up` send events that set timers, before [`of_unstarted`](Self::of_unstarted) adopts their routes.
    pub fn before_start<F: Future>(set_up: F) -> impl Future<Output = F::Output> {
        super::local::STARTS_SOON.scope((), set_up)
    }

    /// The ids of the stored requests that have a timer.
    pub async fn requests(&self) -> Result<Vec<String>, StoreError> {
        Ok(self.timers().await?.iter().map(|(_, timer)| timer.request_id().to_owned()).collect())
    }

    /// Takes the routes whose store is wanted.
    pub fn of(is_wanted: impl Fn(&Store) -> bool) -> Self {
        Self { lanes: adopt_lanes(|lane| is_wanted(&lane.store)) }
    }

    /// Takes the routes that have no timer yet.
    pub fn of_unstarted() -> Self {
        Self { lanes: adopt_lanes(|lane| !lane.is_started()) }
    }

    /// The store of the route with this consumer, or else of any.
    pub fn store_of(&self, consumer: &Consumer) -> Option<Store> {
        self.lanes.iter().max_by_key(|lane| lane.consumer == *consumer).map(|lane| lane.store.clone())
    }

    /// The time by a route's clock. `None` without routes.
    pub fn now(&self) -> Option<SystemTime> {
        self.lanes.first().map(|lane| lane.store.clock().wall())
    }

    /// Until the result is dropped, only [`advance`](Self::advance) brings a timer closer, and real time doesn't.
    pub fn pause_clocks(&self) -> impl Send + Sync + use<> {
        self.lanes.iter().map(|lane| lane.store.pause_clock()).collect::<Vec<_>>()
    }

    /// Sends the wake of each timer as if it were due, the earliest first.
    pub async fn fire_all<F: Future<Output = Response<Body>>>(
        &self,
        app: impl FnMut(Request<Body>) -> F,
    ) -> Fires {
        self.fire(None, app).await
    }

    /// Sends the wake of the event that has parked this key, if it is due.
    pub async fn fire_due<F: Future<Output = Response<Body>>>(
        &self,
        key: &Key,
        app: impl FnMut(Request<Body>) -> F,
    ) -> Fires {
        let Some(store) = self.store_of(key.consumer()) else { return Ok(Vec::new()) };
        match read_key(&store, key).await?.and_then(|key| key.record.parked()) {
            Some(parked) => self.fire(Some(parked.timer), app).await,
            None => Ok(Vec::new()),
        }
    }

    /// The time until the next timer is due.
    pub async fn next_due(&self) -> Result<Option<Duration>, StoreError> {
        Ok(self.timers().await?.first().map(|(lane, timer)| due_in(lane, timer)))
    }

    /// Moves the clocks of the stores, and sends each wake at its time.
    pub async fn advance<F: Future<Output = Response<Body>>>(
        &self,
        mut left: Duration,
        mut app: impl FnMut(Request<Body>) -> F,
    ) -> Fires {
        let (mut responses, mut fired, mut rounds) = (Vec::new(), HashSet::new(), 0);
        loop {
            let mut timers = self.timers().await?;
            timers.retain(|(_, timer)| !fired.contains(&(timer.id(), timer.not_before_us())));
            let next = timers.first().map(|(lane, timer)| due_in(lane, timer)).filter(|next| *next <= left);
            self.move_clocks(next.unwrap_or(left));
            let Some(next) = next else { return Ok(responses) };
            (left, rounds) = (left - next, if next.is_zero() { rounds + 1 } else { 0 });
            if rounds > MAX_ROUNDS_AT_ONCE {
                return Err(StoreError::refused("a wake keeps asking for another without any wait"));
            }
            timers.retain(|(lane, timer)| due_in(lane, timer).is_zero());
            for (lane, timer) in timers {
                fired.insert((timer.id(), timer.not_before_us()));
                if timer.has_ended().await? {
                    timer.delete().await?;
                } else if let Fired::Responded(response, _) = lane.fire(timer, Turn::Due, &mut app).await {
                    responses.push(response);
                }
            }
        }
    }

    fn move_clocks(&self, by: Duration) {
        for (index, lane) in self.lanes.iter().enumerate() {
            if !by.is_zero() && !self.lanes[..index].iter().any(|earlier| earlier.store.is(&lane.store)) {
                lane.store.advance(by);
            }
        }
    }

    /// The earliest first.
    async fn timers(&self) -> Result<Vec<(Arc<Lane>, TimerRecord)>, StoreError> {
        let mut timers = Vec::new();
        for lane in &self.lanes {
            let (own, now_us) = (lane.all_timers().await?, micros(lane.store.clock().wall()));
            let ahead = |timer: &TimerRecord| i128::from(timer.not_before_us()) - i128::from(now_us);
            timers.extend(own.into_iter().map(|timer| (ahead(&timer), lane.clone(), timer)));
        }
        timers.sort_by_key(|(ahead, _, timer)| (*ahead, timer.place().received_us));
        Ok(timers.into_iter().map(|(_, lane, timer)| (lane, timer)).collect())
    }

    /// Timers with one id stand for one wait. One of those with the id `only` must be due.
    async fn fire<F: Future<Output = Response<Body>>>(
        &self,
        only: Option<Id>,
        mut app: impl FnMut(Request<Body>) -> F,
    ) -> Fires {
        let mut timers = self.timers().await?;
        if let Some(id) = only {
            timers.retain(|(_, timer)| timer.id() == id);
            if timers.first().is_some_and(|(lane, first)| !due_in(lane, first).is_zero()) {
                timers.clear();
            }
        }
        let (mut responses, mut fired) = (Vec::new(), HashSet::new());
        for (lane, timer) in timers {
            if !fired.insert(timer.id()) {
                timer.delete().await?;
            } else if let Fired::Responded(response, _) = lane.fire(timer, Turn::Early, &mut app).await {
                responses.push(response);
            }
        }
        Ok(responses)
    }
}

fn due_in(lane: &Lane, timer: &TimerRecord) -> Duration {
    Duration::from_micros(timer.not_before_us().saturating_sub(micros(lane.store.clock().wall())))
}
