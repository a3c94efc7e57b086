//! Misuse of a key is refused with a remedy.

use pushonce::Store;
use pushonce_testing::support::log::Log;

use pushonce::error::Misuse;
use pushonce::guard::{RunError, mutex};
use pushonce::key::InvalidKey;
use pushonce::lock;
use pushonce::store::record::{RunMode, State};

use crate::execution::fixture::{begin, find};
use crate::fixture::{Runs, World, lines_with, secs};

fn wrong_verb<T: std::fmt::Debug>(result: Result<T, RunError>) -> (RunMode, RunMode) {
    match result {
        Err(RunError::Misuse(Misuse::WrongMode { current, asked, .. })) => (current, asked),
        other => panic!("expected a wrong verb: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_mutex_on_a_live_lock_is_misuse() {
    let (world, runs) = (World::paused(), Runs::default());
    let (release, released) = tokio::sync::oneshot::channel::<()>();
    let holder = begin(world.lock("k").ttl(secs(60)).run(async move { Ok(released.await?) })).await;
    assert_eq!(wrong_verb(world.mutex("k").run(runs.work()).await), (RunMode::Lock, RunMode::Mutex));
    release.send(()).unwrap();
    holder.await.unwrap().unwrap();
    let misused = world.mutex("k").run(runs.work()).await.unwrap_err();
    let text = find::<Misuse>(&misused).unwrap().to_string();
    for remedy in ["scope", "wait", "reset"] {
        assert!(text.contains(remedy), "{text}");
    }
    assert_eq!(runs.count(), 0);
    // After the ttl, any verb may take the key.
    tokio::time::sleep(secs(60)).await;
    world.mutex("k").run(runs.work()).await.unwrap();
    assert_eq!(world.record("k").await.unwrap().mode, RunMode::Mutex);
}

#[tokio::test(start_paused = true)]
async fn other_verbs_on_a_held_mutex_are_misuse() {
    let (world, runs) = (World::paused(), Runs::default());
    let (release, released) = tokio::sync::oneshot::channel::<()>();
    let holder = begin(world.mutex("k").run(async move { Ok(released.await?) })).await;
    assert_eq!(wrong_verb(world.lock("k").run(runs.work()).await), (RunMode::Mutex, RunMode::Lock));
    assert_eq!(
        wrong_verb(world.at_most_once("k").run(runs.work()).await),
        (RunMode::Mutex, RunMode::AtMostOnce)
    );
    release.send(()).unwrap();
    holder.await.unwrap().unwrap();
    world.lock("k").run(runs.work()).await.unwrap();
    assert_eq!((runs.count(), world.key_state("k").await), (1, Some(State::Done)));
}

#[tokio::test(start_paused = true)]
async fn a_mutex_on_a_lapsed_lock_runs() {
    let (world, runs) = (World::paused(), Runs::default());
    let holder = world.lock("k").lease(secs(10)).time_limit(secs(1));
    holder.run(std::future::pending::<Result<(), _>>()).await.unwrap_err();
    wrong_verb(world.mutex("k").run(runs.work()).await);
    tokio::time::sleep(secs(10)).await;
    world.mutex("k").run(runs.work()).await.unwrap();
    assert_eq!(runs.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn taking_a_key_inside_its_own_work_is_misuse() {
    let world = World::paused();
    let (store, began) = (world.store.clone(), tokio::time::Instant::now());
    let inner = async move { Ok(mutex("k", &store).run(async { Ok(()) }).await?) };
    let outer = world.mutex("k").run(inner).await.unwrap_err();
    assert!(matches!(outer, RunError::Work(_)), "{outer:?}");
    assert!(matches!(find::<Misuse>(&outer), Some(Misuse::Reentrant { .. })), "{outer:?}");
    assert_eq!(began.elapsed(), secs(0));
    assert_eq!(world.key_state("k").await, Some(State::Released));
}

#[tokio::test(start_paused = true)]
async fn taking_a_key_two_levels_below_is_misuse() {
    let world = World::paused();
    let store = world.store.clone();
    let innermost = {
        let store = store.clone();
        async move { Ok(lock("a", &store).run(async { Ok(()) }).await?) }
    };
    let inner = async move { Ok(lock("b", &store).run(innermost).await?) };
    let outer = world.lock("a").run(inner).await.unwrap_err();
    assert!(matches!(find::<Misuse>(&outer), Some(Misuse::Reentrant { .. })), "{outer:?}");
}

#[tokio::test(start_paused = true)]
async fn the_same_key_on_another_store_is_another_key() {
    let world = World::paused();
    let other: Store = Store::memory();
    let inner = async move { Ok(lock("k", &other).run(async { Ok("both") }).await?) };
    assert_eq!(world.lock("k").run(inner).await.unwrap(), "both");
}

#[tokio::test(start_paused = true)]
async fn invalid_settings_are_refused_before_the_claim() {
    use std::time::Duration;
    let (world, runs) = (World::paused(), Runs::default());
    for bad in [Duration::ZERO, Duration::from_nanos(1), Duration::MAX] {
        for (setting, guarded) in [
            ("lease", world.lock("k").lease(bad)),
            ("ttl", world.lock("k").ttl(bad)),
            ("time_limit", world.lock("k").time_limit(bad)),
        ] {
            let refused = guarded.run(runs.work()).await;
            let Err(RunError::Misuse(Misuse::Setting(text))) = refused else {
                panic!("{setting}: {refused:?}")
            };
            assert!(text.contains(setting), "{text}");
        }
    }
    let refused = world.lock("k").wait(Duration::MAX).run(runs.work()).await;
    assert!(
        matches!(&refused, Err(RunError::Misuse(Misuse::Setting(text))) if text.contains("wait")),
        "{refused:?}"
    );
    assert_eq!((runs.count(), world.chaos.trips().swaps + world.chaos.trips().reads), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_blank_key_is_refused_before_the_claim() {
    let (world, runs) = (World::paused(), Runs::default());
    let refused = world.lock(("orders", " ")).run(runs.work()).await;
    assert!(matches!(refused, Err(RunError::Key(InvalidKey::Blank { .. }))), "{refused:?}");
    assert_eq!((runs.count(), world.chaos.trips().swaps), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn settings_range_from_a_millisecond_to_a_century() {
    use std::time::Duration;
    let (world, work) = (World::paused(), || async { Ok(()) });
    let (shortest, longest) = (Duration::from_millis(1), secs(100 * 366 * 24 * 60 * 60));
    let least = Duration::from_nanos(1);
    for (at, (limit, beyond)) in
        [(shortest, shortest - least), (longest, longest + least)].into_iter().enumerate()
    {
        let lock = |name: &str| world.lock(format!("{name}-{at}"));
        lock("lease").lease(limit).run(work()).await.unwrap();
        lock("ttl").ttl(limit).run(work()).await.unwrap();
        lock("time_limit").time_limit(limit).run(work()).await.unwrap();
        for refused in [
            lock("lease").lease(beyond).run(work()).await,
            lock("ttl").ttl(beyond).run(work()).await,
            lock("time_limit").time_limit(beyond).run(work()).await,
        ] {
            assert!(matches!(refused, Err(RunError::Misuse(Misuse::Setting(_)))), "{refused:?}");
        }
    }
    // Zero is allowed.
    for wait in [Duration::ZERO, longest] {
        world.lock(format!("wait-{wait:?}")).wait(wait).run(work()).await.unwrap();
    }
    let refused = world.lock("wait").wait(longest + least).run(work()).await;
    assert!(matches!(refused, Err(RunError::Misuse(Misuse::Setting(_)))), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn one_step_name_in_a_loop_fails_the_work() {
    let world = World::paused();
    // A replay in a later run is no reuse.
    for (rounds, error) in [(1, "later"), (1, "later"), (3, "already used its name")] {
        let ran = world.lock("k").run_with(move |lease| async move {
            for _ in 0..rounds {
                lease.run_step("mail", async |_| std::io::Result::Ok(())).await?;
            }
            Err::<(), _>("later".into())
        });
        assert!(pushonce_core::chain::chain(&ran.await.unwrap_err()).contains(error));
    }
}

#[test]
fn work_that_is_dropped_with_its_runtime_is_logged() {
    let (log, _guard) = Log::capture();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let world = World::paused();
        world.lock("ends").run(async { Ok(()) }).await.unwrap();
        super::fixture::begin(world.lock("runs").run(std::future::pending::<Result<(), _>>())).await;
    });
    drop(runtime);
    assert_eq!(lines_with(&log, "pushonce::drain").len(), 1);
}
