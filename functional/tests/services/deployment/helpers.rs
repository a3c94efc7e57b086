//! Probes a service, and runs a tool. `functional/install/projects` compiles this file too.

use std::time::Duration;

use bytes::Bytes;
use functional::client;
use functional::wait::DEADLINE;
use http::Request;

/// The status of a probe, if the port is open.
pub(crate) async fn probe(port: u16, path: &str) -> Option<u16> {
    let response = client::send(client::local(port), Request::get(path).body(Bytes::new()).unwrap()).await;
    Some(response.ok()?.status().as_u16())
}

pub(crate) async fn await_probe(port: u16, path: &str) {
    let passed = async {
        while probe(port, path).await != Some(200) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, passed).await.unwrap_or_else(|_| panic!("{path} never returned 200"));
}

/// Runs a command that must succeed, and returns its stdout.
pub(crate) async fn stdout(command: &mut tokio::process::Command) -> String {
    let output = command.output().await.unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout
}
