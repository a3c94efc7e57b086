//! The current build treats the tables and records of each release as that release did.

use functional::firestore::Native;
use functional::sql::{Server, TestDb};
use pushonce::inbox::Inbox;
use pushonce::key::IntoKey as _;
use pushonce::store::{Page, Store};
use pushonce_core::store::document;
use pushonce_datastore::firestore::v1::{self, value::ValueType, write::Operation};
use serde_json::{Value, json};
use sqlx::{MySql, Postgres, Sqlite};

use super::recording::{Document, Exchange, ON_FIRESTORE, Row, Wakes, read_lines, restore};
use super::shop::Shop;
use super::{RELEASES, find_breaks, recordings, releases_since};

const FIRST_WITH_FIRESTORE: &str = "bbd02d8";
const FIRST_WITH_TIMERS: &str = "49ea012";

/// In 0473ef0 all callers shared this key, and got each other's responses. The changelog lists the correction.
const SHARED_KEY: &str = "caller with a key rule";

/// Splits a file into the exchange of [`SHARED_KEY`] and the others.
fn read_exchanges(release: &str, file: &str) -> (Vec<Exchange>, Vec<Exchange>) {
    read_lines::<Exchange>(&recordings(release).join(file))
        .into_iter()
        .partition(|exchange| release == "0473ef0" && exchange.name == SHARED_KEY)
}

async fn replay(shop: &Shop, exchanges: Vec<Exchange>) {
    let mut breaks = Vec::new();
    for Exchange { name, request, observed } in exchanges {
        breaks.extend(find_breaks(&name, &observed, &shop.send(&request).await, &[]));
    }
    assert!(breaks.is_empty(), "{}", breaks.join("\n"));
}

fn sort_wakes(wakes: &mut Value) {
    wakes["effects"]
        .as_array_mut()
        .unwrap()
        .sort_by_key(|it| format!("{} {}", it["effect_id"], it["signal"]));
    wakes["responses"].as_array_mut().unwrap().sort_by_key(ToString::to_string);
}

async fn check_wakes<DB: Server>(release: &str) {
    let db = restore::<DB>(&recordings(release)).await;
    let shop = Shop::start(db.store()).await;
    for Wakes { handler, mut observed } in read_lines(&recordings(release).join("wakes.jsonl")) {
        let mut current = shop.wake(handler).await;
        // Two of its routes have timers for the same instant, which fire in either order.
        if releases_since("8dfcfdd").contains(&release) {
            sort_wakes(&mut observed);
            sort_wakes(&mut current);
        }
        assert_eq!(find_breaks(release, &observed, &current, &[]), [""; 0]);
    }
}

async fn old_records_are_honoured<DB: Server>() {
    for release in releases_since(FIRST_WITH_TIMERS) {
        check_wakes::<DB>(release).await;
    }
    for release in &RELEASES[1..] {
        let db = restore::<DB>(&recordings(release)).await;
        replay(&Shop::start(db.store()).await, read_exchanges(release, "retries.jsonl").1).await;
    }

    let db = restore::<DB>(&recordings("0473ef0")).await;
    let shop = Shop::start(db.store()).await;
    let (shared, others) = read_exchanges("0473ef0", "retries.jsonl");
    replay(&shop, others).await;
    let refused = shop.send(&shared[0].request).await;
    assert_eq!((&refused["status"], &refused["effects"]), (&json!(409), &json!([])));

    let letters = Inbox::new(shop.store).letters(&Page::default()).await.unwrap().found;
    let whole: Vec<_> = letters.into_iter().map(|letter| letter.unwrap().data.is_some()).collect();
    assert_eq!(whole, [true; 3], "two dead letters keep their ids, and the refused request is stored");
    functional::report::test(DB::SHORT, "old_records_are_honoured");
}

#[tokio::test]
async fn old_records_are_honoured_on_postgres() {
    old_records_are_honoured::<Postgres>().await;
}

#[tokio::test]
async fn old_records_are_honoured_on_mariadb() {
    old_records_are_honoured::<MySql>().await;
}

#[tokio::test]
async fn old_records_are_honoured_on_sqlite() {
    old_records_are_honoured::<Sqlite>().await;
}

#[tokio::test]
async fn an_old_link_leads_a_forwarded_message_to_its_key() {
    let db = restore::<Sqlite>(&recordings("e563411")).await;
    let mut retries = read_exchanges("e563411", "retries.jsonl").1;
    retries.retain(|exchange| exchange.name == "linked letter, unreceived");
    replay(&Shop::start(db.store()).await, retries).await;
    let failures = Inbox::new(Store::new(db.store())).failures().await.unwrap().found;
    let mut requests = failures.into_iter().filter_map(|failure| failure.request);
    let letter = requests.find(|request| request.source_message_id.as_deref() == Some("unreceived")).unwrap();
    assert_eq!((letter.consumer.as_deref(), letter.key.as_deref()), (Some("linked"), Some("unreceived")));
}

#[tokio::test]
async fn old_documents_are_honoured_on_firestore() {
    for release in releases_since(FIRST_WITH_FIRESTORE) {
        check_documents(release).await;
    }
}

async fn check_documents(release: &str) {
    let native = Native::start();
    for Document { id, texts, times } in read_lines(&recordings(release).join("firestore.jsonl")) {
        let texts = texts.into_iter().map(|(name, text)| (name, ValueType::StringValue(text)));
        let tomorrow = std::time::SystemTime::now() + std::time::Duration::from_secs(86_400);
        let times = times.into_iter().map(|name| (name, ValueType::TimestampValue(tomorrow.into())));
        let fields = texts.chain(times).map(|(name, value)| (name, v1::Value { value_type: Some(value) }));
        let document =
            v1::Document { name: native.name(&id), fields: fields.collect(), ..Default::default() };
        native.write(Operation::Update(document)).await;
    }
    let failures = pushonce::inbox::Inbox::new(Store::new(native.store())).failures().await.unwrap().found;
    let stored = failures.iter().filter(|failure| failure.request.is_some());
    // Before f92d44f, a route without options stored no request.
    let requests = if releases_since("f92d44f").contains(&release) { 3 } else { 2 };
    assert_eq!((failures.len(), stored.count()), (3, requests));

    let mut retries = read_exchanges(release, "retries.jsonl").1;
    retries.retain(|exchange| ON_FIRESTORE.contains(&&*exchange.name));
    assert_eq!(retries.len(), ON_FIRESTORE.len());
    replay(&Shop::start(native.store()).await, retries).await;
}

#[tokio::test]
async fn first_deliveries_get_the_same_keys_and_effect_ids() {
    for release in RELEASES {
        let db = TestDb::<Sqlite>::ready().await;
        let shop = Shop::start(db.store()).await;
        // From 20d8865 on, this signal came before its event.
        let (inbox, key) = (Inbox::new(Store::new(db.store())), ("approvals", "taken").into_key().unwrap());
        let _ = inbox.signal(&key, "paid", &json!({ "by": "taken" })).await.unwrap();
        let mut first = read_exchanges(release, "first.jsonl").1;
        // This handler ignores a failed step, which fails the run. The changelog lists the change.
        for ignoring in first.iter_mut().filter(|exchange| exchange.name == "letters:incomplete:1") {
            let effects = ignoring.observed["effects"].take();
            ignoring.observed = json!({ "effects": effects, "pushonce-outcome": "failed", "status": 500 });
        }
        replay(&shop, first).await;
        // No handler sees the key of an entity, but both releases must lock the same one.
        let rows = read_lines::<Row>(&recordings(release).join("rows.jsonl"));
        let (entity, ..) = rows.iter().find(|(name, ..)| name.contains("entity")).unwrap();
        assert_eq!(db.run(&format!("DELETE FROM {{table}} WHERE name = '{entity}'")).await, 1);
    }
}

#[test]
fn every_recorded_row_is_written_back_byte_for_byte() {
    let read_rows = |release: &&str| read_lines::<Row>(&recordings(release).join("rows.jsonl"));
    for (name, _, written) in releases_since("4531b16").iter().flat_map(read_rows) {
        let (key, record) = document::parse(&written).unwrap();
        let members = String::from_utf8(record.encode().unwrap()).unwrap();
        assert_eq!(format!(r#"{{"key":{},{}"#, json!(key), &members[1..]), written, "{name}");
        assert!(record.unknown.is_empty(), "{name}");
    }
}
