//! Keys with a calendar period: ticks, forced runs, retries, replays and redrives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::post;
use pushonce::key::{KeyRule, calendar};
use pushonce::sender::CloudScheduler;
use pushonce::{Ack, Delivery, Lease, Metadata, Outcome};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::log::Log;
use pushonce_testing::{ManualTimer, Push};

use crate::fixture::{DAY, Diary, HOUR, TOPIC, World, app, events, mentions, rejects};

async fn period_of(tick: Metadata) -> String {
    tick.period().unwrap_or("none").to_owned()
}

fn scheduled(rule: &str) -> Router {
    let layer = World::new().layer().sender(CloudScheduler).ttl(62 * DAY);
    app(post(period_of), layer.key(rule.parse::<KeyRule>().unwrap()))
}

#[tokio::test]
async fn a_tick_has_its_own_period_and_a_forced_run_the_one_before() {
    for (rule, time, tick, forced) in [
        // Scheduler sends the offset of Los Angeles, whatever the job's zone is.
        ("day:Europe/Berlin", "2026-01-04T15:30:00.510855-08:00", "2026-01-05", "2026-01-04"),
        ("day:Asia/Tokyo", "2025-12-31T15:00:00Z", "2026-01-01", "2025-12-31"),
        // Days of 23 and 25 hours.
        ("day:Europe/Berlin", "2026-03-30T00:30:00+02:00", "2026-03-30", "2026-03-29"),
        ("day:Europe/Berlin", "2026-10-25T23:30:00+01:00", "2026-10-25", "2026-10-24"),
        ("hour:Europe/Berlin", "2026-03-29T01:00:00Z", "2026-03-29T03+02:00", "2026-03-29T01+01:00"),
        ("hour:Europe/Berlin", "2026-10-25T01:00:00Z", "2026-10-25T02+01:00", "2026-10-25T02+02:00"),
        ("hour:Asia/Kolkata", "2026-01-01T00:00:00Z", "2026-01-01T05+05:30", "2026-01-01T04+05:30"),
        ("week:UTC", "2027-01-04T03:00:00Z", "2027-W01", "2026-W53"),
        ("month:America/New_York", "2026-04-01T03:00:00Z", "2026-03", "2026-02"),
    ] {
        let app = scheduled(rule);
        let periods = [Push::tick(time).send(&app).await.body, Push::forced_run(time).send(&app).await.body];
        assert_eq!(periods, [tick, forced], "{rule} at {time}");
    }
}

#[tokio::test]
async fn a_wrong_zone_or_a_short_ttl_fails_startup() {
    let layer = || World::new().layer().sender(CloudScheduler);
    for (layer, expected) in [
        (layer().key(calendar::day("Berlin")), "time zone"),
        (layer().key(calendar::week("UTC").and("/tenant")), "at least 14 days"),
        (layer().key(calendar::hour("UTC")).ttl(HOUR), "at least 2 hours"),
    ] {
        assert!(layer.check().unwrap_err().to_string().contains(expected), "{expected}");
    }
    layer().key(calendar::day("UTC")).ttl(2 * DAY).check().unwrap();
    assert!("day".parse::<KeyRule>().unwrap_err().to_string().contains("time zone"));
}

#[tokio::test]
async fn a_forced_run_keeps_its_period_when_it_wakes() {
    let diary = Diary::default();
    let noted = diary.clone();
    let handler = post(async move |tick: Metadata| noted.note(tick.period().unwrap()));
    let app = app(handler, World::new().layer().sender(CloudScheduler).key(calendar::day("UTC")).deferred());
    let timer = ManualTimer::new(&app);
    for push in [Push::forced_run("2026-01-05T02:00:00Z"), Push::tick("2026-01-05T02:00:00Z")] {
        assert_eq!(push.send(&app).await.status, 202);
        timer.skip().await;
    }
    assert_eq!(diary.read(), ["2026-01-04", "2026-01-05"]);
}

#[tokio::test]
async fn a_forced_run_keeps_its_period_when_it_is_redriven() {
    let (world, topic) = (World::new(), FakeTopic::new());
    let layer = || world.layer().key(calendar::day("UTC"));
    Push::forced_run("2026-01-05T02:00:00Z").send(&app(post(rejects), layer().sender(CloudScheduler))).await;
    let letter = world.failure().await.request.unwrap();
    world.inbox().redrive(letter.id).to(&topic.publisher(), TOPIC).await.unwrap();
    let app = app(post(period_of), layer());
    assert_eq!(topic.take()[0].send(&app).await.body, "2026-01-04");
    assert!(world.record(("orders", "2026-01-05")).await.is_none());
}

#[tokio::test]
async fn a_message_has_the_period_of_its_first_publish_time() {
    let tick = || Push::bytes("tick").publish_time("2026-01-05T23:00:00Z");
    for push in [tick(), tick().unwrapped(), tick().eventarc()] {
        let app = app(post(period_of), World::new().layer().key(calendar::day("Asia/Tokyo")));
        assert_eq!(push.send(&app).await.body, "2026-01-06");
        assert_eq!(tick().send(&app).await.outcome, Some(Outcome::Duplicate));
    }
    let redriven =
        tick().attribute(pushonce::__private::dead_letter::REDRIVEN_FROM, "1").request::<bytes::Bytes>();
    let delivery = Delivery::decode(redriven.headers(), redriven.body().clone()).unwrap();
    assert_eq!(
        KeyRule::from(calendar::day("UTC")).resolve(&delivery).unwrap(),
        None,
        "its own time is too late"
    );
}

#[tokio::test]
async fn a_forced_run_is_logged_if_it_is_skipped_or_repeats_the_job() {
    let (log, _guard) = Log::capture();
    let by_tick = app(post(period_of), World::new().layer().sender(CloudScheduler));
    for (app, skipped, repeated) in [(scheduled("day:UTC"), 2, 0), (by_tick, 3, 1)] {
        Push::tick("2026-01-04T02:00:00Z").send(&app).await;
        for _ in 0..2 {
            Push::forced_run("2026-01-05T02:00:00Z").send(&app).await;
        }
        assert_eq!(
            (events(&log, "forced-run-skipped").len(), mentions(&log, "own time zone")),
            (skipped, repeated)
        );
    }
    assert_eq!(events(&log, "shared-consumer").len(), 0, "a forced run is of the same job");
    assert_eq!(mentions(&log, "`pushonce reset 'orders:2026-01-04'`"), 2);
}

#[tokio::test]
async fn a_second_tick_in_one_period_is_logged_and_a_retry_is_not() {
    let ((log, _guard), app) = (Log::capture(), scheduled("day:UTC"));
    // London's midnights around the start of summer time.
    for (time, warnings) in
        [("2026-03-29T00:00:00Z", 0), ("2026-03-29T00:00:00Z", 0), ("2026-03-30T00:00:00+01:00", 1)]
    {
        Push::tick(time).send(&app).await;
        assert_eq!(events(&log, "tick-skipped").len(), warnings, "{time}");
    }
}

/// A fake provider, which drops a repeat of an idempotency id.
#[derive(Default)]
struct Bank {
    /// The day and the customer of each id.
    bills: BTreeMap<String, (String, u32)>,
    calls: usize,
    has_timed_out: BTreeSet<String>,
    summaries: Vec<(String, usize, Vec<u32>)>,
}

#[tokio::test]
async fn each_good_customer_is_billed_once_a_day_despite_a_kill_and_forced_runs() {
    let (world, clock) = World::manual();
    let bank = Arc::<Mutex<Bank>>::default();
    let shared = bank.clone();
    let handler = async move |tick: Metadata, lease: Lease| -> pushonce::Result {
        let day = tick.period().unwrap();
        let bill = async |customer: u32, id: String| {
            let mut bank = shared.lock().unwrap();
            match customer {
                137 => return Err("declined"),
                200 if bank.has_timed_out.insert(day.to_owned()) => return Err("timeout"),
                _ => bank.calls += 1,
            }
            bank.bills.insert(id, (day.to_owned(), customer));
            Ok(())
        };
        let results =
            lease.step_batch("bill", 0..300, |it| *it, 1, bill, |error| *error == "declined").await?;
        let declined: Vec<_> =
            results.iter().filter(|(_, result)| result.is_err()).map(|(id, _)| *id).collect();
        let summary = (day.to_owned(), results.len() - declined.len(), declined);
        let mail = async |_| {
            shared.lock().unwrap().summaries.push(summary);
            Ok::<_, String>(())
        };
        lease.run_step("summary", mail).await?;
        Ok(Ack)
    };
    let layer = world.layer().strict().sender(CloudScheduler).key(calendar::day("Europe/Berlin"));
    let app = app(post(handler), layer.keep_requests());
    let ticks = ["03-28T23:00:00+01", "03-29T23:00:00+02", "03-30T23:00:00+02", "03-31T23:00:00+02"];
    for pair in ticks.map(|time| format!("2026-{time}:00")).windows(2) {
        let (tick, forced) = (Push::tick(&pair[0]), Push::forced_run(&pair[1]));
        let mut outcomes = Vec::new();
        for (push, hours) in
            [(&tick.clone().crash_during("bill/100"), 2), (&tick, 8), (&forced, 1), (&forced, 13)]
        {
            outcomes.push(push.send(&app).await.status.as_u16());
            clock.advance(hours * HOUR);
        }
        assert_eq!(outcomes, [500, 500, 200, 204]);
    }
    assert_eq!(world.failures().await.len(), 0);
    let bank = bank.lock().unwrap();
    let distinct: BTreeSet<_> = bank.bills.values().collect();
    assert_eq!((bank.bills.len(), distinct.len()), (3 * 299, 3 * 299));
    assert_eq!(bank.calls, 3 * 300, "only the step that was killed is repeated");
    assert_eq!(bank.summaries, ["28", "29", "30"].map(|day| (format!("2026-03-{day}"), 299, vec![137])));
}
