//! A running `pushonce console`.

use std::time::Duration;

use bytes::Bytes;
use functional::process::{Process, plain};
use functional::{client, programs};
use http::{HeaderName, Request};
use serde_json::json;

/// `--demo` first runs a night of traffic, which takes minutes in a debug build on a busy machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(900);

pub(super) struct Console {
    pub(super) process: Process,
    pub(super) host: String,
    pub(super) token: String,
}

impl Console {
    pub(super) async fn start(variables: &[(&str, String)], options: &[&str]) -> Self {
        let mut command = plain(&programs::program("pushonce"));
        command.arg("console").args(options).envs(variables.iter().cloned());
        let process = Process::start("console", command);
        process.await_log(STARTUP_TIMEOUT, "/#").await;
        let log = process.log();
        let url = log.lines().find_map(|line| line.strip_prefix("http://")).unwrap();
        let (host, token) = url.split_once("/#").unwrap();
        Self { host: host.to_owned(), token: token.to_owned(), process }
    }

    /// Runs a subcommand as the page does, with these headers in place of the page's.
    pub(super) async fn run(&self, arguments: &[&str], headers: &[(&str, &str)]) -> (u16, String) {
        self.post("/run", arguments, headers).await
    }

    pub(super) async fn post(
        &self,
        path: &str,
        arguments: &[&str],
        headers: &[(&str, &str)],
    ) -> (u16, String) {
        let origin = format!("http://{}", self.host);
        let mut request = Request::post(path).body(Bytes::from(json!(arguments).to_string())).unwrap();
        let own =
            [("content-type", "application/json"), ("origin", &origin), ("pushonce-token", &self.token)];
        for (name, value) in own.iter().chain(&[("host", &*self.host)]).chain(headers) {
            request.headers_mut().insert(HeaderName::try_from(*name).unwrap(), value.parse().unwrap());
        }
        let response = client::send(self.host.parse().unwrap(), request).await.unwrap();
        (response.status().as_u16(), String::from_utf8(response.into_body().to_vec()).unwrap())
    }
}
