//! Sleeps, later retries and deferred events, with the in-process timer on tokio's paused clock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use http::StatusCode;
use pushonce::__private::letters::GRANT_HEADER;
use pushonce::inbox::{Cancelled, EventStatus, Inbox, ReplayOutcome, WaitReason};
use pushonce::key::attribute;
use pushonce::layer::PayloadCheck;
use pushonce::sender::{self, IdempotencyKey};
use pushonce::store::{Backend as _, Page};
use pushonce::{Ack, DeadLetter, Failure, IdempotentLayer, Lease, RetryAfter};
use pushonce_testing::ManualTimer;
use pushonce_testing::chaos::Trips;
use pushonce_testing::support::log::Log;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::fixture::{
    DAY, HOUR, Runs, SECOND, World, app, http, key, mentions, message, push, send, skip_time, started,
    with_data,
};
use crate::layer::wakes::{failures, timers};

const WAITING: (u16, &str) = (202, "waiting");

#[derive(Clone)]
struct Trial {
    world: World,
    began: Instant,
    /// Each step that has run, with its time in whole seconds.
    effects: Arc<Mutex<Vec<(&'static str, u64)>>>,
}

impl Trial {
    fn new() -> Self {
        Self { world: World::paused(), began: Instant::now(), effects: Arc::default() }
    }

    async fn step(&self, lease: &Lease, name: &'static str) -> pushonce::Result<()> {
        let effect = (name, self.began.elapsed().as_secs());
        let work = async |_| {
            self.effects.lock().unwrap().push(effect);
            Ok::<_, String>(())
        };
        Ok(lease.run_step(name, work).await?)
    }

    /// A step, a sleep and a step, without a running timer.
    fn app(&self, layer: IdempotentLayer, time: Duration) -> Router {
        let trial = self.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            trial.step(&lease, "welcome").await?;
            lease.sleep("trial", time).await?;
            trial.step(&lease, "remind").await?;
            Ok(Ack)
        };
        app(post(handler), layer)
    }

    fn effects(&self) -> Vec<(&'static str, u64)> {
        self.effects.lock().unwrap().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn a_sleep_ends_on_time_and_skips_the_finished_steps() {
    let trial = Trial::new();
    let app = started(trial.app(trial.world.layer().timers(), HOUR));
    assert_eq!(push(&app, "m").await.result(), WAITING);
    sleep(HOUR / 2).await;
    assert_eq!(push(&app, "m").await.result(), WAITING);
    let [waiting] = &trial.world.inbox().waiting().await.unwrap()[..] else { panic!() };
    assert_eq!(
        (waiting.key.as_ref().unwrap(), waiting.wait.unwrap().0, waiting.step.as_deref()),
        (&key("m"), WaitReason::Sleep, Some("trial"))
    );
    assert_eq!((waiting.due_at().unwrap() - waiting.since.unwrap()).num_seconds(), 3600);
    assert_eq!(failures(&trial.world).await, []);
    let letters = Inbox::new(&trial.world.store).letters(&Page { after: None, limit: 10 }).await.unwrap();
    assert!(letters.found.is_empty());

    sleep(HOUR).await;
    assert_eq!(trial.effects(), [("welcome", 0), ("remind", 3600)]);
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
    assert!(trial.world.inbox().waiting().await.unwrap().is_empty());
    assert_eq!(timers(&trial.world).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_sleep_of_a_year_outlasts_the_ttl_and_the_purges() {
    let trial = Trial::new();
    let layer = trial.world.layer().timers().ttl(HOUR);
    let app = started(trial.app(layer, 365 * DAY));
    let large = json!({ "messageId": "m", "data": "eHh4".repeat(40_000) });
    assert_eq!(message(&app, &large).await.result(), WAITING);
    for _ in 0..366 {
        // A jump, because the poll would otherwise run six million times.
        sleep(20 * SECOND).await;
        tokio::time::advance(DAY - 20 * SECOND).await;
        trial.world.memory.purge_expired(usize::MAX).await.unwrap();
    }
    assert_eq!(trial.effects(), [("welcome", 0), ("remind", (365 * DAY).as_secs())]);
}

#[tokio::test(start_paused = true)]
async fn several_instances_wake_each_event_once_after_its_own_is_gone() {
    let trial = Trial::new();
    let gone = trial.app(trial.world.layer().timers(), HOUR);
    ManualTimer::new(&gone);
    for id in 0..50 {
        assert_eq!(push(&gone, &id.to_string()).await.result(), WAITING);
    }
    drop(gone);
    let _apps = [(); 3].map(|()| started(trial.app(trial.world.other_instance().layer().timers(), HOUR)));
    sleep(2 * HOUR).await;
    assert_eq!(trial.effects()[50..], [("remind", 3600); 50]);
}

#[tokio::test(start_paused = true)]
async fn a_sleep_holds_no_entity() {
    let trial = Trial::new();
    let app = started(trial.app(trial.world.layer().serialize(attribute("po")).timers(), HOUR));
    for id in ["a", "b"] {
        let event = json!({ "messageId": id, "attributes": { "po": "1" } });
        assert_eq!(message(&app, &event).await.result(), WAITING);
    }
    sleep(2 * HOUR).await;
    assert_eq!(trial.effects(), [("welcome", 0), ("welcome", 0), ("remind", 3600), ("remind", 3600)]);
}

#[tokio::test(start_paused = true)]
async fn a_sleeper_that_a_newer_event_has_overtaken_is_listed_and_not_run() {
    let trial = Trial::new();
    let layer = trial.world.layer().serialize(attribute("po")).newest(attribute("v")).timers();
    let app = started(trial.app(layer, HOUR));
    for version in ["1", "2"] {
        message(&app, &json!({ "messageId": version, "attributes": { "po": "1", "v": version } })).await;
        sleep(100 * SECOND).await;
    }
    sleep(2 * HOUR).await;
    assert_eq!(trial.effects(), [("welcome", 0), ("welcome", 100), ("remind", 3700)]);
    assert_eq!(failures(&trial.world).await, [EventStatus::DeadLettered]);
}

#[tokio::test(start_paused = true)]
async fn retry_after_acks_and_runs_again_then_even_from_inside_a_step() {
    let (trial, runs) = (Trial::new(), Runs::default());
    let handler = {
        let (trial, runs) = (trial.clone(), runs.clone());
        async move |lease: Lease| -> pushonce::Result {
            trial.step(&lease, "charge").await?;
            match runs.add() {
                0 => return Err(RetryAfter::new(HOUR).into()),
                1 => lease.run_step("call", async |_| Err(pushonce::RetryAfter::new(HOUR))).await?,
                _ => trial.step(&lease, "call").await?,
            }
            Ok(Ack)
        }
    };
    let app = started(app(post(handler), trial.world.layer().timers()));
    assert_eq!(push(&app, "m").await.result(), WAITING);
    assert_eq!(trial.world.inbox().waiting().await.unwrap()[0].wait.unwrap().0, WaitReason::RetryAfter);
    sleep(3 * HOUR).await;
    assert_eq!((trial.effects(), runs.count()), (vec![("charge", 0), ("call", 7200)], 3));
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_header_and_a_plain_failure_are_left_to_the_sender() {
    let trial = Trial::new();
    let handler = post(async || (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "3600")]));
    let app = started(app(handler, trial.world.layer().timers()));
    assert_eq!(push(&app, "m").await.result(), (429, "failed"));
    assert_eq!(timers(&trial.world).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_deferred_event_is_retried_with_backoff_until_it_is_a_dead_letter() {
    for (limit, expected) in [(None, 20), (Some(3), 3)] {
        let (trial, runs) = (Trial::new(), Runs::default());
        let layer = limit.into_iter().fold(trial.world.layer().deferred(), IdempotentLayer::max_failures);
        let app = started(app(runs.answering(&[500]), layer));
        assert_eq!((push(&app, "m").await.result(), runs.count()), (WAITING, 0));
        sleep(SECOND / 4).await;
        assert_eq!(failures(&trial.world).await, [EventStatus::Failing]);
        sleep(100 * SECOND).await;
        assert!((3..=8).contains(&runs.count()), "{}", runs.count());
        for _ in 0..48 {
            tokio::time::advance(HOUR).await;
            sleep(20 * SECOND).await;
        }
        assert_eq!((runs.count(), failures(&trial.world).await), (expected, vec![EventStatus::DeadLettered]));
        assert_eq!(timers(&trial.world).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deferred_event_that_panics_or_times_out_is_retried_and_its_copies_run_once() {
    let (trial, runs) = (Trial::new(), Runs::default());
    let handler = {
        let runs = runs.clone();
        async move || match runs.add() {
            0 => std::panic::resume_unwind(Box::new("a bug")),
            1 => sleep(DAY).await,
            _ => {}
        }
    };
    let app = started(app(post(handler), trial.world.layer().deferred().time_limit(60 * SECOND)));
    for _ in 0..3 {
        assert_eq!(push(&app, "m").await.result(), WAITING);
    }
    sleep(HOUR).await;
    push(&app, "m").await;
    sleep(HOUR).await;
    assert_eq!((runs.count(), failures(&trial.world).await, timers(&trial.world).await), (3, vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_operator_runs_a_sleeper_now_or_cancels_it() {
    let trial = Trial::new();
    let (app, inbox) = (started(trial.app(trial.world.layer().timers(), HOUR)), trial.world.inbox());
    for id in ["hurried", "paid"] {
        push(&app, id).await;
    }
    let id = inbox
        .waiting()
        .await
        .unwrap()
        .into_iter()
        .find(|row| row.key == Some(key("hurried")))
        .unwrap()
        .id
        .unwrap();
    inbox.replay(&id).send(app.clone()).await.unwrap();
    assert_eq!(trial.effects().len(), 2, "a plain replay doesn't end a sleep");
    assert_eq!(inbox.replay(&id).now().send(app.clone()).await.unwrap().outcome, ReplayOutcome::Succeeded);

    let expected =
        [("paid", Cancelled::Unfinished), ("hurried", Cancelled::AlreadyDone), ("late", Cancelled::NotBegun)];
    for (id, found) in expected {
        assert_eq!(inbox.cancel(&key(id)).await.unwrap(), found);
        assert_eq!(push(&app, id).await.result(), (204, "duplicate"));
    }
    assert!(inbox.waiting().await.unwrap().is_empty());
    sleep(2 * HOUR).await;
    assert_eq!(trial.effects(), [("welcome", 0), ("welcome", 0), ("remind", 0)]);
    assert_eq!((failures(&trial.world).await, timers(&trial.world).await), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_cancel_stops_an_event_that_sleeps_beside_later_work() {
    let trial = Trial::new();
    let (layer, inbox) = (|| trial.world.layer().key("/id").ttl(HOUR).timers(), trial.world.inbox());
    let order = |id| with_data(id, r#"{"id":"k"}"#);
    let reject = async || -> pushonce::Result { Err(DeadLetter::new("no").into()) };
    message(&app(post(reject), layer()), &order("first")).await;
    sleep(2 * HOUR).await;
    assert_eq!(message(&app(post(async || ()), layer()), &order("later")).await.result(), (200, "ran"));

    let app = started(trial.app(layer(), DAY));
    let id = inbox.failures().await.unwrap().found.remove(0).request.unwrap().id;
    inbox.replay(&id).from_start().send(app.clone()).await.unwrap();
    assert_eq!(inbox.waiting().await.unwrap().remove(0).id.unwrap(), id);
    assert_eq!(inbox.cancel(&key("k")).await.unwrap(), Cancelled::Unfinished);
    assert_eq!(inbox.cancel(&key("k")).await.unwrap(), Cancelled::AlreadyDone);
    assert!(inbox.waiting().await.unwrap().is_empty());

    skip_time(2 * DAY).await;
    assert_eq!(message(&app, &order("first")).await.result(), (204, "duplicate"));
    assert_eq!((trial.effects(), failures(&trial.world).await), (vec![("welcome", 7200)], vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_event_whose_timer_is_lost_is_stuck_and_a_replay_recovers_it() {
    let trial = Trial::new();
    let app = started(trial.app(trial.world.layer().timers(), HOUR));
    push(&app, "m").await;
    trial.world.memory.forget(&timers(&trial.world).await[0]);
    sleep(2 * HOUR).await;
    let failure = trial.world.failure().await;
    assert!(failure.status == EventStatus::Stuck && failure.detail.contains("timer"), "{failure:?}");
    assert!(trial.world.inbox().waiting().await.unwrap().is_empty());
    trial.world.inbox().replay(&failure.request.as_ref().unwrap().id).send(app).await.unwrap();
    assert_eq!(trial.effects(), [("welcome", 0), ("remind", 7200)]);
}

#[tokio::test(start_paused = true)]
async fn no_client_can_wake_a_request() {
    let trial = Trial::new();
    let app = started(trial.app(trial.world.layer().deferred(), HOUR));
    push(&app, "m").await;
    sleep(SECOND).await;
    let request = trial.world.inbox().requests_of(&[key("m")]).await.unwrap()[&key("m")][0].clone();
    let timer = timers(&trial.world).await[0].text().rsplit(':').next().unwrap().to_owned();
    let known = format!("wake.{}.{}.{timer}", request.id, request.received_at.timestamp_micros());
    for token in [format!("{known}."), format!("{known}.guess"), "wake.".to_owned()] {
        let answer = send(&app, http("POST /", &[(GRANT_HEADER, &token)], "")).await;
        assert_eq!(answer.result(), (401, "unauthorized"), "{token}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_only_if_the_route_has_decided_about_its_query() {
    let (log, _guard) = Log::capture();
    type Setter = fn(IdempotentLayer) -> IdempotentLayer;
    let cases: [(Setter, u16, Option<&str>); 3] = [
        (|layer| layer, 500, None),
        (|layer| layer.store_fields(["query:pageToken"]), 202, Some("pageToken=t&page=2")),
        (|layer| layer.omit_fields(["query:pageToken"]), 202, Some("page=2")),
    ];
    for (set, status, query) in cases {
        let (trial, seen) = (Trial::new(), Arc::new(Mutex::new(None)));
        let handler = {
            let seen = seen.clone();
            async move |uri: http::Uri, lease: Lease| -> pushonce::Result {
                lease.sleep("nap", HOUR).await?;
                *seen.lock().unwrap() = uri.query().map(str::to_owned);
                Ok(Ack)
            }
        };
        let app = app(post(handler), set(trial.world.layer().sender(sender::header("x-id")).timers()));
        let timer = ManualTimer::new(&app);
        assert_eq!(
            send(&app, http("POST /?pageToken=t&page=2", &[("x-id", "1")], "{}")).await.status,
            status
        );
        timer.skip().await;
        assert_eq!(seen.lock().unwrap().as_deref(), query);
    }
    assert_eq!(mentions(&log, "`query:pageToken` looks like a credential"), 1);
}

#[tokio::test(start_paused = true)]
async fn each_use_without_a_timer_fails_with_its_remedy() {
    let (log, _guard) = Log::capture();
    let trial = Trial::new();
    let retries = || post(async || Failure::new(RetryAfter::new(HOUR)));
    let cases = [
        (trial.app(trial.world.layer(), HOUR), "only a route with timers can sleep"),
        (app(retries(), trial.world.layer()), "`retry_after` needs a route with timers"),
        (trial.app(trial.world.layer().timers(), HOUR), "no timer is running"),
        (app(retries(), trial.world.layer().timers()), "no timer is running"),
        (app(post(async || ()), trial.world.layer().deferred()), "no timer is running"),
    ];
    for (id, (app, remedy)) in cases.iter().enumerate() {
        let before = mentions(&log, remedy);
        assert_eq!(push(app, &id.to_string()).await.result(), (500, "misuse"), "{id}");
        assert_eq!(mentions(&log, remedy), before + 1, "{id}");
    }
    for (layer, why) in [
        (trial.world.layer().at_most_once().timers(), "at_most_once"),
        (trial.world.layer().deferred().sender(IdempotencyKey::of_anyone()), "Idempotency-Key"),
    ] {
        assert!(layer.check().unwrap_err().to_string().contains(why), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sleep_that_could_not_work_is_misuse() {
    let trial = Trial::new();
    let handler = async |lease: Lease, delivery: pushonce::Delivery| -> pushonce::Result {
        match delivery.attribute("case") {
            Some("nested") => lease.run_step("outer", async |_| lease.sleep("inner", HOUR).await).await?,
            Some("loop") => {
                lease.sleep("nap", Duration::ZERO).await?;
                lease.sleep("nap", HOUR).await?;
            }
            Some("step") => {
                lease.sleep("nap", Duration::ZERO).await?;
                lease.run_step("nap", async |_| Ok::<_, String>(json!(null))).await?;
            }
            _ => lease.sleep("nap", Duration::MAX).await?,
        }
        Ok(Ack)
    };
    let app = started(app(post(handler), trial.world.layer().timers()));
    for case in ["nested", "loop", "step", "long"] {
        let answer = message(&app, &json!({ "messageId": case, "attributes": { "case": case } })).await;
        assert_eq!(answer.result(), (500, "misuse"), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_route_without_timers_starts_no_poll_and_a_deferred_ack_takes_two_writes() {
    let trial = Trial::new();
    let _plain = started(app(post(async || ()), trial.world.layer().keep_requests()));
    sleep(HOUR).await;
    assert_eq!(trial.world.chaos.trips(), Trips::default());

    let deferred = app(post(async || ()), trial.world.layer().deferred());
    ManualTimer::new(&deferred);
    assert_eq!(push(&deferred, "m").await.result(), WAITING);
    assert_eq!(
        trial.world.chaos.trips(),
        Trips { swaps: 2, ..Trips::default() },
        "the request and its timer"
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_step_keeps_the_run_from_sleeping_unless_it_is_accepted() {
    for (case, expected) in
        [("joined", (500, "failed")), ("swallowed", (500, "failed")), ("accepted", WAITING)]
    {
        let trial = Trial::new();
        let handler = async move |lease: Lease| -> pushonce::Result {
            let welcome = lease.run_step("welcome", async |_| {
                sleep(SECOND).await;
                Err::<(), _>("mail is down")
            });
            if case == "accepted" {
                lease.accept_failure("welcome");
            }
            if case == "joined" {
                tokio::join!(welcome, lease.sleep("trial", HOUR)).1?;
            } else {
                let _ = welcome.await;
                lease.sleep("trial", HOUR).await?;
            }
            Ok(Ack)
        };
        let app = started(app(post(handler), trial.world.layer().timers()));
        assert_eq!(push(&app, "m").await.result(), expected, "{case}");
        let failures = trial.world.failures().await;
        assert_eq!(failures.len(), usize::from(case != "accepted"));
        assert!(failures.iter().all(|failure| failure.detail.contains("mail is down")), "{failures:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn steps_and_sleeps_beside_a_sleep_are_no_failure() {
    let trial = Trial::new();
    let handler = {
        let trial = trial.clone();
        async move |lease: Lease| -> pushonce::Result {
            let steps = async {
                trial.step(&lease, "first").await?;
                sleep(SECOND).await;
                trial.step(&lease, "second").await
            };
            let (steps, long, short) =
                tokio::join!(steps, lease.sleep("long", HOUR), lease.sleep("short", SECOND));
            steps.and(Ok(long.and(short)?)).map(|()| Ack)
        }
    };
    let app = started(app(post(handler), trial.world.layer().timers().max_failures(1)));
    assert_eq!(push(&app, "m").await.result(), WAITING);
    sleep(2 * HOUR).await;
    assert_eq!(
        (trial.effects().len(), push(&app, "m").await.outcome(), failures(&trial.world).await),
        (2, "duplicate", vec![])
    );
}

#[tokio::test(start_paused = true)]
async fn the_longest_of_several_delays_counts() {
    let trial = Trial::new();
    let handler = async |lease: Lease| -> pushonce::Result {
        let busy =
            |name, wait| lease.run_step(name, async move |_| Err::<(), _>(pushonce::RetryAfter::new(wait)));
        let (short, long) = tokio::join!(busy("short", SECOND), busy("long", HOUR));
        Ok(short.and(long).map(|()| Ack)?)
    };
    let app = started(app(post(handler), trial.world.layer().timers()));
    push(&app, "m").await;
    let waiting = trial.world.inbox().waiting().await.unwrap().remove(0);
    assert_eq!((waiting.due_at().unwrap() - waiting.since.unwrap()).num_seconds(), 3600);
}

#[tokio::test(start_paused = true)]
async fn a_replay_to_a_new_path_moves_the_later_timers() {
    let trial = Trial::new();
    let old = trial.app(trial.world.layer().timers(), HOUR);
    ManualTimer::new(&old);
    push(&old, "m").await;
    let moved = started(Router::new().nest("/new", old));
    let id = trial.world.inbox().waiting().await.unwrap().remove(0).id.unwrap();
    trial.world.inbox().replay(id).path("/new".parse().unwrap()).send(moved).await.unwrap();
    sleep(2 * HOUR).await;
    assert_eq!(trial.effects(), [("welcome", 0), ("remind", 3600)]);
}

#[tokio::test(start_paused = true)]
async fn a_deferred_event_with_a_refused_payload_is_listed_for_that() {
    let (trial, runs) = (Trial::new(), Runs::default());
    let layer = trial.world.layer().key(attribute("po")).payload_check(PayloadCheck::Refuse).deferred();
    let app = started(app(runs.answering(&[200]), layer));
    for id in ["a", "b"] {
        let mut event = with_data(id, id);
        event["attributes"] = json!({ "po": "1" });
        assert_eq!(message(&app, &event).await.result(), WAITING);
        sleep(SECOND).await;
    }
    let failure = trial.world.failure().await;
    assert!(runs.count() == 1 && failure.detail.contains("another payload"), "{failure:?}");
}

#[tokio::test(start_paused = true)]
async fn items_that_a_sleep_has_kept_from_beginning_are_no_failure() {
    let trial = Trial::new();
    let handler = async |lease: Lease| -> pushonce::Result {
        let items = async {
            for item in 0..5 {
                lease.run_step(format!("mail/{item}"), async |_| tokio::spawn(sleep(SECOND)).await).await?;
            }
            Ok::<_, Failure>(())
        };
        let (items, slept) = tokio::join!(items, lease.sleep("trial", HOUR));
        items?;
        slept?;
        Ok(Ack)
    };
    let app = started(app(post(handler), trial.world.layer().timers()));
    assert_eq!(push(&app, "m").await.result(), WAITING);
}

#[tokio::test(start_paused = true)]
async fn a_steps_delay_counts_whatever_error_the_handler_returns_unless_it_is_accepted() {
    for (is_accepted, expected) in [(false, WAITING), (true, (500, "failed"))] {
        let trial = Trial::new();
        let handler = async move |lease: Lease| {
            if is_accepted {
                lease.accept_failure("call");
            }
            let _ = lease.run_step("call", async |_| Err::<(), _>(pushonce::RetryAfter::new(HOUR))).await;
            StatusCode::INTERNAL_SERVER_ERROR
        };
        let app = started(app(post(handler), trial.world.layer().timers()));
        assert_eq!(push(&app, "m").await.result(), expected);
    }
}
