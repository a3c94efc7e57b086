//! The in-process timer: its routes in this process, and the poll that finds their next timers in the store.
//!
//! An instance schedules the timers that it creates itself, so the poll only adds later ones and those of other instances.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::runtime;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::dispatch::MAX_SCHEDULED;
use super::queue::{NOT_ON_CLOUD_RUN, Queue};
use super::slots::Slots;
use super::wake::{Target, Timer};
use super::{lock, this_runtime};
use crate::inbox::storage::timer::{self as record, TimerRecord};
use pushonce_core::__private::startup;
use pushonce_core::chain::chain;
use pushonce_core::disabled::{cloud_run, disabled};
use pushonce_core::key::Consumer;
use pushonce_core::store::{BoxError, BoxFuture, Page, Store, StoreError};
use pushonce_core::time::{duration_micros, micros};
use pushonce_core::{random, task};

const DEFAULT_CONCURRENCY: usize = 128;
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A store that lists in no order has all of its timers read, so its polls may take a fiftieth of the time at most.
const PAUSE_FACTOR: u32 = 50;
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// What an idle poll reads. Each further page is larger.
const FIRST_PAGE_SIZE: usize = 4;
const MAX_PAGE_SIZE: usize = 256;

const NOT_STARTED: &str = "no timer is running: use `pushonce::serve`, or call `pushonce::timer::start(&app)` before \
    your own server. A test uses `pushonce_testing::ManualTimer`";

tokio::task_local! {
    /// Set while a rehearsal builds its app, whose timers it will run afterwards.
    pub(super) static STARTS_SOON: ();
}

/// A router doesn't show its layers, so `start` finds them here.
static LANES: Mutex<Vec<Weak<Lane>>> = Mutex::new(Vec::new());

/// The timers of one consumer in one store.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(super) store: Store,
    pub(super) consumer: Consumer,
    pub(super) slots: Arc<Slots>,
    /// Where its layer was built, which keeps the tests of one process apart.
    runtime: Option<runtime::Id>,
    is_started: AtomicBool,
    /// One for each app that was started.
    schedules: Mutex<Vec<mpsc::Sender<TimerRecord>>>,
}

/// Marks the wanted lanes of this runtime as started, and returns them.
pub(super) fn adopt_lanes(is_wanted: impl Fn(&Lane) -> bool) -> Vec<Arc<Lane>> {
    let mut lanes: Vec<_> = lock(&LANES).iter().filter_map(Weak::upgrade).collect();
    lanes.retain(|lane| (lane.runtime.is_none() || lane.runtime == this_runtime()) && is_wanted(lane));
    lanes.iter().for_each(|lane| lane.is_started.store(true, Ordering::Relaxed));
    lanes
}

pub(super) fn start(target: &Target) -> io::Result<()> {
    let lanes = adopt_lanes(|_| true);
    if !lanes.is_empty() && cloud_run().is_some() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, NOT_ON_CLOUD_RUN));
    }
    if !lanes.is_empty() {
        // `pushonce list --status waiting` looks for timers under the consumers that the store lists.
        startup::register_consumers();
    }
    for lane in lanes.into_iter().filter(|_| disabled() != Ok(true)) {
        let (schedule, found) = mpsc::channel(MAX_SCHEDULED);
        let target = target.clone();
        lock(&lane.schedules).push(schedule.clone());
        drop(task::spawn(async move {
            tokio::select! {
                () = task::stopping() => {}
                () = lane.poll_for_ever(schedule) => {}
                () = lane.index_for_ever() => {}
                () = lane.clone().dispatch(found, target) => {}
            }
        }));
    }
    Ok(())
}

impl Lane {
    pub(super) fn register(store: &Store, consumer: Consumer) -> Arc<Self> {
        let (runtime, mut lanes) = (this_runtime(), lock(&LANES));
        lanes.retain(|lane| lane.strong_count() > 0);
        let is_same =
            |lane: &Arc<Self>| lane.store.is(store) && lane.consumer == consumer && lane.runtime == runtime;
        lanes.iter().filter_map(Weak::upgrade).find(is_same).unwrap_or_else(|| {
            let lane = Self::new(store, consumer);
            lanes.push(Arc::downgrade(&lane));
            lane
        })
    }

    /// Unless it is registered, it only creates timers for other processes.
    pub(super) fn new(store: &Store, consumer: Consumer) -> Arc<Self> {
        let (is_started, schedules) = Default::default();
        let (store, slots) = (store.clone(), Slots::new(DEFAULT_CONCURRENCY));
        Arc::new(Self { store, consumer, slots, runtime: this_runtime(), is_started, schedules })
    }

    /// The lane of a route in this process, preferably one that is started.
    pub(super) fn find(store: &Store, consumer: &Consumer) -> Option<Arc<Self>> {
        let lanes: Vec<_> = lock(&LANES).iter().filter_map(Weak::upgrade).collect();
        let own = lanes.into_iter().filter(|lane| lane.store.is(store) && lane.consumer == *consumer);
        own.max_by_key(|lane| lane.is_started())
    }

    pub(super) fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Relaxed)
    }

    pub(super) async fn all_timers(&self) -> Result<Vec<TimerRecord>, StoreError> {
        let (schedule, mut found) = mpsc::channel(tokio::sync::Semaphore::MAX_PERMITS);
        self.poll(u64::MAX, &schedule).await?;
        Ok(std::iter::from_fn(|| found.try_recv().ok()).collect())
    }

    /// Whether several apps of this process have been started, of which only one may have the route.
    pub(super) fn is_shared(&self) -> bool {
        lock(&self.schedules).iter().filter(|schedule| !schedule.is_closed()).count() > 1
    }

    /// The time up to which timers are scheduled. One poll may be late or fail.
    fn horizon_us(&self, interval: Duration) -> u64 {
        micros(self.store.clock().wall()).saturating_add(duration_micros(interval.max(POLL_INTERVAL) * 2))
    }

    /// The store decides how often that takes any work.
    async fn index_for_ever(&self) {
        loop {
            // The poll reports an outage.
            drop(self.store.index_timers().await);
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_for_ever(&self, schedule: mpsc::Sender<TimerRecord>) {
        let (mut interval, mut failures) = (POLL_INTERVAL, 0_u32);
        loop {
            match self.poll(self.horizon_us(interval), &schedule).await {
                Ok(_) if self.store.lists_in_order() => (interval, failures) = (POLL_INTERVAL, 0),
                Ok(took) => {
                    (interval, failures) = ((took * PAUSE_FACTOR).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL), 0);
                }
                Err(error) => {
                    failures = failures.saturating_add(1);
                    if failures.is_power_of_two() {
                        tracing::error!(consumer = %self.consumer, error = chain(&error),
                            "the timers can't be listed, so wakes are late");
                    }
                }
            }
            let (polled, polled_us) = (Instant::now(), micros(self.store.clock().wall()));
            sleep(random::jitter(interval)).await;
            // A poll would read the whole backlog again, and the timers that have come since are behind it.
            while self.slots.has_backlog(polled_us) && polled.elapsed() < MAX_POLL_INTERVAL {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Schedules the timers that are due before the horizon, the oldest first. Returns how long the store has taken.
    async fn poll(
        &self,
        horizon_us: u64,
        schedule: &mpsc::Sender<TimerRecord>,
    ) -> Result<Duration, StoreError> {
        let filter = record::filter(&self.consumer);
        let limit = if self.store.lists_in_order() { FIRST_PAGE_SIZE } else { MAX_PAGE_SIZE };
        let (mut page, mut took, mut due) = (Page { after: None, limit }, Duration::ZERO, Vec::new());
        loop {
            let began = Instant::now();
            let listing = timeout(LIST_TIMEOUT, self.store.list(&filter, &page)).await;
            let listing = listing.map_err(|_| StoreError::unavailable("no response in time"))??;
            took += began.elapsed();
            // A page that has left the range is short.
            let has_ended = listing.found.len() < page.limit
                || listing.found.last().and_then(record::named_time).is_some_and(|time| time > horizon_us);
            let timers =
                listing.found.into_iter().filter_map(|found| TimerRecord::listed(&self.store, found));
            due.extend(timers.filter(|timer| timer.not_before_us() <= horizon_us));
            let is_ordered = self.store.lists_in_order();
            let next = listing.next.filter(|_| !(is_ordered && has_ended));
            if is_ordered || next.is_none() || due.len() >= MAX_SCHEDULED {
                due.sort_by_key(|timer| (timer.not_before_us(), timer.place().received_us));
                for timer in due.drain(..) {
                    let _ = schedule.send(timer).await;
                }
            }
            match next {
                Some(next) => page = Page { after: Some(next), limit: (page.limit * 4).min(MAX_PAGE_SIZE) },
                None => return Ok(took),
            }
        }
    }
}

impl Queue for Lane {
    fn create<'a>(&'a self, timer: &'a Timer, _: Duration) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async {
            let Timer { at_us, method, path, token, place } = timer.clone();
            let (ids, route) = ((token.request, token.timer), (method.to_string(), path));
            let created = TimerRecord::create(&self.store, &self.consumer, at_us, ids, route, place).await?;
            let interval = if self.store.lists_in_order() { POLL_INTERVAL } else { MAX_POLL_INTERVAL };
            if let Some(created) = created.filter(|_| timer.at_us <= self.horizon_us(interval)) {
                // If a schedule is full, a poll finds the timer.
                lock(&self.schedules).iter().for_each(|schedule| drop(schedule.try_send(created.clone())));
            }
            Ok(())
        })
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.is_started() || STARTS_SOON.try_with(|()| ()).is_ok() { Ok(()) } else { Err(NOT_STARTED) }
    }

    fn needs_secret(&self) -> bool {
        false
    }
}
