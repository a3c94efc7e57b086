//! Counts the metrics of [`measure`]. Without a recorder it does nothing.

mod recorder;

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock, PoisonError, RwLock};
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Unit, counter, gauge, histogram};

use self::recorder::listener;
use crate::key::Consumer;
use crate::lease::Lease;
use crate::measure::{self, CONSUMERS, Kind, Metric, OPERATIONS, RESULTS};
use crate::outcome::Outcome;
use crate::time::Clock;

/// The target of every metric, by which a recorder can filter.
const TARGET: &str = "pushonce";

/// The counters, gauges and histograms of one recorder.
#[derive(Default)]
struct Handles {
    /// The address of the recorder.
    listener: usize,
    consumers: HashMap<Consumer, Arc<Meters>>,
    trips: Option<Arc<TripMeters>>,
    /// In the order of [`measure::REASONS`].
    refusals: Option<Arc<[Counter]>>,
}

static HANDLES: LazyLock<RwLock<Handles>> = LazyLock::new(RwLock::default);
static OTHERS: LazyLock<Consumer> = LazyLock::new(|| Consumer::reserved("others"));

/// The metrics of one consumer.
struct Meters {
    /// In the order of [`Outcome::ALL`].
    outcomes: Vec<Counter>,
    in_flight: Gauge,
    claim: Histogram,
    work: Histogram,
    complete: Histogram,
    lease_left: Histogram,
}

/// The metrics of all stores.
struct TripMeters {
    counts: Vec<Vec<Counter>>,
    times: Vec<Histogram>,
}

/// Sets the metrics of a consumer to zero, so that a rate includes the first event.
pub fn announce(consumer: &Consumer) {
    of(consumer);
}

/// Counts a push or a run by its outcome.
pub fn count(consumer: &Consumer, outcome: Outcome) {
    if let Some(meters) = of(consumer) {
        catch_panic(|| meters.outcomes[outcome as usize].increment(1));
    }
}

/// Sets the counts of rejected tokens to zero, as [`announce`] does for a consumer.
pub fn announce_refusals() {
    refusals();
}

/// Counts a push whose token was rejected, by the name of the reason.
pub fn unauthorized(reason: &str) {
    if let Some(refusals) = refusals()
        && let Some(at) = measure::REASONS.iter().position(|name| *name == reason)
    {
        catch_panic(|| refusals[at].increment(1));
    }
}

/// The counts of rejected tokens, if there is a recorder.
fn refusals() -> Option<Arc<[Counter]>> {
    let listener = listener()?;
    let counts =
        |name: &&'static str| counter!(target: TARGET, measure::UNAUTHORIZED.name, "reason" => *name);
    let made = |handles: &mut Handles| {
        handles.refusals.insert(measure::REASONS.iter().map(counts).collect()).clone()
    };
    catch_panic(|| handle(listener, |handles| handles.refusals.clone(), made))
}

/// The kind of a call to a store, in the order of [`OPERATIONS`].
#[derive(Debug, Clone, Copy)]
pub enum Operation {
    /// The record is read.
    Read,
    /// The first record of a key is written.
    Create,
    /// A record is replaced, also in a transaction of the work.
    Update,
    /// A transaction of the work is committed.
    Commit,
}

/// How a trip to a store ended, in the order of [`RESULTS`].
#[derive(Debug, Clone, Copy)]
pub enum TripEnd {
    /// The store read, wrote or committed.
    Made,
    /// The record had another version.
    Lost,
    /// The store failed, or did not respond in time.
    Failed,
}

/// A call to a store. If it is dropped without an end, it counts as failed.
#[derive(Debug)]
pub struct Trip<'a>(Option<Going<'a>>);

#[derive(Debug)]
struct Going<'a> {
    operation: Operation,
    end: TripEnd,
    clock: &'a Arc<dyn Clock>,
    began: Duration,
}

impl<'a> Trip<'a> {
    /// Starts the time of a trip, if there is a recorder.
    pub fn begin(operation: Operation, clock: &'a Arc<dyn Clock>) -> Self {
        let going = || Going { operation, end: TripEnd::Failed, clock, began: clock.monotonic() };
        Self(listener().map(|_| going()))
    }

    /// Ends the trip.
    pub fn end(mut self, end: TripEnd) {
        if let Some(going) = &mut self.0 {
            going.end = end;
        }
    }
}

impl Drop for Going<'_> {
    fn drop(&mut self) {
        let Some(listener) = listener() else { return };
        let time = self.clock.monotonic().saturating_sub(self.began);
        catch_panic(|| {
            let made = |handles: &mut Handles| {
                let meters = Arc::new(TripMeters::made());
                handles.trips = Some(meters.clone());
                meters
            };
            let meters = handle(listener, |handles| handles.trips.clone(), made);
            meters.counts[self.operation as usize][self.end as usize].increment(1);
            meters.times[self.operation as usize].record(time);
        });
    }
}

/// One run, in flight for as long as this lives.
pub struct Run(Option<Running>);

struct Running {
    meters: Arc<Meters>,
    clock: Arc<dyn Clock>,
    /// When the current part of the run began.
    began: Duration,
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Run").finish_non_exhaustive()
    }
}

impl Run {
    /// The run begins with its claim.
    pub fn begin(consumer: &Consumer, clock: &Arc<dyn Clock>) -> Self {
        Self(of(consumer).map(|meters| {
            catch_panic(|| meters.in_flight.increment(1.0));
            Running { meters, clock: clock.clone(), began: clock.monotonic() }
        }))
    }

    /// The result of the claim is known.
    pub fn claimed(&mut self) {
        self.part(|meters| &meters.claim);
    }

    /// The work has ended.
    pub fn worked(&mut self, lease: Option<&Lease>) {
        self.part(|meters| &meters.work);
        if let (Some(Running { meters, .. }), Some(lease)) = (&self.0, lease) {
            catch_panic(|| meters.lease_left.record(lease.left()));
        }
    }

    /// The end is recorded, or the answer waits for that no longer.
    pub fn settled(&mut self) {
        self.part(|meters| &meters.complete);
    }

    fn part(&mut self, of: fn(&Meters) -> &Histogram) {
        if let Some(Running { meters, clock, began }) = &mut self.0 {
            let now = clock.monotonic();
            catch_panic(|| of(meters).record(now.saturating_sub(*began)));
            *began = now;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        catch_panic(|| self.meters.in_flight.decrement(1.0));
    }
}

/// The metrics of a consumer, if there is a recorder.
fn of(consumer: &Consumer) -> Option<Arc<Meters>> {
    let listener = listener()?;
    let found = |handles: &Handles| {
        let full = handles.consumers.len() >= CONSUMERS;
        let known = handles.consumers.get(consumer);
        known.or_else(|| handles.consumers.get(&OTHERS).filter(|_| full)).cloned()
    };
    let made = |handles: &mut Handles| {
        // The last entry is for all later consumers.
        let last = handles.consumers.len() + 1 >= CONSUMERS;
        let consumer = if last { &*OTHERS } else { consumer };
        let meters = Arc::new(Meters::made(consumer));
        handles.consumers.insert(consumer.clone(), meters.clone());
        meters
    };
    catch_panic(|| handle(listener, found, made))
}

/// Finds the handles of this recorder, or makes them. A new recorder first gets the descriptions of all metrics.
fn handle<T>(
    listener: usize,
    find: impl Fn(&Handles) -> Option<T>,
    make: impl FnOnce(&mut Handles) -> T,
) -> T {
    let known = HANDLES.read().unwrap_or_else(PoisonError::into_inner);
    if known.listener == listener
        && let Some(found) = find(&known)
    {
        return found;
    }
    drop(known);
    let mut handles = HANDLES.write().unwrap_or_else(PoisonError::into_inner);
    if handles.listener != listener {
        *handles = Handles { listener, ..Handles::default() };
        measure::ALL.iter().for_each(describe);
    }
    // Another thread may have made them meanwhile.
    find(&handles).unwrap_or_else(|| make(&mut handles))
}

/// Calls the recorder, and ignores a panic in it.
fn catch_panic<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}

impl Meters {
    fn made(consumer: &Consumer) -> Self {
        let name = || consumer.as_str().to_owned();
        let deliveries = |outcome: &Outcome| match outcome {
            // `measure::UNAUTHORIZED` counts this outcome.
            Outcome::Unauthorized => Counter::noop(),
            _ => {
                counter!(target: TARGET, measure::DELIVERIES.name, "consumer" => name(), "outcome" => outcome.name())
            }
        };
        let times = |metric: Metric| histogram!(target: TARGET, metric.name, "consumer" => name());
        Self {
            outcomes: Outcome::ALL.iter().map(deliveries).collect(),
            in_flight: gauge!(target: TARGET, measure::IN_FLIGHT.name, "consumer" => name()),
            claim: times(measure::CLAIM),
            work: times(measure::WORK),
            complete: times(measure::COMPLETE),
            lease_left: times(measure::LEASE_LEFT),
        }
    }
}

impl TripMeters {
    fn made() -> Self {
        let counts = |operation: &'static str| {
            let count = |result: &'static str| counter!(target: TARGET, measure::TRIPS.name, "operation" => operation, "result" => result);
            RESULTS.iter().copied().map(count).collect()
        };
        let times = |operation: &'static str| histogram!(target: TARGET, measure::TRIP.name, "operation" => operation);
        Self {
            counts: OPERATIONS.iter().copied().map(counts).collect(),
            times: OPERATIONS.iter().copied().map(times).collect(),
        }
    }
}

fn describe(metric: &Metric) {
    let (name, text) = (metric.name.into(), metric.description.into());
    metrics::with_recorder(|recorder| match metric.kind {
        Kind::Counter => recorder.describe_counter(name, None, text),
        Kind::Gauge => recorder.describe_gauge(name, None, text),
        Kind::Histogram => recorder.describe_histogram(name, Some(Unit::Seconds), text),
    });
}
