//! Runs `pushonce doctor` and reads its report.

use serde_json::Value;

use crate::command::program::{Ran, run_async};

/// Stands for every password and endpoint secret. No run may print it.
pub(super) const SECRET: &str = "pa55w0rd";

/// Always with `--emulator`, so that no request can leave for Google.
pub(super) async fn run(arguments: &[&str], variables: Vec<(&'static str, String)>) -> Ran {
    let ran = run_async(&[&["doctor", "--emulator"], arguments].concat(), variables).await;
    assert!(!ran.out.contains(SECRET) && !ran.err.contains(SECRET), "{}{}", ran.out, ran.err);
    ran
}

pub(super) struct Report {
    pub(super) code: i32,
    checks: Vec<Value>,
}

impl Report {
    pub(super) async fn of(arguments: &[&str], variables: Vec<(&'static str, String)>) -> Self {
        let ran = run(&[arguments, &["--json"]].concat(), variables).await;
        let report: Value = serde_json::from_str(&ran.out).expect(&ran.err);
        assert_eq!(ran.code, i32::from(report["failed"] == true));
        let checks = report["checks"].as_array().unwrap().clone();
        for check in &checks {
            assert_eq!(check["remedy"].is_null(), check["status"] == "passed", "{check}");
            assert!(check["status"] != "failed" || ran.code == 1, "{check}");
        }
        Self { code: ran.code, checks }
    }

    pub(super) async fn of_store(url: &str) -> Self {
        Self::of(&["--store", url], Vec::new()).await
    }

    /// Asserts the status of a check, and that its detail or remedy contains `words`.
    #[track_caller]
    pub(super) fn assert(&self, id: &str, status: &str, words: &str) -> &Self {
        let check = self.checks.iter().find(|check| check["id"] == id).expect(id);
        let text = format!("{} {}", check["detail"], check["remedy"]);
        let problems: Vec<_> = self.problems().map(Value::to_string).collect();
        assert!(check["status"] == status && text.contains(words), "{check}\n\n{}", problems.join("\n"));
        self
    }

    #[track_caller]
    pub(super) fn assert_passed_except(&self, ids: &[&str]) {
        for check in self.problems() {
            assert!(ids.iter().any(|id| check["id"] == *id), "{check}");
        }
        assert_eq!(self.code, 0);
    }

    fn problems(&self) -> impl Iterator<Item = &Value> {
        self.checks.iter().filter(|check| check["status"] != "passed")
    }
}
