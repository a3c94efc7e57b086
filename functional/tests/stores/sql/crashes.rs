//! After the crash of a server or a process, no acknowledged write is lost.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pushonce::guard::{RunError, Skip};
use pushonce::key::IntoKey as _;
use pushonce::lock;
use pushonce::store::{self, Backend, Swap};
use pushonce_sql::Sql;
use rustix::process::{Signal, getpid, kill_process};
use sqlx::{MySql, Postgres, Sqlite};

use crate::sql::private::Private;
use crate::sql::report;
use crate::sql::server::{Server, TestDb, key, record, written};
use crate::support::{WAIT_TIMEOUT, assert_duplicate, wait_until};

/// Set in a child process: the URL of its database.
const CHILD: &str = "PUSHONCE_TEST_SQL_CHILD";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_success_survives_a_postgres_crash() {
    a_success_survives_a_server_crash::<Postgres>(Private::postgres()).await;
    report::test("postgres", "sql::crashes::a_success_survives_a_postgres_crash");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_success_survives_a_mariadb_crash() {
    a_success_survives_a_server_crash::<MySql>(Private::mariadb()).await;
    report::test("mariadb", "sql::crashes::a_success_survives_a_mariadb_crash");
}

async fn a_success_survives_a_server_crash<DB: Server>(server: Private) {
    let db = TestDb::<DB>::of(&server.url(), "pushonce");
    let store = store::connect(&db.url).unwrap();
    super::create_table_when_ready(&db.store()).await;
    let held = written(store.swap(&key(), None, &record(1)).await.unwrap());
    let server = Arc::new(Mutex::new(server));
    for round in 0..3 {
        let name = ("orders", format!("round-{round}"));
        let crashing = server.clone();
        let ran = lock(name.clone(), &store).run(async move {
            tokio::task::spawn_blocking(move || crashing.lock().unwrap().restart()).await?;
            Ok(())
        });
        ran.await.unwrap();
        // The success may be recorded after `run` has returned.
        let again = async {
            loop {
                match lock(name.clone(), &store).run(async { Ok(()) }).await {
                    Err(RunError::Skipped(Skip::Duplicate { .. })) => return,
                    Ok(()) => panic!("it ran twice"),
                    // The key is still held, or the server is not ready.
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, again).await.expect("the success is recorded");
        let stored = store.read(&key()).await.unwrap().unwrap();
        assert_eq!(stored.version, held, "the record from before the crash has changed");
    }
}

/// Runs this test again in a child process.
fn child(name: &str, file: &TestDb<Sqlite>) -> Command {
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", name, "--nocapture"]).env(CHILD, &file.url);
    child.env_remove("PUSHONCE_TEST_REPORT").stdout(Stdio::piped()).stderr(Stdio::piped());
    child
}

#[tokio::test]
async fn a_success_survives_sigkill() {
    const NAME: &str = "sql::crashes::a_success_survives_sigkill";
    const KEYS: usize = 20;
    let name = |round, at| ("orders", format!("{round}-{at}"));
    if let Ok(value) = std::env::var(CHILD) {
        let (url, round) = value.split_once('#').unwrap();
        let store = store::connect(url).unwrap();
        for at in 0..KEYS {
            lock(name(round.to_owned(), at), &store).run(async { Ok(()) }).await.unwrap();
        }
        kill_process(getpid(), Signal::KILL).unwrap();
    }
    let db = TestDb::<Sqlite>::new();
    for round in 0..10 {
        let mut child = child(NAME, &db);
        let output = child.env(CHILD, format!("{}#{round}", db.url)).output().unwrap();
        assert_eq!(output.status.code(), None, "{}", String::from_utf8_lossy(&output.stderr));
        // A new store on the same file must see all successes.
        let store = store::connect(&db.url).unwrap();
        for (round, at) in (0..=round).flat_map(|round| (0..KEYS).map(move |at| (round, at))) {
            assert_duplicate(&store, &name(round.to_string(), at).into_key().unwrap()).await;
        }
    }
    report::test("sqlite", NAME);
}

#[tokio::test]
async fn killed_writers_do_not_damage_the_file() {
    const NAME: &str = "sql::crashes::killed_writers_do_not_damage_the_file";
    if let Ok(value) = std::env::var(CHILD) {
        let (url, name) = value.split_once('#').unwrap();
        let store = store::connect(url).unwrap();
        let mut out = std::io::stdout();
        for at in 0..u64::MAX {
            lock(("orders", format!("{name}-{at}")), &store).run(async { Ok(()) }).await.unwrap();
            // One write per line, so that no line is cut.
            out.write_all(format!("done:{name}-{at}\n").as_bytes()).unwrap();
            out.flush().unwrap();
        }
    }
    let db = TestDb::<Sqlite>::new();
    let mut done = Vec::new();
    for round in 0..3 {
        let mut children: Vec<_> = (0..3)
            .map(|at| child(NAME, &db).env(CHILD, format!("{}#{round}-{at}", db.url)).spawn().unwrap())
            .collect();
        let mut readers = Vec::new();
        for child in &mut children {
            let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
            let names = lines.filter_map(|line| Some(line.split_once("done:")?.1.to_owned()));
            let (sender, receiver) = std::sync::mpsc::channel();
            std::thread::spawn(move || names.for_each(|name| _ = sender.send(name)));
            readers.push(receiver);
        }
        // Kill each child while the others write.
        for (child, names) in children.iter_mut().zip(readers) {
            done.extend((0..5).map(|_| names.recv().expect("the child keeps writing")));
            child.kill().unwrap();
            assert_eq!(child.wait().unwrap().code(), None, "it ended by itself");
            done.extend(names);
        }
    }
    let store = store::connect(&db.url).unwrap();
    for name in &done {
        assert_duplicate(&store, &("orders", name).into_key().unwrap()).await;
    }
    let sound = sqlx::query_scalar::<_, String>("PRAGMA integrity_check").fetch_one(&db.pool(1)).await;
    assert_eq!(sound.unwrap(), "ok");
    report::test("sqlite", NAME);
}

// `drain` waits for writes, but not for a purge.
#[tokio::test]
async fn a_purge_does_not_delay_a_shutdown() {
    const NAME: &str = "sql::crashes::a_purge_does_not_delay_a_shutdown";
    if let Ok(url) = std::env::var(CHILD) {
        let db = TestDb::<Sqlite>::of(&url, "pushonce");
        let store = Sql::builder(db.pool(1)).purge_every(Duration::from_secs(3600)).build().unwrap();
        store.create_table().await.unwrap();
        assert!(matches!(store.swap(&key(), None, &record(1)).await.unwrap(), Swap::Written(_)));
        let drained = pushonce::drain(Duration::from_secs(20)).await;
        assert!(!drained.cancelled && drained.left == 0, "{drained:?}");
        assert_eq!(store.purge_expired(1).await.unwrap(), 0, "the store still works");
        return;
    }
    let db = TestDb::<Sqlite>::ready().await;
    let output = child(NAME, &db).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    report::test("sqlite", NAME);
}

#[tokio::test]
async fn a_key_runs_again_after_its_holders_lease_expires() {
    let db = TestDb::<Sqlite>::new();
    let store = store::connect(&db.url).unwrap();
    let claimed = pushonce::store::Record { lease: Duration::from_millis(100), ..record(1) };
    let held = ("orders", "po-1").into_key().unwrap();
    let _ = written(store.swap(&held, None, &claimed).await.unwrap());
    wait_until("the lease expires", 20, async || lock(&held, &store).run(async { Ok(()) }).await.is_ok())
        .await;
    report::test("sqlite", "sql::crashes::a_key_runs_again_after_its_holders_lease_expires");
}
