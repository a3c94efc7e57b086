//! Runs the program `pushonce`.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use functional::wait::DEADLINE;
use rustix::process::{Pid, Signal, kill_process};

#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Ran {
    /// Asserts the exit code, and that stdout contains `words`.
    #[track_caller]
    pub(crate) fn assert_out(&self, code: i32, words: &str) {
        assert!(self.code == code && self.out.contains(words), "expected {code} and {words:?}: {self:?}");
    }

    /// Asserts the exit code, and that stderr contains `words`.
    #[track_caller]
    pub(crate) fn assert_err(&self, code: i32, words: &str) {
        assert!(self.code == code && self.err.contains(words), "expected {code} and {words:?}: {self:?}");
    }

    /// Asserts the exit code, all of stdout, and an empty stderr.
    #[track_caller]
    pub(crate) fn assert_prints(&self, code: i32, out: &str) {
        assert_eq!((self.code, &*self.out, &*self.err), (code, out, ""));
    }

    /// Asserts the exit code, an empty stdout, and one line on stderr.
    #[track_caller]
    pub(crate) fn assert_error_line(&self, code: i32) {
        assert_eq!((self.code, &*self.out, self.err.lines().count()), (code, "", 1), "{}", self.err);
    }

    pub(crate) fn json_lines(&self) -> Vec<serde_json::Value> {
        self.out.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }
}

/// The program without the variables for stores and terminals in the environment of the tests.
pub(crate) fn program(arguments: &[&str], variables: &[(&'static str, String)]) -> Command {
    let mut command = Command::new(functional::programs::program("pushonce"));
    command.env_remove("PUSHONCE_STORE").env_remove("NO_COLOR").env("TERM", "xterm");
    command.args(arguments).envs(variables.iter().map(|(name, value)| (name, value)));
    command
}

pub(crate) fn run(arguments: &[&str], stdin: &[u8]) -> Ran {
    run_with(arguments, &[], stdin)
}

/// Runs on its own thread, because some servers run in the test's runtime.
pub(crate) async fn run_async(arguments: &[&str], variables: Vec<(&'static str, String)>) -> Ran {
    let arguments: Vec<_> = arguments.iter().map(ToString::to_string).collect();
    let run = move || run_with(&arguments.iter().map(String::as_str).collect::<Vec<_>>(), &variables, b"");
    tokio::task::spawn_blocking(run).await.unwrap()
}

pub(crate) fn run_with(arguments: &[&str], variables: &[(&'static str, String)], stdin: &[u8]) -> Ran {
    let mut command = program(arguments, variables);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    // The program may end before it has read everything.
    let _ = child.stdin.take().expect("stdin is piped").write_all(stdin);
    let (pid, (ended, output)) = (Pid::from_child(&child), mpsc::channel());
    std::thread::spawn(move || ended.send(child.wait_with_output().expect("it ends")));
    let output = output.recv_timeout(DEADLINE).unwrap_or_else(|_| {
        let _ = kill_process(pid, Signal::KILL);
        panic!("`pushonce {}` has not ended within {DEADLINE:?}", arguments.join(" "))
    });
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Ran { code: output.status.code().expect("no signal"), out: text(output.stdout), err: text(output.stderr) }
}
