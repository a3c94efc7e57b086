//! Counts the operations that Datastore bills for each feature, and for the commands about one key.

use std::ops::Range;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use functional::datastore_meter::{Billed, DatastoreMeter};
use functional::process::plain;
use functional::programs::program;
use functional::site::Site;
use functional::wait::{self, DEADLINE};
use functional::{by_suite, report};
use futures_util::{StreamExt as _, stream};
use pushonce::{Ack, Delivery, Failure, IdempotentLayer, Lease, Store};
use pushonce_testing::{ManualTimer, Push};
use serde_json::{Value, json};

const HOUR: Duration = Duration::from_secs(3600);
/// The records that an instance writes at startup or by the clock, and the timers that Cloud Tasks replaces on Cloud Run.
const UNCOUNTED: [&str; 4] =
    ["pushonce-activity:", "pushonce-consumers:", "pushonce-backlog:", "pushonce-timers:"];

type Options = fn(IdempotentLayer) -> IdempotentLayer;

fn page() -> String {
    std::fs::read_to_string(functional::root().join("docs/load-and-cost.md")).unwrap()
}

/// Does what the message's attribute `do` says.
async fn handle(lease: Lease, delivery: Delivery) -> pushonce::Result {
    match delivery.attribute("do") {
        Some("step") => lease.run_step("charge", async |_| Ok::<_, String>(())).await?,
        Some("sleep") => lease.sleep("nap", HOUR).await?,
        Some("wait") => drop(lease.wait_for::<Value>("paid", HOUR).await?),
        Some("fail") if delivery.attempt() != Some(2) => return Err(Failure::new("a bug")),
        _ => {}
    }
    Ok(Ack)
}

/// The long lease keeps heartbeats out of the counts.
async fn shop(store: Store, options: Options) -> Router {
    // Another test's server may use this store first, and its connection would then end with that test's runtime.
    store.read(&functional::emulator::key()).await.unwrap();
    let layer = IdempotentLayer::without_env("orders", store).key("/id").lease(HOUR).time_limit(HOUR);
    Router::new().route("/", post(handle).layer(options(layer)))
}

fn order(id: &str, action: &str) -> Push {
    Push::json(&json!({ "id": id })).id(id).attribute("do", action).attempt(1)
}

/// Returns the feature's row of the table. Only the last push and its timers count.
async fn measure(name: &str, options: Options, pushes: Vec<Push>) -> String {
    let site = Site::datastore_emulator().await;
    let meter = DatastoreMeter::start(&site.emulator().host).await;
    let app = shop(site.store_at(&meter.host), options).await;
    let timer = ManualTimer::new(&app);
    for push in pushes {
        meter.take();
        push.send(&app).await;
    }
    timer.skip().await;
    let (mut bill, mut row) = (Vec::new(), String::new());
    // The last writes may come after the response.
    let is_documented = async || {
        bill.extend(meter.take());
        bill.retain(|(_, name)| !name.is_empty() && !UNCOUNTED.iter().any(|space| name.contains(space)));
        let count = |kind| bill.iter().filter(|(billed, _)| *billed == kind).count();
        row = format!(
            "| {name} | {} | {} | {} |\n",
            count(Billed::Read),
            count(Billed::Write),
            count(Billed::Delete)
        );
        page().contains(&row)
    };
    let is_documented = wait::until(DEADLINE, Duration::from_millis(50), is_documented).await;
    assert!(
        is_documented,
        "docs/load-and-cost.md must have this row:\n{row}{:?}",
        &bill[..bill.len().min(20)]
    );
    row
}

#[tokio::test]
async fn the_page_on_costs_has_the_counted_operations() {
    let (plain, failing) = (|| order("po-1", ""), || order("po-1", "fail"));
    let large = Push::json(&json!({ "id": "po-1", "note": "x".repeat(1_000_000) }));
    let features: [(&str, Options, Vec<Push>); 12] = [
        ("a message", |layer| layer, vec![plain()]),
        ("a duplicate", |layer| layer, vec![plain(), plain()]),
        ("a message with one step", |layer| layer, vec![order("po-1", "step")]),
        ("a first attempt that fails", |layer| layer, vec![failing()]),
        ("its successful retry", |layer| layer, vec![failing(), failing().attempt(2)]),
        ("a fifth attempt that fails", |layer| layer, vec![failing(), failing().attempt(5)]),
        ("a message with `max_failures`", |layer| layer.max_failures(10), vec![plain()]),
        ("a message with `serialize`", |layer| layer.serialize("/id"), vec![plain()]),
        ("a message with `keep_requests`", IdempotentLayer::keep_requests, vec![plain()]),
        ("the same with 1 MB of data", IdempotentLayer::keep_requests, vec![large]),
        ("a deferred message", IdempotentLayer::deferred, vec![plain()]),
        ("a message that sleeps once", IdempotentLayer::timers, vec![order("po-1", "sleep")]),
    ];
    let rows = stream::iter(features).map(|(name, options, pushes)| measure(name, options, pushes));
    let rows: String = rows.buffered(1).collect().await;
    let table = format!("| | reads | writes | deletes |\n|---|---|---|---|\n{rows}");
    assert!(page().contains(&table), "docs/load-and-cost.md must have this table:\n{table}");
    report::test("datastore-emulator", "the_page_on_costs_has_the_counted_operations");
}

#[tokio::test]
async fn commands_about_one_key_read_a_bounded_number() {
    let site = Site::datastore_emulator().await;
    let meter = DatastoreMeter::start(&site.emulator().host).await;
    let run = async |command: &str| {
        let mut cli = plain(&program("pushonce"));
        cli.args(command.split(' ')).arg("--emulator").envs(site.variables());
        let output = cli.env("DATASTORE_EMULATOR_HOST", &meter.host).output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_ne!(output.status.code(), Some(2), "{command}: {text}");
        (meter.take().into_iter().filter(|(billed, _)| *billed == Billed::Read).collect::<Vec<_>>(), text)
    };
    let (app, deferring) = (
        shop(site.store(), IdempotentLayer::timers).await,
        shop(site.store(), IdempotentLayer::deferred).await,
    );
    let _timers = [&app, &deferring].map(ManualTimer::new);
    assert!(order("done", "").send(&app).await.acked());

    assert!(order("few", "wait").send(&app).await.acked());
    assert!(!run("show orders:few").await.1.contains("--scan"));
    run("discard orders:few").await;
    assert!(run("signal orders:few paid").await.1.contains("late"));

    let (mut waiting, mut counts) = (0, Vec::new());
    for size in by_suite([510, 700], [1_000, 10_000]) {
        // A busy store sheds some pushes, which Pub/Sub would retry.
        let deliver = async |number| {
            let mut last = None;
            let is_acked =
                async || last.insert(order(&format!("po-{number}"), "").send(&deferring).await).acked();
            let is_acked = wait::until(DEADLINE, Duration::from_millis(200), is_acked).await;
            assert!(is_acked, "{:?}", last.map(|answer| (answer.status, answer.error)));
        };
        stream::iter(waiting..size).for_each_concurrent(8, deliver).await;
        waiting = size;
        for name in ["waits", "discarded"] {
            assert!(order(&format!("{name}-{size}"), "wait").send(&app).await.acked());
        }
        run(&format!("discard orders:discarded-{size}")).await;
        let commands = [
            ("show orders:done", "done"),
            ("show orders:unknown", "--scan"),
            ("signal orders:waits-N paid", "Sent"),
            ("signal orders:discarded-N paid", "Sent"),
            ("signal orders:early-N paid", "Sent"),
            ("show orders:early-N", "--scan"),
            ("cancel orders:waits-N", "cancelled"),
            ("cancel orders:early-N", "cancelled"),
        ];
        let mut reads = Vec::new();
        for (command, expected) in commands {
            let (read, text) = run(&command.replace('N', &size.to_string())).await;
            assert!(text.contains(expected), "{command}: {text}");
            reads.push((command, read.len()));
        }
        counts.push(reads);
    }
    println!("{counts:?}");
    assert!(counts.iter().all(|reads| reads[0].1 <= 10), "{counts:?}");
    // The second round also finds the few keys that the first has left.
    assert!(counts[0].iter().zip(&counts[1]).all(|(small, large)| large.1 <= small.1 + 10), "{counts:?}");

    let (scanned, text) = run("erase orders:done").await;
    let requests = scanned.iter().filter(|(_, name)| name.contains("pushonce-inbox:")).count();
    assert!(text.contains("erased") && (waiting..waiting + 10).contains(&requests), "{requests}: {text}");

    // More keys don't add a reading of the inbox, whether they have a record or not.
    for (command, prefix) in [("cancel", "po"), ("reset", "expired"), ("erase", "expired")] {
        let keys =
            |numbers: Range<u32>| numbers.map(|it| format!(" orders:{prefix}-{it}")).collect::<String>();
        let one = run(&format!("{command}{}", keys(0..1))).await.0.len();
        let ten = run(&format!("{command}{}", keys(1..11))).await.0.len();
        assert!(ten < one + 10 * 30, "{command}: {one} reads for one key, and {ten} for ten");
    }
    let listed = run("failures").await.0.len();
    assert!(listed < 2 * waiting + 100, "{listed} reads for {waiting} events");
    report::test("datastore-emulator", "commands_about_one_key_read_a_bounded_number");
}

#[tokio::test]
async fn commands_overlap_their_keys() {
    let site = Site::datastore_emulator().await;
    let meter = DatastoreMeter::start(&site.emulator().host).await;
    let (app, ids) = (shop(site.store(), |layer| layer).await, (0..32).map(|it| format!("po-{it}")));
    for id in ids.clone() {
        assert_eq!(order(&id, "fail").send(&app).await.status, 500);
    }
    // Calls that begin together then end before their successors do, even on a busy machine.
    meter.set_delay(Duration::from_millis(100));
    for command in
        ["replay", "replay --prefer-newest", "discard", "dismiss", "cancel --force", "reset", "erase"]
    {
        let mut cli = plain(&program("pushonce"));
        cli.args(command.split(' '))
            .args(["--emulator", "--dry-run"])
            .args(ids.clone().map(|id| format!("orders:{id}")));
        let output =
            cli.envs(site.variables()).env("DATASTORE_EMULATOR_HOST", &meter.host).output().await.unwrap();
        let (text, round_trips) =
            (String::from_utf8(output.stdout).unwrap(), meter.take_traffic().round_trips);
        assert_eq!(
            text.lines().filter(|line| line.starts_with("orders:po-")).count(),
            32,
            "{command}: {text}"
        );
        assert!(round_trips < 64, "{command} makes {round_trips} round trips in a row for 32 keys");
    }
    report::test("datastore-emulator", "commands_overlap_their_keys");
}
