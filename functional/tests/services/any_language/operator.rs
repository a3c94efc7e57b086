//! An operator's commands against a real proxy, and the incident that opens the runbook.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use axum::response::Response;
use bytes::Bytes;
use http::Request;
use serde_json::{Value, json};

use super::{Pair, call, header, outcome, request, status, wait_until};
use crate::command::fixture::{Asked, assert_fields, column};
use crate::leases::expire;

const RUNBOOK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/runbook.md");
const ROUTES: &str = "\
[[route]]\npath = '/payments'\nconsumer = 'payments'\nsender = 'header:x-id'\nkeep-requests = true\nlease = 600\n\
[[route]]\npath = '/orders'\nconsumer = 'orders'\nsender = 'header:x-id'\nkey = '/id'\nmax-failures = 1\n\
[[route]]\npath = '/plain'\nconsumer = 'plain'\nkey = '/id'\n\
[[route]]\npath = '/trials'\nconsumer = 'trials'\nkey = '/id'\ntimers = true\n\
[[route]]\npath = '/reused'\nconsumer = 'reused'\nsender = 'header:x-id'\nkey = '/id'\nmax-failures = 1\ntimers = true\nttl = 2\n\
[[route]]\npath = '/sync'\nconsumer = 'sync'\nkey = '/id'\nkeep-requests = true\nserialize = '/sub'\nnewest = '/created'";

/// A service that charges, may sleep, and sends a receipt. Until it is fixed, that fails.
#[derive(Clone, Default)]
struct Shop {
    is_fixed: Arc<AtomicBool>,
    charges: Arc<Mutex<Vec<String>>>,
}

impl Shop {
    async fn handle(self, run: Request<Bytes>) -> Response {
        let (event, is_fixed): (Value, _) =
            (serde_json::from_slice(run.body()).unwrap(), self.is_fixed.load(SeqCst));
        if event["sub"].is_null() && call(&run, "POST", "charge", "").await == Some(201) {
            call(&run, "PUT", "charge", "null").await;
            let id = event["id"].as_str().unwrap_or_else(|| header(&run, "x-id"));
            self.charges.lock().unwrap().push(id.to_owned());
        }
        if event["sleeps"] == true
            && call(&run, "POST", "trial?sleep", r#"{"seconds":86400}"#).await != Some(204)
        {
            return status(200);
        }
        if event["hangs"] == true && !is_fixed {
            std::future::pending::<()>().await;
        }
        call(&run, "POST", "send-receipt", "").await;
        let error = match event["error"].as_str() {
            _ if !is_fixed => "template receipt_v2 is missing",
            Some(error) => error,
            None => {
                call(&run, "PUT", "send-receipt", "null").await;
                return status(200);
            }
        };
        call(&run, "DELETE", "send-receipt", error).await;
        status(500)
    }

    async fn deploy(&self, asked: &mut Asked) -> Pair {
        let (shop, store) = (self.clone(), asked.variables[0].1.clone());
        let variables = [("PUSHONCE_STORE", &*store), ("PUSHONCE_ROUTES", ROUTES)];
        let pair = Pair::start(&variables, move |run| shop.clone().handle(run)).await;
        asked.variables.push(("PUSHONCE_SERVICE_URL", pair.url()));
        pair
    }

    fn charges(&self) -> Vec<String> {
        let mut charges = self.charges.lock().unwrap().clone();
        charges.sort();
        charges
    }
}

fn event(path: &str, id: &str, body: &Value) -> Request<Bytes> {
    request("POST", path, &[("x-id", id), ("content-type", "application/json")], &body.to_string())
}

async fn start() -> (Asked, Shop, Pair) {
    let (mut asked, shop) = (Asked::sqlite().await, Shop::default());
    let pair = shop.deploy(&mut asked).await;
    (asked, shop, pair)
}

/// The exit code, and each line of JSON.
async fn run(asked: &Asked, line: &str) -> (i32, Vec<Value>) {
    let ran = asked.run(&line.split(' ').chain(["--json"]).collect::<Vec<_>>()).await;
    (ran.code, ran.json_lines())
}

async fn status_of(asked: &Asked, target: &str) -> Value {
    let (_, pages) = run(asked, &format!("show {target}")).await;
    pages.first().map_or(Value::Null, |page| page["event_status"].clone())
}

/// Runs the command after its dry run, which must change nothing and predict it. Returns its one report.
async fn change(asked: &Asked, line: &str) -> (i32, Value) {
    let before = run(asked, "list").await;
    let (predicted_code, predicted) = run(asked, &format!("{line} --dry-run")).await;
    assert_eq!(run(asked, "list").await, before, "{line}");
    let (code, done) = run(asked, line).await;
    let ([predicted], [done]) = (&predicted[..], &done[..]) else { panic!("{line}: {predicted:?} {done:?}") };
    assert_eq!(
        (predicted_code, predicted["outcome"].as_str().unwrap().replace("would-change", "changed")),
        (code, done["outcome"].as_str().unwrap().to_owned()),
        "{line}"
    );
    for field in ["display", "previous_status", "deleted_steps", "deleted_requests"] {
        assert_eq!(predicted[field], done[field], "{line}: {field}");
    }
    (code, done.clone())
}

/// Without times, durations and the order of concurrent replays.
fn normalize(output: &str) -> Vec<String> {
    let is_stable = |word: &&str| !word.starts_with(|c: char| c.is_ascii_digit()) || word.len() == 1;
    let line =
        |line: &str| line.split_whitespace().filter(is_stable).collect::<Vec<_>>().join(" ").replace('─', "");
    let mut lines: Vec<_> = output.lines().map(line).collect();
    lines.sort();
    lines
}

/// `PUSHONCE_WRITE_DOCS=1` puts the real output into the page.
#[tokio::test]
async fn the_runbook_shows_a_real_incident() {
    let (mut asked, shop, mut pair) = start().await;
    for (id, body) in
        [("evt_1", json!({})), ("evt_2", json!({})), ("evt_3", json!({ "error": "the customer is deleted" }))]
    {
        assert_eq!(outcome(&pair.send(event("/payments", id, &body)).await), (500, "failed"));
    }
    let hung = pair.send_in_background(event("/payments", "evt_4", &json!({ "hangs": true })));
    wait_until("the last charge", async || shop.charges().len() == 4).await;
    pair.proxy.process.kill_9().await;
    hung.answer().await.unwrap_err();
    expire(&asked.store, "payments:evt_4").await;
    assert_eq!(status_of(&asked, "evt_4").await, "stuck");
    shop.is_fixed.store(true, SeqCst);
    let _pair = shop.deploy(&mut asked).await;

    let page = std::fs::read_to_string(RUNBOOK).unwrap();
    let mut real = page.clone();
    let blocks: Vec<_> =
        page.split("```text\n$ pushonce ").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect();
    assert!((5..=10).contains(&blocks.len()));
    for block in blocks {
        let (command, shown) = block.split_once('\n').unwrap();
        let output = asked.run(&command.split(' ').collect::<Vec<_>>()).await.out;
        if std::env::var_os("PUSHONCE_WRITE_DOCS").is_some() {
            real = real.replacen(
                &format!("$ pushonce {block}```"),
                &format!("$ pushonce {command}\n{output}```"),
                1,
            );
            std::fs::write(RUNBOOK, &real).unwrap();
        } else {
            assert_eq!(normalize(&output), normalize(shown), "pushonce {command}");
        }
    }
    assert_eq!(run(&asked, "list --scan").await, (0, Vec::new()));
    assert_eq!(shop.charges(), ["evt_1", "evt_2", "evt_3", "evt_4"]);
}

#[tokio::test]
async fn each_command_calls_an_event_the_same_and_each_status_is_a_filter() {
    let (asked, shop, pair) = start().await;
    for (path, id) in [
        ("/payments", "failing"),
        ("/orders", "dead-lettered"),
        ("/orders", "discarded"),
        ("/plain", "cancelled"),
    ] {
        pair.send(event(path, id, &json!({ "id": id }))).await;
    }
    pair.send(event("/trials", "-", &json!({ "id": "waiting", "sleeps": true }))).await;
    shop.is_fixed.store(true, SeqCst);
    for (id, created) in [("done", 2), ("stale", 1)] {
        pair.send(event("/sync", "-", &json!({ "id": id, "sub": "s", "created": created }))).await;
    }
    assert_eq!((run(&asked, "discard discarded").await.0, run(&asked, "cancel cancelled").await.0), (0, 0));
    for name in ["failing", "dead-lettered", "discarded", "cancelled", "waiting", "done", "stale"] {
        assert_eq!(status_of(&asked, name).await, name);
        let (_, listed) = run(&asked, &format!("list --status {name}")).await;
        assert_eq!(column(&listed, "key"), [name]);
    }
    let (_, open) = run(&asked, "list").await;
    assert_eq!(column(&open, "key"), ["dead-lettered", "failing", "waiting"]);
}

#[tokio::test]
async fn a_sleeper_is_neither_finished_nor_replayed_nor_reset() {
    let (asked, _shop, pair) = start().await;
    pair.send(event("/trials", "-", &json!({ "id": "ada", "sleeps": true }))).await;
    let shown = asked.run(&["show", "ada"]).await.out;
    assert!(shown.contains("trial, sleeps until") && !shown.contains("fence"), "{shown}");
    for line in ["replay trials:ada --dry-run", "replay trials:ada"] {
        assert_eq!(run(&asked, line).await.1[0]["outcome"], "waiting", "{line}");
    }
    assert_eq!(change(&asked, "reset trials:ada").await.0, 1);
    assert!(run(&asked, "cancel --all --consumer trials").await.1.is_empty(), "only failures by default");
    let (code, cancelled) = change(&asked, "cancel --all --status waiting").await;
    assert_eq!(code, 0);
    assert_fields(&cancelled, &json!({ "deleted_steps": ["charge", "trial"], "deleted_requests": 1 }));
    assert_eq!(change(&asked, "cancel ada").await.1["outcome"], "unchanged");
}

#[tokio::test]
async fn a_script_can_trust_the_exit_code() {
    let (asked, shop, pair) = start().await;
    shop.is_fixed.store(true, SeqCst);
    for path in ["/orders", "/plain"] {
        pair.send(event(path, "m-1", &json!({ "id": "po-420" }))).await;
    }
    let (code, rows) = run(&asked, "show po-42").await;
    assert_eq!((code, &rows[0]["is_partial"]), (1, &json!(true)));
    for (line, code) in [
        ("show m-1", 0),
        ("failures --consumer orders", 0),
        ("failures --consumer odrers", 1),
        ("list --consumer odrers", 1),
        ("replay --all --consumer odrers", 1),
        ("discard --all --consumer odrers", 1),
        ("discard --all", 2),
        ("cancel odrers:po-1", 1),
        ("show odrers:po-1", 1),
        ("cancel orders:po-420", 1),
        ("reset po-420", 2),
        ("cancel orders po-1", 2),
        ("erase po-42", 1),
        ("cancel orders:po-1", 1),
        ("cancel orders:po-1 --force", 0),
        ("cancel --force later:po-1", 0),
    ] {
        assert_eq!(run(&asked, line).await.0, code, "{line}");
    }
    assert_eq!(run(&asked, "cancel other:po-1 --force").await.0, 0);
    assert_eq!(status_of(&asked, "other:po-1").await, "cancelled");
}

#[tokio::test]
async fn each_change_says_what_it_deletes_and_what_can_still_run() {
    let (asked, shop, pair) = start().await;
    let events = [("/orders", "a"), ("/orders", "b"), ("/payments", "c"), ("/plain", "d")]
        .map(|(path, id)| event(path, &format!("evt-{id}"), &json!({ "id": id })));
    for event in &events {
        pair.send(event.clone()).await;
    }
    let says = async |line: &str, code: i32, words: &str| {
        let (found, report) = change(&asked, line).await;
        assert!(found == code && report["detail"].as_str().unwrap().contains(words), "{line}: {report}");
    };
    assert_eq!(run(&asked, "show orders:evt-a").await.1[0]["display"], "orders:a");
    says("cancel orders:evt-a", 0, "Deleted the step `charge` and 1 stored request").await;
    assert_eq!(run(&asked, "show orders:a").await.1[0]["other_events"], json!([]));
    says("reset orders:a", 0, "repeats every step").await;
    says("discard orders:b", 0, "until `pushonce reset`").await;
    says("reset b", 0, "skips the step `charge`").await;
    says("discard --all --consumer payments", 0, "retry still runs").await;
    says("discard plain:d", 0, "retry still runs").await;
    says("reset plain:d --step charge", 0, "Deleted the step `charge`").await;
    shop.is_fixed.store(true, SeqCst);
    for event in events {
        assert_eq!(outcome(&pair.send(event).await), (200, "ran"));
    }
    assert_eq!(shop.charges(), ["a", "a", "b", "c", "d", "d"]);
    assert_eq!(status_of(&asked, "evt-b").await, "done", "although it has a tombstone");
    says("erase orders:b", 0, "Late copies are skipped").await;
}

#[tokio::test]
async fn a_dry_run_knows_a_stale_event_and_a_replay_does_not_guess_at_a_correction() {
    let (asked, shop, pair) = start().await;
    for (id, created) in [("old", 1), ("new", 2)] {
        pair.send(event("/sync", "-", &json!({ "id": id, "sub": "s", "created": created }))).await;
    }
    for cents in [-1, 1] {
        pair.send(event("/orders", &format!("evt{cents}"), &json!({ "id": "po-1", "cents": cents }))).await;
    }
    shop.is_fixed.store(true, SeqCst);
    for (line, replayed) in [("replay --all --dry-run", "would-replay"), ("replay --all", "succeeded")] {
        let (code, reports) = run(&asked, line).await;
        assert_eq!((code, reports.len()), (1, 3));
        for report in reports {
            let expected = if report["key"] == "new" { replayed } else { "refused" };
            assert_eq!(report["outcome"], expected, "{report}");
        }
    }
    for line in
        ["replay --all --consumer orders --error template", "replay --bulk evt-1", "replay orders:po-1"]
    {
        let (_, reports) = run(&asked, line).await;
        assert!(!reports.is_empty() && reports.iter().all(|report| report["outcome"] == "refused"), "{line}");
    }
    assert_eq!(run(&asked, "replay evt1").await.1[0]["outcome"], "succeeded");
    assert_eq!(run(&asked, "failures --error receipt_v2").await.1[0]["event_status"], "stale");
    assert_eq!(change(&asked, "discard --all --status stale").await.0, 0);
    assert_eq!(run(&asked, "failures").await, (0, Vec::new()));
}

#[tokio::test]
async fn a_scan_lists_each_running_event_once() {
    let (asked, shop, pair) = start().await;
    for (path, id) in [("/payments", "kept"), ("/plain", "plain")] {
        let hung = event(path, id, &json!({ "id": id, "hangs": true }));
        drop(pair.send_in_background(hung));
    }
    wait_until("both run", async || shop.charges().len() == 2).await;
    for (line, count) in [("list", 1), ("list --scan", 2), ("list --scan --status running,stuck", 2)] {
        assert_eq!(column(&run(&asked, line).await.1, "event_status"), vec!["running"; count], "{line}");
    }
    assert_eq!(run(&asked, "cancel --all --status running").await.1.len(), 2);
}

#[tokio::test]
async fn the_id_of_an_earlier_event_does_not_stand_for_the_later_work_of_its_key() {
    let (asked, shop, pair) = start().await;
    pair.send(event("/reused", "rejected", &json!({ "id": "k" }))).await;
    shop.is_fixed.store(true, SeqCst);
    for (id, sleeps, expected) in [("succeeded", false, "ran"), ("sleeping", true, "waiting")] {
        let is_over = async || asked.key("reused:k").await["status"] == "expired";
        wait_until("the end of the TTL", is_over).await;
        let later = event("/reused", id, &json!({ "id": "k", "sleeps": sleeps }));
        assert_eq!(outcome(&pair.send(later).await).1, expected);
    }
    for line in
        ["cancel rejected", "cancel --all --status dead-lettered", "cancel succeeded", "discard succeeded"]
    {
        assert_eq!(change(&asked, line).await.0, 1, "{line}");
    }
    assert_eq!(run(&asked, "replay --now succeeded").await.1[0]["outcome"], "already-done");
    for (id, status) in [("rejected", "dead-lettered"), ("succeeded", "done"), ("sleeping", "waiting")] {
        assert_eq!(status_of(&asked, id).await, status);
    }
}
