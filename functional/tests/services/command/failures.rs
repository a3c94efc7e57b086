//! `pushonce failures`, `list`, and the search of `show`.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::key::{IntoKey as _, KeyInLogs, json_pointer};
use pushonce::{DeadLetter, Failure, IdempotentLayer, PubSub, lock};
use pushonce_testing::Push;
use serde_json::{Value, json};

use crate::command::fixture::{Asked, column};
use crate::command::site::Site;

/// Sends an order whose handler fails, rejects it or succeeds, as `end` says.
async fn order(asked: &Asked, layer: impl Fn(IdempotentLayer) -> IdempotentLayer, id: &str, end: &str) {
    let handler = async |PubSub(order): PubSub<Value>| match order["end"].as_str().unwrap() {
        "success" => Ok(()),
        "rejection" => Err(DeadLetter::new("no such article").into()),
        error => Err(Failure::new(error)),
    };
    let once =
        IdempotentLayer::new("orders", &asked.store).key(json_pointer("/shop").and(json_pointer("/id")));
    let app: Router = Router::new().route("/", post(handler).layer(layer(once.compare(["/id"]))));
    Push::json(&json!({ "shop": "acme", "id": id, "end": end })).send(&app).await;
}

#[tokio::test]
async fn open_failures_are_listed_by_kind_newest_first() {
    let asked = Asked::sqlite().await;
    order(&asked, |layer| layer, "po-1", "the warehouse is down").await;
    order(&asked, |layer| layer, "po-2", "rejection").await;
    order(&asked, IdempotentLayer::at_most_once, "po-3", "SMTP 535").await;
    order(&asked, |layer| layer, "po-4", "a passing error").await;
    order(&asked, |layer| layer, "po-4", "success").await;
    asked.await_failures(3).await;
    let failed = asked.failed().await;
    assert_eq!(column(&failed, "event_status"), ["lost", "dead-lettered", "failing"]);
    assert_eq!(
        column(&failed, "display"),
        ["orders:acme | po-3", "orders:acme | po-2", "orders:acme | po-1"]
    );
    assert_eq!(column(&failed, "detail"), ["SMTP 535", "no such article", "the warehouse is down"]);
    for (filter, count) in [
        (&["--status", "dead-lettered"][..], 1),
        (&["--since", "1h"], 3),
        (&["--until", "1h"], 0),
        (&["--since", "2999-01-31 12:00:00 UTC"], 0),
        (&["--error", "warehouse"], 1),
    ] {
        assert_eq!(asked.lines(&[&["list"], filter].concat()).await.len(), count, "{filter:?}");
    }
    let letter = failed[1]["id"].as_str().unwrap();
    assert_eq!(asked.json(&["discard", letter]).await.0, 0);
    assert_eq!(asked.json(&["reset", "orders:acme | po-3"]).await.1["outcome"], "changed");
    for scan in [&[][..], &["--scan"]] {
        let open = asked.lines(&[&["list"], scan].concat()).await;
        // The reset has made the lost event's request replayable.
        assert_eq!(column(&open, "event_status"), ["failing"; 2]);
    }
}

#[tokio::test]
async fn a_scan_finds_crashes_and_records_without_a_marker() {
    let asked = Asked::sqlite().await;
    asked.many(2500).await;
    asked.held("orders", "crashed", Duration::from_secs(900)).await;
    let age = "UPDATE pushonce SET written_at = datetime('now', '-1 hour') WHERE name LIKE '%crashed'";
    asked.execute(age).await;
    lock(("orders", "older"), &asked.store).run(async { Err::<(), _>("no".into()) }).await.unwrap_err();
    assert!(asked.run(&["failures"]).await.out.contains("--scan also finds"));
    let lines = asked.lines(&["list", "--scan", "--progress"]).await;
    assert_eq!(lines[..6], [500, 1000, 1500, 2000, 2500, 2502].map(|count| json!({ "scanned": count })));
    assert_eq!(column(&lines[6..], "event_status"), ["failing", "stuck"]);
    assert_eq!(asked.key("orders:crashed").await["attempts"][0]["outcome"], "crashed");
}

#[tokio::test]
async fn a_key_is_found_as_it_is_displayed_logged_or_known() {
    let asked = Asked::sqlite().await;
    asked.many(2500).await;
    order(&asked, |layer| layer, "PO-77\u{202e}", "\u{1b}[2Jan error").await;
    order(&asked, |layer| layer, "done-1", "success").await;
    asked.done("mail", "ada@example.com").await;
    asked.await_failures(1).await;
    let failed = "orders:acme | PO-77\\u{202e}";
    let hashed = ("mail", "ada@example.com").into_key().unwrap().in_logs(KeyInLogs::Hashed).to_string();
    for (text, scan, expected) in [
        (failed, false, failed),
        ("acme po-77", false, failed),
        (" orders:acme | done-1\n", false, "orders:acme | done-1"),
        ("orders:4.acme|6.done-1", false, "orders:acme | done-1"),
        ("acme | done-1", false, "orders:acme | done-1"),
        ("done-1", true, "orders:acme | done-1"),
        (&hashed, true, "mail:ada@example.com"),
    ] {
        let ran = asked.run(&[&["show", text, "--json"], &["--scan"][..usize::from(scan)]].concat()).await;
        let found: Value = serde_json::from_str(&ran.out).expect(text);
        let is_partial = ["acme po-77", "done-1"].contains(&text);
        assert_eq!((&found["display"], ran.code), (&json!(expected), is_partial.into()), "{text}");
    }
    assert_eq!(asked.run(&["show", "nothing"]).await.code, 1);
    for arguments in [&["failures"][..], &["list"], &["show", failed]] {
        let printed = asked.run(arguments).await.out;
        assert!(printed.contains("\\u{1b}[") && !printed.contains(['\u{1b}', '\u{202e}']), "{printed}");
    }
}

async fn the_first_screen_reads_only_the_failures(site: &Site) {
    let mut asked = Asked::of(site);
    for index in 0..200 {
        let end = if index < 5 { "rejection" } else { "success" };
        order(&asked, |layer| layer, &format!("po-{index}"), end).await;
    }
    asked.await_failures(5).await;
    let (_, host) = asked.variables.iter_mut().find(|(name, _)| name.ends_with("_EMULATOR_HOST")).unwrap();
    let relay = site.proxy().await;
    // Each entity has one record, with this field.
    relay.count_in_answers("\"written_us\"");
    *host = relay.address();
    assert_eq!(asked.failed().await.len(), 5);
    // A stored request and a key for each.
    assert_eq!(relay.take_counted(), 10);
    assert_eq!(asked.lines(&["list", "--scan"]).await.len(), 5);
    assert!(relay.take_counted() > 200);
}

functional::on_servers! { [datastore_emulator firestore_emulator firestore_native] { the_first_screen_reads_only_the_failures } }
