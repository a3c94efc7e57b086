//! `pushonce run` with a Python service as its child.

mod shutdown;
mod startup;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use functional::client;
use functional::process::{Process, free_port, plain};
use functional::programs::program;
use functional::wait::DEADLINE;
use http::{Request, Response};
use serde_json::Value;
use tokio::process::Command;

use super::ORDERS;

const SERVICE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/services/any_language/run/service.py");

/// `pushonce run` with the service, optionally started by a launcher such as `unshare`.
fn service_command(launcher: &[&str], options: &[&str]) -> Command {
    command(launcher, &[options, &["--", "python3", SERVICE]].concat())
}

fn command(launcher: &[&str], arguments: &[&str]) -> Command {
    let program = program("pushonce");
    let words = [launcher, &[program.to_str().unwrap(), "run"], arguments].concat();
    let mut command = plain(Path::new(words[0]));
    command.args(&words[1..]).envs([ORDERS, ("PUSHONCE_STORE", "memory:")]).env_remove("HOST");
    // Other tests' commands would find the service in their own folder.
    command.env("PORT", free_port().to_string()).current_dir(env!("CARGO_TARGET_TMPDIR"));
    command
}

struct App {
    process: Process,
    port: u16,
    /// The service's port, arguments and process ids.
    service: Value,
}

impl App {
    async fn start(mut command: Command) -> Self {
        let port = free_port();
        command.env("PORT", port.to_string());
        let process = Process::start("pushonce run", command);
        process.await_log(DEADLINE, &format!("listening on 127.0.0.1:{port}")).await;
        process.await_log(DEADLINE, "service: started ").await;
        let log = process.log();
        let service = log.lines().find_map(|line| line.strip_prefix("service: started ")).unwrap();
        Self { service: serde_json::from_str(service).unwrap(), process, port }
    }

    async fn send(&self, request: Request<Bytes>) -> Response<Bytes> {
        client::send(client::local(self.port), request).await.unwrap()
    }

    /// Sends a GET to the service's own port, and returns whether it responded.
    async fn control(&self, path: &str) -> bool {
        let port = self.service["port"].as_u64().unwrap().try_into().unwrap();
        client::send(client::local(port), super::get(path)).await.is_ok()
    }

    async fn exit_code(&mut self) -> Option<i32> {
        self.process.ended(DEADLINE).await.code()
    }
}

/// A working directory, which is deleted on drop.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Self {
        let path = std::env::temp_dir().join(functional::sql::fresh("pushonce"));
        std::fs::create_dir(&path).unwrap();
        Self(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
