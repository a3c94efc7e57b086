//! Runs the program `pushonce` on a store, and fills that store with keys, tasks and dead letters.

use pushonce::Store;
use std::time::Duration;

use pushonce::store::{Force, Reset};
use pushonce::{IntoKey as _, lock};
use pushonce_submit::{Submitted, Submitter};
use pushonce_testing::own::fake_topic::FakeTopic;
use serde_json::{Value, json};
use sqlx::SqlitePool;

use crate::command::program::{Ran, run_with};
use crate::command::site::Site;

/// The program with a store in its environment.
pub(crate) struct Asked {
    pub(crate) store: Store,
    pub(crate) operated: Store,
    pub(crate) variables: Vec<(&'static str, String)>,
}

impl Asked {
    pub(crate) fn of(site: &Site) -> Self {
        let operated = site.store();
        Self { store: operated.clone(), operated, variables: site.variables() }
    }

    /// Runs on its own thread, because some servers run in this runtime. Allows emulators, and removes the lines that
    /// name them.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Ran {
        let publishes = arguments.contains(&"redrive") && std::env::var_os("PUBSUB_EMULATOR_HOST").is_some();
        let emulated =
            publishes || self.variables.iter().any(|(name, _)| name.ends_with("STORE_EMULATOR_HOST"));
        let more = if emulated { &["--emulator"][..] } else { &[] };
        let arguments: Vec<_> = arguments.iter().chain(more).map(ToString::to_string).collect();
        let variables = self.variables.clone();
        let run = move || {
            let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
            run_with(&arguments, &variables, b"")
        };
        let ran = tokio::task::spawn_blocking(run).await.unwrap();
        let err =
            ran.err.split_inclusive('\n').filter(|line| !line.contains(" is the emulator at ")).collect();
        Ran { err, ..ran }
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
        ran.out.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }

    /// Waits until this many failures are open, because a response doesn't wait long for the index.
    pub(crate) async fn await_failures(&self, count: usize) {
        let listed =
            async { while self.lines(&["keys", "list", "--state", "failed"]).await.len() != count {} };
        tokio::time::timeout(Duration::from_secs(60), listed).await.expect("the number of failures");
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

    pub(crate) async fn submitted(&self, key: &str) -> Submitted {
        let submitter = Submitter::new(self.store.clone(), FakeTopic::new(), "projects/p/topics/t");
        submitter.submit("charge", &json!({"order": key})).idempotency_key(key).send().await.unwrap()
    }
}
