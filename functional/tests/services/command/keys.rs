//! Tests `show`, `reset` and `purge` on a key.

use std::time::Duration;

use pushonce::{History, lock};
use serde_json::json;

use crate::command::fixture::{Asked, assert_fields};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_key_is_shown_with_its_record() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;

    let shown = asked.key("orders:po-1").await;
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

    let out = asked.stdout(&["show", "orders:po-1"]).await;
    let start = "key      orders:po-1\nstatus   done: it has succeeded; duplicates are skipped until ";
    assert!(out.starts_with(start), "{out}");
}

#[tokio::test]
async fn an_unknown_key_is_code_1() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    asked.run(&["show", "orders:po-9"]).await.assert_out(1, "No record has this key");
}

#[tokio::test]
async fn after_a_reset_the_work_runs_again() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;

    let out = asked.stdout(&["reset", "orders:po-1"]).await;
    assert!(out.starts_with("orders:po-1: reset (it was done). It runs with its next delivery"), "{out}");
    assert_eq!(asked.run(&["reset", "orders:po-1"]).await.code, 0);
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

    let shown = asked.key("orders:po-1").await;
    assert_fields(&shown["steps"][0], &json!({ "name": "charge", "finished": true, "value": null }));
    let printed = asked.run(&["show", "orders:po-1"]).await;
    assert!(printed.out.contains("charge, ") && !printed.out.contains("receipt 7"), "{}", printed.out);
    let printed = asked.run(&["show", "orders:po-1", "--values"]).await;
    assert!(printed.out.contains(": \"receipt 7\""), "{}", printed.out);

    let printed = asked.run(&["reset", "orders:po-1"]).await;
    assert!(printed.out.contains("skips the step `charge`"), "{}", printed.out);
    let (code, printed) = asked.json(&["reset", "orders:po-1", "--drop-steps"]).await;
    assert_eq!((code, &printed["deleted_steps"]), (0, &json!(["charge"])));
}

#[tokio::test]
async fn an_error_hides_no_change_of_another_key() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-0").await;
    let keys: Vec<_> = (0..200).map(|number| format!("po-{number}")).collect();
    for key in &keys[1..] {
        let charges = lock(("orders", key), &asked.store).run_with(|lease| async move {
            lease.run_step("charge", async |_| Ok::<_, std::io::Error>(7)).await?;
            Err::<(), _>("the mail server is down".into())
        });
        charges.await.unwrap_err();
    }
    let options = ["reset", "--json", "--step", "charge"];
    let arguments: Vec<_> = options.into_iter().chain(keys.iter().map(String::as_str)).collect();
    let printed = asked.run(&arguments).await;
    printed.assert_err(2, "no recorded step `charge`");
    let reported = printed.json_lines().len();
    assert!((1..199).contains(&reported), "{reported}");
    assert_eq!(asked.key(&keys[reported]).await["steps"], json!([]));
    assert_eq!(asked.key(&keys[reported + 1]).await["steps"][0]["name"], "charge");
}

#[tokio::test]
async fn a_held_key_is_reset_only_by_force() {
    let asked = Asked::sqlite().await;
    asked.held("orders", "po-1", HOUR).await;

    let (code, printed) = asked.json(&["reset", "orders:po-1"]).await;
    assert_eq!((code, &printed["outcome"]), (1, &json!("refused")));
    let printed = asked.run(&["reset", "orders:po-1"]).await;
    assert_eq!((printed.code, &*printed.err), (1, ""));
    printed.assert_out(1, "--force");
    assert!(printed.out.starts_with("orders:po-1: it is running"), "{printed:?}");
    assert_eq!(asked.key("orders:po-1").await["status"], "held");

    let (code, printed) = asked.json(&["reset", "orders:po-1", "--force"]).await;
    assert_eq!((code, &printed["outcome"]), (0, &json!("changed")));
    assert_eq!(asked.key("orders:po-1").await["status"], "released");
}

#[tokio::test]
async fn a_refusal_among_many_keys_is_totalled() {
    let asked = Asked::sqlite().await;
    asked.many(11).await;
    asked.held("orders", "po-0", HOUR).await;
    let keys: Vec<_> = (0..12).map(|number| format!("orders:po-{number}")).collect();
    let arguments: Vec<_> = ["reset"].into_iter().chain(keys.iter().map(String::as_str)).collect();
    asked.run(&arguments).await.assert_err(1, "1 of 12 were refused");
}

#[tokio::test]
async fn a_purge_deletes_expired_records_up_to_its_limit() {
    let asked = Asked::sqlite().await;
    for at in 0..5 {
        asked.done("orders", &format!("po-{at}")).await;
    }
    assert_eq!(asked.json(&["purge"]).await, (0, json!({"purged": 0})));
    // The server now sees these records as expired.
    let past = "UPDATE pushonce SET expires_at = '2001-01-01 00:00:00.000' WHERE name NOT LIKE '%po-4'";
    assert_eq!(asked.execute(past).await, 4);
    assert_eq!(asked.json(&["purge", "--limit", "1"]).await, (0, json!({"purged": 1})));
    asked.run(&["purge"]).await.assert_prints(0, "Deleted: 3.\n");
    assert_eq!(asked.listed("done").await.len(), 1);
}
