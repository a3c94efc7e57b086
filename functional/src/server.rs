//! Servers that one test starts for itself with the scripts in `functional/servers`, and may kill, pause and restart.

use std::collections::VecDeque;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use pushonce_core::random::number;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::free_port;

/// Long, because the machine may be busy with other tests.
const PATIENCE: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(20);
const PORTS_TRIED: usize = 5;

/// A running server. Dropping it stops the server and deletes its directory. The kernel also ends it with the
/// thread that started it, so tests can't share it.
#[derive(Debug)]
pub struct Server {
    name: &'static str,
    directory: PathBuf,
    port: u16,
    process: Child,
}

impl Server {
    /// Starts the server with this script in `functional/servers`, on a free port.
    pub async fn start(name: &'static str) -> Self {
        let found = script(name, &["check"]);
        assert!(
            found.status.success(),
            "{name} is not installed:\n{}",
            String::from_utf8_lossy(&found.stderr)
        );
        let directory = std::env::temp_dir().join(format!("pushonce-{name}-{:016x}", number()));
        std::fs::create_dir(&directory).expect("a directory for temporary files");
        let port = free_port();
        let mut server = Self { name, process: run(name, &directory, port), directory, port };
        let mut tried = 1;
        while !server.is_ready().await {
            let taken = server.log().to_lowercase().contains("address already in use");
            assert!(taken && tried < PORTS_TRIED, "{}", server.failed());
            tried += 1;
            server.port = free_port();
            server.process = run(name, &server.directory, server.port);
        }
        server
    }

    /// The URL, in the form that the environment variable of this server takes.
    pub fn url(&self) -> String {
        let output = script(self.name, &["url", &self.port.to_string()]);
        String::from_utf8(output.stdout).expect("a URL is a text").trim().to_owned()
    }

    /// Sends SIGKILL, so the server can't finish anything, and waits for its end.
    pub fn kill(&mut self) {
        self.process.kill().expect("the server runs");
        self.process.wait().expect("a child can be waited for");
    }

    /// Starts it again on the same port and directory, and waits until it is ready.
    pub async fn restart(&mut self) {
        self.process = run(self.name, &self.directory, self.port);
        assert!(self.is_ready().await, "{}", self.failed());
    }

    /// Pauses the server and its child processes (SIGSTOP) until [`Server::go_on`]. Returns when all are stopped.
    pub async fn stop(&self) {
        let began = Instant::now();
        // The next round stops a child that was started meanwhile.
        while processes(self.process.id()).iter().any(|process| process.state != 'T') {
            assert!(began.elapsed() < PATIENCE, "{} does not stop", self.name);
            self.signal(Signal::STOP);
            tokio::time::sleep(POLL).await;
        }
    }

    /// Resumes the server (SIGCONT).
    pub fn go_on(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        for process in processes(self.process.id()) {
            // The process may have ended.
            let _ = kill_process(process.pid, signal);
        }
    }

    /// Waits until the server is ready. Returns false if it ended.
    async fn is_ready(&mut self) -> bool {
        let (url, began) = (self.url(), Instant::now());
        while self.process.try_wait().expect("a child has a status").is_none() {
            assert!(began.elapsed() < PATIENCE, "{}", self.failed());
            if script(self.name, &["ready", &url]).status.success() {
                // If the port was taken, another server may have answered.
                return self.process.try_wait().expect("a child has a status").is_none();
            }
            // Each check starts a script and a client, which compete with the server for the CPU.
            tokio::time::sleep(POLL * 10).await;
        }
        false
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    fn failed(&self) -> String {
        format!("{} did not start:\n{}", self.name, self.log())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // SIGTERM lets the server free shared resources. A stopped process gets no signal.
        self.go_on();
        let pid = Pid::from_child(&self.process);
        let began = Instant::now();
        while let Ok(None) = self.process.try_wait() {
            let signal = if began.elapsed() < Duration::from_secs(3) { Signal::TERM } else { Signal::KILL };
            let _ = kill_process(pid, signal);
            std::thread::sleep(POLL);
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn command(name: &str) -> Command {
    Command::new(format!("{}/servers/{name}", env!("CARGO_MANIFEST_DIR")))
}

fn script(name: &str, arguments: &[&str]) -> Output {
    command(name).args(arguments).output().expect("a script of functional/servers")
}

fn run(name: &str, directory: &Path, port: u16) -> Child {
    let log = File::options().create(true).append(true).open(directory.join("log")).expect("a log");
    let mut command = command(name);
    command.arg("run").arg(directory).arg(port.to_string()).stdin(Stdio::null());
    // By default, Redis keeps nothing after a kill.
    if name == "redis" {
        command.args(["--appendonly", "yes"]);
    }
    command
        .stdout(log.try_clone().expect("a log"))
        .stderr(log)
        .spawn()
        .expect("a script of functional/servers")
}

struct Process {
    pid: Pid,
    state: char,
}

/// The process and all its descendants, itself first (proc_pid_stat(5)).
fn processes(root: u32) -> Vec<Process> {
    let stats = std::fs::read_dir("/proc").expect("Linux has /proc").filter_map(|entry| {
        let stat = std::fs::read_to_string(entry.ok()?.path().join("stat")).ok()?;
        // The name, in brackets, may contain spaces.
        let (pid, rest) = (stat.split_once(' ')?.0, stat.rsplit_once(") ")?.1);
        let mut rest = rest.split(' ');
        Some((pid.parse().ok()?, rest.next()?.chars().next()?, rest.next()?.parse().ok()?))
    });
    let stats: Vec<(i32, char, i32)> = stats.collect();
    let mut found = Vec::new();
    let mut parents = VecDeque::from([i32::try_from(root).expect("a process id")]);
    while let Some(parent) = parents.pop_front() {
        for (id, state, its) in &stats {
            if *its == parent {
                parents.push_back(*id);
            }
            if let Some(pid) = Pid::from_raw(*id).filter(|_| *id == parent && *state != 'Z') {
                found.push(Process { pid, state: *state });
            }
        }
    }
    found
}
