//! The Datastore store on both emulators of Firestore in Datastore mode.
//!
//! `DATASTORE_EMULATOR_HOST` is the Datastore emulator (started with `--firestore_in_datastore_mode`), and
//! `PUSHONCE_TEST_FIRESTORE` the Firestore emulator (started with `--database-mode=datastore-mode`), both as
//! `host:port`. Both are needed, because they have different bugs.

use functional::{datastore_emulator as emulator, proxy};

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use emulator::{Emulator, PROJECT, key, record};
use functional::on_both_emulators;
use futures_util::future::join_all;
use gcloud_sdk::google::datastore::v1::value::ValueType;
use proxy::{Proxy, Speech};
use pushonce::store::record::Id;
use pushonce::store::{Backend, Clock, Standing, StoreError, Swap};
use pushonce_datastore::Datastore;

use crate::support::{SetClock, WAIT_TIMEOUT, assert_round_trips, awkward_keys, existing, time_out, written};

const RACERS: usize = 20;
/// Marks writes: only they contain this text.
const WRITE: &str = r#"{"format":100,"#;

on_both_emulators! {
    a_swap_needs_the_current_version
    one_of_twenty_racing_writes_wins
    a_version_from_before_a_deletion_is_lost
    every_key_round_trips_and_distinct_keys_stay_distinct
    expires_at_is_a_timestamp_and_no_property_is_indexed
    a_write_resets_the_age
    a_write_of_the_same_content_changes_the_version
    unknown_fields_survive_a_rewrite
    a_record_of_a_newer_format_is_left_untouched
    an_unreadable_record_is_corrupt_not_absent
    an_emulators_address_may_be_a_url
    every_call_is_one_rpc_on_a_shared_connection
    the_next_call_replaces_a_silent_connection
    a_lost_answers_write_is_found_by_its_token
    a_write_cut_off_before_the_server_is_absent
    a_store_works_once_its_server_starts
    a_working_set_up_passes_the_check
}

fn is_lost(swap: &Swap) -> bool {
    matches!(swap, Swap::Lost(Standing::Unknown | Standing::Absent))
}

async fn a_swap_needs_the_current_version(emulator: Emulator) {
    let (store, key) = (emulator.store(), key());
    assert!(store.read(&key).await.unwrap().is_none());
    let first = written(store.swap(&key, None, &record(1)).await.unwrap());
    let stored = existing(&store, &key).await;
    assert_eq!((stored.record, &stored.version), (record(1), &first));
    assert!(is_lost(&store.swap(&key, None, &record(2)).await.unwrap()));

    let second = written(store.swap(&key, Some(&first), &record(3)).await.unwrap());
    assert_ne!(first, second);
    assert!(is_lost(&store.swap(&key, Some(&first), &record(4)).await.unwrap()));
    let stored = existing(&store, &key).await;
    assert_eq!((stored.record, stored.version), (record(3), second));
}

async fn one_of_twenty_racing_writes_wins(emulator: Emulator) {
    let (store, key) = (emulator.store(), key());
    let mut seen = None;
    for (round, tokens) in [("create", 1..21), ("update", 21..41)] {
        // New tokens, because a repeated write would succeed without a change.
        let records: Vec<_> = tokens.map(record).collect();
        let race = records.iter().map(|record| store.swap(&key, seen.as_ref(), record));
        // Contention may also cause an error.
        let swaps = join_all(race).await;
        let winners: Vec<_> =
            swaps.iter().zip(&records).filter(|(swap, _)| matches!(swap, Ok(Swap::Written(_)))).collect();
        assert_eq!(winners.len(), 1, "{round}: {swaps:?}");
        let stored = existing(&store, &key).await;
        assert_eq!(&stored.record, winners[0].1, "{round}");
        seen = Some(stored.version);
    }
}

async fn a_version_from_before_a_deletion_is_lost(emulator: Emulator) {
    let (store, key) = (emulator.store(), key());
    let before = written(store.swap(&key, None, &record(1)).await.unwrap());
    emulator.delete(&key).await;
    assert!(
        is_lost(&store.swap(&key, Some(&before), &record(2)).await.unwrap()),
        "an update of an absent record"
    );
    let after = written(store.swap(&key, None, &record(1)).await.unwrap());
    assert_ne!(before, after);
    assert!(
        is_lost(&store.swap(&key, Some(&before), &record(2)).await.unwrap()),
        "an update of a new record"
    );
    assert_eq!(existing(&store, &key).await.record, record(1));
}

async fn every_key_round_trips_and_distinct_keys_stay_distinct(emulator: Emulator) {
    let keys = awkward_keys();
    assert_round_trips(&emulator.store(), &keys, record).await;
    assert_eq!(keys.iter().map(|key| key.stored_name(1500)).collect::<HashSet<_>>().len(), keys.len());
}

async fn expires_at_is_a_timestamp_and_no_property_is_indexed(emulator: Emulator) {
    let (store, key) = (emulator.store(), key());
    let _ = written(store.swap(&key, None, &record(1)).await.unwrap());
    let properties = emulator.raw_read(&key).await.unwrap().entity.unwrap().properties;
    let Some(ValueType::TimestampValue(expires)) = &properties["expires_at"].value_type else {
        panic!("{properties:?}")
    };
    assert_eq!((expires.seconds, expires.nanos), (1_800_000_000, 1_000));
    let mut names: Vec<_> = properties.keys().map(String::as_str).collect();
    names.sort_unstable();
    assert_eq!(names, ["expires_at", "key", "record", "state", "written_at"]);
    assert!(properties.values().all(|value| value.exclude_from_indexes), "{properties:?}");
}

async fn a_write_resets_the_age(emulator: Emulator) {
    // One emulator reports no time, so the store uses this clock. The other has its own clock.
    let clock = Arc::new(SetClock::to(UNIX_EPOCH + Duration::from_secs(1_700_000_000)));
    let (store, key) = (emulator.builder(&emulator.host).clock(clock.clone()).build().unwrap(), key());
    let version = written(store.swap(&key, None, &record(1)).await.unwrap());
    let old = Duration::from_millis(300);
    while existing(&store, &key).await.age < old {
        clock.set(clock.wall() + Duration::from_millis(50));
    }

    let mut rewritten = record(2);
    let now = clock.wall().duration_since(UNIX_EPOCH).unwrap();
    rewritten.written = u64::try_from(now.as_micros()).unwrap();
    let sent = Instant::now();
    let is_reset = async || existing(&store, &key).await.age <= sent.elapsed() + old / 3;
    let _ = written(store.swap(&key, Some(&version), &rewritten).await.unwrap());
    assert!(is_reset().await);

    clock.set(UNIX_EPOCH);
    assert!(is_reset().await, "the age depends on the client's clock");
}

async fn a_write_of_the_same_content_changes_the_version(emulator: Emulator) {
    let (store, key) = (emulator.store(), key());
    let first = written(store.swap(&key, None, &record(1)).await.unwrap());
    let second = written(store.swap(&key, Some(&first), &record(2)).await.unwrap());
    assert_ne!(first, second);
    assert!(is_lost(&store.swap(&key, Some(&first), &record(3)).await.unwrap()));
}

async fn unknown_fields_survive_a_rewrite(emulator: Emulator) {
    let (store, key) = (emulator.store(), key());
    let mut newer = record(1);
    newer.unknown.insert("colour".into(), "blue".into());
    let _ = written(store.swap(&key, None, &newer).await.unwrap());
    let mut stored = existing(&store, &key).await;
    assert_eq!(stored.record.unknown["colour"], "blue");
    stored.record.token = Id::from_bits(2);
    let _ = written(store.swap(&key, Some(&stored.version), &stored.record).await.unwrap());
    assert_eq!(existing(&store, &key).await.record.unknown["colour"], "blue");
}

async fn a_record_of_a_newer_format_is_left_untouched(emulator: Emulator) {
    let (store, key) = (emulator.store(), key());
    let old = written(store.swap(&key, None, &record(1)).await.unwrap());
    emulator.rewrite(&key, "record", r#"{"format":200,"unknown":"field"}"#).await;
    let before = emulator.raw_read(&key).await.unwrap();
    let error = store.read(&key).await.unwrap_err();
    assert!(matches!(error, StoreError::NewerFormat { found: 200, limit: 200 }), "{error:?}");
    for seen in [None, Some(&old)] {
        assert!(is_lost(&store.swap(&key, seen, &record(2)).await.unwrap()));
    }
    assert_eq!(emulator.raw_read(&key).await.unwrap(), before);
}

async fn an_unreadable_record_is_corrupt_not_absent(emulator: Emulator) {
    let (store, key) = (emulator.store(), key());
    let _ = written(store.swap(&key, None, &record(1)).await.unwrap());
    for (property, text) in [("key", "orders:po-2"), ("record", "{}")] {
        emulator.rewrite(&key, property, text).await;
        let error = store.read(&key).await.unwrap_err();
        assert!(matches!(error, StoreError::Corrupt { .. }), "{property}: {error:?}");
    }
}

async fn an_emulators_address_may_be_a_url(emulator: Emulator) {
    let (host, key) = (&emulator.host, key());
    let _ = written(emulator.store().swap(&key, None, &record(1)).await.unwrap());
    for spelling in [host.clone(), format!("http://{host}"), format!("{host}/"), format!("http://{host}/")] {
        let store = emulator.builder(&spelling).build().unwrap();
        assert_eq!(existing(&store, &key).await.record, record(1), "{spelling}");
    }
}

#[tokio::test]
async fn an_emulator_can_have_an_ipv6_address() {
    let emulator = Emulator::datastore();
    let named = Datastore::builder(PROJECT).namespace(&emulator.namespace).build().unwrap();
    let _ = written(named.swap(&key(), None, &record(1)).await.unwrap());
    // The emulators listen on IPv4 only, so the counting proxy listens on IPv6 in front of one.
    let listener = tokio::net::TcpListener::bind("[::1]:0").await.expect("a loopback address of IPv6");
    let proxy = Proxy::start_on(listener, &emulator.host, Speech::Streams).unwrap();
    assert!(proxy.address().starts_with("[::1]:"));
    let store = emulator.builder(&proxy.address()).build().unwrap();
    assert_eq!(existing(&store, &key()).await.record, record(1));
    assert_eq!(proxy.take(), 1);
}

async fn every_call_is_one_rpc_on_a_shared_connection(emulator: Emulator) {
    let proxy = Proxy::start(&emulator.host, Speech::Streams).await.unwrap();
    let (store, key) = (emulator.builder(&proxy.address()).build().unwrap(), key());
    assert_eq!(proxy.connections(), 0, "building a store opens no connection");
    let reads = join_all((0..RACERS).map(|_| store.read(&key))).await;
    assert!(reads.iter().all(|read| matches!(read, Ok(None))), "{reads:?}");
    assert_eq!(proxy.take(), RACERS);
    let version = written(store.swap(&key, None, &record(1)).await.unwrap());
    assert_eq!(proxy.take(), 1, "a create");
    let _ = written(store.swap(&key, Some(&version), &record(2)).await.unwrap());
    assert_eq!(proxy.take(), 1, "an update");
    let _ = existing(&store, &key).await;
    assert_eq!(proxy.take(), 1, "a read");
    assert!(is_lost(&store.swap(&key, None, &record(3)).await.unwrap()));
    assert_eq!(proxy.take(), 1, "a create that is lost");
    assert_eq!(proxy.connections(), 1);
}

async fn the_next_call_replaces_a_silent_connection(emulator: Emulator) {
    let proxy = Proxy::start(&emulator.host, Speech::Streams).await.unwrap();
    let builder = emulator.builder(&proxy.address()).request_timeout(WAIT_TIMEOUT);
    let (store, key) = (builder.build().unwrap(), key());
    assert!(store.read(&key).await.unwrap().is_none());
    for (calls, connections) in [(1, 2), (5, 3)] {
        proxy.hold(WRITE);
        let (next, key) = (record(1), &key);
        let swaps = join_all((0..calls).map(|_| store.swap(key, None, &next)));
        let unanswered = time_out(WAIT_TIMEOUT, swaps, || !proxy.is_waiting()).await;
        assert!(unanswered.iter().all(|swap| swap.as_ref().is_err_and(StoreError::may_have_written)));
        // The store reconnects at once, and only once for all waiting calls.
        assert!(store.read(key).await.unwrap().is_none());
        assert_eq!(proxy.connections(), connections);
    }
}

async fn a_lost_answers_write_is_found_by_its_token(emulator: Emulator) {
    let proxy = Proxy::start(&emulator.host, Speech::Streams).await.unwrap();
    let (store, key) = (emulator.builder(&proxy.address()).build().unwrap(), key());
    let mut seen = None;
    for token in 1..=2 {
        proxy.cut_after(WRITE);
        let error = store.swap(&key, seen.as_ref(), &record(token)).await.unwrap_err();
        assert!(error.is_transient() && error.may_have_written(), "{error:?}");
        let stored = existing(&store, &key).await;
        assert_eq!(stored.record.token, Id::from_bits(token));
        assert!(is_lost(&store.swap(&key, seen.as_ref(), &record(token)).await.unwrap()), "a repeated write");
        seen = Some(stored.version);
    }
}

async fn a_write_cut_off_before_the_server_is_absent(emulator: Emulator) {
    let proxy = Proxy::start(&emulator.host, Speech::Streams).await.unwrap();
    let (store, key) = (emulator.builder(&proxy.address()).build().unwrap(), key());
    proxy.cut_before(WRITE);
    let error = store.swap(&key, None, &record(1)).await.unwrap_err();
    // The store can't see whether the write arrived.
    assert!(error.is_transient() && error.may_have_written(), "{error:?}");
    assert!(store.read(&key).await.unwrap().is_none());
    let _ = written(store.swap(&key, None, &record(1)).await.unwrap());
}

async fn a_store_works_once_its_server_starts(emulator: Emulator) {
    let address = functional::client::local(functional::process::free_port());
    let (store, key) = (emulator.builder(&address.to_string()).build().unwrap(), key());
    for error in [
        store.swap(&key, None, &record(1)).await.unwrap_err(),
        store.read(&key).await.unwrap_err(),
        store.check().await.unwrap_err(),
    ] {
        assert!(error.is_transient() && !error.may_have_written(), "nothing was sent: {error:?}");
    }
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    let _proxy = Proxy::start_on(listener, &emulator.host, Speech::Streams).unwrap();
    let _ = written(store.swap(&key, None, &record(1)).await.unwrap());
}

async fn a_working_set_up_passes_the_check(emulator: Emulator) {
    emulator.store().check().await.unwrap();
}
