//! What a release has held stays held for the same reason, until an operator decides.

use functional::programs::program;
use functional::sql::TestDb;
use pushonce::inbox::{EventRow, Inbox, ReplayOutcome};
use serde_json::Value;
use sqlx::Sqlite;

use super::proxy::Proxy;
use super::recording::{Exchange, Handler, read_lines, restore};
use super::shop::Shop;
use super::{recordings, run, split};

/// The first release with holds.
const RELEASE: &str = "f92d44f";

/// The id of each message, the path of its route, and a part of its reason.
const HELD_LETTERS: [(&str, &str, &str); 7] = [
    ("letter-done", "/forwarded", "an equal message is done"),
    ("letter-retried", "/forwarded", "an equal message is done"),
    ("letter-twice-1", "/forwarded", "forwarded it twice"),
    ("letter-taken-2", "/forwarded", "forwarded it twice"),
    ("letter-old", "/forwarded", "older than the TTL"),
    ("letter-unmarked", "/forwarded", "before the upgrade"),
    ("letter-of-sibling", "/pubsub", "another subscription's dead letter"),
];
const HELD_EVENTS: [(&str, &str, &str); 5] = [
    ("distinct:done:2", "/distinct", "another event has used its key"),
    ("distinct:failing:2", "/distinct", "another event has used its key"),
    ("distinct:rejected:2", "/distinct", "another event has used its key"),
    ("inbox:two-paths:2", "/v1/inbox", "another path has used its key"),
    ("two-routes", "/v1/distinct", "another path has used its key"),
];

fn find_row<'a>(rows: &'a [EventRow], message_id: &str) -> &'a EventRow {
    let id = Some(message_id.to_owned());
    let is_wanted = |row: &&EventRow| {
        row.request
            .as_ref()
            .is_some_and(|request| request.message_id == id || request.source_message_id == id)
    };
    rows.iter().find(is_wanted).expect(message_id)
}

/// The recorded commands don't prove the reasons, because a command's prose may change.
#[tokio::test]
async fn a_held_event_keeps_its_reason_and_runs_only_from_the_start() {
    let db = restore::<Sqlite>(&recordings(RELEASE)).await;
    let shop = Shop::start(db.store()).await;
    shop.set_handler(Handler::RunSteps);
    let inbox = Inbox::new(&shop.store);
    let rows = inbox.failures().await.unwrap().found;
    for (name, path, reason) in HELD_LETTERS.into_iter().chain(HELD_EVENTS) {
        let row = find_row(&rows, name);
        assert!(row.detail.contains(reason), "{name}: {}", row.detail);

        let replay = inbox.replay(row.id.as_ref().unwrap()).path(path.parse().unwrap());
        let in_bulk = replay.clone().in_bulk().send(shop.app.clone()).await.unwrap();
        assert_eq!(in_bulk.outcome, ReplayOutcome::Refused, "{name}");
        assert_eq!(shop.take_effects(), [Value::Null; 0], "{name}");

        let from_start = replay.from_start().send(shop.app.clone()).await.unwrap();
        assert_eq!(from_start.outcome, ReplayOutcome::Succeeded, "{name}: {from_start:?}");
        assert!(shop.take_effects().iter().any(|effect| effect["step"] == "charge"), "{name}");
    }
    // A replay needs no attributes, so only a redrive holds this one back.
    assert!(find_row(&rows, "letter-crowded").detail.contains("no room for the attributes"));
}

async fn deploy(db: &TestDb<Sqlite>, revision: &str) -> Proxy {
    let flags = split("--path /deployed --consumer deployed --key /id");
    Proxy::start(&program("pushonce"), &flags, &[("PUSHONCE_STORE", &db.url), ("K_REVISION", revision)]).await
}

#[tokio::test]
async fn a_step_that_a_deploy_has_held_runs_only_by_its_key() {
    let db = restore::<Sqlite>(&recordings(RELEASE)).await;
    let proxy = deploy(&db, "shop-2").await;
    let url = format!("http://127.0.0.1:{}", proxy.port);
    let variables = [("PUSHONCE_STORE", &*db.url)];
    let all = "--all --consumer deployed --status dead-lettered";
    for (target, is_released) in [(all, false), ("deployed:held", true)] {
        let arguments = format!("replay --url {url} --set-header x-hold:1 {target}");
        let arguments = split(&arguments);
        let (replayed, begun) =
            tokio::join!(run("pushonce", &arguments, &variables), proxy.begin_step_of_next_run("pay"));
        assert_eq!(begun == 201, is_released, "{target}");
        assert_eq!(replayed.code == 0, is_released, "{target}: {}", replayed.stdout);
    }
}

#[tokio::test]
async fn only_another_revision_holds_a_new_step() {
    let retries = read_lines::<Exchange>(&recordings(RELEASE).join("retries.jsonl"));
    let retry = retries.iter().find(|exchange| exchange.name == "deployed:failing:1").unwrap();
    for (revision, begins) in [("shop-1", true), ("shop-2", false)] {
        let db = restore::<Sqlite>(&recordings(RELEASE)).await;
        let proxy = deploy(&db, revision).await;
        let resumed = proxy.hold(retry.request.to_http()).await;
        assert_eq!(resumed.step("POST", "pay", "").await.0 == 201, begins, "{revision}");
    }
}
