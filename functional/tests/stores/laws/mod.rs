//! The laws of the store contract on every store and server.
//!
//! If the environment variable of a server is missing, its tests fail.

use std::sync::Arc;

use functional::{
    datastore_emulator as emulator, fake_gcs, forwarder, redis_server, report, s3, sql as sql_server,
};
use pushonce_testing::laws::{LAWS, Subject};

mod bucket;
mod datastore;
mod firestore;
mod memory;
mod redis;
mod sql;
mod waivers;

/// Runs the whole suite in one test, with a new subject for each law.
async fn check_all<S: Subject>(subject: impl AsyncFn() -> S) {
    let mut breaches = Vec::new();
    // One at a time, because a law that encodes a large record would block the others beyond their timeouts. The laws of
    // lists go first, because on Redis they scan the keys of all earlier laws.
    for law in LAWS.iter().rev() {
        if let Err(breach) = law.check(Arc::new(subject().await)).await {
            breaches.push(format!("{}: {breach}", law.name()));
        }
    }
    assert!(breaches.is_empty(), "{breaches:#?}");
}
