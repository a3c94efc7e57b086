//! Signals behind the proxy: on each store, in an emulator of Cloud Tasks, and in a storm with kills.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use functional::client;
use functional::process::free_port;
use functional::site::Site;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use http::{Method, Request};
use serde_json::{Value, json};

use super::timer_storm::Fleet;
use super::timers::{TIMERS, WAITING, WithQueue, timed_event};
use super::{Pair, call_steps, outcome, post, request, status, wait_until};
use crate::command::fixture::Asked;

/// What each run has got from its wait, by key.
type Branches = Arc<Mutex<HashMap<String, Vec<Value>>>>;

functional::on_servers! {
    [sqlite postgres mariadb redis datastore_emulator firestore_emulator firestore_native s3 fake_gcs] {
        a_signal_or_the_timeout_ends_a_wait
    }
}

/// A call of the step protocol. `None` if the proxy is gone.
async fn ask(run: &Request<Bytes>, rest: &str, body: &Value) -> Option<(u16, Value)> {
    let (code, text) = call_steps(run, "POST", rest, &body.to_string()).await?;
    Some((code, serde_json::from_str(&text).unwrap_or_else(|_| text.trim().into())))
}

/// Makes the `calls` of its event, or else waits for its `seconds`.
fn service(
    branches: &Branches,
) -> impl Fn(Request<Bytes>) -> pushonce::store::BoxFuture<'static, Response> + Clone + use<> {
    let branches = branches.clone();
    move |run| {
        let branches = branches.clone();
        Box::pin(async move {
            let (event, mut got): (Value, _) = (serde_json::from_slice(run.body()).unwrap(), Vec::new());
            for call in event["calls"].as_array().into_iter().flatten() {
                got.push(json!(ask(&run, call[0].as_str().unwrap(), &call[1]).await));
            }
            if event["seconds"].is_number() {
                match ask(&run, "/paid?wait", &json!({ "seconds": event["seconds"] })).await {
                    Some((200, signal)) => got.push(signal["value"].clone()),
                    Some((204, _)) => got.push("timeout".into()),
                    _ => return status(500),
                }
            }
            branches.lock().unwrap().entry(event["id"].as_str().unwrap().to_owned()).or_default().extend(got);
            status(200)
        })
    }
}

async fn branch_of(branches: &Branches, id: &str) -> Value {
    wait_until(id, async || branches.lock().unwrap().contains_key(id)).await;
    json!(branches.lock().unwrap()[id])
}

/// As a page of the service does. `None` if the proxy is gone.
async fn signal(port: u16, id: &str, value: &Value) -> Option<String> {
    let body = json!({ "consumer": "trials", "key": id, "name": "paid", "value": value }).to_string();
    let response = client::send(client::local(port), request("POST", "/signals", &[], &body)).await.ok()?;
    Some(serde_json::from_slice::<Value>(response.body()).ok()?["result"].as_str()?.to_owned())
}

async fn a_signal_or_the_timeout_ends_a_wait(site: &Site) {
    let (asked, branches, port) = (Asked::of(site), Branches::default(), free_port());
    let local = format!("127.0.0.1:{port}");
    let pair = Pair::start(&asked.env(&[TIMERS, ("PUSHONCE_LOCAL", &local)]), service(&branches)).await;
    assert_eq!(signal(port, "early", &json!(1)).await.unwrap(), "sent");
    assert_eq!(outcome(&pair.send(timed_event("early", 86_400)).await), (200, "ran"));
    for (id, seconds) in [("by-cli", 86_400), ("raced", 90_000), ("unpaid", 3)] {
        assert_eq!(outcome(&pair.send(timed_event(id, seconds)).await), WAITING);
    }
    assert_eq!(asked.key("trials:by-cli").await["signal"], "paid");
    assert!(asked.run(&["signal", "trials:by-cli", "payed"]).await.out.contains("waits for `paid`"));
    let shown = asked.run(&["show", "trials:by-cli"]).await.out;
    assert!(!shown.contains("--now") || shown.contains("lets its wait time out"), "{shown}");
    let (code, sent) = asked.json(&["signal", "trials:by-cli", "paid", r#"{"cents": 7}"#]).await;
    assert_eq!((code, &sent["result"]), (0, &json!("sent")));
    let values = [json!(0), json!(1), json!(2), json!(3)];
    let results = join_all(values.iter().map(|value| signal(port, "raced", value))).await;
    let winners: Vec<_> = (0..4).filter(|index| results[*index].as_deref() != Some("late")).collect();

    assert_eq!(branch_of(&branches, "raced").await, json!(winners), "{results:?}");
    assert_eq!(branch_of(&branches, "early").await, json!([1]));
    assert_eq!(branch_of(&branches, "by-cli").await, json!([{ "cents": 7 }]));
    assert_eq!(branch_of(&branches, "unpaid").await, json!(["timeout"]));
    for (id, expected) in [("trials:unpaid", (1, "late")), ("trials:early", (0, "already-sent"))] {
        let (code, sent) = asked.json(&["signal", id, "paid", "1"]).await;
        assert_eq!((code, sent["result"].as_str().unwrap()), expected);
    }
    assert_eq!(asked.key("trials:early").await["signals"][0]["name"], "paid");
    asked.run(&["signal", "trial:early", "paid"]).await.assert_err(2, "the store knows trials");
}

#[tokio::test]
async fn a_run_signals_and_cancels_once_and_a_browser_cannot() {
    let (branches, port) = (Branches::default(), free_port());
    let pair =
        Pair::start(&[TIMERS, ("PUSHONCE_LOCAL", &format!("127.0.0.1:{port}"))], service(&branches)).await;
    for id in ["1", "2"] {
        pair.send(timed_event(id, 86_400)).await;
    }
    let (pay, cancel) = (
        json!(["?signal", { "consumer": "trials", "key": 1, "name": "paid" }]),
        json!(["?cancel", { "consumer": "trials", "key": ["2"] }]),
    );
    let event = json!({ "id": "sender", "seconds": 1, "calls": [pay, pay, cancel] });
    assert_eq!(outcome(&pair.send(post("/", &event)).await), WAITING);
    let [sent, cancelled] = ["sent", "unfinished"].map(|result| json!([200, { "result": result }]));
    assert_eq!(branch_of(&branches, "sender").await, json!([sent, sent, cancelled, "timeout"]));
    assert_eq!(branch_of(&branches, "1").await, json!([null]));

    let calls = [json!({ "consumer": "trial", "key": 1 }), json!({ "consumer": "trials", "key": 1.5 })];
    let event = json!({ "id": "wrong", "calls": calls.map(|call| json!(["?cancel", call])) });
    pair.send(post("/", &event)).await;
    let refused = branch_of(&branches, "wrong").await;
    assert_eq!([&refused[0][0], &refused[1][0]], [400; 2], "{refused}");
    let from_browser = request("POST", "/signals", &[("origin", "https://example.com")], &pay[1].to_string());
    assert_eq!(client::send(client::local(port), from_browser).await.unwrap().status(), 403);
}

#[tokio::test]
async fn a_step_that_races_a_sleep_is_logged() {
    let pair = Pair::start(&[TIMERS], service(&Branches::default())).await;
    let event = json!({ "id": "race", "calls": [["/limit?sleep", { "seconds": 60 }], ["/call", {}]] });
    assert_eq!(outcome(&pair.send(post("/", &event)).await), WAITING);
    pair.await_log(r#""event":"step-beside-sleep""#).await;
}

#[tokio::test]
async fn cloud_tasks_wakes_a_waiter_for_a_sender_that_has_its_queue() {
    let (mut asked, branches) = (Asked::sqlite().await, Branches::default());
    let queue = WithQueue::start_with(&asked.env(&[TIMERS]), false, service(&branches)).await;
    queue.call(Method::PUT).await;
    for id in ["by-run", "by-cli"] {
        assert_eq!(outcome(&queue.pair.send(timed_event(id, 86_400)).await), WAITING);
    }
    let pay = json!(["?signal", { "consumer": "trials", "key": "by-run", "name": "paid", "value": 1 }]);
    queue.pair.send(post("/", &json!({ "id": "sender", "calls": [pay] }))).await;
    assert_eq!(branch_of(&branches, "by-run").await, json!([1]));

    let emulator = std::env::var("CLOUD_TASKS_EMULATOR_HOST").unwrap();
    asked
        .variables
        .extend([("CLOUD_TASKS_EMULATOR_HOST", emulator), ("PUSHONCE_TIMER_QUEUE", queue.name.clone())]);
    for (url, expected) in [("http://127.0.0.1:1".to_owned(), "delayed"), (queue.pair.url(), "already-sent")]
    {
        asked.variables.push(("PUSHONCE_SERVICE_URL", url));
        assert_eq!(asked.json(&["signal", "trials:by-cli", "paid", "2"]).await.1["result"], expected);
    }
    assert_eq!(branch_of(&branches, "by-cli").await, json!([2]));
    functional::report::test("tasks-emulator", "a signal");
}

/// A quarter each is signalled before its event, during its wait, at its deadline, and never. The first two would wait
/// for a day, so a lost wake shows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_wait_ends_on_one_branch_despite_kills() {
    const ROUTES: &str = "[[route]]\nconsumer = 'trials'\nkey = '/id'\nlease = 3\nwait = 0\ntimers = true";
    let (events, events_per_kill) = functional::by_suite((600, 60), (2000, 150));
    let (site, branches, told) = (Site::postgres().await, Branches::default(), Mutex::new(HashMap::new()));
    let fleet = Fleet::new(&site, ROUTES);
    let pay = async |id: usize| {
        for attempt in id.. {
            if let Some(result) = signal(fleet.local_port(attempt), &id.to_string(), &json!(id)).await {
                return drop(told.lock().unwrap().insert(id, result));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let senders = stream::iter(0..events).for_each_concurrent(48, async |id| {
        let deliver = |seconds| fleet.deliver(id, move || timed_event(&id.to_string(), seconds));
        match id % 4 {
            0 => drop((pay(id).await, deliver(86_400).await)),
            1 if id % 8 == 1 => drop((deliver(86_400).await, pay(id).await)),
            1 => drop(tokio::join!(deliver(86_400), pay(id))),
            2 => {
                deliver(1).await;
                tokio::time::sleep(Duration::from_millis(850 + id as u64 % 300)).await;
                // On a busy store, the timer of a killed instance waits up to a minute for the next poll.
                while id % 100 == 2 && !branches.lock().unwrap().contains_key(&id.to_string()) {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                pay(id).await;
            }
            _ => deliver(1).await,
        }
    });
    let ended = || branches.lock().unwrap().len();
    let kills = fleet.storm(senders, |_| service(&branches), ended, (events, events_per_kill)).await;

    let (branches, told) = (branches.lock().unwrap(), told.lock().unwrap());
    let mut at_deadline = [0, 0];
    for id in 0..events {
        let taken: BTreeSet<_> = branches[&id.to_string()].iter().map(Value::to_string).collect();
        let has_counted = told.get(&id).is_some_and(|result| result != "late");
        let expected = if has_counted { json!(id) } else { json!("timeout") };
        assert_eq!(taken, [expected.to_string()].into(), "{id} was told {:?}", told.get(&id));
        at_deadline[usize::from(has_counted)] += usize::from(id % 4 == 2);
    }
    println!(
        "{kills} kills; at their deadline, {} signals were late and {} counted",
        at_deadline[0], at_deadline[1]
    );
    assert!(kills >= 5 && !at_deadline.contains(&0));
    functional::report::test(site.name, "the storm of signals");
}

/// Three waits of a second, with a slow reminder after the first two. The approvals are spread over five seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_approval_across_three_waits_is_taken_or_late_despite_kills() {
    const ROUTES: &str = "[[route]]\nconsumer = 'trials'\nkey = '/id'\nlease = 3\nwait = 0\ntimers = true";
    let (events, events_per_kill) = functional::by_suite((600, 60), (2000, 150));
    let (site, branches, told) = (Site::postgres().await, Branches::default(), Mutex::new(HashMap::new()));
    // The keys whose handler has reached its last wait.
    let (fleet, reached_last) = (Fleet::new(&site, ROUTES), Arc::<Mutex<BTreeSet<String>>>::default());
    let service = |_| {
        let (branches, reached_last) = (branches.clone(), reached_last.clone());
        move |run: Request<Bytes>| {
            let (branches, reached_last) = (branches.clone(), reached_last.clone());
            async move {
                let id =
                    serde_json::from_slice::<Value>(run.body()).unwrap()["id"].as_str().unwrap().to_owned();
                let Some(taken) = approve(&run, || reached_last.lock().unwrap().extend([id.clone()])).await
                else {
                    return status(500);
                };
                branches.lock().unwrap().entry(id).or_default().push(taken);
                status(200)
            }
        }
    };
    let senders = stream::iter(0..events).for_each_concurrent(64, async |id: usize| {
        let key = id.to_string();
        fleet.deliver(id, || timed_event(&key, 1)).await;
        // Wakes lag on a busy machine, so some approvals count their delay from the last wait, or from its end.
        while (id.is_multiple_of(10) && !reached_last.lock().unwrap().contains(&key)
            || id.is_multiple_of(100))
            && !branches.lock().unwrap().contains_key(&key)
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        tokio::time::sleep(Duration::from_millis(id as u64 * 7919 % 5000)).await;
        for attempt in id.. {
            if let Some(result) = signal(fleet.local_port(attempt), &key, &json!(id)).await {
                assert!(
                    result != "late" || reached_last.lock().unwrap().contains(&key),
                    "{id} has fallen into a gap"
                );
                return drop(told.lock().unwrap().insert(id, result));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    let kills =
        fleet.storm(senders, service, || branches.lock().unwrap().len(), (events, events_per_kill)).await;

    let (branches, told, mut waits) = (branches.lock().unwrap(), told.lock().unwrap(), [0; 4]);
    for id in 0..events {
        let taken = &branches[&id.to_string()];
        let expected = if told[&id] == "late" { Value::Null } else { json!(id) };
        assert!(
            taken.iter().all(|one| *one == taken[0] && one[1] == expected),
            "{id} was told {}: {taken:?}",
            told[&id]
        );
        waits[usize::try_from(taken[0][0].as_u64().unwrap()).unwrap()] += 1;
    }
    println!("{kills} kills; taken by each of the three waits, and late: {waits:?}");
    assert!(kills >= 5 && !waits.contains(&0));
    functional::report::test(site.name, "the storm of approvals");
}

/// Returns the number of the wait that has taken the signal, and its value. `None` if the run waits or has failed.
async fn approve(run: &Request<Bytes>, note_last_wait: impl Fn()) -> Option<Value> {
    for wait in 0..3 {
        if wait == 2 {
            note_last_wait();
        }
        match ask(run, "/paid?wait", &json!({ "seconds": 1, "interim": wait < 2 })).await? {
            (200, signal) => return Some(json!([wait, signal["value"]])),
            (204, _) => {}
            _ => return None,
        }
        let reminder = format!("/remind-{wait}");
        if wait < 2 && ask(run, &reminder, &json!({})).await?.0 != 200 {
            tokio::time::sleep(Duration::from_millis(500)).await;
            call_steps(run, "PUT", &reminder, "null").await.filter(|(code, _)| *code == 204)?;
        }
    }
    Some(json!([3, null]))
}
