//! Wakes under load and behind middleware, with the in-process timer and with a fake of Cloud Tasks.

use pushonce_core::key::spaces::Space;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, post};
use futures_util::future::join_all;
use http::StatusCode;
use pushonce::__private::letters::GRANT_HEADER;
use pushonce::__private::timer::{Queue, Timer};
use pushonce::inbox::EventStatus;
use pushonce::key::{Key, attribute};
use pushonce::store::{Backend as _, BoxError, BoxFuture, Filter, Page};
use pushonce::timer::{Wake, mark_wakes};
use pushonce::{Ack, Delivery, IdempotentLayer, Lease, sender};
use pushonce_testing::ManualTimer;
use pushonce_testing::support::log::Log;
use serde_json::json;
use tokio::time::sleep;

use crate::fixture::{
    Answer, HOUR, Runs, SECOND, World, app, events, http, key, mentions, message, push, send, started,
};

const MINUTE: Duration = Duration::from_secs(60);

/// A handler that takes its time, and notes the order of its messages.
#[derive(Clone, Default)]
struct Job {
    begun: Arc<Mutex<Vec<String>>>,
    running: Arc<AtomicUsize>,
    most_at_once: Arc<AtomicUsize>,
}

impl Job {
    fn taking(&self, time: Duration) -> MethodRouter {
        let job = self.clone();
        post(async move |delivery: Delivery| {
            job.begun.lock().unwrap().push(delivery.message_id().unwrap().to_owned());
            job.most_at_once.fetch_max(job.running.fetch_add(1, SeqCst) + 1, SeqCst);
            sleep(time).await;
            job.running.fetch_sub(1, SeqCst);
        })
    }

    fn order(&self) -> Vec<String> {
        self.begun.lock().unwrap().clone()
    }
}

/// A fake queue, whose tasks the test sends.
#[derive(Debug, Default)]
pub(super) struct Tasks {
    pending: Mutex<Vec<Timer>>,
    pub(super) is_down: AtomicBool,
}

impl Queue for Tasks {
    fn create<'a>(&'a self, timer: &'a Timer, _: Duration) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async {
            if self.is_down.load(SeqCst) {
                return Err("the queue is down".into());
            }
            self.pending.lock().unwrap().push(timer.clone());
            Ok(())
        })
    }
}

impl Tasks {
    pub(super) fn take(&self) -> Vec<Timer> {
        std::mem::take(&mut self.pending.lock().unwrap())
    }
}

pub(super) async fn wake(app: &Router, task: &Timer) -> Answer {
    send(app, http(&format!("POST {}", task.path), &[(GRANT_HEADER, &task.token.to_header())], "")).await
}

/// Pushes messages with the ids from 0, a millisecond apart, and returns the ids.
async fn burst(app: &Router, count: usize, entity: &str) -> Vec<String> {
    let ids: Vec<_> = (0..count).map(|id| format!("{entity}{id}")).collect();
    for id in &ids {
        let event = json!({ "messageId": id, "attributes": { "entity": entity } });
        assert_eq!(message(app, &event).await.result(), (202, "waiting"));
        sleep(Duration::from_millis(1)).await;
    }
    ids
}

pub(super) async fn failures(world: &World) -> Vec<EventStatus> {
    world.failures().await.iter().map(|failure| failure.status).collect()
}

/// The keys of the live timers. This store can't delete, so it blanks the others.
pub(super) async fn timers(world: &World) -> Vec<Key> {
    let filter = Filter { prefix: "pushonce-timers:".into(), state: None };
    let listing = world.memory.list(&filter, &Page { after: None, limit: 1000 }).await.unwrap();
    let live = listing.found.iter().filter(|found| !found.stored.as_ref().unwrap().record.data.is_empty());
    live.map(|found| Space::Timers.key(&found.key[filter.prefix.len()..]).unwrap()).collect()
}

fn warnings(log: &Log) -> Vec<String> {
    let lines = log.lines().into_iter().filter(|line| line.level <= tracing::Level::WARN);
    lines.map(|line| line.field("message").to_owned()).collect()
}

async fn sleeper(lease: Lease) -> pushonce::Result {
    lease.sleep("trial", HOUR).await?;
    Ok(Ack)
}

async fn login(request: Request, next: Next) -> Response {
    if request.extensions().get::<Wake>().is_none() && !request.headers().contains_key("x-user") {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    next.run(request).await
}

#[tokio::test(start_paused = true)]
async fn wakes_beyond_the_limit_wait_in_their_order_without_using_their_time_limit() {
    let ((log, _guard), world, job) = (Log::capture(), World::paused(), Job::default());
    let layer = world.layer().deferred().concurrency(2).time_limit(3 * SECOND).max_failures(1);
    let ids = burst(&started(app(job.taking(2 * SECOND), layer)), 300, "").await;
    sleep(302 * SECOND).await;
    assert_eq!((job.order(), job.most_at_once.load(SeqCst)), (ids, 2));
    assert_eq!((failures(&world).await, timers(&world).await, warnings(&log)), (vec![], vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_finds_no_slot_is_replaced_instead_of_nacked() {
    let (world, job, tasks) = (World::paused(), Job::default(), Arc::new(Tasks::default()));
    let layer = world.layer().timers_in(tasks.clone()).deferred().concurrency(1).time_limit(11 * SECOND);
    let app = app(job.taking(10 * SECOND), layer.max_failures(1));
    let ids = burst(&app, 6, "").await;
    for waiting in [6, 4, 2] {
        let due = tasks.take();
        assert_eq!(due.len(), waiting, "two get a slot within half a lease");
        let answers = join_all(due.iter().map(|task| wake(&app, task))).await;
        assert!(answers.iter().all(|answer| answer.status < 300), "{answers:?}");
    }
    assert_eq!((job.order().len(), job.most_at_once.load(SeqCst)), (ids.len(), 1));
    assert_eq!((tasks.take().len(), failures(&world).await), (0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn the_events_of_an_entity_take_one_slot_and_keep_their_order() {
    let ((log, _guard), world, job) = (Log::capture(), World::paused(), Job::default());
    let layer = world.layer().deferred().serialize(attribute("entity")).concurrency(2);
    let app = started(app(job.taking(SECOND), layer));
    let ids = burst(&app, 400, "a").await;
    burst(&app, 1, "b").await;
    assert_eq!(job.order(), ["a0", "b0"], "another entity doesn't wait");
    sleep(401 * SECOND).await;
    assert_eq!(job.order().into_iter().filter(|id| id != "b0").collect::<Vec<_>>(), ids);
    assert_eq!(warnings(&log), [] as [&str; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_tasks_of_an_entity_wait_for_each_other_with_the_oldest_first() {
    let ((log, _guard), world, job, tasks) =
        (Log::capture(), World::paused(), Job::default(), Arc::new(Tasks::default()));
    let layer = world.layer().timers_in(tasks.clone()).deferred().serialize(attribute("entity"));
    let app = app(job.taking(SECOND / 10), layer);
    let (ids, mut due) = (burst(&app, 40, "a").await, tasks.take());
    due[1..].reverse();
    join_all(due.iter().map(|task| wake(&app, task))).await;
    assert_eq!((job.order(), warnings(&log)), (ids, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_no_failure_while_it_drains() {
    for nap in [Duration::ZERO, MINUTE] {
        let (world, runs) = (World::paused(), Runs::default());
        let handler = {
            let runs = runs.clone();
            async move |lease: Lease| -> pushonce::Result {
                lease.sleep("nap", nap).await?;
                runs.add();
                sleep(10 * MINUTE).await;
                Ok(Ack)
            }
        };
        let inbox = world.inbox();
        burst(&started(app(post(handler), world.layer().deferred().concurrency(1))), 6, "").await;
        for _ in 0..45 {
            sleep(MINUTE).await;
            assert_eq!((failures(&world).await, inbox.scan(|_| ()).await.unwrap().found.len()), (vec![], 0));
        }
        let [last] = &inbox.waiting().await.unwrap()[..] else { panic!("{nap:?}") };
        assert_eq!(
            inbox.status(last.id.as_ref().unwrap()).await.unwrap(),
            Some(pushonce::inbox::EventStatus::Waiting)
        );

        for timer in timers(&world).await {
            world.memory.forget(&timer);
        }
        sleep(11 * MINUTE).await;
        assert_eq!(
            (runs.count(), failures(&world).await),
            (5, vec![EventStatus::Stuck]),
            "its timer is lost"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_sleep_starts_the_backoff_and_the_count_of_failures_again() {
    let (world, calls) = (World::paused(), Runs::default());
    let handler = {
        let calls = calls.clone();
        async move |lease: Lease| -> pushonce::Result {
            for turn in 0..30 {
                let check = async |_| if calls.add().is_multiple_of(2) { Err("503") } else { Ok(()) };
                lease.run_step(format!("check-{turn}"), check).await?;
                lease.sleep(format!("pause-{turn}"), MINUTE).await?;
            }
            Ok(Ack)
        }
    };
    let app = started(app(post(handler), world.layer().deferred().max_failures(2)));
    push(&app, "m").await;
    sleep(30 * (MINUTE + 2 * SECOND)).await;
    assert_eq!((calls.count(), failures(&world).await, timers(&world).await), (60, vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_event_without_a_task_runs_within_the_limit_or_is_left_to_its_sender() {
    let ((log, _guard), world, job, tasks) =
        (Log::capture(), World::paused(), Job::default(), Arc::new(Tasks::default()));
    let app = app(job.taking(SECOND), world.layer().timers_in(tasks.clone()).deferred().concurrency(1));
    tasks.is_down.store(true, SeqCst);
    let (first, second) = tokio::join!(push(&app, "a"), push(&app, "b"));
    assert_eq!((first.result(), second.result()), ((200, "ran"), (503, "unavailable")));
    assert_eq!(events(&log, "not-deferred").len(), 2);

    tasks.is_down.store(false, SeqCst);
    assert_eq!((push(&app, "b").await.result(), failures(&world).await), ((202, "waiting"), vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_event_without_a_task_waits_for_a_slot_if_its_sender_never_retries() {
    #[derive(Debug)]
    struct Once;
    impl sender::Sender for Once {
        fn read(&self, request: &sender::Request<'_>) -> Result<sender::Content, sender::NotAccepted> {
            Ok(Delivery::new(request.header("x-id"), request.body.clone()).into())
        }

        fn retry_policy(&self) -> sender::RetryPolicy {
            sender::RetryPolicy { timeout: 10 * SECOND, window: Duration::ZERO }
        }
    }
    let (world, job, tasks) = (World::paused(), Job::default(), Arc::new(Tasks::default()));
    let app = app(
        job.taking(MINUTE),
        world.layer().sender(Once).timers_in(tasks.clone()).deferred().concurrency(1),
    );
    tasks.is_down.store(true, SeqCst);
    let answers = join_all(["a", "b", "c"].map(|id| send(&app, http("POST /", &[("x-id", id)], "{}")))).await;
    assert!(answers.iter().all(|answer| answer.result() == (200, "ran")), "{answers:?}");
    assert_eq!(job.most_at_once.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_login_can_pass_the_wakes_of_the_in_process_timer() {
    let (world, runs) = (World::paused(), Runs::default());
    let layer = world.layer().sender(sender::header("x-id")).deferred();
    let app = started(app(runs.answering(&[200]).layer(from_fn(login)), layer).layer(from_fn(login)));
    assert_eq!(send(&app, http("POST /", &[("x-id", "1"), ("x-user", "ada")], "{}")).await.status, 202);
    sleep(SECOND).await;
    assert_eq!((runs.count(), timers(&world).await), (1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_wake_has_the_header_that_a_login_has_set() {
    let name_user = async |mut request: Request, next: Next| {
        if request.extensions().get::<Wake>().is_none() {
            request.headers_mut().insert("x-user-id", "ada".parse().unwrap());
        }
        next.run(request).await
    };
    let handler = async |headers: http::HeaderMap| assert_eq!(headers["x-user-id"], "ada");
    let app = app(post(handler), World::paused().layer().deferred()).layer(from_fn(name_user));
    let timer = ManualTimer::new(&app);
    push(&app, "m").await;
    assert_eq!(timer.skip().await[0].outcome, Some(pushonce::Outcome::Ran));
}

#[cfg(feature = "serve")]
#[tokio::test(start_paused = true)]
async fn a_wake_has_connect_info() {
    use axum::extract::ConnectInfo;
    let handler =
        async |ConnectInfo(peer): ConnectInfo<std::net::SocketAddr>| assert!(!peer.ip().is_loopback());
    let app = app(post(handler), World::paused().layer().deferred());
    let timer = ManualTimer::new(&app);
    push(&app, "m").await;
    assert_eq!(timer.skip().await[0].status, 200);
}

#[tokio::test(start_paused = true)]
async fn only_a_task_with_its_secret_passes_a_login_and_only_to_its_route() {
    let (world, runs, tasks) = (World::paused(), Runs::default(), Arc::new(Tasks::default()));
    let layer = world.layer().sender(sender::header("x-id")).timers_in(tasks.clone()).deferred();
    let app = app(runs.answering(&[200]), layer).route("/admin", runs.answering(&[200]));
    let app = app.layer(from_fn(login)).layer(from_fn(mark_wakes));
    send(&app, http("POST /", &[("x-id", "1"), ("x-user", "ada")], "{}")).await;
    let task = tasks.take().remove(0);
    let token = task.token.to_header();
    for (line, token) in
        [("POST /", &*format!("{token}0")), ("POST /admin", &token), ("POST /admin", "wake.")]
    {
        assert_eq!(send(&app, http(line, &[(GRANT_HEADER, token)], "")).await.result(), (401, ""), "{line}");
    }
    assert_eq!((runs.count(), wake(&app, &task).await.result()), (0, (200, "ran")));
    assert_eq!((wake(&app, &task).await.result(), runs.count()), ((204, "skipped"), 1), "its event is done");
}

#[tokio::test(start_paused = true)]
async fn a_header_that_a_wake_lacks_is_named_once_unless_the_route_has_decided() {
    let (log, _guard) = Log::capture();
    let layer = World::paused().layer().sender(sender::header("x-id")).deferred();
    let app =
        started(app(post(async || ()), layer.omit_fields(["header:cookie"]).store_fields(["header:x-auth"])));
    for id in ["1", "2"] {
        let headers = [("x-id", id), ("x-tenant-key", "acme"), ("cookie", "a=b"), ("x-auth", "z")];
        assert_eq!(send(&app, http("POST /", &headers, "{}")).await.status, 202);
    }
    let [warning] = &warnings(&log)[..] else { panic!("{:?}", warnings(&log)) };
    assert!(
        warning.contains("`header:x-tenant-key`")
            && warning.contains("store_fields")
            && !warning.contains("acme")
    );
}

#[tokio::test(start_paused = true)]
async fn the_timer_of_a_moved_route_ends_once_its_event_is_closed_or_has_another() {
    let ((log, _guard), world) = (Log::capture(), World::paused());
    let (old, inbox) = (app(post(sleeper), world.layer().timers()), world.inbox());
    ManualTimer::new(&old);
    burst(&old, 3, "").await;
    let moved = started(Router::new().nest("/new", old));
    let waiting = inbox.waiting().await.unwrap();
    let replay =
        |index: usize| inbox.replay(waiting[index].id.as_ref().unwrap()).path("/new".parse().unwrap());
    replay(0).send(moved.clone()).await.unwrap();
    replay(1).now().send(moved.clone()).await.unwrap();
    inbox.cancel(waiting[2].key.as_ref().unwrap()).await.unwrap();
    sleep(2 * HOUR).await;
    assert_eq!((timers(&world).await, mentions(&log, "has not reached its route")), (vec![], 0));
}

#[tokio::test(start_paused = true)]
async fn the_task_of_a_moved_route_ends_once_its_event_has_another() {
    let (world, tasks) = (World::paused(), Arc::new(Tasks::default()));
    let (old, inbox) = (app(post(sleeper), world.layer().timers_in(tasks.clone())), world.inbox());
    push(&old, "m").await;
    let (moved, task) = (Router::new().nest("/new", old).layer(from_fn(mark_wakes)), tasks.take().remove(0));
    assert_eq!(wake(&moved, &task).await.status, 404);
    let id = inbox.waiting().await.unwrap().remove(0).id.unwrap();
    inbox.replay(id).path("/new".parse().unwrap()).send(moved.clone()).await.unwrap();
    assert_eq!(wake(&moved, &task).await.result(), (204, "skipped"));

    let (task, without_timers) =
        (tasks.take().remove(0), Router::new().nest("/new", app(post(sleeper), world.layer())));
    assert_eq!(wake(&without_timers, &task).await.status, 403);
    inbox.cancel(&key("m")).await.unwrap();
    assert_eq!(wake(&without_timers, &task).await.status, 204);
}

#[tokio::test]
async fn a_limit_that_cannot_apply_fails_startup() {
    let error = |layer: IdempotentLayer| layer.check().unwrap_err().to_string();
    assert!(error(World::paused().layer().concurrency(2)).contains("add `deferred`"));
    assert!(error(World::paused().layer().deferred().concurrency(0)).contains("is zero"));
}
