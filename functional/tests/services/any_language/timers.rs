//! Timers behind the proxy: in the process on each store, and in an emulator of Cloud Tasks.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use axum::response::Response;
use bytes::Bytes;
use functional::client;
use functional::process::{Process, free_port, plain};
use functional::programs::program;
use functional::pubsub::fresh;
use functional::site::Site;
use functional::wait::DEADLINE;
use http::{Method, Request, Uri};
use pushonce::__private::letters::GRANT_HEADER;
use serde_json::{Value, json};

use super::{Pair, call, header, outcome, post, request, status, wait_until};
use crate::command::fixture::Asked;

pub(super) const TIMERS: (&str, &str) =
    ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'trials'\nkey = '/id'\ntimers = true");
const DEFERRED: (&str, &str) =
    ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'trials'\nkey = '/id'\ndeferred = true");
pub(super) const WAITING: (u16, &str) = (202, "waiting");

functional::on_servers! {
    [sqlite postgres mariadb redis datastore_emulator firestore_native s3] {
        a_sleep_survives_its_instance_and_an_operator_can_end_or_cancel_it
    }
}

/// Returns 200 even while it sleeps, like a handler that swallows the exception.
async fn sleeper(run: Request<Bytes>) -> Response {
    let event: Value = serde_json::from_slice(run.body()).unwrap();
    call(&run, "POST", "trial?sleep", &json!({ "seconds": event["seconds"] }).to_string()).await;
    status(200)
}

/// An event whose handler sleeps or waits for this long.
pub(super) fn timed_event(id: &str, seconds: u32) -> Request<Bytes> {
    post("/", &json!({ "id": id, "seconds": seconds }))
}

async fn a_sleep_survives_its_instance_and_an_operator_can_end_or_cancel_it(site: &Site) {
    let asked = Asked::of(site);
    let variables = asked.env(&[TIMERS]);
    let mut first = Pair::start(&variables, sleeper).await;
    for (id, seconds) in [("hurried", 86_400), ("paid", 90_000), ("soon", 5)] {
        assert_eq!(outcome(&first.send(timed_event(id, seconds)).await), WAITING);
    }
    first.proxy.process.kill_9().await;
    let pair = Pair::start(&variables, sleeper).await;
    wait_until("the sleep is over", async || asked.key("trials:soon").await["status"] == "done").await;

    let waiting = asked.lines(&["list", "--status", "waiting"]).await;
    let listed: Vec<_> = waiting.iter().map(|row| json!([row["key"], row["step"]])).collect();
    assert_eq!(listed, [json!(["hurried", "trial"]), json!(["paid", "trial"])]);
    assert_eq!(asked.failed().await, [] as [Value; 0]);
    let replayed = asked.replay(&pair.url(), &["trials:hurried", "--now"]).await;
    assert_eq!(replayed[0]["outcome"], "succeeded");
    assert_eq!(asked.run(&["cancel", "trials:paid"]).await.code, 0);
    assert_eq!(asked.lines(&["list", "--status", "waiting"]).await, [] as [Value; 0]);
    for id in ["hurried", "paid"] {
        assert_eq!(outcome(&pair.send(timed_event(id, 86_400)).await), (204, "duplicate"));
    }
}

#[tokio::test]
async fn only_the_header_of_pushonce_asks_for_a_later_retry() {
    let service = async |run: Request<Bytes>| {
        let mut response = status(if header(&run, "pushonce-attempt") == "1" { 429 } else { 200 });
        if response.status() == 429 {
            let name = http::HeaderName::try_from(header(&run, "x-header")).unwrap();
            response.headers_mut().insert(name, 1.into());
        }
        response
    };
    let pair = Pair::start(&[TIMERS], service).await;
    for (name, expected) in [("retry-after", (429, "failed")), ("pushonce-retry-after", WAITING)] {
        let event = request("POST", "/", &[("x-header", name)], &json!({ "id": name }).to_string());
        assert_eq!(outcome(&pair.send(event).await), expected);
    }
    wait_until("the retry", async || pair.seen().len() == 3).await;
    assert_eq!(header(&pair.seen()[2], "x-header"), "pushonce-retry-after");
}

#[tokio::test]
async fn a_timer_that_cannot_work_fails_the_start() {
    let queue = ("PUSHONCE_TIMER_QUEUE", "projects/p/locations/l/queues/q");
    for (variables, remedy) in [
        ([("K_SERVICE", "shop"), ("PUSHONCE_PUSH_AUTH", "none")], "set `timers` in the Terraform module"),
        ([queue, ("PUSHONCE_SERVICE_URL", "")], "needs the service's base URL"),
        ([(queue.0, "q"), ("PUSHONCE_SERVICE_URL", "http://127.0.0.1:1")], "expected projects/"),
    ] {
        let mut command = plain(&program("pushonce"));
        command.args(["proxy", "--to", "http://127.0.0.1:1", "--store", "redis://127.0.0.1:1"]);
        command.envs([TIMERS, ("PORT", "0")]).envs(variables);
        let mut proxy = Process::start("the proxy", command);
        assert!(!proxy.ended(DEADLINE).await.success());
        assert!(proxy.last_words().await.contains(remedy), "{}", proxy.log());
    }
}

/// A proxy whose timers are tasks.
pub(super) struct WithQueue {
    pub(super) pair: Pair,
    emulator: SocketAddr,
    pub(super) name: String,
}

impl WithQueue {
    /// The queue doesn't exist yet.
    async fn start(routes: (&str, &str)) -> Self {
        Self::start_with(&[routes], false, sleeper).await
    }

    /// With `is_own` the queue is the route's own, and the shared one never exists.
    pub(super) async fn start_with<A: Future<Output = Response> + Send + 'static>(
        others: &[(&str, &str)],
        is_own: bool,
        service: impl Fn(Request<Bytes>) -> A + Clone + Send + Sync + 'static,
    ) -> Self {
        let emulator =
            std::env::var("CLOUD_TASKS_EMULATOR_HOST").expect("run it with functional/with-servers");
        let port = free_port().to_string();
        // The emulator keeps the queues of earlier tests, which may have had the same port.
        let queue = format!("projects/p/locations/l/queues/{}", fresh("q"));
        let url = format!("http://127.0.0.1:{port}");
        let (shared, own) = if is_own {
            (format!("{queue}-shared"), format!("trials={queue},typo={queue}"))
        } else {
            (queue.clone(), String::new())
        };
        let variables = [
            ("PORT", &*port),
            ("PUSHONCE_TIMER_QUEUE", &shared),
            ("PUSHONCE_ROUTE_QUEUES", &own),
            ("PUSHONCE_SERVICE_URL", &url),
            ("PUSHONCE_TIMER_SERVICE_ACCOUNT", "push@p.iam.gserviceaccount.com"),
        ];
        let pair = Pair::start(&[others, &variables].concat(), service).await;
        Self { pair, emulator: emulator.parse().unwrap(), name: queue }
    }

    pub(super) async fn call(&self, method: Method) -> Value {
        client::json(self.emulator, method, &format!("/v2/{}/tasks", self.name), None).await.unwrap().1
    }
}

#[tokio::test]
async fn cloud_tasks_wakes_a_sleeper_and_no_wake_ends_a_sleep_early() {
    let queue = WithQueue::start(TIMERS).await;
    let (pair, began) = (&queue.pair, SystemTime::now());
    queue.call(Method::PUT).await;
    for (id, seconds) in [("year", 365 * 86_400), ("soon", 2)] {
        assert_eq!(outcome(&pair.send(timed_event(id, seconds)).await), WAITING);
    }
    wait_until("the wake", async || pair.seen().len() == 3).await;
    let is_done = async || outcome(&pair.send(timed_event("soon", 2)).await).1 == "duplicate";
    wait_until("the event is done", is_done).await;

    let task = queue.call(Method::GET).await["tasks"][0].take();
    let scheduled = chrono::DateTime::parse_from_rfc3339(task["scheduleTime"].as_str().unwrap()).unwrap();
    let ahead = SystemTime::from(scheduled).duration_since(began).unwrap();
    assert!(ahead < Duration::from_secs(30 * 86_400), "Cloud Tasks would reject {ahead:?}");
    let (http, url) = (&task["httpRequest"], pair.url());
    assert_eq!(
        json!([http["url"], http["httpMethod"], http["oidcToken"], http["body"], task["dispatchDeadline"]]),
        json!([
            pair.proxy.url("/"), "POST", { "serviceAccountEmail": "push@p.iam.gserviceaccount.com", "audience": url }, "", "930s",
        ])
    );
    let token = http["headers"][GRANT_HEADER].as_str().unwrap();
    for (token, expected) in
        [(&*format!("{token}0"), (401, "unauthorized")), (token, WAITING), (token, WAITING)]
    {
        assert_eq!(outcome(&pair.send(request("POST", "/", &[(GRANT_HEADER, token)], "")).await), expected);
    }
    assert_eq!(pair.seen().len(), 3);
    assert!(!pair.proxy.process.log().contains(token.rsplit('.').next().unwrap()));
    functional::report::test("tasks-emulator", "a sleeper");
}

#[tokio::test]
async fn without_a_task_nothing_is_acked_before_it_is_done() {
    let queue = WithQueue::start(DEFERRED).await;
    let pair = &queue.pair;
    assert_eq!(outcome(&pair.send(timed_event("now", 0)).await), (200, "ran"));
    assert_eq!(outcome(&pair.send(timed_event("sleeps", 60)).await), (503, "unavailable"));

    queue.call(Method::PUT).await;
    assert_eq!(outcome(&pair.send(timed_event("deferred", 0)).await), WAITING);
    wait_until("the wake", async || pair.seen().len() == 3).await;
    assert_eq!(queue.call(Method::GET).await["tasks"].as_array().unwrap().len(), 1);
    functional::report::test("tasks-emulator", "a deferred event");
}

#[tokio::test]
async fn a_route_with_its_own_queue_runs_nothing_beside_it() {
    let queue = WithQueue::start_with(&[DEFERRED], true, sleeper).await;
    let pair = &queue.pair;
    pair.await_log(r#"has a queue for \"typo\""#).await;
    assert_eq!(outcome(&pair.send(timed_event("a", 0)).await), (503, "unavailable"));
    assert!(pair.seen().is_empty());
    pair.await_log(r#""event":"not-deferred""#).await;

    queue.call(Method::PUT).await;
    assert_eq!(outcome(&pair.send(timed_event("a", 0)).await), WAITING);
    wait_until("the wake", async || pair.seen().len() == 1).await;
    functional::report::test("tasks-emulator", "a route's own queue");
}

#[tokio::test]
async fn after_the_longest_retry_is_asked_for_no_step_begins_and_no_dead_letter_counts() {
    let service = async |run: Request<Bytes>| {
        for seconds in [3600, 0] {
            let url: Uri = header(&run, "pushonce-steps").parse().unwrap();
            let (to, body) = (client::local(url.port_u16().unwrap()), json!({ "retry_after": seconds }));
            client::json(to, Method::POST, url.path(), Some(&body)).await.unwrap();
        }
        let mut response = status(200);
        response.headers_mut().insert("pushonce-dead-letter", "caught".parse().unwrap());
        assert_eq!(call(&run, "POST", "release", "").await, Some(425));
        response
    };
    let asked = Asked::sqlite().await;
    let pair = Pair::start(&asked.env(&[TIMERS]), service).await;
    let began = chrono::Utc::now();
    assert_eq!(outcome(&pair.send(timed_event("busy", 0)).await), WAITING);
    let due: chrono::DateTime<chrono::Utc> =
        asked.lines(&["list", "--status", "waiting"]).await[0]["due_at"].as_str().unwrap().parse().unwrap();
    assert!((due - began).num_seconds() >= 3600 && !pair.proxy.process.log().contains("ERROR"));
    assert!(asked.run(&["reset", "trials:busy"]).await.out.contains("pushonce cancel"));
}

#[tokio::test]
async fn a_failed_step_keeps_the_service_from_sleeping() {
    let service = async |run: Request<Bytes>| {
        call(&run, "POST", "welcome", "").await;
        call(&run, "POST", "trial?sleep", r#"{"seconds":60}"#).await;
        call(&run, "DELETE", "welcome", "mail is down").await;
        status(200)
    };
    let pair = Pair::start(&[TIMERS], service).await;
    assert_eq!(outcome(&pair.send(timed_event("a", 0)).await), (500, "failed"));
    pair.await_log("mail is down").await;
}
