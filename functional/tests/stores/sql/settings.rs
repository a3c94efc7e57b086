//! Grants, character sets and modes of a server that the store must not depend on.

use pushonce::store::{Backend as _, Record};
use sqlx::{MySql, Postgres};

use crate::sql::server::{TestDb, fresh, key, record, with_query, written};

on! {
    postgres [
        a_table_is_closed_to_the_public_or_refused
    ]
    mariadb [
        the_charset_of_a_url_does_not_change_a_record
        the_modes_of_a_session_do_not_break_writes
    ]
}

async fn a_table_is_closed_to_the_public_or_refused(db: TestDb<Postgres>) {
    let schema = fresh("open");
    db.run(&format!(
        "CREATE SCHEMA {schema}; ALTER DEFAULT PRIVILEGES IN SCHEMA {schema} GRANT ALL ON TABLES TO PUBLIC"
    ))
    .await;
    let open = TestDb::<Postgres>::of(&db.url, &format!("{schema}.keys"));
    let store = open.store();
    store.create_table().await.unwrap();
    assert_eq!(store.server_settings().await.unwrap().open_to, None);
    open.run("GRANT SELECT ON {table} TO PUBLIC").await;
    let refusal = store.check().await.unwrap_err();
    assert!(format!("{refusal} {refusal:?}").contains("open to PUBLIC"), "{refusal:?}");
    store.create_table().await.unwrap();
    store.check().await.unwrap();
    assert_eq!(store.server_settings().await.unwrap().open_to, None);
    open.run("ALTER TABLE {table} SET UNLOGGED").await;
    assert!(store.check().await.unwrap_err().to_string().contains("SET LOGGED"));
    open.run("REVOKE ALL ON {table} FROM PUBLIC; GRANT SELECT (document) ON {table} TO PUBLIC").await;
    assert_eq!(store.server_settings().await.unwrap().open_to.as_deref(), Some("PUBLIC"));
    db.run(&format!("DROP SCHEMA {schema} CASCADE")).await;
}

async fn the_charset_of_a_url_does_not_change_a_record(db: TestDb<MySql>) {
    let url = with_query(&db.url, "charset=latin1&collation=latin1_bin");
    let (store, next) =
        (pushonce::store::connect(&url).unwrap(), Record { data: "\"Zoë 🙂\"".into(), ..record(1) });
    let key = pushonce::key::IntoKey::into_key(("orders", "🙂")).unwrap();
    let _ = written(store.swap(&key, None, &next).await.unwrap());
    assert_eq!(store.read(&key).await.unwrap().unwrap().record, next);
}

async fn the_modes_of_a_session_do_not_break_writes(db: TestDb<MySql>) {
    for setting in [&["SET sql_mode = 'ORACLE'"], &["SET completion_type = 'CHAIN'"]] {
        let store = db.store_on(db.pool_with(1, setting));
        store.check().await.unwrap();
        let keys =
            ["a", "b", "c", "d", "e"].map(|name| pushonce::key::IntoKey::into_key(fresh(name)).unwrap());
        let next = record(1);
        for swap in futures_util::future::join_all(keys.iter().map(|key| store.swap(key, None, &next))).await
        {
            let _ = written(swap.unwrap());
        }
        let _ = written(store.swap(&key(), None, &next).await.unwrap());
        db.forget(&key()).await;
    }
}
