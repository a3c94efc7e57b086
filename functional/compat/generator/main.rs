//! Records what a release stores, returns and prints. `functional/compat/record` compiles it inside that release.

mod commands;
mod deploys;
mod inbox;
mod interface;
mod letters;
mod message;
mod other_work;
mod proxied;
#[expect(dead_code, reason = "only the tests hold a run")]
mod proxy;
mod proxy_calls;
mod recording;
mod requests;
mod shop;

use std::path::{Path, PathBuf};

use functional::firestore::Native;
use functional::sql::TestDb;
use pushonce_datastore::firestore::v1::value::ValueType;
use pushonce_sql::schema;
use serde::Serialize;
use sqlx::{AssertSqlSafe, MySql, Postgres, Sqlite};

use self::recording::{Document, Exchange, Handler, ON_FIRESTORE, Row, TABLE, Wakes, restore};
use self::shop::Shop;

fn write_lines(path: PathBuf, lines: &[impl Serialize]) {
    let text: String = lines.iter().map(|line| serde_json::to_string(line).unwrap() + "\n").collect();
    std::fs::write(path, text).unwrap();
}

#[tokio::test]
async fn record() {
    if std::env::var_os("K_REVISION").is_some() {
        return deploys::run_revision().await;
    }
    let folder = PathBuf::from(std::env::var_os("PUSHONCE_TEST_RECORDING").unwrap());
    for (file, schema) in [
        ("postgres.sql", schema::<Postgres>(TABLE)),
        ("mariadb.sql", schema::<MySql>(TABLE)),
        ("sqlite.sql", schema::<Sqlite>(TABLE)),
    ] {
        std::fs::write(folder.join(file), schema.unwrap()).unwrap();
    }

    let db = TestDb::<Sqlite>::ready().await;
    let mut script = requests::Script::run(Shop::start(db.store()).await).await;
    script.add_deploys(&db).await;
    write_lines(folder.join("first.jsonl"), &script.first);
    let select = AssertSqlSafe(format!("SELECT name, token, document FROM {} ORDER BY name", db.table));
    let rows: Vec<Row> = sqlx::query_as(select).fetch_all(&db.pool(1)).await.unwrap();
    write_lines(folder.join("rows.jsonl"), &rows);
    drop(script.shop);
    write_lines(folder.join("wakes.jsonl"), &record_wakes(&folder).await);

    let db = restore::<Sqlite>(&folder).await;
    let (shop, mut retries) = (Shop::start(db.store()).await, Vec::new());
    for (name, request) in script.retries {
        retries.push(Exchange { name, observed: shop.send(&request).await, request });
    }
    write_lines(folder.join("retries.jsonl"), &retries);
    write_lines(folder.join("commands.jsonl"), &commands::record(&folder).await);
    write_lines(folder.join("flags.jsonl"), &interface::record().await);
    write_lines(folder.join("proxy.jsonl"), &proxy_calls::record(&folder).await);
    write_lines(folder.join("firestore.jsonl"), &record_firestore(&script.first).await);

    for earlier in std::fs::read_dir(std::env::var_os("PUSHONCE_TEST_RECORDS").unwrap()).unwrap() {
        let earlier = earlier.unwrap().path();
        if earlier.join("commands.jsonl").exists() {
            write_lines(earlier.join("commands.jsonl"), &commands::record_again(&earlier).await);
        }
    }
}

async fn record_wakes(folder: &Path) -> Vec<Wakes> {
    let db = restore::<Sqlite>(folder).await;
    let (shop, mut rounds) = (Shop::start(db.store()).await, Vec::new());
    for handler in [Handler::RunSteps; 2] {
        rounds.push(Wakes { handler, observed: shop.wake(handler).await });
    }
    rounds
}

async fn record_firestore(first: &[Exchange]) -> Vec<Document> {
    let native = Native::start();
    let shop = Shop::start(native.store()).await;
    for exchange in first.iter().filter(|exchange| ON_FIRESTORE.contains(&&*exchange.name)) {
        shop.send(&exchange.request).await;
    }
    let mut documents = Vec::new();
    for raw in native.records().await {
        let id = raw.name.rsplit('/').next().unwrap().to_owned();
        let mut document = Document { id, texts: Default::default(), times: Vec::new() };
        for (name, value) in raw.fields {
            match value.value_type.unwrap() {
                ValueType::StringValue(text) => drop(document.texts.insert(name, text)),
                ValueType::TimestampValue(_) => document.times.push(name),
                other => panic!("{name} is {other:?}"),
            }
        }
        documents.push(document);
    }
    documents
}
