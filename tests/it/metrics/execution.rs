//! The verbs count each run once, under the consumer of its key.

use std::error::Error;

use pushonce::error::{Misuse, outcome_of};
use pushonce::guard::{RunError, at_most_once, mutex};
use pushonce::{Lease, lock};
use pushonce_testing::chaos::{Chaos, Fault, On};

use crate::metrics::fixture::World;
use crate::metrics::samples::{listen, outcomes, times};

/// The outcome of an error.
fn named<T: std::fmt::Debug>(result: &Result<T, RunError>) -> &'static str {
    outcome_of(result.as_ref().unwrap_err() as &(dyn Error + 'static)).outcome.name()
}

#[tokio::test(start_paused = true)]
async fn each_run_is_counted_once_by_its_outcome() {
    listen();
    let World { store, chaos, .. } = World::new();
    let key = |text: &'static str| ("verbs", text);
    lock(key("a"), &store).run(async { Ok(()) }).await.unwrap();
    let duplicate = lock(key("a"), &store).run(async { Ok(()) }).await;
    let failed = lock(key("b"), &store).run(async { Err::<(), _>("no".into()) }).await;
    let panicked = lock(key("c"), &store).run::<(), _>(async { panic!("no") }).await;
    let inner = store.clone();
    let held = mutex(key("d"), &store).run(async move {
        let same = mutex(key("d"), &inner).run(async { Ok(()) }).await;
        let other = lock(key("d"), &inner).run(async { Ok(()) }).await;
        Ok([named(&same), named(&other)])
    });
    assert_eq!(held.await.unwrap(), ["misuse", "misuse"]);
    chaos.always(On::Any, Fault::Fail);
    let down = lock(key("e"), &store).run(async { Ok(()) }).await;
    chaos.heal();
    assert_eq!(
        [&duplicate, &failed, &panicked, &down].map(named),
        ["duplicate", "failed", "failed", "unavailable"]
    );
    assert_eq!(
        outcomes("verbs"),
        [("ran", 2), ("duplicate", 1), ("failed", 2), ("unavailable", 1), ("misuse", 2)]
    );
    // The two nested runs on a held key don't reach the store.
    assert_eq!(times("pushonce_claim_seconds", "verbs"), 6);
    assert_eq!(times("pushonce_work_seconds", "verbs"), 4);
}

#[tokio::test(start_paused = true)]
async fn a_run_is_counted_by_its_transactions_result() {
    listen();
    let World { store, chaos, .. } = World::new();
    // Takes the completion, and does not commit it.
    let work = || {
        move |lease: Lease| async move {
            drop(lease.completion::<Chaos>().await?);
            Ok(())
        }
    };
    let key = |text: &'static str| ("transacted", text);
    let rolled_back = lock(key("a"), &store).run_with(work()).await;
    let misused = mutex(key("b"), &store).run_with(work()).await;
    chaos.always(On::Any, Fault::Fail);
    chaos.next(On::Claim, Fault::Stall(std::time::Duration::ZERO));
    let unknown = lock(key("c"), &store).run_with(work()).await;
    chaos.heal();
    assert_eq!([&rolled_back, &misused, &unknown].map(named), ["failed", "misuse", "unavailable"]);
    assert_eq!(outcomes("transacted"), [("failed", 1), ("unavailable", 1), ("misuse", 1)]);
    assert_eq!(times("pushonce_complete_seconds", "transacted"), 3);
}

#[tokio::test]
async fn lost_work_and_its_duplicates_are_counted_as_lost() {
    listen();
    let World { store, .. } = World::new();
    let failing = || at_most_once(("marks", "a"), &store).run(async { Err::<(), _>("no".into()) });
    assert!(failing().await.is_err());
    assert!(matches!(failing().await, Ok(None)));
    let done = || at_most_once(("marks", "b"), &store).run(async { Ok(()) });
    assert_eq!((done().await.unwrap(), done().await.unwrap()), (Some(()), None));
    assert_eq!(outcomes("marks"), [("ran", 1), ("duplicate", 1), ("lost", 2)]);
}

#[tokio::test]
async fn invalid_keys_and_settings_are_not_counted() {
    listen();
    let World { store, .. } = World::new();
    let blank = lock(("blank", " "), &store).run(async { Ok(()) }).await;
    assert!(matches!(blank, Err(RunError::Key(_))), "{blank:?}");
    let zero = lock(("blank", "a"), &store).lease(std::time::Duration::ZERO).run(async { Ok(()) }).await;
    assert!(matches!(zero, Err(RunError::Misuse(Misuse::Setting(_)))), "{zero:?}");
    assert_eq!(outcomes("blank"), []);
}

#[tokio::test]
async fn an_error_of_an_inner_verb_counts_as_failed() {
    listen();
    let World { store, .. } = World::new();
    lock(("met", "a"), &store).run(async { Ok(()) }).await.unwrap();
    let inner: pushonce::Store = store.clone();
    let outer = lock(("meeting", "a"), &store).run(async move {
        lock(("met", "a"), &inner).run(async { Ok(()) }).await?;
        Ok(())
    });
    // The error itself still says `duplicate`.
    assert_eq!(named(&outer.await), "duplicate");
    assert_eq!(
        (outcomes("meeting"), outcomes("met")),
        (vec![("failed", 1)], vec![("ran", 1), ("duplicate", 1)])
    );
}

#[tokio::test]
async fn a_nested_verb_is_counted_separately() {
    listen();
    let World { store, .. } = World::new();
    let inner: pushonce::Store = store.clone();
    let outer = lock(("outer", "a"), &store).run(async move {
        lock(("inner", "a"), &inner).run(async { Ok(()) }).await?;
        Ok(())
    });
    outer.await.unwrap();
    assert_eq!((outcomes("outer"), outcomes("inner")), (vec![("ran", 1)], vec![("ran", 1)]));
}
