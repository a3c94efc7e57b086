//! Commands take names and times as people type them, and say so if a form has two readings.

use axum::Router;
use axum::routing::post;
use pushonce::{Failure, IdempotentLayer, Lease};
use pushonce_testing::Push;

use crate::command::fixture::Asked;
use crate::command::program::{Ran, run_with};

/// Runs without an emulator, so that no command gets far.
fn run(arguments: &[&str]) -> Ran {
    run_with(arguments, &[("PUBSUB_EMULATOR_HOST", String::new())], b"")
}

/// A command that has parsed its arguments gets as far as asking for the emulator, or for a store.
fn is_accepted(arguments: &[&str]) -> bool {
    let ran = run(arguments);
    assert_eq!(ran.code, 2, "{arguments:?}: {}", ran.out);
    !ran.err.starts_with("error:")
}

#[test]
fn each_command_reads_the_same_names() {
    let hosts = ["", "//pubsub.googleapis.com/", "https://pubsub.googleapis.com/v1/"];
    for (host, end) in hosts.into_iter().flat_map(|host| [(host, ""), (host, "/ ")]) {
        let [topic, subscription] =
            ["topics", "subscriptions"].map(|kind| format!("{host}projects/p/{kind}/shop{end}"));
        for arguments in [
            &["push", &topic, "--emulator"][..],
            &["subscribe", &topic, "http://127.0.0.1:1/", "--emulator"],
            &["receive", &subscription],
            &["redrive", "--all", "--subscription", &subscription, "--topic", &topic],
            &["doctor", "--subscription", &subscription, "--emulator"],
        ] {
            assert!(is_accepted(arguments), "{arguments:?}");
        }
    }
}

#[test]
fn a_short_name_is_refused_with_its_full_form() {
    run(&["push", "shop"]).assert_err(2, "projects/PROJECT/topics/shop");
    run(&["subscribe", "shop", "/"]).assert_err(2, "projects/PROJECT/topics/TOPIC");
    run(&["receive", "shop-dead-letter"]).assert_err(2, "projects/PROJECT/subscriptions/SUBSCRIPTION");
    run(&["redrive", "x", "--topic", "topics/shop"]).assert_err(2, "projects/PROJECT/topics/TOPIC");
}

#[test]
fn a_form_with_two_readings_is_refused_or_warned_of() {
    let push = |option| run(&["push", "projects/p/topics/t", option]).err;
    assert!(push("--attribute=a=1,b=2").contains("repeat --attribute"));
    assert!(push("--at=0900").contains("expected a time"));
    for plain in ["--attribute=a=1,2", "--at=900s", "--at=now"] {
        assert_eq!(push(plain).lines().count(), 1, "{plain}");
    }
}

#[test]
fn a_duration_may_have_several_units() {
    let check = |time| run(&["check", "--time-limit", time]);
    assert_eq!(check("1m30s").out, check("90").out);
    assert_eq!(check("1w").out, check("7d").out);
    for invalid in ["30m1h", "1h1h", "1h30", "h", "", "1.5h", "5ms"] {
        check(invalid).assert_err(2, "expected a time");
    }
}

#[tokio::test]
async fn reset_takes_a_step_as_it_is_printed() {
    let (asked, name) = (Asked::sqlite().await, "mail/Ada\u{a0}Lovelace");
    let handler = async move |lease: Lease| -> pushonce::Result {
        lease.run_step(name, async |_| Ok::<_, String>(())).await?;
        Err(Failure::new("a bug"))
    };
    let layer = IdempotentLayer::without_env("c", &asked.store);
    let app = Router::new().route("/", post(handler).layer(layer));
    assert_eq!(Push::json(&1).id("m").send(&app).await.status, 500);
    asked.await_failures(1).await;
    let printed = r"mail/Ada\u{a0}Lovelace";
    asked.run(&["show", "c:m"]).await.assert_out(0, printed);
    let changes = asked.lines(&["reset", "c:m", "--step", printed]).await;
    assert_eq!(changes[0]["deleted_steps"], serde_json::json!([name]));
}
