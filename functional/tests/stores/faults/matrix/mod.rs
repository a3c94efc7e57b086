//! The fault matrix: every step in a key's life on every store, with a fault in exactly one call.
//!
//! Every cell checks that the key is never blocked for good, that no two runs win it, and that errors are correct. Its
//! result must match `faults.md`.

mod batched;
mod cell;
mod column;
mod faults;
mod injector;
mod operator;
mod other_process;
mod page;
mod planted;
mod rows;
mod runner;
mod steps;

use tokio::task::LocalSet;

use self::runner::{StoreUnderTest, Traffic};

/// One test per store, so that they run in parallel.
macro_rules! stores {
    ($($store:ident: $name:literal)+) => {
        const STORES: &[&str] = &[$($name),+];
        $(mod $store {
            #[tokio::test]
            async fn every_cell_matches_the_docs() {
                super::check($name, concat!("faults::matrix::", stringify!($store), "::every_cell_matches_the_docs")).await;
            }
        })+
    };
}

stores! {
    memory: "memory"
    sqlite: "sqlite"
    datastore_emulator: "datastore-emulator"
    firestore_emulator: "firestore-emulator"
    firestore_native: "firestore-native"
    redis: "redis"
    postgres: "postgres"
    mariadb: "mariadb"
    s3: "s3"
    fake_gcs: "fake-gcs"
}

async fn check(name: &'static str, test: &str) {
    let cells = async {
        other_process::play().await;
        StoreUnderTest::of(name, Traffic::Alone).await.cells(test).await
    };
    let cells = LocalSet::new().run_until(cells).await;
    page::check(name, &cells);
    crate::faults::report::test(name, "faults::matrix::every_cell_matches_the_docs");
}

#[tokio::test]
async fn other_messages_change_no_cell_on_postgres() {
    check_among_others("postgres").await;
}

#[tokio::test]
async fn other_messages_change_no_cell_on_redis() {
    check_among_others("redis").await;
}

/// One request then writes for several messages.
async fn check_among_others(name: &'static str) {
    let store = StoreUnderTest::of(name, Traffic::AmongOthers).await;
    let cells = LocalSet::new().run_until(store.cells("")).await;
    let wrong = page::wrong(name, &cells);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
