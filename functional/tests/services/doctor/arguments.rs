//! Arguments, exit codes, the time limit and the text report.

use std::net::TcpListener;

use super::report::{Report, SECRET, run};
use super::setup::{SERVICE, Setup};

const SUBSCRIPTION: &str = "projects/p/subscriptions/orders";

#[tokio::test]
async fn wrong_arguments_exit_with_2() {
    for (arguments, words) in [
        (&[][..], "nothing to check"),
        (&["--subscription", "orders"], "projects/PROJECT/subscriptions/SUBSCRIPTION"),
        (&["--subscription", SUBSCRIPTION, "--service", "projects/p/locations/../services/s"], "REGION"),
        (&["--service", SERVICE], "--subscription"),
        (&["--subscription", SUBSCRIPTION, "--timeout", "1m"], "1s to 50s"),
        (&["--store", "memory:"], "own process"),
        (&["--store", &format!("mongodb://app:{SECRET}@127.0.0.1/db")], "scheme"),
    ] {
        let ran = run(arguments, Vec::new()).await;
        assert!(ran.code == 2 && ran.out.is_empty() && ran.err.contains(words), "{arguments:?}: {}", ran.err);
    }
}

#[tokio::test]
async fn servers_that_hang_end_in_a_report() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = silent.local_addr().unwrap().to_string();
    let store = format!("postgres://app:{SECRET}@{host}/orders");
    let arguments =
        ["--store", &store, "--subscription", SUBSCRIPTION, "--service", SERVICE, "--timeout", "1"];
    Report::of(&arguments, vec![("PUBSUB_EMULATOR_HOST", host)])
        .await
        .assert("store.access", "failed", "--timeout")
        .assert("store.expiry", "not_checked", "store.access")
        .assert("subscription.state", "not_checked", "timed out")
        .assert("service.state", "not_checked", "timed out");
}

#[tokio::test]
async fn strict_fails_on_what_was_not_checked() {
    let mut setup = Setup::new().await;
    setup.google.deny("/v3/projects/pushonce");
    assert_eq!(setup.check().await.code, 0);
    assert_eq!(setup.check_with(&["--strict"]).await.code, 1);
}

#[tokio::test]
async fn the_manual_lists_every_check_and_shows_real_lines() {
    let manual = include_str!("../../../../docs/cli.md");
    let (mut setup, site) = (super::timers::with_timers().await, functional::site::Site::postgres().await);
    setup.google.service()["invokerIamDisabled"] = true.into();
    let (name, (_server, fake)) = (setup.create().await, setup.google.start().await);
    let variables = [site.variables(), fake].concat();
    let ran = run(&["--subscription", &name, "--service", SERVICE], variables).await;
    assert_eq!(ran.code, 1);
    for line in ran.out.lines().take_while(|line| !line.is_empty()) {
        let id = line.split(' ').find(|word| word.contains('.')).unwrap();
        assert!(manual.contains(&format!("| `{id}` |")), "{id}");
    }
    let sample = manual.split_once("```text\n").unwrap().1.split_once("```").unwrap().0;
    for line in sample.lines() {
        assert!(ran.out.lines().any(|printed| printed == line), "{line}\n{}", ran.out);
    }
}
