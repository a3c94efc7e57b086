//! Metrics of the whole process. Each test runs in a process of its own.

use pushonce::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use axum::routing::post;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use pushonce::store::Clock;
use pushonce::telemetry::{Prometheus, prometheus};
use pushonce::{IdempotentLayer, drain, lock};
use pushonce_core::measure::{CONSUMERS, OPERATIONS, OTHERS, RESULTS};
use pushonce_testing::TokioClock;
use pushonce_testing::chaos::{Chaos, Fault, On};

use crate::fixture::key;
use crate::metrics::fixture::{World, app, push};
use crate::metrics::process;
use crate::metrics::samples::{Sample, sample_of, samples};

fn alone(name: &str, body: impl Future<Output = ()>) {
    process::alone(&format!("metrics::alone::{name}"), &[], body);
}

fn counted(recorder: &Prometheus, consumer: &str, outcome: &str) -> f64 {
    let labels = [("consumer", consumer), ("outcome", outcome)];
    sample_of(&recorder.render(), "pushonce_deliveries_total", &labels)
}

fn in_flight(recorder: &Prometheus, consumer: &str) -> f64 {
    sample_of(&recorder.render(), "pushonce_in_flight", &[("consumer", consumer)])
}

/// A clock that counts how often it is read.
#[derive(Debug)]
struct Counting {
    inner: TokioClock,
    wall: AtomicU64,
    monotonic: AtomicU64,
}

impl Clock for Counting {
    fn wall(&self) -> SystemTime {
        self.wall.fetch_add(1, Ordering::Relaxed);
        self.inner.wall()
    }

    fn monotonic(&self) -> Duration {
        self.monotonic.fetch_add(1, Ordering::Relaxed);
        self.inner.monotonic()
    }
}

#[test]
fn a_late_recorder_counts_the_next_deliveries() {
    let name = "a_late_recorder_counts_the_next_deliveries";
    alone(name, async {
        let world = World::new();
        let clock = Arc::new(Counting { inner: TokioClock::new(), wall: 0.into(), monotonic: 0.into() });
        let app = app(
            post(async || ()),
            IdempotentLayer::new("late", world.store.clone().with_clock(clock.clone())),
        );
        let reads = || (clock.wall.swap(0, Ordering::Relaxed), clock.monotonic.swap(0, Ordering::Relaxed));
        push(&app, "m-1").await;
        let silent = reads();
        let recorder = prometheus().unwrap();
        push(&app, "m-2").await;
        let recorded = reads();
        // With a recorder, a run reads the clock more often, to time its parts and its store calls.
        assert_eq!((recorded.0 - silent.0, recorded.1 - silent.1), (1, 9));
        push(&app, "m-2").await;
        assert_eq!((counted(&recorder, "late", "ran"), counted(&recorder, "late", "duplicate")), (1.0, 1.0));
        let text = recorder.render();
        let times = sample_of(&text, "pushonce_claim_seconds_count", &[("consumer", "late")]);
        assert_eq!((times, in_flight(&recorder, "late")), (2.0, 0.0));
        assert!(text.contains("# HELP pushonce_deliveries_total"), "{text}");
    });
}

#[test]
fn a_late_recorder_never_shows_a_negative_gauge() {
    alone("a_late_recorder_never_shows_a_negative_gauge", async {
        let World { store, .. } = World::new();
        let recorder = lock(("early", "k"), &store).run(async { Ok(prometheus().unwrap()) }).await.unwrap();
        assert_eq!((in_flight(&recorder, "early"), counted(&recorder, "early", "ran")), (0.0, 1.0));
    });
}

#[test]
fn a_second_call_returns_the_same_recorder() {
    alone("a_second_call_returns_the_same_recorder", async {
        let first = prometheus().unwrap();
        assert_eq!(prometheus().unwrap().render(), first.render());
        let World { store, .. } = World::new();
        lock(("first", "k"), &store).run(async { Ok(()) }).await.unwrap();
        assert_eq!(counted(&first, "first", "ran"), 1.0);
    });
}

#[test]
fn surplus_consumers_are_counted_together() {
    alone("surplus_consumers_are_counted_together", async {
        let recorder = prometheus().unwrap();
        let World { store, .. } = World::new();
        let more = 20;
        for n in 0..CONSUMERS + more {
            lock((format!("tenant-{n}"), "k"), &store).run(async { Ok(()) }).await.unwrap();
        }
        let text = recorder.render();
        let ran = |Sample { name, labels, value }: &Sample| {
            let ran = labels.iter().any(|(_, value)| value == "ran") && name == "pushonce_deliveries_total";
            ran.then_some(*value)
        };
        let values: Vec<_> = samples(&text).iter().filter_map(ran).collect();
        assert_eq!(values.len(), CONSUMERS);
        assert_eq!(values.iter().sum::<f64>() as usize, CONSUMERS + more);
        assert_eq!(counted(&recorder, OTHERS, "ran") as usize, more + 1);
        assert_eq!((counted(&recorder, "tenant-0", "ran"), in_flight(&recorder, OTHERS)), (1.0, 0.0));
    });
}

#[test]
fn trips_are_counted_by_operation_and_result() {
    alone("trips_are_counted_by_operation_and_result", async {
        let chaos = Chaos::new(Store::memory());
        let store = Store::from(&chaos);
        lock("before", &store).run(async { Ok(()) }).await.unwrap();
        let recorder = prometheus().unwrap();
        for text in ["a", "a", "b"] {
            let _ = lock(text, &store).run(async { Ok(()) }).await;
        }
        chaos.next(On::Claim, Fault::LoseBefore);
        chaos.next(On::Read, Fault::Fail);
        lock("c", &store).run(async { Ok(()) }).await.unwrap();
        let text = recorder.render();
        for (operation, ends) in OPERATIONS.iter().copied().zip([[1, 0, 1], [3, 1, 1], [3, 0, 0], [0, 0, 0]])
        {
            let counted = RESULTS.iter().map(|result| {
                let labels = [("operation", operation), ("result", *result)];
                sample_of(&text, "pushonce_store_trips_total", &labels) as u64
            });
            assert_eq!(counted.collect::<Vec<_>>(), ends, "{operation}");
            let timed = sample_of(&text, "pushonce_store_trip_seconds_count", &[("operation", operation)]);
            assert_eq!(timed as u64, ends.iter().sum::<u64>(), "{operation}");
        }
    });
}

#[test]
fn a_shutdown_leaves_nothing_in_flight() {
    alone("a_shutdown_leaves_nothing_in_flight", async {
        let recorder = prometheus().unwrap();
        let World { store, .. } = World::new();
        let endless = || std::future::pending::<Result<(), _>>();
        let first = tokio::spawn(lock(("stopped", "first"), &store).run(endless()));
        let second = tokio::spawn(lock(("stopped", "second"), &store).run(endless()));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(in_flight(&recorder, "stopped"), 2.0);
        let drained = drain(Duration::from_secs(8)).await;
        assert_eq!((drained.cancelled, drained.left), (true, 0));
        assert!(first.await.unwrap().is_err() && second.await.unwrap().is_err());
        assert!(lock(("stopped", "new"), &store).run(async { Ok(()) }).await.is_err());
        assert_eq!(counted(&recorder, "stopped", "unavailable"), 3.0);
        assert_eq!(in_flight(&recorder, "stopped"), 0.0);
    });
}

/// The count of each reason, in the order of `REASONS`. `None` if there is no series.
#[cfg(feature = "oidc")]
fn refused(text: &str) -> Vec<Option<f64>> {
    let all = samples(text);
    let ours = |sample: &&Sample| sample.name == "pushonce_unauthorized_total";
    let of = |reason: &str| all.iter().filter(ours).find(|sample| sample.labels[0].1 == reason);
    pushonce_core::measure::REASONS.iter().map(|reason| of(reason).map(|sample| sample.value)).collect()
}

/// A service behind `PushAuthLayer`. The test has no token for it.
#[cfg(feature = "oidc")]
fn gated() -> axum::Router {
    let auth = pushonce::oidc::PushAuthLayer::platform(["orders"], ["pusher@p.iam.gserviceaccount.com"]);
    axum::Router::new().route("/", post(async || ()).layer(auth))
}

#[cfg(feature = "oidc")]
#[test]
fn every_refusal_reason_starts_at_zero() {
    alone("every_refusal_reason_starts_at_zero", async {
        let recorder = prometheus().unwrap();
        let gated = gated();
        let text = recorder.render();
        assert!(text.contains("# HELP pushonce_unauthorized_total Pushes whose token was refused"), "{text}");
        assert_eq!(refused(&text), vec![Some(0.0); pushonce_core::measure::REASONS.len()]);
        push(&gated, "m").await;
        // `missing` is the first of the list.
        assert_eq!(refused(&recorder.render())[..2], [Some(1.0), Some(0.0)]);
        assert!(!recorder.render().contains("outcome=\"unauthorized\""));
    });
}

#[cfg(feature = "oidc")]
#[test]
fn a_late_recorder_learns_the_reasons_at_a_refusal() {
    let name = "a_late_recorder_learns_the_reasons_at_a_refusal";
    alone(name, async {
        let gated = gated();
        push(&gated, "m").await;
        let recorder = prometheus().unwrap();
        push(&gated, "m").await;
        let counted = refused(&recorder.render());
        assert_eq!(
            (counted.len(), counted[0], counted.last()),
            (pushonce_core::measure::REASONS.len(), Some(1.0), Some(&Some(0.0)))
        );
    });
}

/// A recorder that panics.
struct Broken;

impl Recorder for Broken {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        REGISTERED.fetch_add(1, Ordering::Relaxed);
        panic!("no counter")
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        panic!("no gauge")
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        panic!("no histogram")
    }
}

static REGISTERED: AtomicU64 = AtomicU64::new(0);

// The recorder has size zero, like the no-op recorder of `metrics`, and must still be used.
#[test]
fn a_recorder_that_panics_does_not_fail_a_delivery() {
    alone("a_recorder_that_panics_does_not_fail_a_delivery", async {
        metrics::set_global_recorder(Broken).map_err(|_| "taken").unwrap();
        std::panic::set_hook(Box::new(|_| {}));
        let metered: Store = Chaos::new(Store::memory()).into();
        let app = app(post(async || ()), IdempotentLayer::new("orders", metered.clone()));
        assert_eq!(push(&app, "m").await.result(), (200, "ran"));
        assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
        assert!(metered.read(&key("m")).await.unwrap().is_some());
        assert!(REGISTERED.load(Ordering::Relaxed) > 0, "the recorder was not used");
    });
}
