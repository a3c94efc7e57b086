//! Ten million keys, a week's worth, on PostgreSQL and SQLite: how quick messages are among them, also while as many
//! expired keys are purged as new ones come. And whether the table of PostgreSQL grows from week to week.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use pushonce::{Store, store};
use sqlx::{AssertSqlSafe, PgPool};

use crate::subject::{unique, variable};
use crate::{Verdict, among, median, message};

const FEW: u32 = 1_000;
const MANY: u32 = 10_000_000;
const ROUNDS: usize = 9;
const TURN: Duration = Duration::from_secs(1);
/// How many times a message may cost what it costs among a thousand keys. The statements are the same, so the
/// difference is the server's larger index.
const GROWTH: f64 = 1.5;
/// How many times the p99 may be what it is without the purge.
const PURGE: f64 = 2.0;
/// The same for SQLite with one message in flight. SQLite has one writer, so the message waits for a deletion that
/// takes about as long as the message itself. That doubles the p99 even without pushonce.
const PURGE_ONE_WRITER: f64 = 2.5;
/// How large the table may become, as a multiple of its size after the first of these weeks.
const BLOAT: f64 = 1.1;
const WEEKS: usize = 4;
/// The messages of each week.
const WEEK: i64 = 300_000;

pub(crate) async fn measure(verdict: &mut Verdict) {
    bloat(verdict).await;
    let postgres = (among::postgres(FEW).await, among::postgres(MANY).await);
    compare("postgres", postgres, verdict).await;
    let sqlite = (among::sqlite(FEW).await, among::sqlite(MANY).await);
    compare("sqlite", sqlite, verdict).await;
}

/// Handles as many messages each week, and then deletes all. A daily vacuum replaces autovacuum, whose timing would
/// decide how many dead rows the table has when it is measured.
async fn bloat(verdict: &mut Verdict) {
    let (url, table) = (variable("PUSHONCE_TEST_POSTGRES"), unique("weeks"));
    let (pool, store) =
        (PgPool::connect(&url).await.unwrap(), store::connect(&format!("{url}?table={table}")).unwrap());
    let run = async |statement: &str| {
        sqlx::raw_sql(AssertSqlSafe(statement.replace("$table", &table))).execute(&pool).await.unwrap();
    };
    message(&store).await;
    run("ALTER TABLE $table SET (autovacuum_enabled = false)").await;
    let mut sizes = Vec::new();
    for _ in 0..WEEKS {
        for _ in 0..7 {
            stream::iter(0..WEEK / 7).for_each_concurrent(64, |_| message(&store)).await;
            run("VACUUM ANALYZE $table").await;
        }
        let size = sqlx::query_scalar("SELECT pg_total_relation_size($1::text::regclass)").bind(&table);
        let bytes: i64 = size.fetch_one(&pool).await.unwrap();
        sizes.push(bytes as f64);
        run("DELETE FROM $table").await;
        // A table in use is never empty, so it can't give its pages back.
        run("VACUUM (TRUNCATE false) $table").await;
    }
    let growth = sizes[WEEKS - 1] / sizes[0];
    let line = format!(
        "postgres   after {WEEKS} weeks of {WEEK} messages: {growth:.2} times the size after one (at most {BLOAT})"
    );
    verdict.say(line, Some(growth <= BLOAT));
}

async fn compare(name: &str, (few, many): (Store, Store), verdict: &mut Verdict) {
    for in_flight in [1, 16, 64] {
        let mut turns: [Vec<Turn>; 3] = Default::default();
        // The first round opens connections, and is not counted.
        for round in 0..=ROUNDS {
            let one =
                [turn(&few, in_flight).await, turn(&many, in_flight).await, purged(&many, in_flight).await];
            if round > 0 {
                turns.iter_mut().zip(one).for_each(|(turns, turn)| turns.push(turn));
            }
        }
        let ratio = |of: fn(&[Turn; 2]) -> f64, [one, other]: [usize; 2]| {
            let rounds = turns[one].iter().zip(&turns[other]);
            median(&mut rounds.map(|(one, other)| of(&[*one, *other])).collect::<Vec<_>>())
        };
        let growth = ratio(|[few, many]| few.rate / many.rate, [0, 1]);
        let purge = ratio(|[without, with]| with.p99.as_secs_f64() / without.p99.as_secs_f64(), [1, 2]);
        let show = |turns: &[Turn]| {
            let rate = median(&mut turns.iter().map(|turn| turn.rate).collect::<Vec<_>>());
            let p99 = median(&mut turns.iter().map(|turn| turn.p99).collect::<Vec<_>>());
            format!("{rate:.0}/s, p99 {p99:.1?}")
        };
        let [few, many, purged] = turns.each_ref().map(|turns| show(turns));
        let line = format!(
            "{name:<10} {in_flight:>2} in flight: {few} among {FEW} keys; {many} among {MANY}: {growth:.2} times (at most {GROWTH})"
        );
        verdict.say(line, Some(growth <= GROWTH));
        let bound = if name == "sqlite" && in_flight == 1 { PURGE_ONE_WRITER } else { PURGE };
        let line = format!(
            "{name:<10} {in_flight:>2} in flight, with a purge: {purged}: {purge:.2} times (at most {bound})"
        );
        verdict.say(line, Some(purge <= bound));
    }
}

#[derive(Clone, Copy)]
struct Turn {
    rate: f64,
    p99: Duration,
}

async fn turn(store: &Store, in_flight: usize) -> Turn {
    counted(store, in_flight, Arc::default()).await
}

/// Purges an expired key for each new message.
async fn purged(store: &Store, in_flight: usize) -> Turn {
    let done = Arc::new(AtomicUsize::new(0));
    let purge = async {
        let mut purged = 0;
        loop {
            let due = done.load(Ordering::Relaxed).saturating_sub(purged);
            let deleted = store.purge_expired(due.min(1000)).await.expect("a purge");
            assert!(due == 0 || deleted > 0, "no expired keys are left");
            purged += deleted;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        turn = counted(store, in_flight, done.clone()) => turn,
        () = purge => unreachable!("it never ends"),
    }
}

async fn counted(store: &Store, in_flight: usize, done: Arc<AtomicUsize>) -> Turn {
    let began = Instant::now();
    let senders = (0..in_flight).map(|_| {
        let (store, done) = (store.clone(), done.clone());
        tokio::spawn(async move {
            let mut took = Vec::new();
            while began.elapsed() < TURN {
                let sent = Instant::now();
                message(&store).await;
                took.push(sent.elapsed());
                done.fetch_add(1, Ordering::Relaxed);
            }
            took
        })
    });
    let mut took: Vec<Duration> = join_all(senders).await.into_iter().flat_map(Result::unwrap).collect();
    let rate = took.len() as f64 / began.elapsed().as_secs_f64();
    took.sort_unstable();
    Turn { rate, p99: took[took.len() * 99 / 100] }
}
