//! The proxies of the last release and of the current build on one store. Run it with `functional/compat/side-by-side`.

#[expect(dead_code, reason = "other tests read the log and the published messages")]
#[path = "../tests/services/compat/proxy.rs"]
mod proxy;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use functional::process::plain;
use functional::programs::program;
use functional::pubsub::{PubSub, Push};
use functional::site::Site;
use functional::wait;
use futures_util::future::join_all;
use http::Request;
use pushonce::key::IntoKey as _;
use pushonce::store::record::State;
use serde_json::{Value, json};

use self::proxy::{Proxy, header, outcome, post, push};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const ROUTES: &str = "route = [
    { consumer = 'orders', key = '/id', wait = '0s' },
    { consumer = 'api', path = '/api', sender = 'idempotency-key:x-account' },
]";

functional::on_servers! {
    [sqlite postgres mariadb redis datastore_emulator firestore_emulator s3 fake_gcs]
    {
        the_current_build_follows_the_release
        the_release_follows_the_current_build
        the_dead_letters_of_the_release_are_listed_and_replayed
        the_current_build_finishes_waiting_and_failing_events
        the_release_finishes_waiting_and_failing_events
        the_current_build_signals_and_replaces_waiting_events
        the_release_signals_and_replaces_waiting_events
        both_share_findings_and_interim_waits
        a_letter_of_either_release_finds_its_key
        no_mix_of_releases_loses_a_redriven_copy
        both_tell_a_duplicate_from_other_work
    }
}

fn release() -> PathBuf {
    std::env::var_os("PUSHONCE_TEST_RELEASE").expect("run functional/compat/side-by-side").into()
}

async fn the_current_build_follows_the_release(site: &Site) {
    share_store(site, [release(), program("pushonce")]).await;
}

async fn the_release_follows_the_current_build(site: &Site) {
    share_store(site, [program("pushonce"), release()]).await;
}

async fn start(site: &Site, programs: [PathBuf; 2]) -> [Proxy; 2] {
    start_with(site, programs, ROUTES).await
}

async fn start_with(site: &Site, [first, second]: [PathBuf; 2], routes: &str) -> [Proxy; 2] {
    [start_one(site, &first, routes).await, start_one(site, &second, routes).await]
}

async fn start_one(site: &Site, program: &Path, routes: &str) -> Proxy {
    let variables = site.variables();
    let mut variables: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
    variables.push(("PUSHONCE_ROUTES", routes));
    Proxy::start(program, &[], &variables).await
}

async fn next_run(proxy: &Proxy) -> proxy::Arrival {
    let arrival = async { proxy.arrivals.lock().await.recv().await.unwrap() };
    tokio::time::timeout(proxy::TIMEOUT, arrival).await.expect("a run begins")
}

/// The payload of `push`, under a new message id.
fn republish(message: &str, order: &str) -> Request<Bytes> {
    push(message, order).map(|body| {
        let mut envelope: Value = serde_json::from_slice(&body).unwrap();
        envelope["message"]["messageId"] = format!("{message}-again").into();
        envelope.to_string().into()
    })
}

async fn share_store(site: &Site, programs: [PathBuf; 2]) {
    let [first, second] = start(site, programs).await;
    check_duplicates(&first, &second).await;
    check_concurrent_copies(&first, &second).await;
    check_steps(&first, &second).await;
    check_stored_responses(&first, &second).await;
}

async fn check_duplicates(first: &Proxy, second: &Proxy) {
    let run = first.hold(push("1", "po-1")).await;
    assert_eq!(outcome(&second.send(push("1", "po-1")).await), (503, "in-progress"));
    assert_eq!(outcome(&run.finish(200).await), (200, "ran"));
    assert_eq!(outcome(&second.send(push("1", "po-1")).await), (204, "duplicate"));
    assert_eq!(outcome(&second.send(republish("1", "po-1")).await), (204, "duplicate"));
}

async fn check_concurrent_copies(first: &Proxy, second: &Proxy) {
    for round in 0..10 {
        let id = format!("race-{round}");
        let responses =
            join_all([first, second, first, second].map(|proxy| proxy.send(push(&id, &id)))).await;
        let mut outcomes: Vec<_> = responses.iter().map(|response| outcome(response).1).collect();
        outcomes.retain(|outcome| !["duplicate", "in-progress"].contains(outcome));
        assert_eq!(outcomes, ["ran"], "{id}");
    }
}

async fn check_steps(first: &Proxy, second: &Proxy) {
    let run = first.hold(push("3", "po-2")).await;
    assert_eq!(run.step("POST", "charge", "").await.0, 201);
    assert_eq!(run.step("PUT", "charge", "[7]").await.0, 204);
    assert_eq!(run.step("POST", "notify?at-most-once", "").await.0, 201);
    let (mail, before) = (run.step("POST", "mail", "").await, run.request.headers().clone());
    assert_eq!(outcome(&run.finish(500).await), (500, "failed"));

    let run = second.hold(push("3", "po-2")).await;
    let after = run.request.headers();
    assert_eq!(after["pushonce-effect-id"], before["pushonce-effect-id"]);
    let fence = |headers| header(headers, "pushonce-fence").parse::<u64>().unwrap();
    assert!(fence(after) > fence(&before));
    assert_eq!(run.step("POST", "charge", "").await, (200, json!([7])));
    assert_eq!(run.step("POST", "notify?at-most-once", "").await.0, 204);
    assert_eq!(run.step("POST", "mail", "").await.1["id"], mail.1["id"]);
    assert_eq!(run.step("PUT", "mail", "null").await.0, 204);
    assert_eq!(outcome(&run.finish(200).await), (200, "ran"));
    assert_eq!(outcome(&first.send(push("3", "po-2")).await), (204, "duplicate"));
}

async fn check_stored_responses(first: &Proxy, second: &Proxy) {
    let call = |body| post("/api", &[("idempotency-key", "k"), ("x-account", "acme")], body);
    let original = first.hold(call("a")).await.finish(201).await;
    let replay = second.send(call("a")).await;
    assert_eq!((replay.status().as_u16(), replay.body()), (201, original.body()));
    assert_eq!(replay.headers()["idempotent-replayed"], "true");
    assert_eq!(outcome(&second.send(call("b")).await), (422, "conflict"));
}

/// Runs the current CLI, and returns its JSON lines.
async fn operate(site: &Site, arguments: &str) -> Vec<Value> {
    operate_with(site, &program("pushonce"), arguments).await
}

async fn operate_with(site: &Site, cli: &Path, arguments: &str) -> Vec<Value> {
    let mut command = plain(cli);
    command.args(arguments.split(' ')).args(["--json", "--emulator"]).envs(site.variables());
    let output = command.output().await.unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    serde_json::Deserializer::from_str(&text).into_iter().map(Result::unwrap).collect()
}

/// A timer's run has no response that the test could wait for.
async fn await_success(site: &Site, order: &str) {
    let store = site.store();
    let key = ("orders", order).into_key().unwrap();
    let has_succeeded = async || store.inspect(&key).await.unwrap().unwrap().record.state == State::Done;
    assert!(wait::until(proxy::TIMEOUT, POLL_INTERVAL, has_succeeded).await, "{order} succeeds");
}

async fn await_empty_list(site: &Site, cli: &Path) {
    let is_empty = async || operate_with(site, cli, "list").await.is_empty();
    assert!(wait::until(proxy::TIMEOUT, POLL_INTERVAL, is_empty).await, "every event ends");
}

async fn the_current_build_finishes_waiting_and_failing_events(site: &Site) {
    finish_events(site, [release(), program("pushonce")]).await;
}

async fn the_release_finishes_waiting_and_failing_events(site: &Site) {
    finish_events(site, [program("pushonce"), release()]).await;
}

async fn finish_events(site: &Site, [writer, finisher]: [PathBuf; 2]) {
    const HOUR: &str = r#"{"seconds":3600}"#;
    let routes = "route = [{ consumer = 'orders', key = '/id', wait = '0s', timers = true }]";
    let first = start_one(site, &writer, routes).await;
    let mut effect_ids = Vec::new();
    // The short sleep comes last, so that its writer has usually stopped before it is due. Otherwise the writer's run never
    // gets a response from the service, and the finisher takes the key over once that lease has expired.
    for (order, sleep) in
        [("retried", None), ("replayed", None), ("long", Some(HOUR)), ("short", Some(r#"{"seconds":10}"#))]
    {
        let run = first.hold(push(order, order)).await;
        assert_eq!(run.step("POST", "charge", "").await.0, 201);
        assert_eq!(run.step("PUT", "charge", &json!(order).to_string()).await.0, 204);
        if let Some(sleep) = sleep {
            assert_eq!(run.step("POST", "trial?sleep", sleep).await.0, 425);
        }
        effect_ids.push((order, run.request.headers()["pushonce-effect-id"].clone()));
        let expected = if sleep.is_some() { (202, "waiting") } else { (500, "failed") };
        assert_eq!(outcome(&run.finish(500).await), expected);
    }
    drop(first);

    let second = start_one(site, &finisher, routes).await;
    let resume = async |order: &str, has_slept: bool| {
        let (request, status) = next_run(&second).await;
        assert_eq!(request.body(), push(order, order).body());
        assert!(effect_ids.contains(&(order, request.headers()["pushonce-effect-id"].clone())), "{order}");
        assert_eq!(proxy::step(&request, "POST", "charge", "").await, (200, json!(order)));
        if has_slept {
            assert_eq!(proxy::step(&request, "POST", "trial?sleep", HOUR).await.0, 204, "{order}");
        }
        status.send(200).unwrap();
    };
    resume("short", true).await;
    await_success(site, "short").await;

    assert_eq!(outcome(&second.send(push("long", "long")).await), (202, "waiting"));
    assert_eq!(operate_with(site, &finisher, "list --status failing").await.len(), 2);
    for (order, flag) in [("long", " --now"), ("replayed", "")] {
        let arguments = format!("replay orders:{order} --url http://127.0.0.1:{}{flag}", second.port);
        let (replayed, ()) =
            tokio::join!(operate_with(site, &finisher, &arguments), resume(order, order == "long"));
        assert_eq!(replayed[0]["outcome"], "succeeded", "{order}");
    }
    let run = second.hold(push("retried", "retried")).await;
    assert_eq!(run.step("POST", "charge", "").await, (200, json!("retried")));
    assert_eq!(outcome(&run.finish(200).await), (200, "ran"));

    let first = start_one(site, &writer, routes).await;
    for (order, _) in &effect_ids {
        assert_eq!(outcome(&first.send(push(order, order)).await), (204, "duplicate"), "{order}");
    }
    for listing in ["failures", "list"] {
        assert_eq!(operate_with(site, &writer, listing).await, [Value::Null; 0], "{listing}");
    }
}

async fn the_current_build_signals_and_replaces_waiting_events(site: &Site) {
    signal_and_replace(site, [release(), program("pushonce")]).await;
}

async fn the_release_signals_and_replaces_waiting_events(site: &Site) {
    signal_and_replace(site, [program("pushonce"), release()]).await;
}

async fn signal_and_replace(site: &Site, [writer, finisher]: [PathBuf; 2]) {
    const DAY: &str = r#"{"seconds":86400}"#;
    let routes = "route = [
        { consumer = 'orders', key = '/id', timers = true },
        { consumer = 'bookings', path = '/bookings', key = ['/id', '/v'], serialize = '/id', newest = '/v', supersede = true, timers = true },
    ]";
    let booking = |version: u32| post("/bookings", &[], &json!({ "id": "b-1", "v": version }).to_string());
    let first = start_one(site, &writer, routes).await;
    for event in [push("1", "waiting"), booking(1)] {
        let run = first.hold(event).await;
        assert_eq!(run.step("POST", "paid?wait", DAY).await.0, 425);
        assert_eq!(outcome(&run.finish(200).await), (202, "waiting"));
    }
    drop(first);
    assert_eq!(operate_with(site, &writer, "signal orders:early paid 7").await[0]["result"], "sent");

    let second = start_one(site, &finisher, routes).await;
    let run = second.hold(push("2", "early")).await;
    assert_eq!(run.step("POST", "paid?wait", DAY).await, (200, json!({ "value": 7 })));
    assert_eq!(outcome(&run.finish(200).await), (200, "ran"));
    assert_eq!(operate_with(site, &finisher, "signal orders:waiting paid 8").await[0]["result"], "sent");
    let (request, status) = next_run(&second).await;
    assert_eq!(proxy::step(&request, "POST", "paid?wait", DAY).await, (200, json!({ "value": 8 })));
    status.send(200).unwrap();

    assert_eq!(outcome(&second.send(booking(2)).await), (200, "ran"));
    await_empty_list(site, &writer).await;
    // It is a duplicate if the listing has closed the replaced event before its wake did.
    let again = start_one(site, &writer, routes).await.send(booking(1)).await;
    assert!(matches!(outcome(&again), (204, "stale" | "duplicate")), "{again:?}");
}

async fn a_letter_of_either_release_finds_its_key(site: &Site) {
    let routes = "route = [
        { consumer = 'plain', path = '/plain' },
        { consumer = 'kept', path = '/kept', keep-requests = true },
        { consumer = 'dead', path = '/dead', receive-dead-letters = true },
    ]";
    let [old, current] = start_with(site, [release(), program("pushonce")], routes).await;
    let cases = [
        ("plain", &current, &old),
        ("kept", &current, &old),
        ("kept", &old, &current),
        ("plain", &old, &current),
    ];
    for (second, (consumer, route, receiver)) in cases.into_iter().enumerate() {
        let (id, time) = (format!("m-{second}"), format!("2026-01-02T11:22:0{second}.000Z"));
        let message = json!({ "messageId": id, "data": "eA==", "publishTime": time });
        let last =
            json!({ "message": message, "subscription": "projects/p/subscriptions/s", "deliveryAttempt": 5 });
        route.hold(post(&format!("/{consumer}"), &[], &last.to_string())).await.finish(500).await;
        let attributes = json!({
            "CloudPubSubDeadLetterSourceSubscription": "s", "CloudPubSubDeadLetterSourceDeliveryCount": "5",
            "CloudPubSubDeadLetterSourceTopicPublishTime": time, "CloudPubSubDeadLetterSourceSubscriptionProject": "p",
        });
        let forwarded = json!({ "message": { "messageId": format!("d-{second}"), "data": "eA==", "attributes": attributes } });
        assert!(receiver.send(post("/dead", &[], &forwarded.to_string())).await.status().is_success());
    }
    let (inbox, mut keys) = (pushonce::inbox::Inbox::new(site.store()), Vec::new());
    let letters = inbox.failures().await.unwrap().found.into_iter().filter_map(|failure| failure.request);
    for letter in letters.filter(|letter| letter.message_id.is_some()) {
        let replayed = inbox.replay(letter.id).path("/".parse().unwrap()).dry_run().await.unwrap();
        keys.push(format!("{} {}", replayed.outcome.name(), replayed.key.unwrap().text()));
    }
    keys.sort();
    assert_eq!(keys, [0, 1, 2, 3].map(|number| format!("would-replay m-{number}")));
}

async fn no_mix_of_releases_loses_a_redriven_copy(site: &Site) {
    let routes = "route = [
        { consumer = 'a', path = '/a' },
        { consumer = 'b', path = '/b' },
        { consumer = 'dead', path = '/dead', receive-dead-letters = true },
    ]";
    let (old_cli, new_cli) = (release(), program("pushonce"));
    let [old, new] = start_with(site, [release(), program("pushonce")], routes).await;
    let pubsub = PubSub::from_env("mixed").await;
    let sink = functional::local_server::LocalServer::start(axum::Router::new().fallback(async || ())).await;
    pubsub.topic("orders").await;
    pubsub.pull_from("tap", "orders").await;
    for route in ["a", "b"] {
        pubsub.push(route, "orders", &sink.url("/"), Push::new()).await;
    }
    let push_to = |route: &str, message: &Value| {
        let body = json!({ "message": message, "subscription": pubsub.resource("subscriptions", route) });
        post(&format!("/{route}"), &[], &body.to_string())
    };
    // The message never reaches the route. Returns the copy that this CLI publishes.
    let redrive = async |cli: &Path, route: &str, mut message: Value| {
        message["attributes"]["CloudPubSubDeadLetterSourceSubscription"] = pubsub.name(route).into();
        assert!(
            new.send(post("/dead", &[], &json!({ "message": message }).to_string()))
                .await
                .status()
                .is_success()
        );
        let topic = pubsub.resource("topics", "orders");
        operate_with(
            site,
            cli,
            &format!("redrive --all --subscription {} --topic {topic}", pubsub.name(route)),
        )
        .await;
        pubsub.pull("tap", proxy::TIMEOUT).await
    };
    let mixes = [(&new_cli, &new), (&new_cli, &old), (&old_cli, &new)];
    for (number, (cli, service)) in mixes.into_iter().enumerate() {
        let copy = redrive(cli, "a", json!({ "messageId": format!("d-{number}"), "data": "eA==" })).await;
        assert_eq!(outcome(&service.hold(push_to("a", &copy)).await.finish(200).await), (200, "ran"));
        let sibling = service.send(push_to("b", &copy)).await;
        assert_eq!(outcome(&sibling).1, "skipped", "{number}");
    }

    // A copy that has begun on the release resumes on this build.
    let copy = redrive(&new_cli, "a", json!({ "messageId": "d-3", "data": "eA==" })).await;
    let run = old.hold(push_to("a", &copy)).await;
    assert_eq!((run.step("POST", "charge", "").await.0, run.step("PUT", "charge", "7").await.0), (201, 204));
    run.finish(500).await;
    let run = new.hold(push_to("a", &copy)).await;
    assert_eq!(run.step("POST", "charge", "").await, (200, json!(7)));
    run.finish(200).await;
    for route in ["a", "b"] {
        pubsub.delete(route).await;
    }
}

async fn both_tell_a_duplicate_from_other_work(site: &Site) {
    let routes = "route = [
        { consumer = 'orders', key = '/id' },
        { consumer = 'fanned', path = ['/a', '/b'] },
    ]";
    let [old, current] = start_with(site, [release(), program("pushonce")], routes).await;
    for (order, first, second) in [("po-1", &old, &current), ("po-2", &current, &old)] {
        assert_eq!(outcome(&first.send(push("1", order)).await), (200, "ran"));
        assert_eq!(outcome(&second.send(push("2", order)).await), (204, "conflict"));
        assert_eq!(outcome(&first.send(republish("2", order)).await), (204, "conflict"));

        let push_to = |route: &str| {
            let subscription = format!("projects/p/subscriptions/{route}");
            let body = json!({ "message": { "messageId": order }, "subscription": subscription });
            post(&format!("/{route}"), &[], &body.to_string())
        };
        assert_eq!(outcome(&first.send(push_to("a")).await), (200, "ran"));
        assert_eq!(outcome(&second.send(push_to("b")).await), (200, "ran"));
        assert_eq!(outcome(&first.send(push_to("b")).await), (204, "duplicate"));
    }
    for cli in [release(), program("pushonce")] {
        assert_eq!(operate_with(site, &cli, "list").await.len(), 2, "each other event is listed once");
    }
}

async fn both_share_findings_and_interim_waits(site: &Site) {
    const INTERIM: &str = r#"{"seconds":0,"interim":true}"#;
    let routes = "route = [
        { consumer = 'orders', key = '/id' },
        { consumer = 'reviews', path = '/reviews', key = '/id', timers = true },
    ]";
    let (old, current) = (release(), program("pushonce"));
    for (order, writer, reader) in [("po-1", &old, &current), ("po-2", &current, &old)] {
        let proxy = start_one(site, writer, routes).await;
        assert_eq!(outcome(&proxy.rename_step(order).await.finish(200).await), (200, "ran"));
        assert_eq!(operate_with(site, reader, "list --findings").await[0]["key"], order);
        operate_with(site, reader, &format!("dismiss orders:{order}")).await;
        assert_eq!(operate_with(site, writer, "list --findings").await, [Value::Null; 0]);

        let run = proxy.hold(post("/reviews", &[], &json!({ "id": order }).to_string())).await;
        assert_eq!(run.step("POST", "paid?wait", INTERIM).await.0, 204);
        let signal = format!("signal reviews:{order} paid 7");
        assert_eq!(operate_with(site, reader, &signal).await[0]["result"], "sent");
        assert_eq!(run.step("POST", "paid?wait", r#"{"seconds":60}"#).await, (200, json!({ "value": 7 })));
        assert_eq!(outcome(&run.finish(200).await), (200, "ran"));
    }
}

async fn the_dead_letters_of_the_release_are_listed_and_replayed(site: &Site) {
    let routes = "route = [
        { consumer = 'dead', path = '/dead', key = '/id', max-failures = 1 },
        { consumer = 'kept', path = '/kept', key = '/id', keep-requests = true },
    ]";
    let [release, current] = start_with(site, [release(), program("pushonce")], routes).await;
    // A large body and a large step value are stored in chunks.
    let events = [("/dead", 1), ("/dead", 100_000), ("/kept", 1), ("/kept", 100_000)].map(|(path, size)| {
        let text = "x".repeat(size);
        (path, json!({ "id": format!("po-{size}"), "note": text }).to_string(), json!(text))
    });
    let mut effect_ids = Vec::new();
    for (path, body, value) in &events {
        let run = release.hold(post(path, &[], body)).await;
        assert_eq!(run.step("POST", "charge", "").await.0, 201);
        assert_eq!(run.step("PUT", "charge", &value.to_string()).await.0, 204);
        effect_ids.push(run.request.headers()["pushonce-effect-id"].clone());
        let expected = if *path == "/dead" { (200, "dead-lettered") } else { (500, "failed") };
        assert_eq!(outcome(&run.finish(500).await), expected);
    }
    assert_eq!(operate(site, "list").await.len(), events.len());

    let arguments = format!("replay --all --concurrency 1 --url http://127.0.0.1:{}", current.port);
    let serve = async {
        for ((path, body, value), effect_id) in events.iter().zip(&effect_ids) {
            let (request, status) = current.arrivals.lock().await.recv().await.unwrap();
            assert!(request.uri() == *path && request.body() == body, "{}", request.uri());
            assert_eq!(request.headers()["pushonce-effect-id"], effect_id);
            assert!(proxy::step(&request, "POST", "charge", "").await == (200, value.clone()));
            status.send(200).unwrap();
        }
    };
    let both = async { tokio::join!(operate(site, &arguments), serve).0 };
    let replayed = tokio::time::timeout(proxy::TIMEOUT, both).await.expect("each event is replayed");
    assert_eq!(replayed.iter().map(|line| &line["outcome"]).collect::<Vec<_>>(), ["succeeded"; 4]);
    assert_eq!(operate(site, "list").await, [Value::Null; 0]);
    for (path, body, _) in &events {
        for proxy in [&release, &current] {
            assert_eq!(outcome(&proxy.send(post(path, &[], body)).await).1, "duplicate");
        }
    }
}
