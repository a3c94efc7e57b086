//! Runs the program `pushonce` on a store, and fills that store with keys, tasks and dead letters.

use functional::wait::DEADLINE;
use pushonce::Store;
use std::time::Duration;

use pushonce::key::IntoKey as _;
use pushonce::lock;
use pushonce::store::{Force, Reset};
use pushonce_submit::Submitter;
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::{Value, json};
use sqlx::SqlitePool;

use crate::command::program::{Ran, run_async};
use crate::command::site::Site;

/// The program with a store in its environment.
pub(crate) struct Asked {
    pub(crate) store: Store,
    pub(crate) variables: Vec<(&'static str, String)>,
    /// Keeps the file of [`Asked::sqlite`].
    _site: Option<Site>,
}

impl Asked {
    pub(crate) fn of(site: &Site) -> Self {
        Self { store: site.store(), variables: site.variables(), _site: None }
    }

    /// On a SQLite file of its own.
    pub(crate) async fn sqlite() -> Self {
        let site = Site::sqlite().await;
        Self { store: site.store(), variables: site.variables(), _site: Some(site) }
    }

    /// The program's variables followed by `more`, for a proxy on the same store.
    pub(crate) fn env<'a>(&'a self, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let own = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        own.chain(more.iter().copied()).collect()
    }

    /// Allows emulators, and removes the lines that name them, and the summary of a redrive.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Ran {
        let publishes = arguments.contains(&"redrive") && std::env::var_os("PUBSUB_EMULATOR_HOST").is_some();
        let emulated =
            publishes || self.variables.iter().any(|(name, _)| name.ends_with("STORE_EMULATOR_HOST"));
        let more = if emulated { &["--emulator"][..] } else { &[] };
        let ran = run_async(&[arguments, more].concat(), self.variables.clone()).await;
        // A redrive's totals end its summary.
        let totals = ran.err.split_once("Resumes: ").and_then(|(_, rest)| rest.split_once('\n'));
        let lines = totals.map_or(&*ran.err, |(_, rest)| rest).split_inclusive('\n');
        let err = lines.filter(|line| !line.contains(" is the emulator at ")).collect();
        Ran { err, ..ran }
    }

    /// The output of a command that must succeed with an empty stderr.
    pub(crate) async fn stdout(&self, arguments: &[&str]) -> String {
        let ran = self.run(arguments).await;
        assert_eq!((ran.code, &*ran.err), (0, ""), "{arguments:?}");
        ran.out
    }

    /// The exit code and the printed JSON.
    pub(crate) async fn json(&self, arguments: &[&str]) -> (i32, Value) {
        let ran = self.run(&[arguments, &["--json"]].concat()).await;
        assert_eq!(ran.err, "");
        (ran.code, serde_json::from_str(&ran.out).expect(&ran.out))
    }

    /// The JSON object in each line of a list.
    pub(crate) async fn lines(&self, arguments: &[&str]) -> Vec<Value> {
        let ran = self.run(&[arguments, &["--json"]].concat()).await;
        assert_eq!((ran.code, &*ran.err), (0, ""));
        ran.json_lines()
    }

    /// The record that `show` prints.
    pub(crate) async fn key(&self, name: &str) -> Value {
        self.run(&["show", name, "--json"])
            .await
            .json_lines()
            .first()
            .map_or(Value::Null, |page| page["record"].clone())
    }

    /// The open failures.
    pub(crate) async fn failed(&self) -> Vec<Value> {
        let mut events = self.lines(&["list"]).await;
        events.retain(|event| event.get("pattern").is_some());
        events
    }

    /// The events with these statuses, which are separated by commas.
    pub(crate) async fn listed(&self, statuses: &str) -> Vec<Value> {
        self.lines(&["list", "--status", statuses, "--scan"]).await
    }

    /// Runs `replay` against the service at `url`. It must succeed.
    pub(crate) async fn replay(&self, url: &str, arguments: &[&str]) -> Vec<Value> {
        self.lines(&[&["replay", "--url", url], arguments].concat()).await
    }

    /// Waits until this many failures are open, because a response doesn't wait long for the index.
    pub(crate) async fn await_failures(&self, count: usize) {
        let listed = async { while self.failed().await.len() != count {} };
        tokio::time::timeout(DEADLINE, listed).await.expect("the number of failures");
    }

    pub(crate) async fn done(&self, consumer: &str, text: &str) {
        lock((consumer, text), &self.store).run(async { Ok(()) }).await.unwrap();
    }

    /// Adds many done keys (`po-1`, `po-2`, ...) to the file of a SQLite site by copying one.
    pub(crate) async fn many(&self, count: i64) {
        self.done("orders", "po-1").await;
        let copies = "WITH RECURSIVE count (at) AS (SELECT 2 UNION ALL SELECT at + 1 FROM count WHERE at < $1) \
            INSERT INTO pushonce SELECT name || at, token, replace(document, 'po-1', 'po-' || at), written_at, \
            expires_at FROM pushonce, count";
        let copied = sqlx::query(copies).bind(count).execute(&self.file().await).await.unwrap();
        assert_eq!(copied.rows_affected(), count.unsigned_abs() - 1);
    }

    /// Runs a statement on the file of a SQLite site, and returns the number of changed rows.
    pub(crate) async fn execute(&self, sql: &'static str) -> u64 {
        sqlx::query(sql).execute(&self.file().await).await.unwrap().rows_affected()
    }

    /// A direct connection to the file of a SQLite site.
    pub(crate) async fn file(&self) -> SqlitePool {
        let url = self.variables.iter().find(|(name, _)| *name == "PUSHONCE_STORE");
        SqlitePool::connect(&url.unwrap().1).await.unwrap()
    }

    /// Leaves an abandoned claim, as after a crash.
    pub(crate) async fn held(&self, consumer: &str, text: &str, lease: Duration) {
        let guard = lock((consumer, text), &self.store).lease(lease).time_limit(Duration::from_millis(1));
        guard.run(std::future::pending::<Result<(), _>>()).await.unwrap_err();
    }

    /// Leaves a free key with a record, by a forced reset during the work.
    pub(crate) async fn freed(&self, consumer: &str, text: &str) {
        let (store, key) = (self.store.clone(), (consumer, text).into_key().unwrap());
        let taken = key.clone();
        let work = async move { Ok(store.reset(&taken, Force::Yes).await?) };
        assert_eq!(lock(key, &self.store).run(work).await.unwrap(), Reset::Freed);
    }

    /// Submits a task and returns its id.
    pub(crate) async fn submitted(&self, key: &str) -> String {
        let submitter = Submitter::new(self.store.clone(), FakeTopic::new(), "projects/p/topics/t");
        let submitted = submitter.submit("charge", &json!({"order": key})).idempotency_key(key).send().await;
        submitted.unwrap().task.task_id.to_string()
    }
}

/// One string field of each line.
pub(crate) fn column<'a>(lines: &'a [Value], name: &str) -> Vec<&'a str> {
    lines.iter().map(|line| line[name].as_str().unwrap()).collect()
}

/// Asserts the value of each field that `expected` has.
#[track_caller]
pub(crate) fn assert_fields(found: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&found[name], value, "{name} of {found}");
    }
}
