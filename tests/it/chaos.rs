//! Tests of `Chaos`, the store that makes faults.

use pushonce::Store;
use std::sync::Arc;
use std::time::Duration;

use pushonce::guard::{RunError, Skip};
use pushonce::key::{IntoKey, Key};
use pushonce::lock;
use pushonce::store::{Backend, Memory, StoreError};
use pushonce_testing::chaos::{Chaos, Fault, On, Trips};

fn wrapped() -> (Arc<Chaos>, Store, Key) {
    let chaos = Chaos::new(Arc::new(Memory::new()));
    (chaos.clone(), chaos.into(), "k".into_key().unwrap())
}

async fn runs(store: &Store) -> bool {
    match lock("k", store).run(async { Ok(()) }).await {
        Ok(()) => true,
        Err(RunError::Skipped(Skip::Duplicate { .. })) => false,
        Err(error) => panic!("{error:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_survives_lost_answers() {
    let (chaos, store, _) = wrapped();
    chaos.next(On::Claim, Fault::LoseAnswer);
    chaos.next(On::Complete, Fault::LoseAnswer);
    assert!(runs(&store).await);
    assert!(!chaos.has_next());
    assert!(!runs(&store).await);
}

#[tokio::test(start_paused = true)]
async fn a_late_write_still_checks_its_condition() {
    let (chaos, store, key) = wrapped();
    chaos.next(On::Claim, Fault::Late(Duration::from_secs(30)));
    assert!(runs(&store).await, "the second try of the claim wins");
    let version = store.read(&key).await.unwrap().unwrap().version;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(store.read(&key).await.unwrap().unwrap().version, version);
}

#[tokio::test(start_paused = true)]
async fn a_fault_lasts_until_it_is_healed() {
    let (chaos, store, key) = wrapped();
    chaos.always(On::Any, Fault::Fail);
    let failed = lock("k", &store).run(async { Ok(()) }).await;
    assert!(matches!(&failed, Err(RunError::Store(error)) if error.is_transient()), "{failed:?}");
    assert!(chaos.take().swaps > 0);
    chaos.heal();
    assert!(store.read(&key).await.unwrap().is_none());
    assert!(runs(&store).await);
    assert_eq!(chaos.take(), Trips { reads: 1, swaps: 2 });
}

#[tokio::test(start_paused = true)]
async fn refusals_are_final_and_stalled_reads_return_old_data() {
    let (chaos, store, key) = wrapped();
    chaos.next(On::Swap, Fault::Refuse);
    let refused = lock("k", &store).run(async { Ok(()) }).await;
    assert!(matches!(refused, Err(RunError::Store(StoreError::Refused { .. }))), "{refused:?}");
    chaos.next(On::Read, Fault::Stall(Duration::from_secs(2)));
    let began = tokio::time::Instant::now();
    let (read, ran) = tokio::join!(store.read(&key), runs(&store));
    assert!(ran && read.unwrap().is_none());
    assert_eq!(began.elapsed(), Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn a_seed_decides_the_random_faults() {
    async fn played(seed: u64) -> Vec<bool> {
        let chaos = Chaos::random(Arc::new(Memory::new()), seed, 0.5);
        let key = "k".into_key().unwrap();
        let mut failed = Vec::new();
        for _ in 0..64 {
            failed.push(chaos.read(&key).await.is_err());
        }
        failed
    }
    let first = played(1).await;
    assert_eq!(first, played(1).await);
    assert_ne!(first, played(2).await);
    assert!(first.contains(&true) && first.contains(&false));
}
