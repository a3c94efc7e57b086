//! SQL rows: ages, expiry, and records that can't be read.

use std::time::Duration;

use pushonce::key::IntoKey as _;
use pushonce::store::record::Id;
use pushonce::store::{Backend as _, Standing, StoreError, Swap, Version};

use crate::sql::server::{Server, TestDb, key, record, written};

on! {
    each [
        a_repeated_write_changes_nothing
        a_purge_uses_the_servers_clock
        ages_do_not_depend_on_the_sessions_time_zone
        endless_retention_means_a_thousand_years
        a_record_of_a_newer_format_is_left_untouched
        an_unreadable_record_is_corrupt_not_absent
        a_version_of_another_store_is_refused
        a_working_set_up_passes_the_check
    ]
}

async fn a_repeated_write_changes_nothing<DB: Server>(db: TestDb<DB>) {
    let (store, key) = (db.store(), key());
    let first = written(store.swap(&key, None, &record(1)).await.unwrap());
    assert!(matches!(store.swap(&key, None, &record(1)).await.unwrap(), Swap::Lost(_)));
    let _ = written(store.swap(&key, Some(&first), &record(2)).await.unwrap());
    assert!(matches!(store.swap(&key, Some(&first), &record(2)).await.unwrap(), Swap::Lost(_)));
}

// A client with a wrong clock does not change how long its record is kept.
async fn a_purge_uses_the_servers_clock<DB: Server>(db: TestDb<DB>) {
    let store = db.store();
    let hour = 3_600_000_000;
    for (token, written_at) in [(1, hour), (2, 1_700_000_000_000_000), (3, 7_000_000_000_000_000)] {
        let mut record = record(token);
        (record.written, record.expires) = (written_at, written_at + hour);
        let key = ("orders", token.to_string()).into_key().unwrap();
        let _ = written(store.swap(&key, None, &record).await.unwrap());
    }
    assert_eq!(store.purge_expired(10).await.unwrap(), 0);
    super::expire(&db).await;
    assert_eq!(store.purge_expired(10).await.unwrap(), 3);
}

async fn ages_do_not_depend_on_the_sessions_time_zone<DB: Server>(db: TestDb<DB>) {
    let key = key();
    let store = |zone| db.store_on(db.pool_with(1, zone));
    let (east, west) = (store(DB::EAST), store(DB::WEST));
    let _ = written(east.swap(&key, None, &record(1)).await.unwrap());
    for store in [&east, &west] {
        let age = store.read(&key).await.unwrap().unwrap().age;
        assert!(age < Duration::from_secs(60), "{age:?}");
    }
    db.run(&format!("UPDATE {{table}} SET written_at = {}", DB::from_now(-100))).await;
    let age = west.read(&key).await.unwrap().unwrap().age;
    assert!((100..160).contains(&age.as_secs()), "{age:?}");
    // As if the server's clock had been set back.
    db.run(&format!("UPDATE {{table}} SET written_at = {}", DB::from_now(1000))).await;
    assert_eq!(east.read(&key).await.unwrap().unwrap().age, Duration::ZERO);
}

async fn endless_retention_means_a_thousand_years<DB: Server>(db: TestDb<DB>) {
    let (store, key) = (db.store(), key());
    let mut endless = record(1);
    (endless.written, endless.expires) = (0, u64::MAX);
    let _ = written(store.swap(&key, None, &endless).await.unwrap());
    assert_eq!(store.read(&key).await.unwrap().unwrap().record, endless);
    let centuries = 990 * 365 * 86_400;
    let later = format!("UPDATE {{table}} SET token = 'x' WHERE expires_at > {}", DB::from_now(centuries));
    assert_eq!(db.run(&later).await, 1);
}

async fn a_record_of_a_newer_format_is_left_untouched<DB: Server>(db: TestDb<DB>) {
    let (store, key) = (db.store(), key());
    let old = written(store.swap(&key, None, &record(1)).await.unwrap());
    let newer = r#"{"format":200,"unknown":"field"}"#;
    db.run(&format!("UPDATE {{table}} SET token = 'newer', document = '{newer}'")).await;
    let error = store.read(&key).await.unwrap_err();
    assert!(matches!(error, StoreError::NewerFormat { found: 200, limit: 200 }), "{error:?}");
    for seen in [None, Some(&old)] {
        let swap = store.swap(&key, seen, &record(2)).await;
        let refused = matches!(swap, Err(StoreError::NewerFormat { .. }));
        assert!(refused || matches!(swap, Ok(Swap::Lost(Standing::Unknown))), "{swap:?}");
    }
    let untouched = format!("UPDATE {{table}} SET token = 'same' WHERE document = '{newer}'");
    assert_eq!(db.run(&untouched).await, 1);
}

async fn an_unreadable_record_is_corrupt_not_absent<DB: Server>(db: TestDb<DB>) {
    let (store, key) = (db.store(), key());
    let _ = written(store.swap(&key, None, &record(1)).await.unwrap());
    db.run("UPDATE {table} SET document = replace(document, 'po-1', 'po-2')").await;
    let another = store.read(&key).await.unwrap_err();
    assert!(matches!(another, StoreError::Corrupt { .. }), "{another:?}");
    db.run("UPDATE {table} SET document = '{}'").await;
    let empty = store.read(&key).await.unwrap_err();
    assert!(matches!(empty, StoreError::Corrupt { .. }), "{empty:?}");
}

async fn a_version_of_another_store_is_refused<DB: Server>(db: TestDb<DB>) {
    let error = db.store().swap(&key(), Some(&Version::number(7)), &record(1)).await.unwrap_err();
    assert!(matches!(error, StoreError::Refused { .. }), "{error:?}");
    let read = db.store().read(&key()).await.unwrap();
    assert!(read.is_none_or(|stored| stored.record.token != Id::from_bits(1)));
}

async fn a_working_set_up_passes_the_check<DB: Server>(db: TestDb<DB>) {
    let store = db.store();
    store.check().await.unwrap();
    store.check().await.unwrap();
    pushonce::store::connect(&db.url).unwrap().check().await.unwrap();
    assert_eq!(db.run("DELETE FROM {table}").await, 0, "a check writes nothing");
}
