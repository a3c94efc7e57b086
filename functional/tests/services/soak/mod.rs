//! Checks that memory and open files of the service stay flat under a steady load, on SQLite and on Redis.
//!
//! `make soak` runs it for half an hour; `make test-extended` only for a few seconds, to check that it works.
//! `PUSHONCE_SOAK_SECONDS` sets the time and `PUSHONCE_SOAK_RATE` the pushes a second for each service. The samples
//! are written to `target/soak`.

use functional::process::{Instance, Process};
use functional::server::Server;
use functional::temp_dir::TempDir;
use functional::wait::DEADLINE;
use functional::{number_from_env, report};

mod leak_check;
mod load;

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use leak_check::{Sample, judge};
use load::{Load, Sent};
use tokio::time::{Instant, MissedTickBehavior, interval};

const SMOKE: u64 = 5;
const RATE: u64 = 100;
/// The number of samples: enough for a graph, and rare enough to cost nothing.
const SAMPLES: u64 = 360;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_and_open_files_stay_flat_under_a_steady_load() {
    let length = Duration::from_secs(number_from_env("PUSHONCE_SOAK_SECONDS").unwrap_or(SMOKE));
    let folder = functional::root().join("target/soak");
    fs::create_dir_all(&folder).unwrap();
    let redis = Server::start("redis").await;
    let files = TempDir::new("soak");
    let (sqlite, redis_url) = (files.sqlite_url(), redis.url());
    let (one, other) =
        tokio::join!(soak("sqlite", &sqlite, length, &folder), soak("redis", &redis_url, length, &folder));
    let failed = [one, other].concat();
    assert!(failed.is_empty(), "{failed:#?}");
    report::test("sqlite", "soak");
    report::test("redis", "soak");
}

/// Runs a load against a service on one store. Returns all faults.
async fn soak(name: &str, store: &str, length: Duration, folder: &Path) -> Vec<String> {
    let service = Instance::start("orders", name, &[("PUSHONCE_STORE", store), ("RUST_LOG", "warn")]).await;
    let load = Load::begin(service.port, number_from_env("PUSHONCE_SOAK_RATE").unwrap_or(RATE), length);
    let began = Instant::now();
    let mut ticks = interval((length / SAMPLES as u32).max(Duration::from_millis(500)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Written during the run, so that an aborted run also leaves its samples.
    let mut csv = File::create(folder.join(format!("{name}.csv"))).unwrap();
    csv.write_all(leak_check::HEAD.as_bytes()).unwrap();
    let mut samples = Vec::new();
    let mut sent = std::pin::pin!(load.ended());
    let sent = loop {
        tokio::select! {
            sent = &mut sent => break sent,
            _ = ticks.tick() => {
                let sample = sample(&service.process, began.elapsed());
                write!(csv, "{sample}").unwrap();
                samples.push(sample);
            }
        }
    };
    println!("{name}: {sent}");
    let verdict = judge(&samples, length);
    println!("{name}: {verdict}");
    let mut failed = verdict.wrong;
    failed.extend(wrong(&sent, load::done(store).await));
    failed.extend(shut_down(service.process).await);
    failed.into_iter().map(|what| format!("{name}: {what}")).collect()
}

fn sample(service: &Process, at: Duration) -> Sample {
    let files = service.open_files() as u64;
    Sample { at, memory: service.status("VmRSS:"), threads: service.status("Threads:"), files }
}

/// Ends the service with SIGTERM, as Cloud Run does. Returns the faults: a bad exit or unexpected log lines.
async fn shut_down(mut service: Process) -> Vec<String> {
    service.term();
    let (status, log) = (service.ended(DEADLINE).await, service.last_words().await);
    let exit = (!status.success()).then(|| format!("the service ended with {status}"));
    exit.into_iter().chain(log.lines().take(5).map(|line| format!("unexpected log line: {line}"))).collect()
}

/// Checks that every message was answered, ran once and is recorded as done.
fn wrong(sent: &Sent, done: usize) -> Vec<String> {
    let mut wrong = sent.refused.clone();
    if done != sent.messages {
        wrong.push(format!("{done} keys are done, but {} messages were sent", sent.messages));
    }
    if sent.messages == 0 || sent.duplicates == 0 {
        wrong.push("no messages or no duplicates were sent".to_owned());
    }
    wrong
}
