//! Tests the list commands: filters, pages, closed pipes and control characters.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};

use crate::command::fixture::Asked;
use crate::command::program::program;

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
        (
            &[][..],
            &["mail:po-1", "orders:po-1", "orders:po-2", "orders:po-3", "orders:po-4", "orders:x:1"][..],
        ),
        (&["mail"], &["mail:po-1"]),
        (&["order"], &[]),
        (&["--prefix", "po-1"], &["mail:po-1", "orders:po-1"]),
        (&["orders", "--prefix", "x:"], &["orders:x:1"]),
        (&["--state", "claimed"], &["orders:po-3"]),
        (&["--state", "held"], &["orders:po-3"]),
        (&["--state", "lapsed"], &[]),
        (&["--state", "released"], &["orders:po-4"]),
        (&["--state", "done", "orders"], &["orders:po-1", "orders:po-2", "orders:x:1"]),
    ] {
        let lines = asked.lines(&[&["keys", "list"], arguments].concat()).await;
        assert_eq!(keys(&lines), expected, "{arguments:?}");
    }
    assert_eq!(asked.lines(&["keys", "list", "--limit", "2"]).await.len(), 2);
    assert_eq!(asked.lines(&["keys", "list", "--limit", "0"]).await, Vec::<Value>::new());
    let all = asked.lines(&["keys", "list", "--all"]).await;
    assert_eq!(all.len(), 8);
    assert!(all.iter().any(|line| line["consumer"] == "pushonce-tasks"), "{all:?}");
    // The library's own consumers are listed if they are named.
    assert_eq!(asked.lines(&["keys", "list", "pushonce-tasks"]).await.len(), 1);
}

#[tokio::test]
async fn an_empty_list_prints_a_note_for_people_only() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    asked.run(&["dead-letters", "list"]).await.assert_prints(0, "Nothing found.\n");
    asked.run(&["dead-letters", "list", "--json"]).await.assert_prints(0, "");
}

#[tokio::test]
async fn a_misspelt_handler_is_answered_with_the_names_of_others() {
    let asked = Asked::sqlite().await;
    for consumer in ["mail", "orders"] {
        asked.done(consumer, "po-1").await;
    }
    asked.submitted("po-2").await;
    let others = "The store has no keys of order, but of mail, orders.\n";
    for (arguments, code, text) in [
        (&["keys", "list", "order"][..], 0, "Nothing found.\n"),
        (&["keys", "get", "order", "po-1"], 1, "There is no record of order:po-1.\n"),
        (&["keys", "reset", "order", "po-1"], 1, "There is no record of order:po-1.\n"),
    ] {
        let printed = asked.run(arguments).await;
        assert_eq!((printed.code, printed.out), (code, format!("{text}{others}")), "{arguments:?}");
    }
    for arguments in [&["keys", "list", "orders", "--state", "held"][..], &["keys", "get", "orders", "po-9"]]
    {
        let printed = asked.run(arguments).await;
        assert!(!printed.out.contains("mail"), "{arguments:?} {}", printed.out);
    }
}

/// The list needs more than one page of the store.
#[tokio::test]
async fn a_list_of_several_pages_is_one_table() {
    let asked = Asked::sqlite().await;
    asked.many(1100).await;
    let out = asked.stdout(&["keys", "list"]).await;
    let mut lines = out.lines();
    let head = lines.next().unwrap();
    assert!(head.starts_with("STATUS  UPDATED ") && head.ends_with("DETAIL"), "{head}");
    assert!(lines.next().unwrap().chars().all(|c| c == '─'));
    let (at, mut rows) = (head.find("KEY").unwrap(), 0);
    for line in lines {
        assert!(line.starts_with("done ") && line[at..].starts_with("orders:po-"), "{line}");
        rows += 1;
    }
    assert_eq!(rows, 1100);
    assert_eq!(asked.lines(&["keys", "list", "--limit", "700"]).await.len(), 700);
}

#[tokio::test]
async fn control_characters_in_keys_are_escaped() {
    let asked = Asked::sqlite().await;
    let text = "a\u{1b}[31mred\r\nnext\u{7f}\u{9b}2J\u{202e}b\u{0}\u{200b}\u{e0061}";
    asked.freed("orders", text).await;
    for arguments in [
        &["keys", "list", "--all"][..],
        &["keys", "list", "--all", "--json"],
        &["keys", "list", "--prefix", "a\u{1b}", "--json"],
        &["keys", "get", "orders", "a\u{1b}[31m"],
        &["keys", "get", "orders", "a\u{202e}b", "--json"],
        &["keys", "reset", "orders", "a\u{1b}[31m"],
        &["keys", "get", "or\u{1b}ders", "a"],
        &["dead-letters", "show", "a\u{1b}[31m"],
        &["dead-letters", "discard", "a\u{1b}[31m"],
        &["dead-letters", "discard", "a\u{1b}[31m", "--json"],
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
    let lines = asked.lines(&["keys", "list"]).await;
    let expected = json!(text);
    assert_eq!(lines[0]["key"], expected);
}

#[tokio::test]
async fn a_closed_pipe_is_no_error() {
    let asked = Asked::sqlite().await;
    asked.many(1100).await;
    for arguments in [&["keys", "list"][..], &["keys", "list", "--json"]] {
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
async fn an_unreadable_record_is_code_2_and_hides_no_other() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    asked.done("orders", "po-2").await;
    let spoil = "UPDATE pushonce SET document = 'no record' WHERE name LIKE '%po-1'";
    assert_eq!(asked.execute(spoil).await, 1);

    let printed = asked.run(&["keys", "list", "--json"]).await;
    assert_eq!(printed.code, 2);
    assert_eq!(keys(&printed.json_lines()), ["orders:po-2"]);
    let mut said = printed.err.lines();
    let named = said.next().unwrap();
    assert!(named.starts_with("pushonce: orders:po-1: the stored value is not a record"), "{named}");
    assert_eq!(said.next(), Some("pushonce: one record is unreadable"));
    assert_eq!(said.next(), None);
    asked.run(&["keys", "get", "orders", "po-1"]).await.assert_error_line(2);
}
