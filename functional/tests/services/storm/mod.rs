//! The crash storm: thousands of messages go through the real Pub/Sub emulator to four real processes, which are
//! killed and stopped all the time. No message may be lost, and each repeated run must have an observed cause.
//!
//! `make test-extended` runs a short form, and `make storm` the long one. `PUSHONCE_STORM_SEED` chooses other kills and stops.

use functional::{client, number_from_env, process, pubsub, report, site, supplier};

use std::io::Write as _;
use std::time::Duration;

mod causes;
mod crash_plan;
mod figures;
mod fleet;
mod gate;
mod journal;
mod ledger;
mod load;
mod program;
mod proxied;
mod rng;
mod self_test;
mod stalls;
mod storm;
mod table;
mod transaction;
mod work;

use self::site::Site;
use self::table::Table;
use self::work::Mode;

/// The pause between two checks.
const POLL: Duration = Duration::from_millis(100);
/// For the short form. The long one has 10,000 and also runs on the second emulator of Datastore.
const ORDERS: u64 = 2_000;
/// The stores of the long suite. `transaction` is PostgreSQL with the effects in the same database, `firestore-commit`
/// is the same on Firestore, and `proxy` is PostgreSQL with a service in another process.
const STORES: &str = "datastore-emulator redis postgres s3 transaction firestore-commit proxy";
const DEFAULT_SEED: u64 = 1;
const DEFAULT_STORE: &str = "datastore-emulator";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_is_lost_and_no_effect_is_made_twice() {
    // This process is an instance.
    if program::played().await {
        return;
    }
    let seed = number_from_env("PUSHONCE_STORM_SEED").unwrap_or(DEFAULT_SEED);
    let orders = usize::try_from(number_from_env("PUSHONCE_STORM_MESSAGES").unwrap_or(ORDERS)).unwrap();
    let stores = std::env::var("PUSHONCE_STORM_ON")
        .unwrap_or_else(|_| functional::by_suite(DEFAULT_STORE, STORES).to_owned());
    say(&format!("a storm over {orders} orders, PUSHONCE_STORM_SEED={seed}"));
    let (mut figures, mut faults, mut ran) = (Vec::new(), Vec::new(), Vec::new());
    for name in stores.split_whitespace() {
        let (site, mode) = place(name).await;
        let (counted, found) = storm::storm(&site, mode, orders, seed).await;
        say(&format!("{}: {} faults found after {} s", counted.store, found.len(), counted.seconds));
        figures.push(counted);
        faults.extend(found);
        ran.push(site.name);
    }
    Table(&figures).show(seed);
    assert!(faults.is_empty(), "{} faults, PUSHONCE_STORM_SEED={seed}:\n{}", faults.len(), faults.join("\n"));
    for store in ran.into_iter().chain(["pubsub-emulator"]) {
        report::test(store, "no_message_is_lost_and_no_effect_is_made_twice");
    }
}

async fn place(name: &str) -> (Site, Mode) {
    let site = match name {
        "datastore-emulator" => Site::datastore_emulator().await,
        "firestore-emulator" => Site::firestore_emulator().await,
        "firestore-commit" => Site::firestore_native().await,
        "redis" => Site::redis().await,
        "postgres" | "transaction" | "proxy" => Site::postgres().await,
        "s3" => Site::s3().await,
        _ => panic!("unknown store {name:?}; expected one of {STORES} firestore-emulator"),
    };
    let mode = match name {
        "transaction" | "firestore-commit" => Mode::Transaction,
        "proxy" => Mode::Proxy,
        _ => Mode::Supplier,
    };
    (site, mode)
}

fn say(text: &str) {
    std::io::stderr().write_all(format!("{text}\n").as_bytes()).unwrap();
}
