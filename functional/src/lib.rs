//! Shared helpers of the tests and benchmarks with real servers. Choose by what your test needs:
//!
//! - Any store, each on its own table or prefix: [`site`]. One test on many servers: [`on_servers!`].
//! - One kind of server, with raw access to its data: [`sql`], [`s3`], [`datastore_emulator`], [`firestore`],
//!   [`pubsub`].
//! - A server to kill, pause or restart: [`server`], [`redis_server`], [`private_sql`].
//! - Lost answers, delays and round trips between a store and its server: [`proxy`]. Also [`forwarder`] (a managed
//!   Redis endpoint), [`fake_answers`] (errors of S3) and [`refusing`] (errors of Datastore).
//! - The operations that Datastore would bill: [`datastore_meter`].
//! - Answers that no real server gives on demand: [`fake_cloud_tasks`], [`fake_datastore`], [`fake_gcs`], [`fake_metadata`],
//!   [`fake_pubsub`], [`fake_redis`].
//! - A service under test: [`process`] starts it, [`front`] balances pushes between its instances, [`supplier`]
//!   counts the effects of its handler, [`client`] sends requests, [`programs`] finds built programs.
//! - Small tools: [`aging`] expires a lease, [`local_server`] serves a router, [`temp_dir`] holds files, [`wait`] polls.
//! - Benchmarks: [`load`], [`subject`], [`bare`] (drivers without pushonce), [`by_hand`] (a handwritten service).
//! - Every test on a server ends with [`report::test`], so that its suite counts it.
#![expect(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by a panic")]

pub mod aging;
pub mod bare;
pub mod both_emulators;
pub mod by_hand;
pub mod client;
pub mod datastore_emulator;
pub mod datastore_meter;

pub mod fake_answers;
pub mod fake_cloud_tasks;
pub mod fake_datastore;
pub mod fake_gcs;
pub mod fake_metadata;
pub mod fake_pubsub;
pub mod fake_redis;
pub mod firestore;
pub mod forwarder;
pub mod front;
#[cfg(test)]
mod guides;
pub mod listing;
pub mod load;
pub mod local_server;
pub mod markers;
pub mod on_servers;
#[cfg(doctest)]
pub mod pages;
mod pieces;
mod ports;
pub mod private_sql;
pub mod process;
pub mod programs;
pub mod proxy;
pub mod pubsub;
pub mod redis_server;
pub mod refusing;
pub mod report;
pub mod s3;
pub mod server;
pub mod site;
pub mod sql;
mod sql_kinds;
#[cfg(test)]
mod starters;
pub mod subject;
pub mod supplier;
pub mod temp_dir;
pub mod wait;

pub use self::datastore_emulator as emulator;

/// The folder of the workspace.
pub fn root() -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The size of a repetition: `long` in `make test-long`, and otherwise `short`.
pub fn by_suite<T>(short: T, long: T) -> T {
    if std::env::var_os("PUSHONCE_TEST_LONG").is_some_and(|set| !set.is_empty()) { long } else { short }
}

/// The number in an environment variable, if the variable is set.
pub fn number_from_env(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}
