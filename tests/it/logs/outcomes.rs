//! Each delivery is logged as one event with its outcome, severity and fields, and without secrets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use http::Request;
use pushonce::guard::{RunError, Skip, mutex};
use pushonce::key::{attribute, key_fn};
use pushonce::layer::PayloadCheck;
use pushonce::{DeadLetter, Failure, Outcome};
use pushonce_core::__private::isolate_background;
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::{ManualClock, Push};
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::fixture::two_steps;
use crate::logs::fixture::{PAYLOAD, SUBSCRIPTION, TOKEN, World, answering, app, message, push};
use crate::logs::given_up::AllCancelled;
use crate::logs::lines::{Entry, Lines};
use pushonce_testing::support::fake_topic::FakeTopic;

/// Checks events, and collects their outcomes.
struct Seen {
    lines: Lines,
    outcomes: BTreeSet<&'static str>,
}

/// The page that documents the names.
const MANUAL: &str = include_str!("../../../docs/telemetry.md");

impl Seen {
    /// Returns the next event, and checks that it has this outcome, severity and status.
    fn next(&mut self, outcome: Outcome, severity: &str, status: u16) -> Entry {
        let entry = self.lines.outcome();
        let found = (entry.text("event"), entry.text("severity"), entry.get("status"));
        assert_eq!(found, (outcome.name(), severity, &json!(status)), "{entry:?}");
        assert!(entry.text("message").starts_with(outcome.name()), "{entry:?}");
        assert_eq!((entry.text("consumer"), entry.text("target")), ("orders", "pushonce::layer::report"));
        assert!(!entry.says(PAYLOAD) && !entry.says(TOKEN), "{entry:?}");
        self.outcomes.insert(outcome.name());
        for name in entry.names().into_iter().chain([outcome.name()]).filter(|name| *name != "time") {
            assert!(MANUAL.contains(&format!("`{name}`")), "{name} is not in docs/telemetry.md");
        }
        entry
    }
}

/// Checks the fields of the message.
fn has_message(entry: &Entry, id: &str) {
    assert_eq!((entry.text("message_id"), entry.text("subscription")), (id, SUBSCRIPTION), "{entry:?}");
    assert_eq!(entry.get("delivery_attempt"), &json!(3));
    assert!(entry.get("message_age_seconds").as_f64().is_some_and(|age| age >= 0.0), "{entry:?}");
}

/// Checks the fields of the lease.
fn has_lease(entry: &Entry, history: &str, runs: u32) {
    assert_eq!((entry.text("history"), entry.get("runs")), (history, &json!(runs)), "{entry:?}");
    assert!(entry.get("fence").is_u64(), "{entry:?}");
    let left = entry.get("lease_left_seconds").as_f64().unwrap();
    assert!(left > 0.0 && left <= 900.0, "{entry:?}");
}

fn has_no_lease(entry: &Entry) {
    for name in ["fence", "history", "runs", "lease_left_seconds"] {
        assert_eq!(entry.get(name), &Value::Null, "{entry:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_outcome_has_its_event_its_severity_and_its_fields() {
    let (lines, _guard) = Lines::capture();
    let mut seen = Seen { lines, outcomes: BTreeSet::new() };
    let world = World::new();
    let plain = app(answering(202), world.layer());

    push(&plain, "1").await;
    let ran = seen.next(Outcome::Ran, "INFO", 200);
    has_message(&ran, "1");
    has_lease(&ran, "fresh", 0);
    assert_eq!((ran.text("key"), ran.get("handler_status")), ("orders:1", &json!(202)));
    assert_eq!((ran.text("message"), ran.get("error")), ("ran orders:1", &Value::Null));

    push(&plain, "1").await;
    let duplicate = seen.next(Outcome::Duplicate, "DEBUG", 204);
    has_message(&duplicate, "1");
    has_no_lease(&duplicate);
    completed_by(&duplicate, "1");

    let checked = world.layer().key(attribute("po")).payload_check(PayloadCheck::Alert);
    let checked = app(answering(200), checked);
    Push::json(&1).id("2").attribute("po", "p").subscription(SUBSCRIPTION).send(&checked).await;
    seen.next(Outcome::Ran, "INFO", 200);
    message("3").attribute("po", "p").send(&checked).await;
    let conflict = seen.next(Outcome::Conflict, "ERROR", 204);
    has_message(&conflict, "3");
    completed_by(&conflict, "2");

    let failing = app(answering(422), world.layer());
    push(&failing, "4").await;
    let failed = seen.next(Outcome::Failed, "WARNING", 422);
    has_lease(&failed, "fresh", 0);
    assert_eq!(failed.text("message"), "failed orders:4: the handler returned 422 Unprocessable Entity");
    push(&failing, "4").await;
    has_lease(&seen.next(Outcome::Failed, "WARNING", 422), "failed", 1);
    push(&app(post(panics), world.layer()), "4").await;
    let panicked = seen.next(Outcome::Failed, "ERROR", 500);
    has_lease(&panicked, "failed", 2);
    assert!(panicked.text("error").ends_with("the work panicked: no supplier"), "{panicked:?}");
    push(&plain, "4").await;
    has_lease(&seen.next(Outcome::Ran, "INFO", 200), "unknown", 3);

    in_progress(&mut seen, &world).await;

    let once = app(answering(500), world.layer().at_most_once());
    push(&once, "6").await;
    has_ttl_as_lease(&seen.next(Outcome::Lost, "ERROR", 500), "fresh");
    push(&once, "6").await;
    completed_by(&seen.next(Outcome::Lost, "ERROR", 204), "6");

    push(&app(answering(200), world.layer().key(key_fn(|_| Err("no".into())))), "7").await;
    has_message(&seen.next(Outcome::Misuse, "ERROR", 500), "7");

    let keyed = world.layer().key(attribute("absent"));
    push(&app(answering(200), keyed.clone()), "8").await;
    let unkeyed = seen.next(Outcome::Unkeyed, "ERROR", 422);
    has_message(&unkeyed, "8");
    assert_eq!(unkeyed.get("key"), &Value::Null);
    push(&app(answering(200), keyed.allow_unguarded()), "8").await;
    let unguarded = seen.next(Outcome::Unguarded, "WARNING", 200);
    has_message(&unguarded, "8");
    has_no_lease(&unguarded);

    plain
        .clone()
        .oneshot(Request::post("/").body(Body::from(format!("{{{PAYLOAD}"))).unwrap())
        .await
        .unwrap();
    let refused = seen.next(Outcome::Refused, "ERROR", 400);
    assert_eq!((refused.get("message_id"), refused.get("key")), (&Value::Null, &Value::Null));

    let dead = world.layer().dead_letters(FakeTopic::new(), "projects/p/topics/dead");
    push(&app(post(async || Failure::new(DeadLetter::new("no such article"))), dead), "11").await;
    let dead = seen.next(Outcome::DeadLettered, "ERROR", 200);
    has_message(&dead, "11");
    has_lease(&dead, "fresh", 0);
    assert!(dead.text("error").ends_with("no such article"), "{dead:?}");

    message("12")
        .attribute("task-id", "t")
        .send(&app(answering(200), world.layer().follow(AllCancelled)))
        .await;
    let skipped = seen.next(Outcome::Skipped, "INFO", 204);
    has_no_lease(&skipped);
    assert_eq!((skipped.text("message_id"), skipped.text("key")), ("12", "orders:t"));
    assert!(skipped.text("error").ends_with("cancelled"), "{skipped:?}");

    let next = world.layer().slices(Duration::ZERO, FakeTopic::new(), "projects/p/topics/next");
    push(&app(post(two_steps), next), "13").await;
    has_message(&seen.next(Outcome::Continued, "INFO", 200), "13");

    let versioned =
        world.layer().serialize(pushonce::key::attribute("po")).newest(pushonce::key::message_id());
    let versioned = app(answering(200), versioned);
    message("15").attribute("po", "1").send(&versioned).await;
    seen.next(Outcome::Ran, "INFO", 200);
    message("14").attribute("po", "1").send(&versioned).await;
    let stale = seen.next(Outcome::Stale, "INFO", 204);
    let why = "its version 14 is older than 15, which its entity has begun (entity pushonce-serialize:6.orders|1.1)";
    assert_eq!(stale.text("error"), why);

    let deferred = app(answering(200), world.layer().deferred());
    pushonce_testing::ManualTimer::new(&deferred);
    push(&deferred, "16").await;
    has_message(&seen.next(Outcome::Waiting, "INFO", 202), "16");

    push(&crate::one_transaction::fixture::with_late_step(|layer| layer), "17").await;
    has_message(&seen.next(Outcome::Incomplete, "ERROR", 200), "17");

    world.chaos.always(On::Complete, Fault::Fail);
    push(&plain, "9").await;
    let uncertain = seen.next(Outcome::Uncertain, "ERROR", 200);
    has_message(&uncertain, "9");
    has_lease(&uncertain, "fresh", 0);
    assert_eq!(
        uncertain.text("message"),
        "uncertain orders:9: done, but not recorded, so it may run again: the store did not record it in time"
    );

    world.chaos.always(On::Any, Fault::Fail);
    push(&plain, "10").await;
    let unavailable = seen.next(Outcome::Unavailable, "ERROR", 503);
    has_message(&unavailable, "10");
    has_no_lease(&unavailable);
    assert_eq!(unavailable.text("key"), "orders:10");

    // `PushAuthLayer` logs this outcome.
    let all = Outcome::ALL.iter().copied().filter(|outcome| *outcome != Outcome::Unauthorized);
    assert_eq!(seen.outcomes, all.map(Outcome::name).collect());
}

/// Checks the fields of the run that completed the key.
fn completed_by(entry: &Entry, id: &str) {
    assert_eq!((entry.text("completed_by"), entry.text("completed_by_subscription")), (id, SUBSCRIPTION));
    let at = entry.text("completed_at");
    assert!(chrono::DateTime::parse_from_rfc3339(at).is_ok() && at.len() == 27, "{entry:?}");
}

/// Checks the lease of `at_most_once`, which is as long as the ttl.
fn has_ttl_as_lease(entry: &Entry, history: &str) {
    assert_eq!(entry.text("history"), history, "{entry:?}");
    assert!(entry.get("lease_left_seconds").as_f64().is_some_and(|left| left > 86_400.0), "{entry:?}");
}

async fn panics() {
    panic!("no supplier")
}

/// Checks the event for a held key, and for a handler that returns an `InProgress` error.
async fn in_progress(seen: &mut Seen, world: &World) {
    let inner = app(answering(200), world.layer());
    let inside = inner.clone();
    let outer = app(
        post(async move || {
            // In another task, because it is misuse if a holder claims its own key.
            tokio::spawn(async move { push(&inside, "5").await }).await.unwrap();
        }),
        world.layer(),
    );
    push(&outer, "5").await;
    let entries = seen.lines.entries();
    let events: Vec<_> = entries.iter().map(|entry| (entry.text("event"), entry.text("severity"))).collect();
    assert_eq!(events, [("in-progress", "WARNING"), ("ran", "INFO")]);
    has_message(&entries[0], "5");
    has_no_lease(&entries[0]);
    let contending = async || -> Result<(), Failure> {
        Err(RunError::Skipped(Skip::InProgress { left: Duration::from_secs(1) }).into())
    };
    push(&app(post(contending), world.layer()), "5b").await;
    let entry = seen.next(Outcome::InProgress, "WARNING", 503);
    has_message(&entry, "5b");
    has_lease(&entry, "fresh", 0);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_during_shutdown_is_not_an_error() {
    let _background = isolate_background();
    let (lines, _guard) = Lines::capture();
    let _ = pushonce::drain(Duration::from_secs(1)).await;
    push(&app(answering(200), World::new().layer()), "1").await;
    let entry = lines.outcome();
    assert_eq!((entry.text("event"), entry.text("severity")), ("unavailable", "INFO"), "{entry:?}");
    has_message(&entry, "1");
}

#[tokio::test]
async fn ages_and_leases_are_measured_by_the_stores_clock() {
    let (lines, _guard) = Lines::capture();
    let clock = Arc::new(ManualClock::new());
    clock.advance(Duration::from_millis(90_500));
    let working = clock.clone();
    let handler = post(async move || working.advance(Duration::from_secs(100)));
    let layer = World::on(clock.clone()).layer().lease(Duration::from_secs(900));
    let app = app(handler, layer);
    let published = message("1").publish_time("2026-01-01T00:00:00Z");
    published.send(&app).await;
    let entry = lines.outcome();
    assert_eq!(entry.get("message_age_seconds"), &json!(190.5));
    assert_eq!(entry.get("lease_left_seconds"), &json!(800.0));
    // A publish time in the future, and an invalid one.
    message("2").publish_time("2026-06-01T00:00:00Z").send(&app).await;
    assert_eq!(lines.outcome().get("message_age_seconds"), &json!(0.0));
    message("3").publish_time("yesterday").send(&app).await;
    assert_eq!(lines.outcome().get("message_age_seconds"), &Value::Null);
}

#[tokio::test]
async fn a_report_has_lease_age_and_receipt() {
    let world = World::new();
    let layer = world
        .layer()
        .on(Outcome::Ran, |report| {
            let lease = report.lease.ok_or("no lease")?;
            assert!(lease.fence() > 0 && report.message_age().is_some() && report.receipt().is_none());
            Err("seen ran".into())
        })
        .on(Outcome::Duplicate, |report| {
            assert_eq!(report.receipt().and_then(|receipt| receipt.message.as_deref()), Some("1"));
            Err("seen duplicate".into())
        });
    let (lines, _guard) = Lines::capture();
    let app: Router = app(answering(200), layer);
    push(&app, "1").await;
    push(&app, "1").await;
    let failed: Vec<_> = lines.entries().iter().map(|entry| entry.text("failed").to_owned()).collect();
    assert_eq!(failed, ["", "seen ran", "", "seen duplicate"]);
}

#[tokio::test(start_paused = true)]
async fn the_verbs_log_uncertain_and_lost_work() {
    let (lines, _guard) = Lines::capture();
    let world = World::new();
    world.chaos.always(On::Complete, Fault::Fail);
    pushonce::lock(("orders", "1"), &world.store).run(async { Ok(()) }).await.unwrap();
    let entry = lines.outcome();
    assert_eq!((entry.text("event"), entry.text("severity")), ("uncertain", "ERROR"));
    assert_eq!(entry.text("key"), "orders:1");
    let gone = async { Err::<(), _>("gone".into()) };
    pushonce::guard::at_most_once(("mail", "2"), &world.store).run(gone).await.unwrap_err();
    let entry = lines.outcome();
    assert_eq!((entry.text("event"), entry.text("key")), ("lost", "mail:2"));
    assert_eq!(entry.text("error"), "the work failed: gone");
    mutex(("mail", "3"), &world.store).run(async { Ok(()) }).await.unwrap();
    assert!(lines.entries().is_empty());
}
