//! The store checks, on real servers.

use std::process::Stdio;
use std::time::Duration;

use functional::fake_gcs::{BUCKET, FakeGcs};
use functional::listing::all_pages;
use functional::process::plain;
use functional::programs::program;
use functional::redis_server::{RedisCluster, RedisServer};
use functional::site::Site;
use functional::sql::{self, Server, TestDb};
use functional::wait::DEADLINE;
use pushonce::store::Filter;
use serde_json::{Value, json};
use sqlx::{MySql, Postgres};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::report::{Report, SECRET};

async fn doctor_passes_a_sound_store_and_keeps_its_records(site: &Site) {
    let (store, key) = (site.store(), sql::key());
    let version = sql::written(store.swap(&key, None, &sql::record(1)).await.unwrap());

    let report = Report::of(&[], site.variables()).await;
    report.assert_passed_except(&["store.settings", "store.round-trip"]);
    match site.name {
        "redis" => &report,
        "sqlite" | "postgres" | "mariadb" => report.assert("store.settings", "passed", ""),
        _ => report.assert("store.settings", "not_checked", "TTL policy"),
    };

    assert_eq!(store.read(&key).await.unwrap().unwrap().version, version);
    let list =
        async |page| store.list(&Filter::default(), &page).await.map(|it| (it.found, it.next)).unwrap();
    for found in all_pages(list).await {
        let record = found.stored.unwrap().record;
        let is_throwaway = found.key.starts_with("pushonce-doctor:")
            && Duration::from_micros(record.expires - record.written) == Duration::from_secs(600);
        assert!(is_throwaway || found.key == key.in_full(), "{}", found.key);
    }
}

functional::on_servers! {
    [sqlite datastore_emulator firestore_emulator firestore_native redis postgres mariadb s3] {
        doctor_passes_a_sound_store_and_keeps_its_records
    }
}

#[tokio::test]
async fn the_write_limit_of_a_fake_cloud_storage_is_waited_out() {
    let fake = FakeGcs::start().await;
    let report = Report::of_store(&format!("gs://{BUCKET}?endpoint=http://{}", fake.host())).await;
    report.assert_passed_except(&["store.settings", "store.round-trip"]);
}

#[tokio::test]
async fn missing_grants_are_named_and_nothing_is_purged() {
    async fn check<DB: Server>() {
        let db = TestDb::<DB>::ready().await;
        let (scheme, rest) = (db.url.split_once(':').unwrap().0, db.url.split_once('@').unwrap().1);
        for (grants, id, status) in
            [("SELECT", "store.access", "failed"), ("SELECT, INSERT, UPDATE", "store.maintenance", "warning")]
        {
            let role = db.role(grants).await;
            Report::of_store(&format!("{scheme}://{}@{rest}", role.url)).await.assert(
                id,
                status,
                "grant the role",
            );
            db.drop_role(role).await;
        }
        let expired = db.run("UPDATE {table} SET expires_at = '2001-01-01'").await;
        assert!(expired > 0);
        let url = format!("{}&purge_every=1", db.url);
        Report::of_store(&url).await.assert("store.maintenance", "passed", "purged");
        assert_eq!(db.run("DELETE FROM {table} WHERE expires_at < '2002-01-01'").await, expired);
    }
    tokio::join!(check::<Postgres>(), check::<MySql>());
}

#[tokio::test]
async fn unsafe_postgres_settings_are_reported() {
    let db = TestDb::<Postgres>::ready().await;
    db.run("ALTER TABLE {table} SET (autovacuum_enabled = off)").await;
    Report::of_store(&db.url).await.assert("store.settings", "warning", "autovacuum");
    db.run("ALTER TABLE {table} SET UNLOGGED").await;
    Report::of_store(&db.url).await.assert("store.settings", "failed", "SET LOGGED");

    let role = db.role("ALL").await;
    db.run(&format!("ALTER ROLE {} SET synchronous_commit = off", role.url)).await;
    let url = format!("postgres://{}:{SECRET}@{}", role.url, db.url.split_once('@').unwrap().1);
    Report::of_store(&url).await.assert("store.settings", "failed", "synchronous_commit");
    assert_function_runs_and_logs(&url, "synchronous_commit").await;
    db.drop_role(role).await;
}

/// Hands an event to a function's child, as a client does.
async fn assert_function_runs_and_logs(store: &str, error: &str) {
    let mut command = plain(&program("pushonce"));
    command.arg("function").env("PUSHONCE_STORE", store).kill_on_drop(true);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let start = json!({ "name": "f", "event_type": "t", "route": { "consumer": "c" } });
    child.stdin.as_mut().unwrap().write_all(format!("{start}\n").as_bytes()).await.unwrap();
    let greeting = BufReader::new(child.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    let url: http::Uri =
        serde_json::from_str::<Value>(&greeting).unwrap()["url"].as_str().unwrap().parse().unwrap();
    let event = json!({ "specversion": "1.0", "id": "1", "source": "s", "type": "t" }).to_string();
    let request =
        format!("POST {} HTTP/1.1\r\nhost: f\r\ncontent-length: {}\r\n\r\n{event}", url.path(), event.len());
    let mut connection = TcpStream::connect(url.authority().unwrap().as_str()).await.unwrap();
    connection.write_all(request.as_bytes()).await.unwrap();
    let status = BufReader::new(connection).lines().next_line().await.unwrap().unwrap();
    assert_eq!(status, "HTTP/1.1 201 Created");
    let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
    let logged = async { while !log.next_line().await.unwrap().unwrap().contains(error) {} };
    tokio::time::timeout(DEADLINE, logged).await.unwrap();
}

#[tokio::test]
async fn a_mariadb_table_without_its_key_or_engine_fails() {
    let db = TestDb::<MySql>::ready().await;
    db.run("ALTER TABLE {table} DROP PRIMARY KEY").await;
    Report::of_store(&db.url).await.assert("store.access", "failed", "PRIMARY");
    db.run("ALTER TABLE {table} ADD PRIMARY KEY (name)").await;
    db.run("ALTER TABLE {table} ENGINE = MyISAM").await;
    Report::of_store(&db.url).await.assert("store.settings", "failed", "InnoDB");
}

#[tokio::test]
async fn a_table_that_alters_or_delays_writes_is_reported() {
    let cases = [
        ("INSERT", "NEW.name := NEW.name || 'x'", "store.create", "failed", "missing"),
        ("UPDATE", "NEW.token := OLD.token", "store.stale-write", "failed", "old version"),
        ("INSERT", "NEW.written_at := now() - interval '1 hour'", "store.expiry", "failed", "expire early"),
        ("INSERT", "PERFORM pg_sleep(0.26)", "store.round-trip", "warning", "region"),
    ];
    futures_util::future::join_all(cases.map(async |(event, body, id, status, words)| {
        let db = TestDb::<Postgres>::ready().await;
        db.run(&format!(
            "CREATE FUNCTION {{table}}_f() RETURNS trigger AS $$ BEGIN {body}; RETURN NEW; END $$ LANGUAGE plpgsql; \
             CREATE TRIGGER broken BEFORE {event} ON {{table}} FOR EACH ROW EXECUTE FUNCTION {{table}}_f()"
        ))
        .await;
        Report::of_store(&db.url).await.assert(id, status, words);
    }))
    .await;
}

#[tokio::test]
async fn unsafe_redis_settings_and_missing_permissions_are_reported() {
    let server = RedisServer::start(&["--appendonly", "yes"]);
    Report::of_store(&server.url()).await.assert("store.settings", "passed", "");

    let user = format!("redis://app:{SECRET}@127.0.0.1:{}", server.port);
    Report::of_store(&user).await.assert("store.access", "failed", "password");
    let () = server.ask(&[
        "ACL",
        "SETUSER",
        "app",
        "on",
        &format!(">{SECRET}"),
        "~*",
        "+@all",
        "-info",
        "-scan",
        "-hset",
    ]);
    Report::of_store(&user)
        .await
        .assert("store.settings", "not_checked", "+info")
        .assert("store.maintenance", "warning", "permissions")
        .assert("store.create", "failed", "permissions")
        .assert("store.conflict", "not_checked", "store.create");

    let () = server.ask(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    Report::of_store(&server.url()).await.assert("store.settings", "warning", "noeviction");
    let () = server.ask(&["CONFIG", "SET", "maxmemory", "100mb"]);
    Report::of_store(&server.url()).await.assert("store.settings", "failed", "noeviction");

    let () = server.ask(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    let used: u64 = server.info("memory", "used_memory").unwrap().parse().unwrap();
    let () = server.ask(&["CONFIG", "SET", "maxmemory", &(used / 2).to_string()]);
    Report::of_store(&server.url()).await.assert("store.settings", "warning", "90%");
}

#[tokio::test]
async fn every_primary_of_a_redis_cluster_is_checked() {
    let cluster = RedisCluster::start();
    for node in &cluster.nodes[..2] {
        let () = node.ask(&["CONFIG", "SET", "appendonly", "yes"]);
    }
    let report = Report::of_store(&cluster.url()).await;
    report
        .assert("store.settings", "warning", "appendonly")
        .assert_passed_except(&["store.settings", "store.round-trip"]);
}

#[tokio::test]
async fn a_table_that_lets_a_key_be_created_twice_fails() {
    let db = TestDb::<sqlx::Sqlite>::ready().await;
    db.run("CREATE TRIGGER overwrite BEFORE INSERT ON {table} BEGIN DELETE FROM {table} WHERE name = NEW.name; END").await;
    Report::of_store(&db.url).await.assert("store.conflict", "failed", "created twice").assert(
        "store.concurrent-claims",
        "failed",
        "4 of 4",
    );
}
