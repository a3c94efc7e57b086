//! The log of `orders`: entries for Cloud Logging, or lines for people.

use std::fs::File;
use std::io::Read as _;

use functional::process::{Instance, plain};
use functional::programs::program;
use functional::wait::DEADLINE;
use pushonce_testing::Push;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::Value;

use super::orders;

const ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const SECRET: &str = "4111-1111-1111-1111";

/// The entries of the log so far.
fn entries(service: &Instance) -> Vec<Value> {
    let log = service.process.log();
    assert!(!log.contains(SECRET), "{log}");
    log.lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not a log entry: {line}")))
        .collect()
}

#[tokio::test]
async fn every_entry_of_a_push_joins_its_trace() {
    let service = orders(&[("GOOGLE_CLOUD_PROJECT", "demo")]).await;
    let w3c = format!("00-{ID}-00f067aa0ba902b7-01");
    let plain = |id: &str| Push::bytes(SECRET).id(id).attribute("po_id", id).path("/orders");
    for (message, id, span) in [
        (plain("1").header("traceparent", &w3c), "1", Some("00f067aa0ba902b7")),
        (plain("2").header("x-cloud-trace-context", &format!("{ID}/74;o=1")), "2", Some("000000000000004a")),
        (plain("3").attribute("googclient_traceparent", &*w3c), "3", Some("00f067aa0ba902b7")),
        (plain("4").unwrapped().header("traceparent", &w3c), "4", Some("00f067aa0ba902b7")),
        (plain("5").header("traceparent", "00-0"), "5", None),
    ] {
        assert_eq!(service.push(message.request()).await, (200, "ran".to_owned()));
        service.process.await_log(DEADLINE, &format!("\"message\":\"ran orders:{id}\"")).await;
        let entries = entries(&service);
        let entries: Vec<_> = entries.iter().filter(|entry| entry["message_id"] == id).collect();
        // One of the handler, one of the layer.
        assert_eq!(entries.len(), 2, "{entries:?}");
        let trace = span.map(|_| format!("projects/demo/traces/{ID}"));
        for entry in entries {
            assert_eq!(entry["severity"], "INFO", "{entry}");
            assert_eq!(
                entry.get("logging.googleapis.com/trace").and_then(Value::as_str),
                trace.as_deref(),
                "{entry}"
            );
            assert_eq!(entry.get("logging.googleapis.com/spanId").and_then(Value::as_str), span, "{entry}");
        }
    }
}

#[tokio::test]
async fn a_filtered_log_keeps_failures_and_their_trace() {
    // Nothing listens on port 1.
    let service =
        orders(&[("RUST_LOG", "warn"), ("SUPPLIER_URL", "http://u:4111-1111-1111-1111@127.0.0.1:1/")]).await;
    let message = Push::bytes(SECRET).header("traceparent", &format!("00-{ID}-00f067aa0ba902b7-00"));
    assert_eq!(service.push(message.request()).await, (500, "failed".to_owned()));
    service.process.await_log(DEADLINE, "\"event\":\"failed\"").await;
    let entries = entries(&service);
    let failed = entries.iter().find(|entry| entry["event"] == "failed").expect("an entry");
    assert_eq!(
        (&failed["severity"], &failed["logging.googleapis.com/trace"]),
        (&"WARNING".into(), &ID.into())
    );
}

/// The first line that says "listening" on a terminal.
async fn on_a_terminal(variables: &'static [(&'static str, &'static str)]) -> String {
    let read = tokio::task::spawn_blocking(move || {
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
        let shown = File::options().read(true).write(true).open(name).unwrap();
        let mut command = plain(&program("orders")).into_std();
        let mut child = command
            .env("PORT", "0")
            .env("PUSHONCE_STORE", "memory:")
            .envs(variables.iter().copied())
            .stdout(shown)
            .spawn()
            .unwrap();
        let (mut terminal, mut text, mut piece) = (File::from(terminal), String::new(), [0; 1024]);
        while !text.lines().any(|line| line.contains("listening") && text.ends_with('\n')) {
            let length = terminal.read(&mut piece).expect("it still runs");
            text += &String::from_utf8_lossy(&piece[..length]);
        }
        child.kill().unwrap();
        child.wait().unwrap();
        text.lines().find(|line| line.contains("listening")).unwrap().to_owned()
    });
    tokio::time::timeout(DEADLINE, read).await.expect("it listens").unwrap()
}

#[tokio::test]
async fn a_terminal_shows_lines_for_people() {
    let line = on_a_terminal(&[]).await;
    assert!(line.contains("\u{1b}[32m INFO") && line.contains("pushonce::serve"), "{line:?}");
    let line = on_a_terminal(&[("NO_COLOR", "1")]).await;
    assert!(line.contains("INFO pushonce::serve: listening on ") && !line.contains('\u{1b}'), "{line:?}");
    let cloud_run = &[("K_SERVICE", "orders"), ("PUSHONCE_STORE", "memory:"), ("PUSHONCE_PUSH_AUTH", "none")];
    assert!(on_a_terminal(cloud_run).await.starts_with("{\"severity\":\"INFO\""));
}
