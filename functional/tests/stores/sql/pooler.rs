//! The store behind a pooler in transaction mode, where nothing may outlive a statement.

use pushonce::key::IntoKey as _;
use pushonce::store::{Backend as _, Filter, Page, Standing, Swap};
use pushonce_core::store::{Commits as _, Completes as _};
use pushonce_sql::{Pooler, Sql};
use sqlx::Postgres;

use crate::cutting_proxy::Proxy;
use crate::sql::server::{Server as _, TestDb, fresh, key, pgbouncer_url, record, written};

on! {
    postgres [
        a_direct_connection_keeps_its_prepared_statements
        pgbouncer_needs_no_flag_and_its_sessions_stay_unchanged
        each_call_is_one_message_and_leaves_nothing_behind
        special_characters_in_keys_are_escaped
    ]
}

/// The kinds of the messages that a client sent: `Q` is a simple query, `S` is Sync (the pool's check), `X` is
/// Terminate.
fn kinds(sent: &[Vec<u8>]) -> Vec<char> {
    let bytes: Vec<u8> = sent.concat();
    let (mut kinds, mut rest) = (Vec::new(), bytes.as_slice());
    while let [kind, length @ ..] = rest {
        let Some(length) = length.first_chunk::<4>() else { break };
        kinds.push(char::from(*kind));
        rest = &rest[1 + u32::from_be_bytes(*length) as usize..];
    }
    kinds
}

async fn each_call_is_one_message_and_leaves_nothing_behind(db: TestDb<Postgres>) {
    let (proxy, through) = Proxy::before(&db).await;
    let pool = through.pool(1);
    let builder = Sql::builder(pool.clone()).table(&db.table).pooler(Pooler::Transaction);
    let store = builder.purge_every(std::time::Duration::ZERO).build().unwrap();
    assert!(store.read(&key()).await.unwrap().is_none());
    drop(pool.acquire().await.unwrap());
    proxy.take_sent();

    let first = written(store.swap(&key(), None, &record(1)).await.unwrap());
    let Swap::Lost(Standing::Is(current)) = store.swap(&key(), None, &record(2)).await.unwrap() else {
        panic!()
    };
    assert_eq!((current.version, current.record), (first.clone(), record(1)));
    let second = written(store.swap(&key(), Some(&first), &record(3)).await.unwrap());
    let lost = store.swap(&key(), Some(&first), &record(4)).await.unwrap();
    assert!(matches!(lost, Swap::Lost(Standing::Unknown)), "{lost:?}");
    assert_eq!(store.list(&Filter::default(), &Page::default()).await.unwrap().found.len(), 1);
    assert_eq!(store.purge_expired(1).await.unwrap(), 0);
    assert!(store.read(&key()).await.unwrap().is_some());
    drop(pool.acquire().await.unwrap());

    let kinds = kinds(&proxy.take_sent());
    assert_eq!(kinds.iter().filter(|kind| **kind == 'Q').count(), 7, "{kinds:?}");
    assert!(kinds.iter().all(|kind| matches!(kind, 'Q' | 'S')), "{kinds:?}");
    let prepared = sqlx::raw_sql("SELECT 1 FROM pg_prepared_statements").fetch_all(&pool).await.unwrap();
    assert!(prepared.is_empty());

    // A transaction stays on its server connection until it ends.
    let mut transaction = pool.begin().await.unwrap();
    assert!(store.swap_in(&mut transaction, &key(), &second, &record(5)).await.unwrap());
    store.commit(transaction).await.unwrap();
    assert_eq!(store.read(&key()).await.unwrap().unwrap().record, record(5));
    store.check().await.unwrap();
}

async fn special_characters_in_keys_are_escaped(db: TestDb<Postgres>) {
    let builder = Sql::builder(db.pool(2)).table(&db.table).pooler(Pooler::Transaction);
    let store = builder.build().unwrap();
    let texts = [
        "'; DROP TABLE x; --",
        "\\'",
        "$1",
        "$2",
        "{}",
        "\u{e9}",
        "e\u{301}",
        "nul\0",
        "a ",
        "\u{1F600}",
        "''",
    ];
    for (token, text) in (1..).zip(texts) {
        let key = ("orders", text).into_key().unwrap();
        let mut next = record(token);
        next.data = text.as_bytes().to_vec().into();
        next.unknown.insert("said".to_owned(), format!("{text} $3 \\").into());
        let _ = written(store.swap(&key, None, &next).await.unwrap());
        assert_eq!(store.read(&key).await.unwrap().unwrap().record, next, "{text:?}");
    }
}

async fn a_direct_connection_keeps_its_prepared_statements(db: TestDb<Postgres>) {
    let pool = db.pool_with(1, Postgres::EAST);
    db.store_on(pool.clone()).read(&key()).await.unwrap();
    let prepared = "SELECT FROM pg_prepared_statements WHERE current_setting('TimeZone') <> 'UTC'";
    assert_eq!(sqlx::raw_sql(prepared).fetch_all(&pool).await.unwrap().len(), 1);
}

async fn pgbouncer_needs_no_flag_and_its_sessions_stay_unchanged(admin: TestDb<Postgres>) {
    // Its own database gives this test its own server connections.
    let name = fresh("pooled");
    admin.run(&format!("CREATE DATABASE {name}")).await;
    admin.run(&format!("ALTER DATABASE {name} SET default_transaction_isolation = serializable")).await;
    let db = TestDb::<Postgres>::on(&format!("{}/{name}", admin.url.rsplit_once('/').unwrap().0));
    let pooled = db.at(TestDb::behind_pgbouncer().server().port());
    let pool = pooled.pool(20);
    pool.set_connect_options((*pool.connect_options()).clone().extra_float_digits(None));
    db.store().create_table().await.unwrap();
    db.run(
        "ALTER TABLE {table} ADD CHECK (current_setting('lock_timeout') = '1s' \
         AND current_setting('statement_timeout') = '4s' \
         AND current_setting('transaction_isolation') = 'read committed')",
    )
    .await;
    for store in [Sql::from_url(&pooled.url).unwrap(), db.store_on(pool.clone())] {
        store.check().await.unwrap();
        let seen = written(store.swap(&key(), None, &record(1)).await.unwrap());
        let _ = written(store.swap(&key(), Some(&seen), &record(2)).await.unwrap());
        db.forget(&key()).await;
    }
    // Each open transaction takes another server connection.
    let sessions = admin.run(&format!("SELECT FROM pg_stat_activity WHERE datname = '{name}'")).await;
    let mut open = Vec::new();
    for _ in 0..sessions {
        let mut transaction = pool.begin().await.unwrap();
        let unchanged = "SELECT WHERE current_setting('lock_timeout') = '0' \
            AND current_setting('statement_timeout') = '0' \
            AND current_setting('transaction_isolation') = 'serializable' \
            AND NOT EXISTS (SELECT FROM pg_prepared_statements)";
        assert_eq!(Postgres::run(&mut transaction, unchanged).await.unwrap(), 1);
        open.push(transaction);
    }
    assert!(!open.is_empty());
    admin.run(&format!("DROP DATABASE {name} WITH (FORCE)")).await;
}

#[tokio::test]
async fn a_login_that_pgbouncer_rejects_is_permanent() {
    let url = format!("postgres://unknown:wrong@{}", pgbouncer_url().split_once('@').unwrap().1);
    let error = pushonce::store::connect(&url).unwrap().check().await.unwrap_err();
    super::assert_refused(&error, "check the user, the password");
}
