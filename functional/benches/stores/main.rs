//! The cost of a claim and its completion on every store, as three ratios: to the server's no-op, to the same writes
//! with the bare driver, and with a million keys to a thousand.
//!
//! Run `make bench`, or `functional/with-servers cargo bench -p functional --bench stores -- [STORE..]`. The two sides
//! of a ratio take turns, so that other load slows both. `make bench` keeps the servers' data in memory, so that the
//! disk is not measured. A busy machine can miss a target.

mod among;
mod week;

use functional::subject;

use pushonce::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, join_all};
use pushonce::store::BoxError;
use pushonce::{Lease, lock};

use crate::subject::Subject;

/// How many operations are timed one by one.
const SAMPLE: usize = 2_000;
const LONGEST: Duration = Duration::from_secs(4);
/// Many short turns, so that other load hits both sides.
const ROUNDS: usize = 11;
const WINDOW: Duration = Duration::from_millis(200);
const IN_FLIGHT: [usize; 3] = [1, 16, 64];

/// A first message on Redis may take at most this many no-ops.
const NO_OPS: f64 = 4.0;
/// How much a million keys may cost compared with a thousand.
const GROWTH: f64 = 1.4;

/// The smallest allowed part of the bare driver's throughput: for each of `IN_FLIGHT`, and for messages with steps.
///
/// Each is what the store reaches, less a margin for noise. The bare driver sends a constant document, so the faster
/// the server, the more pushonce's own work counts. On MariaDB a write is a whole transaction, so that it never waits
/// for a locked row.
fn floors(store: &str) -> ([f64; 3], f64) {
    match store {
        "redis" => ([0.65, 0.55, 0.6], 0.38),
        "postgres" => ([0.6, 1.0, 1.35], 0.7),
        "sqlite" => ([0.55, 1.5, 1.7], 1.05),
        "mariadb" => ([0.18, 0.34, 0.6], 0.3),
        "s3" => ([0.8, 0.8, 0.8], 0.75),
        _emulator => ([0.7, 0.7, 0.68], 0.66),
    }
}

fn main() {
    let wanted: Vec<String> =
        std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|store| store == name);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let missed = runtime.block_on(async {
        let mut verdict = Verdict::default();
        if std::env::args().any(|argument| argument == "--week") {
            week::measure(&mut verdict).await;
            return verdict.missed;
        }
        own_cost().await;
        for name in subject::NAMES.into_iter().filter(|name| is_wanted(name)) {
            let subject = subject::open(name).await;
            latency(&subject, &mut verdict).await;
            throughput(&subject, &mut verdict).await;
            steps(&subject, &mut verdict).await;
            if name == "postgres" {
                instances().await;
            }
            if let Some((few, many)) = among::few_and_many(name).await {
                growth(name, &few, &many, &mut verdict).await;
            }
        }
        verdict.missed
    });
    drop(runtime);
    std::fs::remove_dir_all(subject::folder()).unwrap();
    assert!(missed.is_empty(), "missed: {missed:#?}");
}

#[derive(Default)]
struct Verdict {
    missed: Vec<String>,
}

impl Verdict {
    fn say(&mut self, line: String, is_met: Option<bool>) {
        let word = is_met.map_or("", |met| if met { "  met" } else { "  MISSED" });
        println!("{line}{word}");
        if is_met == Some(false) {
            self.missed.push(line);
        }
    }
}

/// A new key.
fn fresh() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

fn message(store: &Store) -> BoxFuture<'static, ()> {
    let run = lock(("bench", fresh().to_string()), store).run(async { Ok(()) });
    Box::pin(async move { run.await.unwrap() })
}

/// The cost of pushonce itself, measured on `Memory`.
async fn own_cost() {
    let store: Store = Store::memory();
    let (nothing, ours) = paired(|| Box::pin(std::future::ready(())), || message(&store)).await;
    println!("{:<20} claim and complete {:>9.1?}", "memory", ours.saturating_sub(nothing));
}

async fn latency(subject: &Subject, verdict: &mut Verdict) {
    let (no_op, ours) = paired(|| subject.bare.no_op(), || message(&subject.store)).await;
    let ratio = ours.as_secs_f64() / no_op.as_secs_f64();
    let name = subject.name;
    let line = format!(
        "{name:<20} claim and complete {ours:>9.1?}, {} {no_op:>9.1?}: {ratio:.2} times",
        subject.bare.names_no_op()
    );
    let is_met = (name == "redis").then_some(ratio <= NO_OPS);
    verdict.say(if is_met.is_some() { format!("{line} (at most {NO_OPS})") } else { line }, is_met);
}

/// The medians of two operations that take turns.
async fn paired(
    mut one: impl FnMut() -> BoxFuture<'static, ()>,
    mut other: impl FnMut() -> BoxFuture<'static, ()>,
) -> (Duration, Duration) {
    let began = Instant::now();
    let (mut ones, mut others) = (Vec::new(), Vec::new());
    for sample in 0..SAMPLE {
        let (took_one, took_other) = (timed(one()).await, timed(other()).await);
        // Don't count the first ones, which open connections.
        if sample >= SAMPLE / 20 {
            ones.push(took_one);
            others.push(took_other);
        }
        if began.elapsed() > LONGEST && ones.len() > SAMPLE / 20 {
            break;
        }
    }
    (median(&mut ones), median(&mut others))
}

async fn timed(work: BoxFuture<'static, ()>) -> Duration {
    let began = Instant::now();
    work.await;
    began.elapsed()
}

fn median<T: PartialOrd + Copy>(sample: &mut [T]) -> T {
    sample.sort_by(|a, b| a.partial_cmp(b).expect("numbers"));
    sample[sample.len() / 2]
}

async fn throughput(subject: &Subject, verdict: &mut Verdict) {
    for (in_flight, floor) in IN_FLIGHT.into_iter().zip(floors(subject.name).0) {
        compare(subject, in_flight, "messages", message, 1, floor, verdict).await;
    }
}

/// Several instances on one PostgreSQL, each with its own connections.
async fn instances() {
    const EACH: usize = 16;
    let url =
        format!("{}?table={}", subject::variable("PUSHONCE_TEST_POSTGRES"), subject::unique("instances"));
    let instances = [(); 4].map(|()| pushonce::store::connect(&url).unwrap());
    for count in [1, 2, 4] {
        let mut rates = Vec::new();
        for _ in 0..ROUNDS {
            let (stores, next) = (instances[..count].to_vec(), Arc::new(AtomicUsize::new(0)));
            let of_the_next = move || message(&stores[next.fetch_add(1, Ordering::Relaxed) % stores.len()]);
            rates.push(rate(EACH * count, of_the_next).await);
        }
        println!(
            "{:<20} {count} instances, {EACH} in flight each: {:>8.0} messages/s",
            "postgres",
            median(&mut rates)
        );
    }
}

/// Messages of ten steps, with values of 100 bytes.
async fn steps(subject: &Subject, verdict: &mut Verdict) {
    const STEPS: usize = 10;
    let message = |store: &Store| -> BoxFuture<'static, ()> {
        let work = |lease: Lease| async move {
            for step in 0..STEPS {
                lease.run_step(step.to_string(), async |_| Ok::<_, BoxError>("v".repeat(98))).await?;
            }
            Ok(())
        };
        let run = lock(("bench", fresh().to_string()), store).run_with(work);
        Box::pin(async move { run.await.unwrap() })
    };
    compare(subject, 16, "messages of ten steps", message, STEPS + 1, floors(subject.name).1, verdict).await;
}

/// The throughput of these messages, and that of as many bare writes.
async fn compare(
    subject: &Subject,
    in_flight: usize,
    what: &str,
    message: impl Fn(&Store) -> BoxFuture<'static, ()> + Copy + Send + 'static,
    updates: usize,
    target: f64,
    verdict: &mut Verdict,
) {
    let (mut ours, mut bare, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let store = subject.store.clone();
        ours.push(rate(in_flight, move || message(&store)).await);
        let writes = subject.bare.clone();
        bare.push(rate(in_flight, move || writes.writes(fresh(), updates)).await);
        ratios.push(ours[ours.len() - 1] / bare[bare.len() - 1]);
    }
    let ratio = median(&mut ratios);
    let line = format!(
        "{:<20} {in_flight:>2} in flight: {:>8.0} {what}/s, bare {:>8.0}: {ratio:.2} of it (at least {target})",
        subject.name,
        median(&mut ours),
        median(&mut bare),
    );
    verdict.say(line, Some(ratio >= target));
}

/// Operations per second, with `in_flight` at once.
async fn rate(in_flight: usize, work: impl Fn() -> BoxFuture<'static, ()> + Clone + Send + 'static) -> f64 {
    let began = Instant::now();
    let workers = (0..in_flight).map(|_| {
        let work = work.clone();
        tokio::spawn(async move {
            let mut done = 0_u32;
            while began.elapsed() < WINDOW {
                work().await;
                done += 1;
            }
            done
        })
    });
    let done: u32 = join_all(workers).await.into_iter().map(Result::unwrap).sum();
    f64::from(done) / began.elapsed().as_secs_f64()
}

async fn growth(name: &str, few: &Store, many: &Store, verdict: &mut Verdict) {
    let (among_few, among_many) = paired(|| message(few), || message(many)).await;
    let ratio = among_many.as_secs_f64() / among_few.as_secs_f64();
    let line = format!(
        "{name:<20} {among_few:>9.1?} among 1,000 keys, {among_many:>9.1?} among 1,000,000: {ratio:.2} times (at most {GROWTH})"
    );
    verdict.say(line, Some(ratio <= GROWTH));
}
