//! Findings and stories. The ledger has the table of what the audit finds.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::post;
use pushonce::inbox::EventStatus;
use pushonce::store::{AttemptOutcome, Force};
use pushonce::{Ack, Lease, Outcome};
use pushonce_core::__private::StepEnd;
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::log::Log;
use pushonce_testing::{ManualTimer, Push};
use tracing::Level;

use crate::fixture::{DAY, Diary, Gate, HOUR, World, app, assert_outcome, key, key_status, push, two_steps};
use crate::fixture::{Runs, members, secs};

async fn succeed(_: String) -> Result<String, &'static str> {
    Ok("a secret".to_owned())
}

/// An order that has slept once, and whose first step was renamed meanwhile. It now sleeps again.
async fn renamed(world: &World, diary: &Diary) -> (Router, ManualTimer) {
    let (name, diary) = (Arc::new(Mutex::new("charge")), diary.clone());
    let current = name.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        let name = *current.lock().unwrap();
        lease.run_step(name, succeed).await?;
        lease.sleep("first", HOUR).await?;
        lease.sleep("second", HOUR).await?;
        lease.sleep("third", HOUR).await?;
        diary.note("shipped");
        Ok(Ack)
    };
    let app = app(post(handler), world.layer().strict().timers());
    let timer = ManualTimer::new(&app);
    push(&app, "m").await;
    *name.lock().unwrap() = "pay";
    assert_eq!(timer.skip().await[0].outcome, Some(Outcome::Waiting));
    (app, timer)
}

#[tokio::test]
async fn a_dismissed_finding_stays_away_and_its_event_keeps_waiting() {
    let (world, diary) = (World::new(), Diary::default());
    let ((_app, timer), inbox) = (renamed(&world, &diary).await, world.inbox());
    let listed = inbox.failures().await.unwrap();
    let [finding] = &listed.findings[..] else { panic!("{listed:?}") };
    assert_eq!((listed.found.len(), &finding.key, &*finding.step), (0, &key("m"), "charge"));
    assert_eq!(inbox.scan(drop).await.unwrap().findings, listed.findings);
    assert_eq!(inbox.findings_of(&key("m")).await.unwrap(), listed.findings);

    inbox.dismiss(finding).await.unwrap();
    assert_eq!(key_status(&inbox, &key("m")).await, Some(EventStatus::Waiting));
    timer.advance(DAY).await;
    assert_eq!(
        (diary.read(), inbox.failures().await.unwrap().findings),
        (vec!["shipped".to_owned()], vec![])
    );
}

#[tokio::test]
async fn erasure_removes_the_findings_and_the_story() {
    let world = World::new();
    let (_app, timer) = renamed(&world, &Diary::default()).await;
    timer.advance(DAY).await;
    let record = world.record(key("m")).await.unwrap();
    let steps: Vec<_> =
        record.story().unwrap().steps.into_iter().map(|step| (step.name, step.is_skipped)).collect();
    let expected = [("charge", true), ("pay", false), ("first", false), ("second", false), ("third", false)];
    assert_eq!(steps, expected.map(|(name, is_skipped)| (name.to_owned(), is_skipped)));
    assert!(!format!("{record:?}").contains("secret") && !members(&record).contains_key("trail"));
    assert_eq!(world.inbox().findings_of(&key("m")).await.unwrap().len(), 1);

    world.inbox().erase(&[key("m")]).await.unwrap();
    assert!(!format!("{:?}", world.record(key("m")).await).contains("charge"));
    assert_eq!(world.inbox().failures().await.unwrap().findings, []);
}

#[tokio::test]
async fn a_refund_is_listed_if_an_operator_has_the_refused_step_tried_again() {
    let (world, diary) = (World::new(), Diary::default());
    let handler = async move |lease: Lease| -> pushonce::Result {
        let ship = async |_| if diary.count("refused") == 0 { Err("refused") } else { Ok(()) };
        if lease.fallible_step("ship", ship, |_| true).await?.is_err() {
            diary.note("refused");
            lease.run_step("refund", succeed).await?;
            return Err(pushonce::DeadLetter::new("refused").into());
        }
        Ok(Ack)
    };
    let app = app(post(handler), world.layer().strict());
    push(&app, "m").await;
    let _ = world.inbox().rerun_step(&key("m"), "ship", Force::No).await.unwrap();
    assert_eq!(push(&app, "m").await.outcome(), "ran");
    assert_eq!(world.inbox().findings_of(&key("m")).await.unwrap()[0].step, "refund");
}

#[tokio::test]
async fn a_story_costs_no_call_and_does_not_outlive_its_work() {
    let world = World::new();
    push(&app(post(two_steps), world.layer()), "m").await;
    let trips = world.chaos.take();
    assert_eq!((trips.reads, trips.swaps), (0, 4));
    assert_eq!(world.record(key("m")).await.unwrap().story().unwrap().steps.len(), 2);

    let _ = world.inbox().reset(&key("m"), Force::No).await.unwrap();
    push(&app(post(async || ()), world.layer()), "m").await;
    assert!(!members(&world.record(key("m")).await.unwrap()).contains_key("story"));
}

#[tokio::test]
async fn a_large_fan_out_leaves_a_small_story_with_its_failure_and_the_other_steps() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let handler = async |lease: Lease| -> pushonce::Result {
        lease.run_step("load", succeed).await?;
        lease.accept_failure("bill");
        let bill = async |customer: u32, _| if customer == 150 { Err("it timed out") } else { Ok(()) };
        let _ = lease.step_batch("bill", 0..300, |customer| *customer, 1, bill, |_| false).await;
        lease.run_step("summary".repeat(100), succeed).await?;
        Ok(Ack)
    };
    push(&app(post(handler), world.layer().strict()), "m").await;
    let line = assert_outcome(&log, "ran", Level::INFO);
    assert_eq!((line.field("failed_steps"), line.field("skipped_steps")), ("1", "0"));
    assert_eq!(line.field("message"), "ran orders:m; its step `bill/150` failed: it timed out");

    let record = world.record(key("m")).await.unwrap();
    let story = record.story().unwrap();
    assert!(members(&record)["story"].to_string().len() < 2200);
    assert_eq!(
        (story.batches[0].finished, story.batches[0].failures[0].ids.concat()),
        (299, "150".to_owned())
    );
    assert_eq!(story.steps.len() + story.omitted, 302);
    assert!(story.steps[0].name == "load" && story.steps.last().unwrap().name.ends_with("summarys…"));
    assert!(story.steps.iter().any(|step| (&*step.name, step.end) == ("bill/150", StepEnd::Accepted)));
}

#[tokio::test]
async fn a_crashed_run_names_its_last_step() {
    let ((world, clock), gate) = (World::manual(), Gate::default());
    let inner = gate.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        lease.run_step("charge", succeed).await?;
        inner.pass().await;
        Ok(Ack)
    };
    let stuck = app(post(handler), world.layer().keep_requests());
    let _run = gate.send(&stuck, Push::empty().id("m").request()).await;
    clock.advance(HOUR);
    assert_eq!(world.failure().await.detail, "the run crashed or was killed after the step `charge`");

    push(&app(post(two_steps), world.other_instance().layer().keep_requests()), "m").await;
    let crash = world.record(key("m")).await.unwrap().attempts().remove(0);
    assert_eq!((crash.outcome, crash.after_step.as_deref()), (AttemptOutcome::Crashed, Some("charge")));
}

#[tokio::test(start_paused = true)]
async fn a_run_after_a_crash_does_not_begin_once_its_lease_has_run_low() {
    let (world, runs) = (World::paused(), Runs::default());
    let crashed = pushonce::lock(key("m"), &world.store).lease(secs(4)).time_limit(secs(1));
    crashed.run(std::future::pending::<Result<(), _>>()).await.unwrap_err();
    tokio::time::sleep(secs(60)).await;

    let app = app(runs.answering(&[200]), world.layer().lease(secs(4)));
    world.chaos.always(On::Renew, Fault::Fail);
    world.chaos.next(On::Complete, Fault::Stall(secs(3)));
    assert_eq!((push(&app, "m").await.result(), runs.count()), ((503, "unavailable"), 0));
    world.chaos.heal();
    assert_eq!((push(&app, "m").await.result(), runs.count()), ((200, "ran"), 1));
}
