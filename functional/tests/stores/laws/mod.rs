//! The laws of the store contract on every store and server.
//!
//! If the environment variable of a server is missing, its tests fail.

use std::sync::Arc;

use functional::{
    datastore_emulator as emulator, fake_gcs, forwarder, redis_server, report, s3, sql as sql_server,
};
use futures_util::{StreamExt as _, stream};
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
    const AT_ONCE: usize = 4;
    // The laws of lists are last in `LAWS`, and on Redis they scan the keys of all earlier laws.
    let checks = stream::iter(LAWS.iter().rev()).map(async |law| {
        let checked = law.check(Arc::new(subject().await)).await;
        checked.err().map(|breach| format!("{}: {breach}", law.name()))
    });
    let breaches: Vec<_> = checks.buffer_unordered(AT_ONCE).filter_map(std::future::ready).collect().await;
    assert!(breaches.is_empty(), "{breaches:#?}");
}
