//! The findings of the audit in `failures`, `list`, `show`, `dismiss` and `erase`.

use functional::programs::program;
use serde_json::{Value, json};

use crate::command::fixture::{Asked, assert_fields, column};
use crate::compat::proxy::{Proxy, outcome, push};

const ROUTES: &str = "route = [{ consumer = 'orders', key = '/id', timers = true }]";
const FINDING: &str = "ran `pay`, and never reached the finished `charge`";

#[tokio::test]
async fn findings_are_listed_and_dismissed_without_changing_their_events() {
    let asked = Asked::sqlite().await;
    let proxy = Proxy::start(&program("pushonce"), &[], &asked.env(&[("PUSHONCE_ROUTES", ROUTES)])).await;
    for order in ["done", "erased", "expired"] {
        assert_eq!(outcome(&proxy.rename_step(order).await.finish(200).await), (200, "ran"));
    }
    let run = proxy.rename_step("waiting").await;
    assert_eq!(run.step("POST", "trial?sleep", r#"{"seconds":3600}"#).await.0, 425);
    assert_eq!(outcome(&run.finish(200).await), (202, "waiting"));
    asked.await_failures(0).await;

    let groups = asked.lines(&["failures"]).await;
    assert_eq!(groups.len(), 1, "{groups:?}");
    assert_fields(&groups[0], &json!({ "kind": "finding", "step": "charge", "count": 4, "replayable": 0 }));
    let page = asked.stdout(&["show", "orders:done"]).await;
    for text in [FINDING, "finished; the last run left it out", "pushonce dismiss orders:done"] {
        assert!(page.contains(text), "{page}");
    }
    let url = format!("http://127.0.0.1:{}", proxy.port);
    assert_eq!(asked.replay(&url, &["--all"]).await, [Value::Null; 0]);

    assert_eq!(asked.run(&["list", "--findings", "--consumer", "odrers"]).await.code, 1);
    assert_eq!(asked.execute("DELETE FROM pushonce WHERE name LIKE '%expired'").await, 1);
    asked.run(&["erase", "orders:expired", "--dry-run"]).await.assert_out(0, "with its signals and findings");
    asked.stdout(&["erase", "orders:erased", "orders:expired"]).await;
    let page = asked.stdout(&["show", "orders:erased"]).await;
    assert!(!page.contains("charge"), "{page}");
    assert_eq!(
        column(&asked.lines(&["dismiss", "--all", "--dry-run"]).await, "outcome"),
        ["would-change"; 2]
    );
    assert_eq!(asked.lines(&["dismiss", "--all", "--step", "ship"]).await, [Value::Null; 0]);
    asked.stdout(&["dismiss", "orders:done"]).await;
    asked.run(&["dismiss", "orders:done"]).await.assert_out(1, "it has no finding");
    assert_eq!(column(&asked.lines(&["list", "--findings"]).await, "key"), ["waiting"]);

    asked.stdout(&["dismiss", "--all", "--consumer", "orders", "--step", "charge"]).await;
    assert_eq!(asked.lines(&["failures"]).await, [Value::Null; 0]);
    assert_eq!(column(&asked.lines(&["list", "--status", "waiting"]).await, "key"), ["waiting"]);
    assert_eq!(outcome(&proxy.send(push("done", "done")).await), (204, "duplicate"));
}

#[tokio::test]
async fn a_batch_is_one_line_with_its_failures_while_it_fails_and_when_it_is_done() {
    let asked = Asked::sqlite().await;
    let proxy = Proxy::start(&program("pushonce"), &[], &asked.env(&[("PUSHONCE_ROUTES", ROUTES)])).await;
    for (is_down, counts) in [
        (true, "bill, 100 items: 25 finished, 25 failed, 50 failed permanently"),
        (false, "50 finished, 50 failed permanently"),
    ] {
        let run = proxy.hold(push("1", "night")).await;
        for item in 0..100 {
            let step = format!("bill%2Fcustomer-{item}");
            if run.step("POST", &step, "").await.0 == 201 {
                match item % 4 {
                    0 | 1 => run.step("PUT", &format!("{step}?failed"), r#"{"message":"declined"}"#).await,
                    2 if is_down => run.step("DELETE", &step, "timed out").await,
                    _ => run.step("PUT", &step, "null").await,
                };
            }
        }
        run.finish(if is_down { 500 } else { 200 }).await;
        let page = asked.stdout(&["show", "orders:night"]).await;
        let reasons = [
            "failed permanently (declined): bill/customer-0, bill/customer-1, bill/customer-4",
            "bill/customer-97",
        ];
        assert!(page.contains(counts) && reasons.iter().all(|reason| page.contains(reason)), "{page}");
        assert_eq!(page.contains("(timed out): bill/customer-2, bill/customer-6"), is_down, "{page}");
        assert!(page.lines().count() < 25 && !page.contains("not kept"), "{page}");
    }
}

#[tokio::test]
async fn show_has_a_late_signal_and_the_steps_of_a_cancelled_key() {
    let asked = Asked::sqlite().await;
    let proxy = Proxy::start(&program("pushonce"), &[], &asked.env(&[("PUSHONCE_ROUTES", ROUTES)])).await;
    let run = proxy.hold(push("1", "trial")).await;
    assert_eq!(run.step("POST", "paid?wait", r#"{"seconds":0,"interim":true}"#).await.0, 204);
    assert_eq!(run.step("POST", "paid?wait", r#"{"seconds":0}"#).await.0, 204);
    asked.run(&["signal", "orders:trial", "paid"]).await;
    asked.stdout(&["cancel", "orders:trial"]).await;
    run.finish(500).await;
    let page = asked.stdout(&["show", "orders:trial"]).await;
    assert!(
        page.contains("and dropped as late") && page.contains("paid#2, ") && page.contains("timed out"),
        "{page}"
    );
}

#[tokio::test]
async fn an_early_signal_is_gone_once_it_is_erased() {
    let asked = Asked::sqlite().await;
    let _proxy = Proxy::start(&program("pushonce"), &[], &asked.env(&[("PUSHONCE_ROUTES", ROUTES)])).await;
    let key = pushonce::key::IntoKey::into_key(("orders", "typo")).unwrap();
    pushonce::inbox::Inbox::new(&asked.store).signal(&key, "paid", &()).await.unwrap();
    assert!(asked.stdout(&["show", "orders:typo"]).await.contains("`pushonce erase orders:typo` removes it"));
    asked.stdout(&["erase", "orders:typo"]).await;
    assert_eq!(asked.run(&["show", "orders:typo"]).await.code, 1);
}
