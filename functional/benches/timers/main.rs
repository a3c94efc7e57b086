//! What the in-process timer and the CLI cost and how late wakes are, among 100,000 sleeping keys and among none.
//!
//! Another process has parked every key, so the measured instance finds each timer by polling, as after a restart.

mod commands;
mod redis_idle;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::routing::post;
use functional::process::{Process, plain};
use functional::site::Site;
use futures_util::{StreamExt as _, stream};
use pushonce::key::Key;
use pushonce::store::{Backend, BoxFuture, Filter, Listing, Page, Record, StoreError, Stored, Swap, Version};
use pushonce::{Ack, IdempotentLayer, Lease, Outcome, PubSub, Store};
use pushonce_testing::{ManualTimer, Push};
use tokio::sync::mpsc;

use self::commands::COMMANDS;

const SLEEPERS: u32 = 100_000;
const DUE: u32 = 6_000;
const BURST: usize = 2_000;
/// 200 a second.
const SPACING: Duration = Duration::from_millis(5);
const IDLE: Duration = Duration::from_secs(30);
/// Enough to park the events that come due.
const HEAD_START: Duration = Duration::from_secs(25);

/// Counts the records that reads and listings return.
#[derive(Debug)]
struct Counting(Store, AtomicUsize);

impl Backend for Counting {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        self.1.fetch_add(1, Relaxed);
        self.0.read(key)
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        self.0.swap(key, seen, next)
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(async {
            let listing = self.0.list(filter, page).await?;
            self.1.fetch_add(listing.found.len(), Relaxed);
            Ok(listing)
        })
    }

    fn inner(&self) -> Option<&dyn Backend> {
        Some(&*self.0)
    }
}

/// Each handler that passes its sleep reports how late it is.
fn app(store: &Store, lateness: mpsc::UnboundedSender<Duration>) -> Router {
    let handler = async move |lease: Lease, PubSub(due): PubSub<SystemTime>| -> pushonce::Result {
        lease.sleep_until("wait", due).await?;
        lateness.send(due.elapsed()?)?;
        Ok(Ack)
    };
    Router::new().route("/", post(handler).layer(IdempotentLayer::new("reminders", store).timers()))
}

async fn park(app: &Router, times: impl Iterator<Item = SystemTime>) {
    let parked = stream::iter(times).map(|due| Push::json(&due).send(app)).buffer_unordered(64);
    parked.for_each(async |answer| assert_eq!(answer.outcome, Some(Outcome::Waiting), "{answer:?}")).await;
}

async fn serve() {
    let counting = Arc::new(Counting(pushonce::store::from_env().unwrap(), AtomicUsize::new(0)));
    let (sender, mut lateness) = mpsc::unbounded_channel();
    pushonce::timer::start(&app(&Store::from(&counting), sender)).unwrap();
    tokio::time::sleep(IDLE).await;
    println!("idle {}", counting.1.swap(0, Relaxed));
    let mut late: Vec<_> =
        stream::poll_fn(|context| lateness.poll_recv(context)).take(DUE as usize).collect().await;
    late.sort();
    let [median, p99] = [50, 99].map(|percent| late[late.len() * percent / 100].as_millis());
    println!("woken {median} {p99} {}", counting.1.load(Relaxed));
    let last = stream::poll_fn(|context| lateness.poll_recv(context))
        .take(BURST)
        .fold(Duration::ZERO, async |a, b| a.max(b));
    println!("burst {}", last.await.as_millis());
    std::future::pending::<()>().await;
}

async fn numbers(instance: &Process, word: &str) -> Vec<u32> {
    instance.await_log(Duration::from_secs(300), word).await;
    let log = instance.log();
    let line = log.lines().find_map(|line| line.strip_prefix(word)).unwrap();
    line.split(' ').map(|number| number.parse().unwrap()).collect()
}

/// Prints a row. Returns whether it meets the targets, the time of a scan, and the time and memory of each command.
async fn measure(cli: &Path, site: &Site, sleepers: u32) -> (bool, Duration, Vec<(Duration, u64)>) {
    let app = app(&site.store(), mpsc::unbounded_channel().0);
    ManualTimer::new(&app);
    park(&app, (0..sleepers).map(|index| SystemTime::now() + Duration::from_secs(86_400 + u64::from(index))))
        .await;
    let tomorrow = Push::json(&(SystemTime::now() + Duration::from_secs(86_400)));
    assert_eq!(tomorrow.id("one").send(&app).await.outcome, Some(Outcome::Waiting));
    let (scan, mut commands) = (commands::scan(&site.store()).await, Vec::new());
    for (arguments, ..) in COMMANDS {
        commands.push(commands::measure(cli, site, arguments).await);
    }
    let mut command = plain(&std::env::current_exe().unwrap());
    command.arg("--instance").envs(site.variables());
    let instance = Process::start("the instance", command);
    let (idle_reads, mebibytes) = (numbers(&instance, "idle ").await[0], instance.memory()[1] >> 20);
    let first = SystemTime::now() + HEAD_START;
    park(&app, (0..DUE).map(|index| first + SPACING * index)).await;
    let [median, p99, reads] = numbers(&instance, "woken ").await[..] else { panic!("{}", instance.log()) };
    park(&app, std::iter::repeat_n(SystemTime::now() + HEAD_START, BURST)).await;
    let burst = numbers(&instance, "burst ").await[0];
    let per_wake = f64::from(reads) / f64::from(DUE);
    println!(
        "| {} | {sleepers} | {median} ms | {p99} ms | {burst} ms | {per_wake:.1} | {idle_reads} | {mebibytes} MiB |",
        site.name
    );
    let is_quick = COMMANDS.iter().zip(&commands).all(|((_, limit, max_memory), (time, memory))| {
        memory < max_memory && (sleepers == 0 || *time <= scan.mul_f64(*limit))
    });
    (p99 < 60 && burst < 3000 && mebibytes < 15 && is_quick, scan, commands)
}

#[tokio::main]
async fn main() {
    if std::env::args().any(|argument| argument == "--instance") {
        return serve().await;
    }
    let cli = functional::programs::program("pushonce");
    println!(
        "| store | sleeping keys | late, median | late, p99 | last of a burst | records read per wake | read while idle | idle memory |\n\
         |---|---|---|---|---|---|---|---|"
    );
    let (mut is_met, mut columns) = (true, Vec::new());
    for sleepers in [0, SLEEPERS] {
        for site in [Site::postgres().await, Site::sqlite().await, Site::redis().await] {
            let (meets, scan, commands) = measure(&cli, &site, sleepers).await;
            is_met &= meets;
            columns.push((scan, commands));
        }
    }
    println!("\n| command | PostgreSQL | SQLite | Redis |\n|---|---|---|---|");
    for (row, (arguments, ..)) in COMMANDS.iter().enumerate() {
        let cell = |store: usize| {
            let ((alone, _), (scan, among)) = (columns[store].1[row], &columns[store + 3]);
            let (time, memory) = among[row];
            let scans = time.div_duration_f64(*scan);
            format!("{} ms ({}), {scans:.3} scans, {memory} MiB", time.as_millis(), alone.as_millis())
        };
        println!("| `{arguments}` | {} |", [0, 1, 2].map(cell).join(" | "));
    }
    redis_idle::print_table().await;
    assert!(is_met, "a wake is too late, a listing too slow, or a process needs too much memory");
}
