//! Tests the list commands: filters, pages, closed pipes and control characters.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use pushonce::IdempotentLayer;
use pushonce_testing::Push;
use serde_json::{Value, json};

use crate::command::fixture::Asked;
use crate::command::program::{Ran, program};

const DONE: [&str; 4] = ["list", "--status", "done", "--scan"];

fn keys(lines: &[Value]) -> Vec<String> {
    let mut keys: Vec<_> = lines.iter().map(|line| format!("{}:{}", line["consumer"], line["key"])).collect();
    keys.iter_mut().for_each(|key| *key = key.replace('"', ""));
    keys.sort();
    keys
}

#[tokio::test]
async fn a_list_can_be_filtered_and_limited() {
    let asked = Asked::sqlite().await;
    for (consumer, text) in [("orders", "po-1"), ("orders", "po-2"), ("orders", "x:1"), ("mail", "po-1")] {
        asked.done(consumer, text).await;
    }
    asked.held("orders", "po-3", Duration::from_secs(3600)).await;
    asked.freed("orders", "po-4").await;
    asked.submitted("po-5").await;

    for (arguments, expected) in [
        (&["--status", "done"][..], &["mail:po-1", "orders:po-1", "orders:po-2", "orders:x:1"][..]),
        (&["--status", "done", "--consumer", "mail"], &["mail:po-1"]),
        (&["--status", "running,discarded"], &["orders:po-3", "orders:po-4"]),
        (&["--status", "stuck"], &[]),
    ] {
        assert_eq!(keys(&asked.lines(&[&["list"], arguments].concat()).await), expected, "{arguments:?}");
    }
    for limit in [0, 2] {
        assert_eq!(
            asked.lines(&["list", "--status", "done", "--limit", &limit.to_string()]).await.len(),
            limit
        );
    }
}

#[tokio::test]
async fn an_empty_list_prints_a_note_for_people_only() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    asked.run(&["list"]).await.assert_out(0, "No event fails or waits.\n");
    asked.run(&["list", "--json"]).await.assert_prints(0, "");
}

#[tokio::test]
async fn a_misspelt_handler_is_answered_with_the_names_of_others() {
    let asked = Asked::sqlite().await;
    for consumer in ["mail", "orders"] {
        asked.done(consumer, "po-1").await;
    }
    asked.submitted("po-2").await;
    for arguments in [&["list", "--consumer", "order"][..], &["show", "order:po-1"], &["reset", "order:po-1"]]
    {
        let Ran { code, out, err } = asked.run(arguments).await;
        assert!(code == 1 && (out + &err).contains("orders"), "{arguments:?}: {err}");
    }
}

/// The list needs more than one page of the store.
#[tokio::test]
async fn a_list_of_several_pages_is_one_table() {
    let asked = Asked::sqlite().await;
    asked.many(1100).await;
    let out = asked.stdout(&DONE).await;
    let mut lines = out.lines();
    let head = lines.next().unwrap();
    assert!(head.starts_with("STATUS  UPDATED ") && head.ends_with("DETAIL"), "{head}");
    assert!(lines.next().unwrap().chars().all(|c| c == '─'));
    let (at, mut rows) = (head.find("KEY").unwrap(), 0);
    for line in lines.take_while(|line| !line.is_empty()) {
        assert!(line.starts_with("done ") && line[at..].starts_with("orders:po-"), "{line}");
        rows += 1;
    }
    assert_eq!(rows, 1100);
    assert_eq!(asked.lines(&[&DONE[..], &["--limit", "700"]].concat()).await.len(), 700);
}

#[tokio::test]
async fn control_characters_in_keys_are_escaped() {
    let asked = Asked::sqlite().await;
    let text = "a\u{1b}[31mred\r\nnext\u{7f}\u{9b}2J\u{202e}b\u{0}\u{200b}\u{e0061}";
    asked.freed("orders", text).await;
    for arguments in [
        &["list", "--status", "discarded"][..],
        &["list", "--status", "discarded", "--json"],
        &["show", "a\u{1b}", "--json"],
        &["show", "orders:a\u{1b}[31m"],
        &["show", "orders:a\u{202e}b", "--json"],
        &["reset", "orders:a\u{1b}[31m"],
        &["show", "or\u{1b}ders:a"],
        &["discard", "a\u{1b}[31m"],
        &["discard", "a\u{1b}[31m", "--json"],
    ] {
        let printed = asked.run(arguments).await;
        let all = printed.out + &printed.err;
        assert!(!all.is_empty());
        assert!(
            !all.chars().any(|c| (c.is_control() && c != '\n') || "\u{202e}\u{200b}\u{e0061}".contains(c)),
            "{arguments:?} {all:?}"
        );
    }
    // JSON escapes the text without changing it.
    let lines = asked.listed("discarded").await;
    let expected = json!(text);
    assert_eq!(lines[0]["key"], expected);
}

#[tokio::test]
async fn a_closed_pipe_is_no_error() {
    let asked = Asked::sqlite().await;
    asked.many(1100).await;
    for arguments in [&DONE[..], &[&DONE[..], &["--json"]].concat()] {
        let mut command = program(arguments, &asked.variables);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::with_capacity(64, child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert!(!line.is_empty());
        // The pipe is closed while more pages remain.
        let ended = child.wait_with_output().unwrap();
        assert_eq!((ended.status.code(), &*String::from_utf8_lossy(&ended.stderr)), (Some(0), ""));
    }
}

#[tokio::test]
async fn an_unreadable_record_is_named_and_hides_no_other() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    asked.done("orders", "po-2").await;
    let spoil = "UPDATE pushonce SET document = 'no record' WHERE name LIKE '%po-1'";
    assert_eq!(asked.execute(spoil).await, 1);

    let printed = asked.run(&["list", "--status", "stuck,done", "--scan", "--json"]).await;
    assert_eq!(keys(&printed.json_lines()), ["orders:po-2"]);
    assert!(printed.err.contains("orders:po-1: the stored value is not a record"), "{printed:?}");
    asked.run(&["show", "orders:po-1"]).await.assert_error_line(2);
}

/// Several pages of requests are being examined while the markers are still to be listed.
#[tokio::test]
async fn a_thousand_failures_are_listed_over_one_connection() {
    let asked = Asked::sqlite().await;
    let layer = || IdempotentLayer::without_env("orders", &asked.store);
    for layer in [layer(), layer().max_failures(1)] {
        let app = Router::new().route("/", post(async || StatusCode::BAD_GATEWAY).layer(layer));
        let pushes = stream::iter(0..510).map(|number| Push::json(&number));
        pushes.for_each_concurrent(16, async |push| drop(push.send(&app).await)).await;
    }
    asked.await_failures(1020).await;
}
