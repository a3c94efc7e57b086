//! The compared ways to handle a push, each as a process group that can be killed.

use std::time::Duration;

use functional::wait::DEADLINE;
use pushonce_core::execution::DEFAULT_LEASE;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::recover::process::{LISTENING, Process};
use crate::recover::program;

/// One way to handle a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    /// `functional/benches/by_hand.rs`.
    ByHand,
    /// The Python package `gcp-pubsub-idempotency`, served as its README advises for Cloud Run.
    Peer,
    /// The layer of pushonce.
    Pushonce,
    /// The layer with a handler that commits its effect and its key in one transaction.
    OneTransaction,
}

impl Subject {
    /// The name in the tables.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ByHand => "by hand",
            Self::Peer => "Python peer",
            Self::Pushonce => "pushonce",
            Self::OneTransaction => "pushonce, one transaction",
        }
    }

    /// The default lease, if the subject has leases.
    pub(crate) fn default_lease(self) -> Option<Duration> {
        match self {
            Self::ByHand => None,
            Self::Peer => Some(Duration::from_secs(900)),
            Self::Pushonce | Self::OneTransaction => Some(DEFAULT_LEASE),
        }
    }

    /// Starts the subject on a database, with this lease or its default one. `wait` is how long pushonce waits for a held key.
    pub(crate) async fn start(
        self,
        database: &str,
        supplier: &str,
        lease: Option<Duration>,
        wait: Duration,
    ) -> Service {
        let (mut command, listening) = match self {
            Self::Peer => (peer(), "Listening at: http://127.0.0.1:"),
            _ => (program::command(self), LISTENING),
        };
        command.env("DATABASE_URL", database).env("SUPPLIER_URL", supplier);
        command.env("LEASE_MS", lease.map_or_else(String::new, |lease| lease.as_millis().to_string()));
        command.env("WAIT_MS", wait.as_millis().to_string());
        for unwanted in
            ["PUSHONCE_DISABLED", "GCP_PUBSUB_IDEMPOTENCY_DISABLED", "K_SERVICE", "PUSHONCE_TEST_REPORT"]
        {
            command.env_remove(unwanted);
        }
        // A group of its own, so that all workers can be killed together, as in a container.
        command.process_group(0);
        let process = Process::start(self.name(), command);
        let port = process.await_number(DEADLINE, listening).await;
        Service { port, group: Pid::from_raw(process.await_number(DEADLINE, GROUP).await), process }
    }
}

/// The text before the id of the process group in a subject's log.
pub(crate) const GROUP: &str = "its process group is ";

/// gunicorn in the virtual environment of `make compare`. It ends with its parent.
fn peer() -> Command {
    let home = functional::root();
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(home.join("target/compare/venv/bin/gunicorn"));
    command.args([
        "--bind",
        "127.0.0.1:0",
        "--workers",
        "1",
        "--threads",
        "8",
        "--no-control-socket",
        "peer:app",
    ]);
    command.arg("--chdir").arg(home.join("functional/tests/services/recover")).env("PYTHONUNBUFFERED", "1");
    // Don't write compiled files beside the source.
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

#[derive(Debug)]
pub(crate) struct Service {
    /// Its port on 127.0.0.1.
    pub(crate) port: u16,
    /// `None` after a kill, because the id can then belong to another process.
    group: Option<Pid>,
    process: Process,
}

impl Service {
    /// Sends SIGKILL to the whole group.
    pub(crate) async fn kill(mut self) {
        self.signal(Signal::KILL);
        self.group = None;
        self.process.kill_9().await;
    }

    /// Sends SIGSTOP to the whole group, and waits until it has stopped.
    pub(crate) async fn stop(&self) {
        self.signal(Signal::STOP);
        self.process.stop().await;
    }

    pub(crate) fn cont(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let group = self.group.expect("the subject was not killed");
        kill_process_group(group, signal).unwrap_or_else(|error| panic!("no {signal:?}: {error}"));
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.group.map(|group| kill_process_group(group, Signal::KILL));
    }
}
