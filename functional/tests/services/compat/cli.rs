//! What the commands of the last release say about the rows of each release, and its flags. `routes.rs` has the flags of a route.

use std::path::Path;
use std::time::Duration;

use functional::client;
use functional::fake_pubsub::{Answer, FakePubSub};
use functional::process::{Process, free_port, plain};
use functional::programs::program;
use functional::sql::{Server as _, TestDb};
use functional::supplier::Supplier;
use pushonce::store::Backend as _;
use pushonce::store::record::{Record, RunMode, State};
use pushonce_core::key::spaces::Space;
use serde_json::{Value, json};
use sqlx::Sqlite;

use super::proxy::{Proxy, TIMEOUT, outcome, post, push};
use super::recording::{Flag, Invocation, invoke, read_lines, restore};
use super::shop::Shop;
use super::{LAST, TempDir, find_breaks, recordings, run, split};

/// Prose, and times that come from the clock.
const VOLATILE: &[&str] = &[
    ".text",
    ".error",
    ".detail",
    ".note",
    ".age_seconds",
    ".left_seconds",
    ".task.updated_at",
    ".discarded_at",
    ".redriven.at",
    ".stdout[].at",
    // This lists a task that an earlier command has cancelled.
    "failed.stdout[].updated_at",
];

/// The recorded commands have written times of this day. The rows' own times are older.
const RECORDED_ON: &str = "2027-01-09";

fn comes_from_the_clock(difference: &str) -> bool {
    [".since", ".last_at"].iter().any(|time| difference.contains(&format!("{time} was \"{RECORDED_ON}T")))
}

pub(super) async fn check_commands(release: &str) {
    let folder = recordings(release);
    let db = restore::<Sqlite>(&folder).await;
    let pubsub = FakePubSub::start([Answer::Id("1")]).await;
    let shop = Shop::start(db.store()).await;
    let mut breaks = Vec::new();
    for recorded in read_lines::<Invocation>(&folder.join("commands.jsonl")) {
        let current = invoke(&recorded.arguments, &db.url, &pubsub, &shop).await;
        assert_eq!(current.effects, recorded.effects, "{}", recorded.arguments);
        breaks.extend(find_breaks(&recorded.arguments, &json!(recorded), &json!(current), VOLATILE));
    }
    breaks.retain(|difference| !comes_from_the_clock(difference));
    assert!(breaks.is_empty(), "{}", breaks.join("\n"));
    let [redriven] = &pubsub.asked()[..] else { panic!("expected one redriven message") };
    assert!(String::from_utf8_lossy(&redriven.message).contains(r#"{"b":[1.50,"é"],"a":1}"#));
}

/// The parser reports a wrong flag or value before it reaches `-h`.
#[tokio::test]
async fn each_recorded_flag_value_and_variable_is_known() {
    for flag in read_lines::<Flag>(&recordings(LAST).join("flags.jsonl")) {
        let Flag { command, name, takes_value, values, variable } = flag;
        let help = async |flag: &str| run("pushonce", &split(&format!("{command} {flag} -h")), &[]).await;
        let output = help(&name).await;
        let lacks_value = output.stderr.contains("a value is required");
        assert!(
            if takes_value { lacks_value } else { output.code == 0 },
            "{command} {name}: {}",
            output.stderr
        );
        for value in values {
            assert_eq!(help(&format!("{name}={value}")).await.code, 0, "{command} {name} {value}");
        }
        if let Some(variable) = variable {
            assert!(help("").await.stdout.contains(&format!("[env: {variable}")), "{command} {variable}");
        }
    }
}

#[tokio::test]
async fn help_and_version_succeed_and_an_error_exits_with_2() {
    for (arguments, code) in [("--version", 0), ("-V", 0), ("-h", 0), ("help list", 0), ("list", 2)] {
        assert_eq!(run("pushonce", &split(arguments), &[]).await.code, code, "{arguments}");
    }
}

#[tokio::test]
async fn schema_takes_a_database_or_a_url() {
    for database in ["postgres", "mysql", "sqlite", "sqlite://keys.db"] {
        assert!(
            run("pushonce", &["schema", database], &[]).await.stdout.contains("CREATE TABLE"),
            "{database}"
        );
    }
}

#[tokio::test]
async fn push_sends_what_its_flags_say() {
    let service = Supplier::start().await;
    let flags = "--times 2 --id m-1 --attribute a=1 --attribute b=2 --ordering-key k";
    let arguments = format!("push {} hello {flags}", service.url("/orders"));
    assert_eq!(run("pushonce", &split(&arguments), &[]).await.code, 0);
    let sent: Value =
        service.effects().iter().map(|push| serde_json::from_slice::<Value>(&push.body).unwrap()).collect();
    let expected = json!({ "message": {
        "messageId": "m-1", "data": "aGVsbG8=", "attributes": { "a": "1", "b": "2" }, "orderingKey": "k",
    }});
    assert_eq!(find_breaks("push", &json!([expected, expected]), &sent, &[]), [""; 0]);
    service.answer(500, 1);
    assert_eq!(run("pushonce", &["push", &service.url("/")], &[]).await.code, 1);
}

#[tokio::test]
async fn new_takes_a_folder_and_a_clone() {
    let (folder, root) = (TempDir::new(), functional::root());
    for (clone, code) in [(&*folder.path("missing"), 2), (root.to_str().unwrap(), 0)] {
        let output = run("pushonce", &["new", &folder.path("shop"), "--clone", clone], &[]).await;
        assert_eq!(output.code, code, "{}", output.stderr);
    }
    assert!(Path::new(&folder.path("shop/Cargo.toml")).is_file());
}

#[tokio::test]
async fn console_takes_a_port_and_write_access() {
    let (db, port) = (TestDb::<Sqlite>::ready().await, free_port());
    let mut command = plain(&program("pushonce"));
    command.args(split(&format!("console --port {port} --write --emulator --json --store"))).arg(&db.url);
    let (console, origin) = (Process::start("the console", command), format!("http://127.0.0.1:{port}"));
    console.await_log(TIMEOUT, &origin).await;
    let log = console.log();
    let headers = [("origin", &*origin), ("pushonce-token", log.rsplit('#').next().unwrap().trim())];
    let reset = post("/run", &headers, r#"["reset", "orders:po-1"]"#);
    assert_eq!(client::send(client::local(port), reset).await.unwrap().status(), 200);
}

#[tokio::test]
async fn proxy_takes_its_settings_from_flags_or_variables() {
    const TOPIC: &str = "projects/p/topics/tasks";
    for uses_flags in [true, false] {
        let (db, local) = (TestDb::<Sqlite>::ready().await, client::local(free_port()));
        let proxy = if uses_flags {
            let flags = format!("--to {{service}} --consumer orders --local {local} --tasks {TOPIC} --store");
            Proxy::start(&program("pushonce"), &[split(&flags), vec![&db.url]].concat(), &[]).await
        } else {
            let variables = [
                ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'orders'"),
                ("PUSHONCE_LOCAL", &local.to_string()),
                ("PUSHONCE_TASKS", TOPIC),
                ("PUSHONCE_STORE", &db.url),
            ];
            Proxy::start(&program("pushonce"), &[], &variables).await
        };
        assert_eq!(outcome(&proxy.send(push("1", "po-1")).await), (200, "ran"));
        assert_eq!(db.run("DELETE FROM {table} WHERE name LIKE '%orders%'").await, 1);
        let submission = post("/tasks/charge", &[("idempotency-key", "k")], r#"{"input":{}}"#);
        assert_eq!(client::send(local, submission).await.unwrap().status(), 202);
        assert!(String::from_utf8_lossy(&proxy.pubsub.asked()[0].message).contains(TOPIC));
        for path in ["/health", "/healthz", "/livez"] {
            let response = proxy.send(http::Request::get(path).body("".into()).unwrap()).await;
            assert_eq!((response.status().as_u16(), &response.body()[..]), (200, &b"ok"[..]), "{path}");
        }
    }
}

/// The golden ledger entries of 81f5436.
const LEDGER: [&str; 2] = [
    r#"{"consumer":"orders","key":"po-1","why":"unrecorded","at_us":1767484800000000,"fence":7,"message":"m-1","delivery":"projects/p/subscriptions/s","settled":{"how":"recorded","at_us":1767484801000000}}"#,
    r#"{"consumer":"orders","key":"po-1","why":"fenced-out","at_us":1,"fence":7}"#,
];

#[tokio::test]
async fn a_scan_reports_the_ledger_of_uncertain_keys() {
    let db = TestDb::<Sqlite>::ready().await;
    for (name, entry) in ["a", "b"].into_iter().zip(LEDGER) {
        let blank = Record::blank(RunMode::Lock, Duration::ZERO, Duration::from_secs(3600));
        let record = Record { state: State::Done, data: entry.into(), ..blank };
        let key = Space::Uncertain.key(name).unwrap();
        functional::sql::written(db.store().swap(&key, None, &record).await.unwrap());
    }
    let scan = async || run("pushonce", &["list", "--scan"], &[("PUSHONCE_STORE", &db.url)]).await.stderr;
    let listed = scan().await;
    let first = "orders:po-1 was uncertain at 2026-01-04 00:00:00 UTC: recorded later (fence 7, message m-1)";
    assert!(listed.contains(first) && listed.contains("fenced out"), "{listed}");

    db.run(&format!("UPDATE {{table}} SET written_at = {}", Sqlite::from_now(-7200))).await;
    assert_eq!(scan().await, "");
}
