//! The laws of the store contract on every store and server.
//!
//! If the environment variable of a server is missing, its tests fail.

use functional::{
    datastore_emulator as emulator, fake_gcs, forwarder, redis_server, report, s3, sql as sql_server,
};
use pushonce_testing::laws::{LAWS, Opened, check};

mod bucket;
mod datastore;
mod firestore;
mod memory;
mod redis;
mod sql;
mod waivers;

/// Runs the whole suite in one test, for a server that only `make test-long` starts.
fn check_all(subject: fn() -> Opened) {
    const THREADS: usize = 8;
    std::thread::scope(|scope| {
        for first in 0..THREADS {
            let laws = LAWS.iter().skip(first).step_by(THREADS);
            scope.spawn(move || {
                laws.for_each(|law| {
                    check(law.name(), subject).unwrap_or_else(|error| panic!("{}: {error:?}", law.name()));
                });
            });
        }
    });
}
