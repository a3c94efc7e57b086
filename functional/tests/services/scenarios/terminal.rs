//! An operator's shell, with the CLI on its path.

use std::path::Path;

use functional::process::plain;
use functional::programs::program;

pub(super) struct Terminal {
    pub(super) variables: Vec<(&'static str, String)>,
}

impl Terminal {
    /// Returns the exit code of the script's first failing command, and all of its output.
    pub(super) async fn run(&self, script: &str) -> (i32, String) {
        let programs = program("pushonce").parent().unwrap().display().to_string();
        let mut bash = plain(Path::new("bash"));
        bash.args(["-ec", &format!("exec 2>&1\n{script}")]).envs(self.variables.iter().cloned());
        let output = bash
            .env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()))
            .output()
            .await
            .unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    }

    pub(super) async fn expect(&self, script: &str, code: i32, words: &str) -> String {
        let (found, output) = self.run(script).await;
        assert!(
            found == code && output.contains(words),
            "{script}\nexited with {found}, and printed:\n{output}"
        );
        output
    }
}
