//! Purges and lists on both Datastore emulators, with more entities than one query returns.

use functional::datastore_emulator as emulator;

use std::collections::BTreeSet;

use emulator::{Emulator, record};
use functional::on_both_emulators;
use futures_util::{StreamExt as _, stream};
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::record::Record;
use pushonce::store::{Backend as _, Filter, Page, StoreError};
use pushonce_datastore::Datastore;

use crate::support::list_keys;

/// More than one query of a purge returns.
const MANY: usize = 650;

on_both_emulators! {
    a_purge_deletes_many_records_up_to_its_limit
    a_list_has_the_same_order_in_pages_of_any_size
    an_unreadable_record_is_listed_but_never_purged
    an_invalid_page_token_is_refused
}

fn key(at: usize) -> Key {
    ("orders", format!("po-{at}")).into_key().unwrap()
}

fn expired(at: usize) -> Record {
    Record { expires: 1_600_000_000_000_000, ..record(at as u128 + 1) }
}

/// Writes this many records. Every other one has expired.
async fn fill(store: &Datastore, many: usize) {
    let writes = (0..many).map(|at| async move {
        let live = Record { expires: 4_000_000_000_000_000, ..record(at as u128 + 1) };
        store.swap(&key(at), None, &if at % 2 == 0 { expired(at) } else { live }).await.map(drop)
    });
    let failed =
        stream::iter(writes).buffer_unordered(16).filter_map(async |done| done.err()).collect::<Vec<_>>();
    assert!(failed.await.is_empty());
}

/// Lists all keys in pages of `limit`.
async fn keys(store: &Datastore, limit: usize) -> Vec<String> {
    list_keys(store, &Filter::default(), limit).await
}

async fn a_purge_deletes_many_records_up_to_its_limit(emulator: Emulator) {
    let store = emulator.store();
    fill(&store, MANY).await;
    assert_eq!(store.purge_expired(0).await.unwrap(), 0);
    assert_eq!(store.purge_expired(200).await.unwrap(), 200);
    assert_eq!(store.purge_expired(usize::MAX).await.unwrap(), MANY / 2 - 200);
    assert_eq!(store.purge_expired(1).await.unwrap(), 0);
    let left: BTreeSet<_> = keys(&store, 1000).await.into_iter().collect();
    assert_eq!(left, (0..MANY).filter(|at| at % 2 == 1).map(|at| key(at).to_string()).collect());
}

async fn a_list_has_the_same_order_in_pages_of_any_size(emulator: Emulator) {
    let store = emulator.store();
    fill(&store, 40).await;
    let right: Vec<_> = BTreeSet::from_iter((0..40).map(|at| key(at).to_string())).into_iter().collect();
    for limit in [1, 7, 20, 40, 41] {
        let in_order = keys(&store, limit).await;
        let mut sorted = in_order.clone();
        sorted.sort();
        assert_eq!(sorted, right, "in pages of {limit}");
        assert_eq!(in_order, keys(&store, 40).await, "another order in pages of {limit}");
    }
}

async fn an_unreadable_record_is_listed_but_never_purged(emulator: Emulator) {
    let store = emulator.store();
    fill(&store, 4).await;
    emulator.rewrite(&key(0), "record", "by hand").await;
    let page = Page::default();
    let found = store.list(&Filter { prefix: "orders:po-0".into(), state: None }, &page).await.unwrap().found;
    assert_eq!(found.len(), 1);
    assert!(matches!(found[0].stored, Err(StoreError::Corrupt { .. })), "{:?}", found[0].stored);
    assert_eq!(store.purge_expired(usize::MAX).await.unwrap(), 1);
    assert_eq!(keys(&store, 10).await.len(), 3);
}

async fn an_invalid_page_token_is_refused(emulator: Emulator) {
    let store = emulator.store();
    for after in ["not base64!", "bm90IGEgY3Vyc29y"] {
        let page = Page { after: Some(after.into()), limit: 1 };
        let answer = store.list(&Filter::default(), &page).await;
        assert!(matches!(answer, Err(StoreError::Refused { .. })), "{after}: {answer:?}");
    }
}
