//! `pushonce replay --all` and `redrive --all` beside those of the last release, on PostgreSQL 20 ms away.
//!
//! Datastore's emulator would only measure itself: it uses a whole core, and its queries slow down as it fills.
//! `make bench-redrive` builds that release, and passes its CLI in `PUSHONCE_BASELINE`.

#[path = "overload/relay.rs"]
#[expect(dead_code, reason = "other benchmarks also stall and throttle the link")]
mod relay;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::post;
use functional::local_server::LocalServer;
use functional::process::plain;
use functional::programs;
use functional::pubsub::PubSub;
use functional::site::Site;
use futures_util::{StreamExt as _, stream};
use pushonce::pubsub::dead_letter::{DELIVERY_COUNT, PUBLISH_TIME, SUBSCRIPTION};
use pushonce::{IdempotentLayer, Lease};
use pushonce_submit::dead_letter::receiver;
use pushonce_testing::Push;

use self::relay::Relay;

const ROUND_TRIP: Duration = Duration::from_millis(20);
const LETTERS: usize = 1000;
/// So many must be replayed within ten minutes.
const LARGE_INCIDENT: usize = 10_000;
/// The least share of the last release's rate. Each command runs only once, so its rate is noisy.
const MIN_RATE_RATIO: f64 = 0.8;
const MAX_PEAK_MEBIBYTES: u64 = 150;

/// Stores dead letters of a subscription. Every second one has failed in its route, and so has a key.
async fn fill(site: &Site, subscription: &str, count: usize, bytes: usize) {
    let handler = async |lease: Lease| -> pushonce::Result {
        lease.run_step("charge", async |id| Ok::<_, String>(id)).await?;
        Err("no such template".into())
    };
    let app =
        Router::new().route("/", post(handler).layer(IdempotentLayer::without_env("orders", site.store())));
    let receiver = receiver(site.store()).router();
    let store = async |number: usize| {
        let data = format!("{number:08}{}", "x".repeat(bytes - 8));
        let time = &chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Millis, true);
        if number.is_multiple_of(2) {
            let last = Push::bytes(data.clone())
                .id(number.to_string())
                .subscription(subscription)
                .publish_time(time);
            assert_eq!(last.attempt(5).send(&app).await.status, 500);
        }
        let letter = Push::bytes(data).id(number.to_string()).attribute(SUBSCRIPTION, subscription);
        let letter = letter.attribute(DELIVERY_COUNT, "5").attribute(PUBLISH_TIME, time);
        assert_eq!(letter.send(&receiver).await.status, 204);
    };
    stream::iter(0..count).map(store).buffer_unordered(if bytes > 100_000 { 1 } else { 16 }).count().await;
}

/// Returns the time, the peak memory in MiB, and the output.
async fn run(cli: &Path, site: &Site, relay: Option<&Relay>, arguments: &str) -> (Duration, u64, String) {
    let mut command = plain(cli);
    command.args(arguments.split(' ')).args(["--emulator", "--json"]);
    for (name, value) in site.variables() {
        command.env(name, relay.map_or(value.clone(), |relay| value.replacen(&site.host(), &relay.host, 1)));
    }
    let (began, mut peak) = (Instant::now(), 0);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let status = format!("/proc/{}/status", child.id().unwrap());
    let mut ended = std::pin::pin!(child.wait_with_output());
    let output = loop {
        let status = std::fs::read_to_string(&status).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        peak = line.map_or(peak, |line| line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10);
        if let Ok(output) = tokio::time::timeout(Duration::from_millis(5), &mut ended).await {
            break output.unwrap();
        }
    };
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    (began.elapsed(), peak, String::from_utf8(output.stdout).unwrap())
}

#[tokio::main]
async fn main() {
    let baseline = PathBuf::from(std::env::var_os("PUSHONCE_BASELINE").expect("run `make bench-redrive`"));
    let (current, pubsub) = (programs::program("pushonce"), PubSub::from_env("bench").await);
    pubsub.topic("orders").await;
    let subscription = pubsub.resource("subscriptions", "s");
    let redrive = format!(
        "redrive --all --subscription {subscription} --topic {}",
        pubsub.resource("topics", "orders")
    );
    let assert_published = |output: &str, count| assert_eq!(output.matches(r#""published""#).count(), count);
    pubsub.pull_from("s", "orders").await;

    println!("| | dead letters | a second |\n|---|---|---|");
    let mut rates = Vec::new();
    for (command, cli, count) in [
        ("redrive", &baseline, LETTERS),
        ("redrive", &current, LETTERS),
        ("replay", &baseline, LETTERS),
        ("replay", &current, LETTERS),
        ("replay", &current, LARGE_INCIDENT),
    ] {
        let site = Site::postgres().await;
        fill(&site, &subscription, count, 1024).await;
        // A replay's time includes the handler's run, which a redrive leaves to the subscription.
        let relay = Relay::start(site.host(), ROUND_TRIP, None).await;
        let layer = IdempotentLayer::without_env("orders", site.store_at(&relay.host));
        let service = LocalServer::start(Router::new().route("/", post(async || ()).layer(layer))).await;
        let replay = format!("replay --all --path / --url {}", service.url(""));
        let (time, _, output) =
            run(cli, &site, Some(&relay), if command == "replay" { &replay } else { &redrive }).await;
        assert_eq!(
            output.matches(if command == "replay" { r#""succeeded""# } else { r#""published""# }).count(),
            count
        );
        let rate = count as f64 / time.as_secs_f64();
        let build = if *cli == current { "" } else { " of the last release" };
        println!("| {command}{build} | {count} | {rate:.0} |");
        rates.push(rate);
    }

    let mut peaks = Vec::new();
    for (site, count, bytes) in
        [(Site::postgres().await, 30_000, 1024), (Site::datastore_emulator().await, 8, 9_000_000)]
    {
        fill(&site, &subscription, count, bytes).await;
        let (_, peak, output) = run(&current, &site, None, &redrive).await;
        assert_published(&output, count);
        println!("{count} dead letters of {bytes} bytes on {} need {peak} MiB.", site.name);
        peaks.push(peak);
    }
    assert!(rates[1] >= MIN_RATE_RATIO * rates[0], "expected a redrive no slower than the last release's");
    assert!(rates[3] >= MIN_RATE_RATIO * rates[2], "expected a replay no slower than the last release's");
    assert!(
        rates[4] * 600.0 >= LARGE_INCIDENT as f64,
        "expected a large incident to take at most ten minutes"
    );
    assert!(
        peaks.iter().all(|peak| *peak < MAX_PEAK_MEBIBYTES),
        "expected less than {MAX_PEAK_MEBIBYTES} MiB"
    );
}
