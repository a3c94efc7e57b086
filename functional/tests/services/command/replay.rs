//! `pushonce replay`.

use functional::process::{Process, plain};
use functional::programs::program;
use functional::wait::DEADLINE;
use serde_json::{Value, json};

use crate::command::fixture::{Asked, column};
use crate::command::site::Site;
use crate::command::webhook_shop::{Mail, WebhookShop};

/// A shop in which these events have failed.
async fn incident(asked: Asked, ids: &[&str]) -> (Asked, WebhookShop) {
    asked.store.ready().await.unwrap();
    let shop = WebhookShop::github(&asked.store);
    for id in ids {
        assert_eq!(shop.deliver("/hooks", id, "{}").await, 500);
    }
    asked.await_failures(ids.len()).await;
    (asked, shop)
}

fn outcomes(lines: &[Value]) -> Vec<&str> {
    column(lines, "outcome")
}

async fn failed_webhooks_are_found_and_replayed(site: &Site) {
    let (asked, shop) = incident(Asked::of(site), &["e1", "e2", "smtp"]).await;
    let large = json!({ "padding": "x".repeat(200_000) }).to_string();
    assert_eq!(shop.deliver("/hooks", "e3", &large).await, 500);
    asked.await_failures(4).await;
    asked.done("hooks", "other").await;
    let groups = asked.lines(&["failures"]).await;
    let groups: Vec<_> =
        groups.iter().map(|group| json!([group["count"], group["step"], group["pattern"]])).collect();
    assert_eq!(groups, [json!([3, "mail", "no template for *"]), json!([1, "mail", "SMTP 535"])]);

    shop.ledger.mail.send_replace(Mail::Works);
    let preview = asked.lines(&["replay", "--all", "--dry-run"]).await;
    assert_eq!(outcomes(&preview), ["would-replay"; 4]);
    assert_eq!(preview[0]["detail"], "POST /hooks, after the step `charge`");
    let matching = asked.replay(&shop.url, &["--all", "--error", "no TEMPLATE"]).await;
    assert_eq!(outcomes(&matching), ["succeeded"; 3]);
    asked.await_failures(1).await;
    let named = asked.replay(&shop.url, &["hooks:smtp"]).await;
    assert_eq!(outcomes(&named), ["succeeded"]);
    assert_eq!(outcomes(&asked.replay(&shop.url, &["hooks:smtp"]).await), ["already-done"]);
    asked.await_failures(0).await;
    assert_eq!(shop.charges(), [1; 4]);
    assert_eq!(*shop.ledger.mails_begun.borrow(), 8);
}

functional::on_servers! {
    [sqlite datastore_emulator firestore_emulator firestore_native redis postgres mariadb s3 fake_gcs] { failed_webhooks_are_found_and_replayed }
}

#[tokio::test]
async fn two_replays_and_the_senders_retry_run_each_event_once() {
    let ids: Vec<_> = (0..30).map(|index| format!("e{index}")).collect();
    let (asked, shop) =
        incident(Asked::sqlite().await, &ids.iter().map(String::as_str).collect::<Vec<_>>()).await;
    shop.ledger.mail.send_replace(Mail::Works);
    let replay = ["replay", "--all", "--rate", "1000", "--url", &shop.url];
    let retries = async {
        for id in ids.iter().rev() {
            assert!(matches!(shop.deliver("/hooks", id, "{}").await, 200 | 204));
        }
    };
    let (one, other, ()) = tokio::join!(asked.lines(&replay), asked.lines(&replay), retries);
    let known = |outcome: &&str| matches!(*outcome, "succeeded" | "already-done");
    assert!(outcomes(&one).iter().chain(&outcomes(&other)).all(known), "{one:?} {other:?}");
    assert_eq!((shop.charges(), *shop.ledger.mails_begun.borrow()), (vec![1; 30], 60));
    asked.await_failures(0).await;
}

#[tokio::test]
async fn a_killed_replay_finishes_its_run_and_leaves_the_rest() {
    let (asked, shop) = incident(Asked::sqlite().await, &["e1", "e2", "e3"]).await;
    shop.ledger.mail.send_replace(Mail::Waits);
    let mut command = plain(&program("pushonce"));
    command.args(["replay", "--all", "--rate", "0.001", "--url", &shop.url]).envs(asked.variables.clone());
    let mut replay = Process::start("replay", command);
    let mut begun = shop.ledger.mails_begun.subscribe();
    tokio::time::timeout(DEADLINE, begun.wait_for(|count| *count == 4)).await.unwrap().unwrap();
    replay.kill_9().await;
    shop.ledger.mail.send_replace(Mail::Works);
    asked.await_failures(2).await;
    assert_eq!(outcomes(&asked.replay(&shop.url, &["--all"]).await), ["succeeded"; 2]);
    assert_eq!((shop.charges(), *shop.ledger.mails_begun.borrow()), (vec![1; 3], 6));
}

#[tokio::test]
async fn a_replay_that_fails_shows_the_error_and_keeps_the_request() {
    let (asked, shop) = incident(Asked::sqlite().await, &["e1"]).await;
    // The route's own URL works as the base too.
    let failed = asked.run(&["replay", "hooks:e1", "--url", &format!("{}/hooks", shop.url)]).await;
    let lacks =
        "It lacks what was not stored: header:authorization. To supply it, use --set-header or --set-query.";
    assert_eq!(
        (failed.code, failed.out),
        (1, format!("hooks:e1: failed: no template for e1\n  {lacks}\n1 failed.\n"))
    );
    let key = asked.key("hooks:e1").await;
    assert_eq!(key["attempts"][1]["replay"], true);
    assert_eq!(asked.failed().await[0]["can_replay"], true);
}

#[tokio::test]
async fn a_private_service_needs_a_token_or_a_header() {
    let (asked, shop) = incident(Asked::sqlite().await, &[]).await;
    for id in ["e1", "e2"] {
        assert_eq!(shop.deliver("/private/hooks", id, "{}").await, 500);
    }
    shop.ledger.mail.send_replace(Mail::Works);
    let denied = asked.run(&["replay", "hooks:e1", "--url", &shop.url]).await;
    denied.assert_err(2, "use --id-token or --header");
    // The claims are `{"exp":1}`.
    for (token, advice) in [("e30.eyJleHAiOjF9.c2ln", "expired at 1970"), ("other", "roles/run.invoker")] {
        let denied = asked.run(&["replay", "hooks:e1", "--url", &shop.url, "--id-token", token]).await;
        denied.assert_err(2, advice);
        assert!(!denied.err.contains(token), "{}", denied.err);
    }
    let hidden = asked.run(&["replay", "hooks:e1", "--url", &format!("{}/nowhere", shop.url)]).await;
    assert!(hidden.out.contains("ingress is internal"), "{}", hidden.out);
    let outer = asked.run(&["replay", "hooks:e1", "--url", &shop.url, "--path", "/pushed/hooks"]).await;
    outer.assert_err(2, "`PushAuthLayer` in front");
    for (key, option) in
        [("hooks:e1", ["--id-token", "token\n"]), ("hooks:e2", ["--header", "Authorization: Bearer token"])]
    {
        let replayed = asked.lines(&[&["replay", key, "--url", &shop.url], &option[..]].concat()).await;
        assert_eq!(outcomes(&replayed), ["succeeded"]);
    }
}

#[tokio::test]
async fn a_key_without_history_needs_from_start() {
    let (asked, shop) = incident(Asked::sqlite().await, &["e1"]).await;
    asked.execute("DELETE FROM pushonce WHERE name LIKE '%=hooks:e1'").await;
    shop.ledger.mail.send_replace(Mail::Works);
    asked.run(&["replay", "--all", "--url", &shop.url]).await.assert_out(1, "use --from-start");
    assert_eq!(outcomes(&asked.replay(&shop.url, &["--all", "--from-start"]).await), ["succeeded"]);
    assert_eq!(shop.charges(), [2]);
}

#[tokio::test]
async fn mistakes_name_their_remedy() {
    let (asked, shop) = incident(Asked::sqlite().await, &["e1"]).await;
    let elsewhere = format!("{}/v2", shop.url);
    for (arguments, code, expected) in [
        (&["replay", "hooks:e1"][..], 2, "use --url"),
        (&["replay", "hooks:e1", "--url", "shop.example"], 2, "expected a URL"),
        (&["replay", "hooks:e1", "--url", &elsewhere], 1, "is --url the base URL"),
        (&["replay", "hooks:e1", "--url", &shop.url, "--header", "s3cr3t"], 2, "expected 'NAME: VALUE'"),
        (&["replay", "hooks:e1", "--dry-run", "--since", "1h"], 2, "filters need --all"),
        (&["replay", "e2", "--dry-run"], 1, "no key or unfinished event has this id"),
        (&["replay", "hooks:e2", "--dry-run"], 1, "no such dead letter or key"),
        (&["replay", "--all", "--rate", "0"], 2, "expected a number"),
    ] {
        let ran = asked.run(arguments).await;
        let printed = ran.out + &ran.err;
        assert!(
            ran.code == code && printed.contains(expected) && !printed.contains("s3cr3t"),
            "{arguments:?}: {printed}"
        );
    }
}
