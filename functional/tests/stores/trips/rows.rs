//! The round trips of a message on every store, compared with the target and the table in `trips.md`.

use std::fmt::Write as _;

use axum::body::Body;
use axum::{Router, routing::post};
use pushonce::guard::{RunError, Skip};
use pushonce::{Ack, Failure, IdempotentLayer, lock};
use tower::ServiceExt as _;

use crate::clock::slowly;
use crate::trips::counted::Counted;
use crate::trips::report;
use crate::trips::site::Site;
use functional::on_servers;

/// The round trips of one store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Row {
    store: &'static str,
    first: usize,
    duplicate: usize,
    failure: usize,
    /// The additional trips of the first message on a new connection, such as prepared statements. TCP and TLS
    /// handshakes are not counted.
    fresh: usize,
}

const fn row(store: &'static str, [first, duplicate, failure, fresh]: [usize; 4]) -> Row {
    Row { store, first, duplicate, failure, fresh }
}

/// The docs show this table.
const ROWS: [Row; 11] = [
    row("memory", [2, 1, 2, 0]),
    row("sqlite", [2, 1, 2, 0]),
    row("redis", [2, 1, 2, 2]),
    row("postgres", [2, 1, 2, 6]),
    row("mariadb", [2, 1, 2, 4]),
    row("datastore-emulator", [2, 2, 2, 0]),
    row("firestore-emulator", [2, 2, 2, 0]),
    row("firestore-native", [2, 2, 2, 0]),
    row("s3", [2, 2, 2, 0]),
    row("fake-gcs", [2, 2, 2, 0]),
    row("object-store-memory", [2, 2, 2, 0]),
];

/// The limits for a first message and for a duplicate. A duplicate takes one trip if a lost create returns the record.
fn target(store: &str) -> (usize, usize) {
    let returns_record = ["memory", "sqlite", "redis", "postgres", "mariadb"].contains(&store);
    (2, if returns_record { 1 } else { 2 })
}

async fn count(site: &Site) -> Row {
    // This run loads the script into Redis.
    lock(("trips", "another"), site.store()).run(async { Ok(()) }).await.unwrap();
    let counted = Counted::on(site).await;
    // The first round uses a new connection.
    let mut rounds = Vec::new();
    for round in ["fresh", "warm"] {
        let (key, failing) = (("trips", round), ("trips", format!("{round} failing")));
        counted.take();
        lock(key, &counted.store).run(async { Ok(()) }).await.unwrap();
        let first = counted.take();
        let again = lock(key, &counted.store).run(async { Ok(()) }).await;
        assert!(matches!(again, Err(RunError::Skipped(Skip::Duplicate { .. }))), "{again:?}");
        let duplicate = counted.take();
        let failed = lock(failing, &counted.store).run::<(), _>(async { Err("no".into()) }).await;
        assert!(matches!(failed, Err(RunError::Work(_))), "{failed:?}");
        rounds.push([first, duplicate, counted.take()]);
    }
    let [[cold, ..], [first, duplicate, failure]] = rounds[..] else { unreachable!("two rounds") };
    Row { store: site.name, first, duplicate, failure, fresh: cold - first }
}

#[tokio::test]
async fn every_store_meets_its_target() {
    let mut text = format!(
        "\n{:<20} {:>5} {:>9} {:>7} {:>16}\n",
        "store", "first", "duplicate", "failure", "fresh connection"
    );
    let mut above = Vec::new();
    for site in [
        Site::memory().await,
        Site::sqlite().await,
        Site::redis().await,
        Site::postgres().await,
        Site::mariadb().await,
        Site::datastore_emulator().await,
        Site::firestore_emulator().await,
        Site::firestore_native().await,
        Site::s3().await,
        Site::fake_gcs().await,
        Site::object_store_memory().await,
    ] {
        let Row { store, first, duplicate, failure, fresh } = slowly(count(&site)).await;
        writeln!(text, "{store:<20} {first:>5} {duplicate:>9} {failure:>7} {fresh:>+16}").unwrap();
        let (message, again) = target(store);
        if first > message || duplicate > again || failure > message {
            above.push(store);
        } else {
            report::test(store, "every_store_meets_its_target");
        }
    }
    println!("{text}");
    assert!(above.is_empty(), "above the target: {above:?}");
}

on_servers! {
    all {
        a_run_costs_what_the_docs_say
        a_push_costs_the_same_as_a_run
    }
}

async fn a_run_costs_what_the_docs_say(site: &Site) {
    let expected = ROWS.iter().find(|row| row.store == site.name).expect("a row for each store");
    assert_eq!(slowly(count(site)).await, *expected);
}

async fn a_push_costs_the_same_as_a_run(site: &Site) {
    let counted = Counted::on(site).await;
    let layer = IdempotentLayer::new("orders", counted.store.clone());
    let app: Router = Router::new().route("/", post(|| async { Ok::<_, Failure>(Ack) }).layer(layer));
    let expected = ROWS.iter().find(|row| row.store == site.name).expect("a row for each store");
    for (id, status, outcome, trips) in [
        // These two use a new connection and prepare the statements.
        ("6", 200, "ran", None),
        ("6", 204, "duplicate", None),
        ("7", 200, "ran", Some(expected.first)),
        ("7", 204, "duplicate", Some(expected.duplicate)),
        ("7", 204, "duplicate", Some(expected.duplicate)),
    ] {
        let body = format!(r#"{{"message":{{"messageId":"{id}","data":"eyJwbyI6MTJ9"}}}}"#);
        let push = http::Request::post("/").body(Body::from(body)).unwrap();
        counted.take();
        let answer = slowly(app.clone().oneshot(push)).await.unwrap();
        let found = answer.headers()["pushonce-outcome"].to_str().unwrap();
        assert_eq!((answer.status().as_u16(), found), (status, outcome));
        let took = counted.take();
        assert!(trips.is_none_or(|trips| trips == took), "{outcome}: {took} trips");
    }
}

#[test]
fn the_docs_show_the_counted_rows() {
    let mut table =
        "| store | first message | duplicate | failure | more on a fresh connection |\n|---|---|---|---|---|\n".to_owned();
    for Row { store, first, duplicate, failure, fresh } in ROWS {
        writeln!(table, "| {store} | {first} | {duplicate} | {failure} | {fresh} |").unwrap();
    }
    let docs = include_str!("trips.md");
    assert!(docs.contains(&table), "trips.md does not have this table:\n\n{table}");
}
