//! Tests `pushonce keys`: the output for a key, a reset and a purge.

use std::time::Duration;

use pushonce::{History, lock};
use serde_json::json;

use crate::command::fixture::{Asked, assert_fields};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_key_is_shown_with_its_record() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;

    let (code, shown) = asked.json(&["keys", "get", "orders", "po-1"]).await;
    assert_eq!(code, 0);
    let fields: Vec<_> = shown.as_object().unwrap().keys().map(String::as_str).collect();
    let promised = [
        "age_seconds",
        "attempts",
        "consumer",
        "data_bytes",
        "display",
        "ended",
        "event_status",
        "expires_at",
        "failure",
        "fence",
        "key",
        "lease_seconds",
        "left_seconds",
        "receipt",
        "runs",
        "state",
        "status",
        "steps",
        "ttl_seconds",
        "verb",
        "written_at",
    ];
    assert_eq!(fields, promised);
    let expected = json!({
        "consumer": "orders", "key": "po-1", "status": "done", "state": "done", "verb": "lock",
        "runs": 0, "ended": "fresh", "lease_seconds": 30.0, "ttl_seconds": 604_800.0,
    });
    assert_fields(&shown, &expected);
    assert!(shown["left_seconds"].as_f64().unwrap() <= 604_800.0);
    assert!(shown["fence"].as_u64().unwrap() > 0);
    assert_eq!(shown["receipt"]["progress"], "finished");
    assert!(shown["receipt"]["at"].as_str().unwrap().ends_with('Z'), "{shown}");

    let out = asked.stdout(&["keys", "get", "orders", "po-1"]).await;
    let start = "key      orders:po-1\nstatus   done: it has succeeded; duplicates are skipped until ";
    assert!(out.starts_with(start), "{out}");
}

#[tokio::test]
async fn an_unknown_key_is_code_1_and_null() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    assert_eq!(asked.json(&["keys", "get", "orders", "po-2"]).await, (1, json!(null)));
    let printed = asked.run(&["keys", "get", "orders", "po-2"]).await;
    printed.assert_prints(1, "There is no record of orders:po-2.\n");
}

#[tokio::test]
async fn after_a_reset_the_work_runs_again() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;

    let out = asked.stdout(&["keys", "reset", "orders", "po-1"]).await;
    assert!(out.starts_with("orders:po-1: reset (it was done). It runs with its next delivery"), "{out}");
    let again = asked.json(&["keys", "reset", "orders", "po-1"]).await;
    let free =
        json!({"reset": "free", "consumer": "orders", "key": "po-1", "left_seconds": null, "steps": []});
    assert_eq!(again, (0, free));
    let ran = lock(("orders", "po-1"), &asked.store).run_with(|lease| async move { Ok(lease.history()) });
    assert_eq!(ran.await.unwrap(), History::Unknown { runs: 1 });
}

#[tokio::test]
async fn a_reset_names_the_steps_that_it_keeps() {
    let asked = Asked::sqlite().await;
    let charges = lock(("orders", "po-1"), &asked.store).run_with(|lease| async move {
        lease.run_step("charge", async |_| Ok::<_, std::io::Error>("receipt 7".to_owned())).await?;
        Err::<(), _>("the mail server is down".into())
    });
    charges.await.unwrap_err();

    let (_, shown) = asked.json(&["keys", "get", "orders", "po-1"]).await;
    assert_fields(&shown["steps"][0], &json!({ "name": "charge", "finished": true, "value": null }));
    let printed = asked.run(&["keys", "get", "orders", "po-1"]).await;
    assert!(printed.out.contains("charge, ") && !printed.out.contains("receipt 7"), "{}", printed.out);
    let printed = asked.run(&["keys", "get", "orders", "po-1", "--values"]).await;
    assert!(printed.out.contains(": \"receipt 7\""), "{}", printed.out);

    let printed = asked.run(&["keys", "reset", "orders", "po-1"]).await;
    assert!(printed.out.contains("skips the step `charge`"), "{}", printed.out);
    let (code, printed) = asked.json(&["keys", "reset", "orders", "po-1", "--from-start"]).await;
    assert_eq!((code, &printed["reset"], &printed["steps"]), (0, &json!("freed"), &json!([])));
}

#[tokio::test]
async fn a_held_key_is_reset_only_by_force() {
    let asked = Asked::sqlite().await;
    asked.held("orders", "po-1", HOUR).await;

    let (code, printed) = asked.json(&["keys", "reset", "orders", "po-1"]).await;
    assert_eq!((code, &printed["reset"]), (1, &json!("held")));
    let left = printed["left_seconds"].as_f64().unwrap();
    assert!(left > 0.0 && left <= 3600.0, "{left}");
    let printed = asked.run(&["keys", "reset", "orders", "po-1"]).await;
    assert_eq!((printed.code, &*printed.err), (1, ""));
    printed.assert_out(1, "--force");
    assert!(printed.out.starts_with("orders:po-1: it is running"), "{printed:?}");
    assert_eq!(asked.json(&["keys", "get", "orders", "po-1"]).await.1["status"], "held");

    let (code, printed) = asked.json(&["keys", "reset", "orders", "po-1", "--force"]).await;
    assert_eq!((code, &printed["reset"]), (0, &json!("freed")));
    assert_eq!(asked.json(&["keys", "get", "orders", "po-1"]).await.1["status"], "released");
}

#[tokio::test]
async fn a_purge_deletes_expired_records_up_to_its_limit() {
    let asked = Asked::sqlite().await;
    for at in 0..5 {
        asked.done("orders", &format!("po-{at}")).await;
    }
    assert_eq!(asked.json(&["keys", "purge"]).await, (0, json!({"purged": 0})));
    // The server now sees these records as expired.
    let past = "UPDATE pushonce SET expires_at = '2001-01-01 00:00:00.000' WHERE name NOT LIKE '%po-4'";
    assert_eq!(asked.execute(past).await, 4);
    assert_eq!(asked.json(&["keys", "purge", "--limit", "1"]).await, (0, json!({"purged": 1})));
    asked.run(&["keys", "purge"]).await.assert_prints(0, "Deleted: 3.\n");
    assert_eq!(asked.lines(&["keys", "list"]).await.len(), 1);
}
