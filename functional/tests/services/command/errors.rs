//! Tests invalid arguments and unreachable stores: exit code 2, one line, and never a password.

use crate::command::fixture::Asked;
use crate::command::program::{Ran, run, run_with};

fn refused(ran: &Ran, because: &str) {
    ran.assert_error_line(2);
    assert!(ran.err.starts_with("pushonce: ") && ran.err.contains(because), "{}", ran.err);
}

#[test]
fn an_invalid_store_address_is_explained() {
    for (url, because) in [
        ("", "no store: set PUSHONCE_STORE, or use --store URL"),
        ("orders", "URL has no scheme"),
        ("ftp://host/", "no store has the scheme `ftp`"),
        ("redis:", "two slashes"),
        ("memory:", "which the CLI can't see"),
        ("sqlite://no/such/file.db", "no/such/file.db: no such file"),
        ("postgres://u:pa55w0rd@host:port/db", "invalid connection URL for PostgreSQL"),
        ("postgres://u@host/db?pa55w0rd", "unknown"),
        ("datastore://p?kind=", "a parameter is blank"),
    ] {
        for noun in [&["list"][..], &["show", "a:b"], &["tasks", "list"]] {
            let by_flag = run(&[noun, &["--store", url]].concat(), b"");
            let by_variable = run_with(noun, &[("PUSHONCE_STORE", url.to_owned())], b"");
            for ran in [by_flag, by_variable] {
                refused(&ran, because);
                assert!(!ran.err.contains("pa55w0rd"), "{}", ran.err);
            }
        }
    }
    refused(&run(&["list"], b""), "no store: ");
}

#[test]
fn an_unreachable_store_is_code_2_without_its_password() {
    // Nothing listens on port 1.
    for url in [
        "redis://u:pa55w0rd@127.0.0.1:1/0",
        "postgres://u:pa55w0rd@127.0.0.1:1/db",
        "mysql://u:pa55w0rd@127.0.0.1:1/db",
    ] {
        let ran = run_with(&["list", "--json"], &[("PUSHONCE_STORE", url.to_owned())], b"");
        refused(&ran, "the store is unavailable");
        if url.starts_with("redis") {
            assert_eq!(ran.err.matches("Connection refused").count(), 1, "{}", ran.err);
        }
        assert!(!ran.err.contains("pa55w0rd"), "{}", ran.err);
    }
}

#[tokio::test]
async fn help_does_not_show_the_address_from_the_environment() {
    let variables = [("PUSHONCE_STORE", "redis://u:pa55w0rd@host/0".to_owned())];
    for noun in ["show", "tasks", "redrive"] {
        for arguments in [&[noun, "--help"][..], &[noun, "-h"], &[noun]] {
            let printed = run_with(arguments, &variables, b"");
            let all = printed.out + &printed.err;
            assert!(!all.is_empty() && !all.contains("pa55w0rd"), "{all}");
        }
        let printed = run_with(&[noun, "--help"], &variables, b"");
        assert!(printed.out.contains("PUSHONCE_STORE"), "{}", printed.out);
        assert!(printed.out.contains("Exit codes: 0 ") && printed.out.contains("--json"), "{}", printed.out);
    }
}

#[tokio::test]
async fn wrong_arguments_are_code_2_and_change_nothing() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    let topic = "projects/p/topics/t";
    for arguments in [
        &["show"][..],
        &["show", "  "],
        &["list", "--status", "broken"],
        &["list", "--limit", "-1"],
        &["tasks", "get", "po-1"],
        &["redrive", "--topic", topic],
        &["redrive", "dl-1"],
        &["redrive", "dl-1", "--topic", "t"],
        &["redrive", "--all", "--topic", topic],
        &["redrive", "dl-1", "--all", "--subscription", "s", "--topic", topic],
        &["nothing"],
    ] {
        let ran = asked.run(arguments).await;
        assert_eq!((ran.code, &*ran.out), (2, ""), "{arguments:?} {}", ran.err);
        assert!(!ran.err.is_empty());
    }
    assert_eq!(asked.listed("done").await.len(), 1);
}
