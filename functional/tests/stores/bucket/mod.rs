//! The store on object storage: a real S3 server (`PUSHONCE_TEST_S3`), and `object_store`'s memory.

use functional::{fake_answers, report, s3};
use pushonce::Store;

mod age;
mod faults;
mod lists;
mod local;
mod races;
mod records;
mod submitted;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fake_answers::{FakeAnswers, Instead};
use pushonce::lock;
use pushonce::store::Backend;
use pushonce::store::record::{Id, Record};
use pushonce::store::{Standing, Swap};

use crate::support::{assert_duplicate, existing, key, written};

/// A claim whose lease expires after a millisecond.
pub(crate) fn record(token: u128) -> Record {
    let document = r#"{"format":100,"state":"claimed","verb":"lock","fence":7,"holder":"0a","token":"01",
        "lease_us":1000,"ttl_us":604800000000,"ended":"fresh","written_us":1700000000000000,
        "expires_us":1800000000000001}"#;
    let mut record = Record::decode(document.as_bytes()).unwrap();
    record.token = Id::from_bits(token);
    record
}

/// The swap lost, and the store doesn't return the current record.
fn is_lost(swap: &Swap) -> bool {
    matches!(swap, Swap::Lost(Standing::Unknown))
}

/// The text of an error and of all its sources.
fn full_text(error: &dyn std::error::Error) -> String {
    std::iter::successors(Some(error), |&error| error.source())
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

fn shared(store: impl Backend) -> Store {
    Arc::new(store).into()
}

/// Cuts one write of a run, the claim (`at` 0) or the completion (1), and checks that the key still runs once.
pub(crate) async fn assert_runs_once(store: &Store, wire: FakeAnswers, cut: Instead, at: u8) {
    let (wire, ran, key) = (Arc::new(wire), Arc::new(AtomicUsize::new(0)), key("po-1"));
    let (counts, cuts) = (ran.clone(), wire.clone());
    if at == 0 {
        wire.next_writes([cut]);
    }
    let work = async move {
        counts.fetch_add(1, Ordering::SeqCst);
        if at == 1 {
            cuts.next_writes([cut]);
        }
        Ok(())
    };
    lock(&key, store).run(work).await.unwrap_or_else(|error| panic!("{cut:?} {at}: {error:?}"));
    assert_duplicate(store, &key).await;
    assert_eq!(ran.load(Ordering::SeqCst), 1, "{cut:?} {at}");
}
