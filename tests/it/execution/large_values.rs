//! Steps at and beyond their limits.

use pushonce_core::key::spaces::Space;
use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};
use pushonce::Lease;
use pushonce::error::StepError;
use pushonce::guard::RunError;
use pushonce::key::{IntoKey as _, Key};
use pushonce::store::{Backend as _, BoxError, Filter, Page, StoreError, Stored};
use pushonce_testing::chaos::{Fault, On};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use crate::execution::fixture::find;
use crate::fixture::{Runs, SECOND, World, secs};

const MIB: usize = 1024 * 1024;

/// Runs so many steps with this value side by side, and then fails.
async fn fail_after<T>(world: &World, runs: &Runs, steps: usize, value: T) -> RunError
where
    T: Serialize + DeserializeOwned + Clone + PartialEq + Send + Sync + 'static,
{
    let runs = runs.clone();
    let work = move |lease: Lease| async move {
        let work = |_| {
            runs.add();
            std::future::ready(Ok::<_, BoxError>(value.clone()))
        };
        for first in (0..steps).step_by(100) {
            let values =
                try_join_all((first..steps.min(first + 100)).map(|n| lease.run_step(n.to_string(), work)))
                    .await?;
            assert!(values.iter().all(|found| *found == value));
        }
        Err::<(), _>("later".into())
    };
    world.lock("k").run_with(work).await.unwrap_err()
}

async fn chunks(world: &World) -> Vec<(Key, Stored)> {
    let all = world.memory.list(&Filter::default(), &Page::default()).await.unwrap().found.into_iter();
    all.filter_map(|found| {
        let key = Space::Chunks.key(found.key.strip_prefix("pushonce-chunks:")?);
        Some((key.unwrap(), found.stored.unwrap()))
    })
    .collect()
}

#[tokio::test(start_paused = true)]
async fn a_value_that_cannot_be_stored_leaves_its_step_done() {
    let (worlds, runs) = ([World::paused(), World::paused()], Runs::default());
    for _ in 0..2 {
        let error = fail_after(&worlds[0], &runs, 1, "x".repeat(MIB - 1)).await;
        assert!(
            matches!(find(&error), Some(StepError::TooLarge { name, size }) if name == "0" && *size == MIB + 1)
        );
        let error = fail_after(&worlds[1], &runs, 1, BTreeMap::from([((1, 2), 3)])).await;
        assert!(matches!(find(&error), Some(StepError::Unwritable { name, .. }) if name == "0"));
    }
    assert_eq!(runs.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_full_key_refuses_steps_before_their_work() {
    let (world, runs) = (World::paused(), Runs::default());
    for _ in 0..2 {
        let runs = runs.clone();
        let work = move |lease: Lease| async move {
            for number in 0..20 {
                let work = async |_| Ok::<_, BoxError>((runs.add(), "x".repeat(1_000_000)));
                match lease.run_step(number.to_string(), work).await {
                    Ok((run, _)) => assert_eq!(run, number),
                    Err(error) => {
                        assert!(number > 16 && matches!(error, StepError::TooMany { .. }), "{error:?}");
                        assert!(error.to_string().contains("return smaller values"), "{error}");
                    }
                }
            }
            Ok(())
        };
        assert!(matches!(world.lock("k").run_with(work).await, Err(RunError::Work(_))));
    }
    assert_eq!(runs.count(), 17);
}

#[tokio::test(start_paused = true)]
async fn steps_that_run_while_their_key_fills_up_are_done() {
    let (world, runs) = (World::paused(), Runs::default());
    for _ in 0..2 {
        let runs = runs.clone();
        let work = move |lease: Lease| async move {
            let sizes = [MIB - 1000; 16].into_iter().chain([MIB - 2, 100_000, 15_000, 10]).enumerate();
            let steps = sizes.map(|(number, size)| {
                let runs = runs.clone();
                lease.run_step(number.to_string(), async move |_| {
                    runs.add();
                    sleep(secs(1 + number as u64)).await;
                    Ok::<_, BoxError>("x".repeat(size))
                })
            });
            let results = join_all(steps).await;
            assert!(results[..17].iter().all(Result::is_ok) && results[19].is_ok());
            assert!(matches!(results[17], Err(StepError::TooLarge { .. })));
            Ok(())
        };
        assert!(matches!(world.lock("k").run_with(work).await, Err(RunError::Work(_))));
    }
    assert_eq!(runs.count(), 20);
}

#[tokio::test(start_paused = true)]
async fn one_step_too_many_is_rejected_before_it_runs() {
    let (world, runs) = (World::paused(), Runs::default());
    for _ in 0..2 {
        let error = fail_after(&world, &runs, 10_001, ()).await;
        assert!(matches!(find(&error), Some(StepError::TooMany { name }) if name == "10000"), "{error:?}");
    }
    let steps = world.store.steps(&"k".into_key().unwrap(), &world.record("k").await.unwrap()).await.unwrap();
    assert_eq!((runs.count(), steps.len()), (10_000, 10_000));
}

#[tokio::test(start_paused = true)]
async fn a_missing_chunk_is_an_error_and_repeats_nothing() {
    let (world, runs) = (World::paused(), Runs::default());
    fail_after(&world, &runs, 1, "x".repeat(100_000)).await;
    world.memory.forget(&chunks(&world).await[0].0);
    let error = fail_after(&world, &runs, 1, String::new()).await;
    assert!(matches!(error, RunError::Store(StoreError::Corrupt { .. })), "{error:?}");
    assert_eq!((runs.count(), world.record("k").await.unwrap().runs), (1, 1), "it is no failed run");
}

#[tokio::test(start_paused = true)]
async fn an_inspected_record_has_all_steps_that_fit() {
    let world = World::paused();
    fail_after(&world, &Runs::default(), 1_000, ()).await;
    let inspected = world.store.inspect(&"k".into_key().unwrap()).await.unwrap().unwrap();
    assert_eq!(inspected.record.steps().unwrap().len(), 1_000);
}

#[tokio::test(start_paused = true)]
async fn chunks_outlive_a_key_that_keeps_failing_and_are_blanked_by_its_success() {
    let (world, runs) = (World::paused(), Runs::default());
    fail_after(&world, &runs, 1, "x".repeat(100_000)).await;
    for _ in 0..5 {
        sleep(secs(6 * 86_400)).await;
        assert_eq!(world.memory.purge_expired(10).await.unwrap(), 0);
        fail_after(&world, &runs, 0, ()).await;
    }
    fail_after(&world, &runs, 1, "x".repeat(100_000)).await;
    world.lock("k").run(async { Ok(()) }).await.unwrap();
    sleep(SECOND).await;
    let sizes: Vec<_> = chunks(&world).await.iter().map(|(_, chunk)| chunk.record.data.len()).collect();
    assert_eq!((runs.count(), sizes), (1, vec![0, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_large_value_is_stored_with_the_release_after_an_outage() {
    let (world, runs) = (World::paused(), Runs::default());
    world.chaos.next(On::Swap, Fault::Stall(SECOND));
    world.chaos.always(On::Swap, Fault::Fail);
    let error = fail_after(&world, &runs, 1, "x".repeat(100_000)).await;
    assert!(matches!(find(&error), Some(StepError::Store { .. })), "{error:?}");
    world.chaos.heal();
    sleep(secs(3)).await;
    let error = fail_after(&world, &runs, 1, "x".repeat(100_000)).await;
    assert!(matches!(&error, RunError::Work(error) if error.to_string() == "later") && runs.count() == 1);
}

#[tokio::test(start_paused = true)]
async fn a_result_that_could_not_be_read_back_is_rejected() {
    let nested = |levels| (0..levels).fold(serde_json::json!(1), |inner, _| serde_json::json!([inner]));
    let world = World::paused();
    let work = move |lease: Lease| async move {
        let error = lease.set_result(nested(121)).unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(StepError::ResultTooDeep)));
        lease.set_result(nested(120))
    };
    world.lock("k").run_with(work).await.unwrap();
    let (key, record) = ("k".into_key().unwrap(), world.record("k").await.unwrap());
    let document = pushonce_core::store::document::encode(&key, &record).unwrap();
    assert_eq!(pushonce_core::store::document::decode(&key, &document).unwrap(), record);
}

#[tokio::test(start_paused = true)]
async fn no_step_begins_while_many_values_wait_for_the_store() {
    let (world, runs) = (World::paused(), Runs::default());
    let value = "x".repeat(1_000_000);
    let run = async |key: usize| {
        let (runs, value) = (runs.clone(), value.clone());
        let work = move |lease: Lease| async move {
            sleep(SECOND + SECOND / 1000 * key as u32).await;
            Ok(lease.run_step("a", async |_| Ok::<_, BoxError>((runs.add(), value))).await.map(drop)?)
        };
        world.lock(key.to_string()).run_with(work).await.unwrap();
    };
    let stall = async {
        sleep(SECOND / 2).await;
        world.chaos.always(On::Swap, Fault::Stall(SECOND));
        sleep(SECOND).await;
        world.chaos.heal();
        runs.count()
    };
    let (begun, _) = tokio::join!(stall, join_all((0..40).map(run)));
    assert_eq!((begun, runs.count()), (34, 40));
}

#[tokio::test(start_paused = true)]
async fn thousands_of_concurrent_steps_keep_their_values() {
    let (world, runs) = (World::paused(), Runs::default());
    for _ in 0..2 {
        let runs = runs.clone();
        let work = move |lease: Lease| async move {
            let step = async |number: usize| {
                let work = async |_| {
                    runs.add();
                    Ok::<_, BoxError>(number)
                };
                lease.run_step(number.to_string(), work).await
            };
            assert_eq!(try_join_all((0..2200).map(step)).await?, Vec::from_iter(0..2200));
            Err::<(), _>("later".into())
        };
        assert!(find::<StepError>(&world.lock("k").run_with(work).await.unwrap_err()).is_none());
    }
    assert_eq!(runs.count(), 2200);
}
