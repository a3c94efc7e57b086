//! Child processes, for faults of stores without a server. One is killed while every step makes its call. The other
//! locks the SQLite file.
//!
//! Each child is this test program, with an environment variable for its role.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use functional::aging::expire_lease;
use pushonce::guard::{RunError, Skip, at_most_once};
use pushonce::store::record::RunMode;
use pushonce_testing::chaos::Chaos;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{Connection as _, Executor as _};

use super::cell::Cell;
use super::column::Column;
use super::faults::Fault;
use super::rows::Row;
use super::runner::{Cells, Link, RunningCells, cell, file};
use super::{operator, steps};
use crate::clock::slowly;
use crate::faults::fixture::eventually;
use crate::faults::site::Site;

/// The role of a child, `killed` or `locks`, and the path of the file.
const PART: &str = "PUSHONCE_TEST_FAULTS_PART";
const READY: &str = "at the call";

/// In a child process, plays its role until the parent kills it.
pub(crate) async fn play() {
    let Ok(part) = std::env::var(PART) else { return };
    let site = match part.split_once(' ') {
        Some(("killed", "")) => Site::memory().await,
        Some(("killed", path)) => Site::file(path.into()),
        Some(("locks", path)) => return lock(path).await,
        _ => unreachable!("unknown role {part}"),
    };
    let (column, mut made) = (Column::of(Fault::Restarted), RunningCells::default());
    for row in Row::ALL {
        let link = Link::InProcess(Chaos::new(site.store()));
        let member = column.member(row);
        let cell = cell(&site, (row, Fault::Restarted), Some(member), &link);
        made.make(&cell, steps::make(cell.clone()));
    }
    column.prepared().await;
    slowly(async {
        column.at_the_call().await;
        println!("\n{READY}");
        std::future::pending::<()>().await;
    })
    .await;
}

async fn lock(path: &str) {
    let options = SqliteConnectOptions::new().filename(path);
    let mut connection = SqliteConnection::connect_with(&options).await.expect("the file");
    connection.execute("BEGIN IMMEDIATE").await.expect("its lock");
    println!("\n{READY}");
    std::future::pending::<()>().await;
}

/// A child process. Dropping it kills it.
pub(crate) struct Helper(Child);

impl Helper {
    /// Starts a child, and waits until it is ready.
    async fn start(test: &str, part: String) -> Self {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command.args(["--exact", test, "--nocapture"]).env(PART, part).stdout(Stdio::piped());
        let mut child = command.spawn().expect("this program runs again");
        let said = BufReader::new(child.stdout.take().expect("a pipe"));
        let ready =
            tokio::task::spawn_blocking(|| said.lines().any(|line| line.is_ok_and(|line| line == READY)));
        assert!(ready.await.expect("it is read"), "the child process ended before it was ready");
        Self(child)
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Locks the SQLite file until the child is dropped.
pub(crate) async fn locks(test: &str, site: &Site) -> Helper {
    Helper::start(test, format!("locks {}", file(site).display())).await
}

/// Kills a process while every step makes its call, then checks what the next process finds.
pub(crate) async fn killed(test: &str, name: &str, site: &Site) -> Cells {
    // The memory store has no path.
    let place = if name == "memory" { String::new() } else { file(site).display().to_string() };
    drop(Helper::start(test, format!("killed {place}")).await);
    let mut made = RunningCells::default();
    for row in Row::ALL {
        let link = Link::InProcess(Chaos::new(site.store()));
        let cell = cell(site, (row, Fault::Restarted), None, &link);
        if cell.direct.read(&cell.key).await.expect("the store responds").is_some() {
            expire_lease(&cell.direct, &cell.key).await;
        }
        made.make(&cell, found(cell.clone()));
    }
    made.cells().await
}

/// Repeats the step after the kill, and returns the text of the cell.
pub(crate) async fn found(cell: Arc<Cell>) -> &'static str {
    match cell.row {
        Row::MarkCreate => {
            let attempt = async || at_most_once(&cell.key, cell.direct()).run(async { Ok(()) }).await.ok();
            match eventually("the store answers", attempt).await {
                Some(()) => "killed, then won",
                None => "killed, then lost",
            }
        }
        row if row.is_admin() => operator::find(row, &cell).await,
        _ => {
            let (direct, mode) =
                (cell.direct(), if cell.row == Row::ReclaimRead { RunMode::Mutex } else { RunMode::Lock });
            let attempt = async || match cell.claim(mode, &direct, |_| async { Ok(()) }).await {
                Ok(()) => Some("killed, then won"),
                Err(RunError::Skipped(Skip::Duplicate { .. })) => Some("killed, then a duplicate"),
                Err(RunError::Skipped(Skip::InProgress { .. })) => None,
                Err(RunError::Store(error)) if error.is_transient() => None,
                Err(error) => panic!("the next run got {error:?}"),
            };
            let said = eventually("the next run has an answer", attempt).await;
            // Later runs are duplicates.
            if mode == RunMode::Lock {
                let again = eventually("the store answers", async || {
                    let again = cell.claim(mode, &direct, |_| async { Ok(()) }).await;
                    Some(again).filter(|again| !matches!(again, Err(RunError::Store(_))))
                });
                let again = again.await;
                assert!(matches!(again, Err(RunError::Skipped(Skip::Duplicate { .. }))), "{again:?}");
            }
            said
        }
    }
}
