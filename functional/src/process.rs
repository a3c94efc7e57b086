//! Starts, signals and ends a child process, and prints its log if the test fails.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use pushonce_testing::support::deadline::Deadline;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;

use crate::client;
pub use crate::ports::free_port;
use crate::programs::program;
use crate::wait::DEADLINE;

const POLL: Duration = Duration::from_millis(20);
/// The text before the port in the log of a process that calls [`listen`].
pub const LISTENING: &str = "it listens on ";

/// A child process. Dropping it kills it; if the test panics, its log is printed.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: watch::Receiver<String>,
}

impl Process {
    /// Starts a command. The log has its stdout and stderr.
    pub fn start(name: &str, mut command: Command) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{name} does not start: {error}"));
        let (written, log) = watch::channel(String::new());
        keep(child.stdout.take().expect("stdout is piped"), written.clone());
        keep(child.stderr.take().expect("stderr is piped"), written);
        Self { name: name.to_owned(), child, log }
    }

    /// Sends SIGKILL, so the process can't finish anything, and waits for its end.
    pub async fn kill_9(&mut self) {
        self.signal(Signal::KILL);
        self.ended(DEADLINE).await;
    }

    /// The same, unless it has ended already.
    pub async fn kill_9_if_running(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.kill_9().await;
        }
    }

    /// Sends SIGSTOP, so the process pauses like an instance without CPU until [`Process::cont`].
    ///
    /// Returns when it is stopped.
    pub async fn stop(&self) {
        self.signal(Signal::STOP);
        let deadline = Deadline::until("the process has stopped");
        while self.state() != Some('T') {
            deadline.check();
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends SIGCONT.
    pub fn cont(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGTERM, as Cloud Run does to shut an instance down.
    pub fn term(&self) {
        self.signal(Signal::TERM);
    }

    /// Waits for the process to end. Fails if it still runs after the limit.
    pub async fn ended(&mut self, limit: Duration) -> ExitStatus {
        match tokio::time::timeout(limit, self.child.wait()).await {
            Ok(status) => status.expect("a child can be waited for"),
            Err(_) => panic!("{} still runs after {limit:?}", self.name),
        }
    }

    /// The resident memory in bytes, now and at its peak.
    pub fn memory(&self) -> [u64; 2] {
        ["VmRSS:", "VmHWM:"].map(|field| self.status(field) * 1024)
    }

    /// The number after a field of proc_pid_status(5), such as `Threads:`.
    pub fn status(&self, field: &str) -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.id())).expect("a running process");
        let line = status.lines().find_map(|line| line.strip_prefix(field)).expect(field);
        line.trim().trim_end_matches(" kB").parse().expect("a number")
    }

    /// The number of open file descriptors.
    pub fn open_files(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.id())).expect("a running process").count()
    }

    /// The log so far.
    pub fn log(&self) -> String {
        self.log.borrow().clone()
    }

    /// The complete log. Call it after the process has ended.
    pub async fn last_words(&self) -> String {
        let mut log = self.log.clone();
        while log.changed().await.is_ok() {}
        self.log()
    }

    /// Waits until the log contains this text.
    pub async fn await_log(&self, limit: Duration, text: &str) {
        self.search_log(limit, text, |log| log.contains(text).then_some(())).await;
    }

    /// Waits until the log contains this text, and returns the number after it.
    pub async fn await_number<N: std::str::FromStr>(&self, limit: Duration, text: &str) -> N {
        let rest = self.search_log(limit, text, |log| Some(log.split_once(text)?.1.to_owned())).await;
        let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
        digits.parse().unwrap_or_else(|_| panic!("{} wrote no number after {text:?}", self.name))
    }

    /// Waits until `find` returns a value for the log. `text` describes that value if the wait fails.
    pub async fn search_log<T>(&self, limit: Duration, text: &str, find: impl Fn(&str) -> Option<T>) -> T {
        let mut log = self.log.clone();
        match tokio::time::timeout(limit, log.wait_for(|log| find(log).is_some())).await {
            Ok(Ok(log)) => find(&log).expect("the log is unchanged"),
            Ok(Err(_)) => panic!("{} ended without writing {text:?}", self.name),
            Err(_) => panic!("{} did not write {text:?} in {limit:?}", self.name),
        }
    }

    // The letter after the name in brackets; T means stopped (proc_pid_stat(5)).
    fn state(&self) -> Option<char> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.id())).ok()?;
        stat.rsplit(") ").next()?.chars().next()
    }

    fn id(&self) -> u32 {
        // After a wait, the child has no id, because another process may have that id by then.
        self.child.id().unwrap_or_else(|| panic!("{} has ended already", self.name))
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.id()).ok().and_then(Pid::from_raw).expect("a process id");
        kill_process(pid, signal)
            .unwrap_or_else(|error| panic!("can't send {signal:?} to {}: {error}", self.name));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the log of {}\n{}---", self.name, self.log.borrow().as_str());
        }
    }
}

/// One instance of a service of this workspace.
#[derive(Debug)]
pub struct Instance {
    pub process: Process,
    pub port: u16,
}

impl Instance {
    /// Starts an example or a program with these environment variables on a free port or their `PORT`, and waits until it
    /// is healthy. Arguments follow the program's name, separated by spaces.
    ///
    /// `name` identifies the instance in logs.
    pub async fn start(command_line: &str, name: &str, variables: &[(&str, &str)]) -> Self {
        let mut arguments = command_line.split(' ');
        let program = program(arguments.next().expect("the name of a program"));
        let command = || {
            let mut command = plain(&program);
            command.args(arguments.clone());
            command
        };
        Self::start_command(command, name, variables).await
    }

    /// Like [`Instance::start`], for a command that the caller builds. Each attempt gets a new command.
    pub async fn start_command(
        command: impl Fn() -> Command,
        name: &str,
        variables: &[(&str, &str)],
    ) -> Self {
        for _ in 0..5 {
            let given =
                variables.iter().find(|(name, _)| *name == "PORT").and_then(|(_, port)| port.parse().ok());
            let port = given.unwrap_or_else(free_port);
            let mut command = command();
            if command.as_std().get_envs().all(|(name, value)| name != "PUSHONCE_STORE" || value.is_none()) {
                // Otherwise all instances would share a file in the current folder.
                command.env("PUSHONCE_STORE", "memory:");
            }
            command.env("PORT", port.to_string()).envs(variables.iter().copied());
            let mut process = Process::start(name, command);
            if is_healthy(&mut process, port).await {
                return Self { process, port };
            }
            // Another process may have taken the port in between.
            let log = process.last_words().await;
            assert!(log.contains("in use"), "{name} did not become healthy:\n{log}");
        }
        panic!("{name} found no free port in five attempts")
    }

    /// Waits until a process that calls [`listen`] has logged its port.
    pub async fn listening(process: Process) -> Self {
        Self { port: process.await_number(DEADLINE, LISTENING).await, process }
    }

    pub fn address(&self) -> SocketAddr {
        client::local(self.port)
    }

    /// The URL of this path.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address())
    }

    /// Sends a request. Fails if there is no response.
    pub async fn send(&self, request: Request<Bytes>) -> Response<Bytes> {
        client::send(self.address(), request).await.expect("a response")
    }

    /// Sends a request, and returns its status and outcome.
    pub async fn push(&self, request: Request<Bytes>) -> (u16, String) {
        client::status_and_outcome(&self.send(request).await)
    }

    /// Polls until the instance accepts no more connections.
    pub async fn await_closed(&self, limit: Duration, pause: Duration) {
        let is_closed = async || tokio::net::TcpStream::connect(self.address()).await.is_err();
        assert!(crate::wait::until(limit, pause, is_closed).await, "{} still listens", self.process.name);
    }
}

/// A [`plain`] command that runs one test of this test program. The test takes its role from the environment.
pub fn rerun(test: &str) -> Command {
    let mut command = plain(&std::env::current_exe().expect("a path"));
    command.args(["--exact", test, "--nocapture"]);
    command
}

/// Binds a free port in a child process, and logs it for [`Instance::listening`].
pub async fn listen() -> tokio::net::TcpListener {
    let listener = tokio::net::TcpListener::bind(client::local(0)).await.expect("a free port");
    println!("{LISTENING}{}", listener.local_addr().expect("a bound address").port());
    listener
}

/// A command without the settings of pushonce that this process has, for example from a developer's shell.
pub fn plain(program: &Path) -> Command {
    block_registration();
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("PUSH")
            || text.ends_with("_SECONDS")
            || ["K_SERVICE", "PORT", "RUST_LOG"].contains(&&*text)
        {
            command.env_remove(&name);
        }
    }
    command.env("PUSHONCE_BIND", "127.0.0.1");
    command
}

/// Tests share their working directory. A proxy that registered there would lend its store and URL to the commands of
/// other tests, so a directory takes the place of its file.
fn block_registration() {
    const FILE: &str = ".pushonce-run";
    let _ = std::fs::remove_file(FILE);
    let _ = std::fs::create_dir(FILE);
}

async fn is_healthy(process: &mut Process, port: u16) -> bool {
    let healthy = async {
        loop {
            let request = Request::get("/healthz").body(Bytes::new()).expect("a request");
            match client::send(client::local(port), request).await {
                Ok(answer) if answer.status() == StatusCode::OK => break,
                _ => tokio::time::sleep(POLL).await,
            }
        }
    };
    tokio::select! {
        () = healthy => true,
        _ = process.child.wait() => false,
        () = tokio::time::sleep(DEADLINE) => panic!("{} is not healthy after {DEADLINE:?}", process.name),
    }
}

fn keep(output: impl AsyncRead + Send + Unpin + 'static, log: watch::Sender<String>) {
    tokio::spawn(async move {
        let mut lines = BufReader::new(output).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            log.send_modify(|log| {
                log.push_str(&line);
                log.push('\n');
            });
        }
    });
}
