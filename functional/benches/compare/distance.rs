//! Measures latency and throughput with the store some milliseconds away, each against the best baseline.

use std::fmt::Write as _;
use std::process::Command;
use std::time::Duration;

use functional::load::{Load, Loaded, Spread};
use functional::sql::with_query;
use functional::subject::variable;

use crate::entry::folder;
use crate::process::Server;
use crate::relay::Relay;

pub(crate) const PARTS: [&str; 3] = ["latency", "features", "throughput"];

const ROUND_TRIPS: [u64; 3] = [2, 5, 20];
const IN_FLIGHT: [usize; 3] = [1, 8, 40];
const SHORT_TURN: Duration = Duration::from_millis(250);
/// For throughput, so that the start and the end of a turn count little.
const LONG_TURN: Duration = Duration::from_secs(1);
/// The most that p50 may be with one step, and with `keep_requests`, of a plain route's, for each of `IN_FLIGHT`.
const MAX_FEATURES: [[f64; 2]; 3] = [[1.8, 1.9], [1.8, 2.1], [1.8, 2.4]];
/// The round trip in milliseconds, the messages in flight, and the least throughput, of the pipelined handler's.
const THROUGHPUTS: [(u64, usize, f64); 8] = [
    (2, 8, 0.7),
    (5, 8, 0.8),
    (5, 40, 0.75),
    (20, 40, 0.75),
    (5, 256, 1.2),
    (0, 1, 0.6),
    (0, 16, 0.85),
    (0, 64, 1.2),
];

#[derive(Clone, Copy)]
struct Site {
    title: &'static str,
    /// Its name in `functional::subject`, and the variable in which that finds its server.
    subject: (&'static str, &'static str),
    /// The variable that has the server here.
    server: &'static str,
    max_latency: MaxLatency,
}

/// The most that p50 may be, of the bare driver's: a row for each of `ROUND_TRIPS`, and a column for each of `IN_FLIGHT`.
///
/// Each is below 1.5 times what pushonce reaches. MySQL and the emulators need more CPU for a write, so they vary more.
type MaxLatency = [[f64; 3]; 3];

const MAX_POSTGRES: MaxLatency = [[1.3, 1.35, 1.0], [1.2, 1.24, 1.0], [1.13, 1.13, 1.13]];
const MAX_MYSQL: MaxLatency = [[1.7, 2.1, 1.45], [1.4, 1.8, 1.5], [1.2, 1.35, 1.4]];
const MAX_REDIS: MaxLatency = [[1.3, 1.3, 1.45], [1.2, 1.24, 1.24], [1.13, 1.13, 1.13]];
const MAX_EMULATOR: MaxLatency = [[1.4, 1.45, 1.6], [1.3, 1.4, 1.5], [1.2, 1.2, 1.4]];

const fn site(title: &'static str, subject: &'static str, server: &'static str, max: MaxLatency) -> Site {
    Site { title, subject: (subject, server), server, max_latency: max }
}

const POSTGRES: Site = site("PostgreSQL", "postgres", "PUSHONCE_TEST_POSTGRES", MAX_POSTGRES);
const SITES: [Site; 5] = [
    POSTGRES,
    Site {
        server: "PUSHONCE_TEST_MYSQL_ORACLE",
        ..site("MySQL", "mariadb", "PUSHONCE_TEST_MYSQL", MAX_MYSQL)
    },
    site("Redis", "redis", "PUSHONCE_TEST_REDIS", MAX_REDIS),
    site("Datastore emulator", "datastore-emulator", "DATASTORE_EMULATOR_HOST", MAX_EMULATOR),
    site("Firestore emulator", "firestore-native", "FIRESTORE_EMULATOR_HOST", MAX_EMULATOR),
];

/// Contenders that reach one server through the same relay.
struct Field<const N: usize> {
    servers: [Server; N],
    round_trip: Duration,
    scale: f64,
    _relay: Option<Relay>,
}

impl<const N: usize> Field<N> {
    async fn start(site: Site, millis: u64, modes: [&str; N], scale: f64) -> Self {
        let (mut url, round_trip) = (variable(site.server), Duration::from_millis(millis));
        let host = url.split(['/', '@']).find(|part| part.starts_with("127.0.0.1:"));
        let host = host.expect("a server on 127.0.0.1").to_owned();
        let relay = match millis {
            0 => None,
            _ => Some(Relay::start(host.clone(), round_trip, None).await),
        };
        url = url.replacen(&host, relay.as_ref().map_or(&host, |relay| &relay.host), 1);
        if url.starts_with("mysql") {
            url = with_query(&url, "ssl-mode=disabled");
        }
        let mut servers = Vec::new();
        for mode in modes {
            let command = |port: u16| {
                let mut command = Command::new(std::env::current_exe().expect("this program"));
                command
                    .args(["serve-distant", mode, site.subject.0, &port.to_string()])
                    .env(site.subject.1, &url);
                command
            };
            servers
                .push(Server::start(&folder().join(format!("{}-{mode}.log", site.subject.0)), command).await);
        }
        let servers = servers.try_into().unwrap_or_else(|_| unreachable!("one server for each mode"));
        Self { servers, round_trip, scale, _relay: relay }
    }

    /// The turns of each contender, after one that opens its connections.
    async fn measure(&self, in_flight: usize, rounds: usize, turn: Duration) -> [Vec<Loaded>; N] {
        let time = turn.max(self.round_trip * 20).mul_f64(self.scale.clamp(0.1, 1.0));
        let mut turns = [const { Vec::new() }; N];
        for round in 0..=((rounds as f64 * self.scale) as usize).max(1) {
            for index in (0..N).map(|index| (index + round) % N) {
                let loaded =
                    Load { port: self.servers[index].port, in_flight, messages: u64::MAX, time }.send().await;
                assert_eq!(loaded.refused, 0, "pushes were rejected");
                turns[index].extend((round > 0).then_some(loaded));
            }
        }
        turns
    }
}

fn p50s(turns: &[Loaded]) -> Vec<f64> {
    turns.iter().map(|turn| turn.percentile(0.5).as_secs_f64() * 1000.0).collect()
}

fn rates(turns: &[Loaded]) -> Vec<f64> {
    turns.iter().map(Loaded::rate).collect()
}

fn judge(is_reached: bool, measured: &str) {
    println!("{:7} {measured}", if crate::verdict::record(is_reached) { "reached" } else { "MISSED" });
}

fn head(cells: &str) -> String {
    format!("| {cells} |\n|{}\n", "---|".repeat(cells.split('|').count()))
}

/// Prints a verdict for each target, and returns the table.
pub(crate) async fn run(part: &str, scale: f64) -> String {
    match part {
        "latency" => latency(scale).await,
        "features" => features(scale).await,
        _ => throughput(scale).await,
    }
}

async fn latency(scale: f64) -> String {
    let mut table = head("store | round trip | 1 in flight | 8 | 40");
    for site in SITES {
        for (millis, limits) in ROUND_TRIPS.into_iter().zip(site.max_latency) {
            let (field, mut cells) =
                (Field::start(site, millis, ["pushonce", "bare"], scale).await, Vec::new());
            for (in_flight, limit) in IN_FLIGHT.into_iter().zip(limits) {
                let [ours, bare] = field.measure(in_flight, 5, SHORT_TURN).await.map(|turns| p50s(&turns));
                let (ratio, ours, bare) =
                    (Spread::of_ratios(&ours, &bare), Spread::of(&ours), Spread::of(&bare));
                let case = format!("{}, {millis} ms, {in_flight} in flight", site.title);
                let times = format!("{:.1} and {:.1} ms", ours.median, bare.median);
                judge(
                    ratio.median <= limit,
                    &format!("{case}: p50 {ratio:.2} of the bare driver's, {times}"),
                );
                cells.push(format!("{:.2}", ratio.median));
            }
            writeln!(table, "| {} | {millis} ms | {} |", site.title, cells.join(" | ")).expect("a string");
        }
    }
    table
}

async fn features(scale: f64) -> String {
    let mut table = head("in flight | plain route | one step | `keep_requests`");
    let field = Field::start(POSTGRES, 5, ["pushonce", "step", "keep_requests"], scale).await;
    for (in_flight, [max_step, max_kept]) in IN_FLIGHT.into_iter().zip(MAX_FEATURES) {
        let [plain, others @ ..] = field.measure(in_flight, 11, SHORT_TURN).await.map(|turns| p50s(&turns));
        let [step, kept] = others.map(|other| Spread::of_ratios(&other, &plain));
        let is_reached = step.median <= max_step && kept.median <= max_kept;
        judge(is_reached, &format!("{in_flight} in flight: a step {step:.2}, keep_requests {kept:.2}"));
        let plain = Spread::of(&plain).median;
        writeln!(table, "| {in_flight} | {plain:.1} ms | × {:.2} | × {:.2} |", step.median, kept.median)
            .expect("a string");
    }
    table
}

async fn throughput(scale: f64) -> String {
    let mut table =
        head("round trip | in flight | pushonce's relative throughput | p50, pushonce | p50, pipelined");
    for (millis, in_flight, target) in THROUGHPUTS {
        let field = Field::start(POSTGRES, millis, ["pushonce", "pipelined"], scale).await;
        let [ours, theirs] = field.measure(in_flight, 7, LONG_TURN).await;
        let ratio = Spread::of_ratios(&rates(&ours), &rates(&theirs));
        let [ours, theirs] = [ours, theirs].map(|turns| Spread::of(&p50s(&turns)).median);
        let round_trip = if millis == 0 { "loopback".to_owned() } else { format!("{millis} ms") };
        judge(
            ratio.median >= target,
            &format!("{round_trip}, {in_flight} in flight: {ratio:.2}, target {target}"),
        );
        writeln!(table, "| {round_trip} | {in_flight} | {ratio:.2} | {ours:.1} ms | {theirs:.1} ms |")
            .expect("a string");
    }
    table
}
