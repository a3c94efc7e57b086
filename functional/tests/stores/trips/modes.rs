//! The round trips of `lock`, `mutex` and `at_most_once` in each state of the key.

use pushonce::Store;
use std::fmt::Write as _;
use std::time::Duration;

use pushonce::guard::{RunError, at_most_once, mutex};
use pushonce::key::{IntoKey, Key};
use pushonce::lock;
use pushonce::store::BoxError;
use pushonce::store::record::State;
use tokio::sync::oneshot;

use crate::clock::slowly;
use crate::support::LONG_LEASE;
use crate::trips::counted::Counted;
use crate::trips::site::Site;
use functional::aging::age;
use functional::on_servers;

/// The columns of the table in `trips.md`.
const CASES: [&str; 5] = ["first", "duplicate", "contended", "reclaim", "after release"];

/// For each verb and case: the trips to a store whose lost create returns the record, and to any other store.
const TABLE: [(RunMode, [(usize, usize); 5]); 3] = [
    (RunMode::Lock, [(2, 2), (1, 2), (1, 2), (3, 4), (3, 4)]),
    (RunMode::Mutex, [(3, 3), (3, 3), (1, 1), (3, 3), (3, 3)]),
    (RunMode::AtMostOnce, [(2, 2), (1, 2), (1, 2), (3, 4), (3, 4)]),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunMode {
    Lock,
    Mutex,
    AtMostOnce,
}

impl RunMode {
    fn name(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::Mutex => "mutex",
            Self::AtMostOnce => "at_most_once",
        }
    }

    /// Returns whether the handler ran and succeeded.
    async fn run<W>(self, key: &Key, store: &Store, work: W) -> bool
    where
        W: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let ran = match self {
            Self::Lock => lock(key, store).lease(LONG_LEASE).wait(Duration::ZERO).run(work).await,
            Self::Mutex => mutex(key, store).lease(LONG_LEASE).wait(Duration::ZERO).run(work).await,
            Self::AtMostOnce => {
                let guarded = at_most_once(key, store).lease(LONG_LEASE).ttl(LONG_LEASE).wait(Duration::ZERO);
                let marked = guarded.run(work).await;
                return matches!(marked, Ok(Some(())));
            }
        };
        match ran {
            Ok(()) => true,
            Err(RunError::Skipped(_) | RunError::Work(_)) => false,
            Err(error) => panic!("{error:?}"),
        }
    }

    /// Leaves an abandoned claim, like a crash.
    async fn crash(self, key: &Key, store: &Store) {
        let (limit, work) = (Duration::from_millis(1), std::future::pending());
        let ended = match self {
            Self::Lock => lock(key, store).lease(LONG_LEASE).time_limit(limit).run::<(), _>(work).await,
            Self::Mutex => mutex(key, store).lease(LONG_LEASE).time_limit(limit).run::<(), _>(work).await,
            // A mark blocks its key until its ttl ends.
            Self::AtMostOnce => return assert!(self.run(key, store, async { Ok(()) }).await),
        };
        assert!(matches!(ended, Err(RunError::Work(_))), "{ended:?}");
    }
}

fn key(mode: RunMode, case: &str) -> Key {
    ("trips", format!("{} {case}", mode.name())).into_key().unwrap()
}

/// Counts all cases on one store.
async fn counted(on: &Counted) -> Vec<(RunMode, Vec<usize>)> {
    let store = &on.store;
    let modes = TABLE.map(|(mode, _)| mode);
    // Statements and scripts are prepared once per connection.
    for mode in modes {
        let warm = key(mode, "warm");
        assert!(!RunMode::Lock.run(&warm, store, async { Err("no".into()) }).await);
        assert!(mode.run(&warm, store, async { Ok(()) }).await);
    }
    let mut column = Vec::new();
    for mode in modes {
        let mut row = Vec::new();
        for case in CASES {
            let key = key(mode, case);
            let holder = prepared(mode, case, &key, store).await;
            on.take();
            let ran = mode.run(&key, store, async { Ok(()) }).await;
            row.push(on.take());
            let runs =
                mode == RunMode::Mutex && case != "contended" || !["duplicate", "contended"].contains(&case);
            assert_eq!(ran, runs, "{mode:?} {case}");
            if let Some((release, held)) = holder {
                release.send(()).unwrap();
                assert!(held.await.unwrap());
            }
        }
        column.push((mode, row));
    }
    column
}

type Holder = Option<(oneshot::Sender<()>, tokio::task::JoinHandle<bool>)>;

/// Brings the key into the state of the case.
async fn prepared(mode: RunMode, case: &str, key: &Key, store: &Store) -> Holder {
    match case {
        "duplicate" => assert!(mode.run(key, store, async { Ok(()) }).await),
        "contended" => {
            let (begun, begins) = oneshot::channel();
            let (release, released) = oneshot::channel();
            let (key, store) = (key.clone(), store.clone());
            let held = tokio::spawn(async move {
                let work = async move {
                    begun.send(()).map_err(|()| "the receiver is gone")?;
                    Ok(released.await?)
                };
                mode.run(&key, &store, work).await
            });
            begins.await.unwrap();
            return Some((release, held));
        }
        "reclaim" => {
            mode.crash(key, store).await;
            age(store, key, LONG_LEASE).await;
        }
        "after release" => {
            // A failure doesn't release a mark, so `lock` releases the key here.
            let failing = if mode == RunMode::AtMostOnce { RunMode::Lock } else { mode };
            assert!(!failing.run(key, store, async { Err("no".into()) }).await);
            assert_eq!(store.read(key).await.unwrap().unwrap().record.state, State::Released);
        }
        _ => {}
    }
    None
}

fn expected(column: impl Fn(&(usize, usize)) -> usize) -> Vec<(RunMode, Vec<usize>)> {
    TABLE.iter().map(|(mode, row)| (*mode, row.iter().map(&column).collect())).collect()
}

on_servers! {
    all {
        each_verb_costs_what_the_docs_say
    }
}

async fn each_verb_costs_what_the_docs_say(site: &Site) {
    let returns_record = ["memory", "sqlite", "redis", "postgres", "mariadb"].contains(&site.name);
    let counts = slowly(counted(&Counted::on(site).await)).await;
    assert_eq!(
        counts,
        expected(|(with_record, without)| if returns_record { *with_record } else { *without })
    );
}

#[test]
fn the_docs_show_the_counted_verbs() {
    let mut table = format!("| stores | verb | {} |\n|---|---|---|---|---|---|---|\n", CASES.join(" | "));
    for (stores, column) in [("memory, sqlite, redis, postgres, mariadb", 0), ("all others", 1)] {
        for (mode, row) in TABLE {
            let trips = row.map(|(with_record, without)| [with_record, without][column].to_string());
            writeln!(table, "| {stores} | `{}` | {} |", mode.name(), trips.join(" | ")).unwrap();
        }
    }
    let docs = include_str!("trips.md");
    assert!(docs.contains(&table), "trips.md does not have this table:\n\n{table}");
}
