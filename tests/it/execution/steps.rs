//! `Lease::run_step` runs a part of the work once for a key.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use pushonce::error::{Misuse, StepError, outcome_of};
use pushonce::guard::RunError;
use pushonce::key::IntoKey as _;
use pushonce::store::record::{RESULT_LIMIT, State};
use pushonce::store::{BoxError, Force, StoreError};
use pushonce::{Lease, Outcome};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::log::Log;

use crate::execution::fixture::find;
use crate::fixture::{Runs, World, events, secs};

/// Runs a lock whose work gets its lease.
async fn run<T, W>(world: &World, work: impl FnOnce(Lease) -> W + Send + 'static) -> Result<T, RunError>
where
    T: Send + 'static,
    W: Future<Output = Result<T, BoxError>> + Send + 'static,
{
    world.lock("k").run_with(work).await
}

/// A step that counts its runs and returns their number.
async fn counted(lease: &Lease, name: &str, runs: &Runs) -> Result<u32, BoxError> {
    lease
        .run_step(name, async |_| {
            runs.add();
            Ok::<_, BoxError>(runs.count())
        })
        .await
        .map_err(Into::into)
}

/// Runs a lock whose only step is `charge`, and expects a success.
async fn run_charge(world: &World, runs: &Runs) {
    let runs = runs.clone();
    run(world, move |lease| async move { counted(&lease, "charge", &runs).await }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_rerun_goes_on_after_the_last_finished_step() {
    let (world, charges, mails) = (World::paused(), Runs::default(), Runs::default());
    for fails in [true, true, false] {
        let (charges, mails) = (charges.clone(), mails.clone());
        let ran = run(&world, move |lease| async move {
            let charged = counted(&lease, "charge", &charges).await?;
            let mail = lease.run_step("mail", async |_| {
                mails.add();
                if fails { Err("the mail server is down") } else { Ok(()) }
            });
            Ok(mail.await.map(|()| charged)?)
        });
        let ran = ran.await;
        assert_eq!(ran.is_err(), fails, "{ran:?}");
        assert!(fails || ran.unwrap() == 1, "the rerun gets the value of the first run");
    }
    assert_eq!((charges.count(), mails.count()), (1, 3));
}

#[tokio::test(start_paused = true)]
async fn a_step_gets_the_same_effect_id_in_each_run() {
    let world = World::paused();
    let id = |fails: bool| {
        run(&world, move |lease| async move {
            let expected = lease.effect_id("charge");
            let given = lease.run_step("charge", async |id| Ok::<_, BoxError>(id)).await?;
            assert_eq!(given, expected);
            if fails { Err("later".into()) } else { Ok(given) }
        })
    };
    id(true).await.unwrap_err();
    assert_eq!(id(false).await.unwrap().len(), 64);
}

#[tokio::test(start_paused = true)]
async fn a_step_costs_one_trip_and_a_kept_one_none() {
    let (world, runs) = (World::paused(), Runs::default());
    for swaps in [1 + 2 + 1, 1 + 1] {
        world.chaos.take();
        let runs = runs.clone();
        let ran = run(&world, move |lease| async move {
            for name in ["a", "b"] {
                counted(&lease, name, &runs).await?;
            }
            Err::<(), _>("the rest".into())
        });
        ran.await.unwrap_err();
        let trips = world.chaos.trips();
        // A rerun finds its record by a lost create.
        assert!(trips.swaps <= swaps + 1 && trips.reads == 0, "{trips:?}, expected {swaps} writes");
    }
    assert_eq!(runs.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn steps_that_end_together_are_stored_together() {
    let world = World::paused();
    // While the first step is being stored, the others end.
    world.chaos.always(On::Renew, Fault::Stall(secs(1)));
    run(&world, |lease| async move {
        let steps = (0..10).map(|n| lease.run_step(format!("mail-{n}"), async move |_| Ok::<_, BoxError>(n)));
        let values = futures_util::future::try_join_all(steps).await?;
        assert_eq!(values, (0..10).collect::<Vec<_>>());
        Ok(())
    })
    .await
    .unwrap();
    let swaps = world.chaos.trips().swaps;
    assert!(swaps <= 4, "{swaps} writes for a claim, ten steps and a completion");
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_not_polled_delays_no_other() {
    let world = World::paused();
    world.chaos.always(On::Renew, Fault::Stall(secs(1)));
    run(&world, |lease| async move {
        let mail = |n| lease.run_step(format!("mail-{n}"), async move |_| Ok::<_, BoxError>(n));
        let mut mails = stream::iter(0..4).map(mail).buffer_unordered(4);
        while let Some(sent) = mails.next().await {
            // The other mails are not polled during this step.
            lease.run_step(format!("log-{}", sent?), async |_| Ok::<_, BoxError>(())).await?;
        }
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_same_step_twice_at_once_runs_once() {
    let (world, runs) = (World::paused(), Runs::default());
    let counter = runs.clone();
    world.chaos.always(On::Renew, Fault::Stall(secs(1)));
    let ran = run(&world, move |lease| async move {
        let other = lease.run_step("charge", async |_| Ok::<_, BoxError>(()));
        let twice = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            tokio::join!(counted(&lease, "mail", &counter), counted(&lease, "mail", &counter))
        };
        let (_, (first, second)) = tokio::join!(other, twice);
        assert_eq!(first?, 1);
        second
    });
    let error = ran.await.unwrap_err();
    assert!(error_text(&error).contains("already runs"), "{error:?}");
    assert_eq!(runs.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_cut_off_keeps_the_steps_that_have_ended() {
    let (world, runs) = (World::paused(), Runs::default());
    let counter = runs.clone();
    world.chaos.next(On::Renew, Fault::Stall(secs(60)));
    let charge = move |lease: Lease| async move {
        counted(&lease, "charge", &counter).await?;
        std::future::pending::<Result<(), BoxError>>().await
    };
    world.lock("k").time_limit(secs(1)).run_with(charge).await.unwrap_err();
    tokio::time::sleep(secs(120)).await;
    run_charge(&world, &runs).await;
    assert_eq!(runs.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_step_is_kept_although_its_answer_is_lost() {
    for fault in [Fault::LoseAnswer, Fault::LoseBefore, Fault::Fail, Fault::Late(secs(1))] {
        let (world, runs) = (World::paused(), Runs::default());
        for fails in [true, false] {
            let (runs, chaos) = (runs.clone(), world.chaos.clone());
            let ran = run(&world, move |lease| async move {
                chaos.next(On::Renew, fault);
                counted(&lease, "charge", &runs).await?;
                if fails { Err("later".into()) } else { Ok(()) }
            });
            assert_eq!(ran.await.is_err(), fails, "{fault:?}");
        }
        assert_eq!(runs.count(), 1, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_is_kept_although_the_instance_was_paused_meanwhile() {
    let world = World::paused();
    world.chaos.next(On::Renew, Fault::Stall(secs(30)));
    let ran = run(&world, |lease| async move {
        let step = lease.run_step("charge", async |_| Ok::<_, BoxError>(7));
        // No task runs during this time.
        let paused = async {
            tokio::task::yield_now().await;
            tokio::time::advance(secs(20)).await;
        };
        Ok(tokio::join!(step, paused).0?)
    });
    assert_eq!(ran.await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_release_keeps_a_step_that_the_store_did_not_confirm() {
    let (world, runs) = (World::paused(), Runs::default());
    let (counter, chaos) = (runs.clone(), world.chaos.clone());
    let ran = run(&world, move |lease| async move {
        chaos.always(On::Renew, Fault::Fail);
        counted(&lease, "charge", &counter).await
    });
    let error = ran.await.unwrap_err();
    assert_eq!(outcome_of(&error).outcome, Outcome::Unavailable, "{error:?}");
    assert!(find::<StoreError>(&error).is_some());
    world.chaos.heal();
    run_charge(&world, &runs).await;
    assert_eq!(runs.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_release_keeps_a_step_that_was_cut_off_while_it_waited_for_another() {
    let world = World::paused();
    let mails = Runs::default();
    for fails in [true, false] {
        let (counter, chaos) = (mails.clone(), world.chaos.clone());
        let ran = run(&world, move |lease| async move {
            if fails {
                chaos.next(On::Renew, Fault::Stall(secs(1)));
            }
            // The charge is being stored when the mail ends.
            let charge = lease.run_step("charge", async |_| {
                tokio::time::sleep(Duration::from_millis(1)).await;
                Ok::<_, BoxError>(())
            });
            let mail = lease.run_step("mail", async |_| {
                tokio::time::sleep(Duration::from_millis(2)).await;
                counter.add();
                Ok::<_, BoxError>(())
            });
            let stock = async {
                tokio::time::sleep(Duration::from_millis(3)).await;
                if fails { Err::<(), BoxError>("none is left".into()) } else { Ok(()) }
            };
            tokio::try_join!(charge.err_into(), mail.err_into(), stock)
        });
        assert_eq!(ran.await.is_err(), fails);
    }
    assert_eq!(mails.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_holder_keeps_and_begins_no_step() {
    let (world, begun) = (Arc::new(World::paused()), Runs::default());
    let (inner, counter) = (world.clone(), begun.clone());
    let ran = run(&world, move |lease| async move {
        let reset =
            async |_: String| inner.store.reset(&"k".into_key().unwrap(), Force::Yes).await.map(|_| ());
        let error = lease.run_step("charge", reset).await.unwrap_err();
        assert!(matches!(find(&error), Some(StepError::FencedOut { name }) if name == "charge"), "{error:?}");
        // Nor does it repeat one.
        counted(&lease, "charge", &counter).await.unwrap_err();
        counted(&lease, "mail", &counter).await
    });
    let error = ran.await.unwrap_err();
    assert!(matches!(find(&error), Some(StepError::FencedOut { name }) if name == "mail"), "{error:?}");
    assert_eq!(begun.count(), 0);
    assert!(world.record("k").await.unwrap().steps().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_done_key_keeps_no_steps() {
    let (world, runs) = (World::paused(), Runs::default());
    run_charge(&world, &runs).await;
    let record = world.record("k").await.unwrap();
    assert_eq!((record.state, record.data.len()), (State::Done, 0));
}

#[tokio::test(start_paused = true)]
async fn a_result_may_have_32_kib() {
    let work = |lease: Lease| async move {
        // JSON adds two quotation marks.
        lease.set_result("x".repeat(RESULT_LIMIT - 2))?;
        assert!(lease.set_result("x".repeat(RESULT_LIMIT - 1)).is_err());
        Ok(())
    };
    run(&World::paused(), work).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_occurrence_after_the_ttl_begins_without_steps() {
    let runs = Runs::default();
    let world = World::paused();
    for (pause, expected) in [(0, 1), (50, 1), (100, 2)] {
        tokio::time::sleep(secs(pause)).await;
        let counter = runs.clone();
        let work = move |lease: Lease| async move {
            counted(&lease, "charge", &counter).await?;
            Err::<(), _>("later".into())
        };
        world.lock("k").lease(secs(10)).ttl(secs(60)).run_with(work).await.unwrap_err();
        assert_eq!(runs.count(), expected, "after {pause} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_at_most_once_is_never_repeated() {
    let (world, runs, (log, _guard)) = (World::paused(), Runs::default(), Log::capture());
    for expected in [None, Some(None)] {
        let counter = runs.clone();
        let ran = run(&world, move |lease| async move {
            let mail = async |_: String| {
                counter.add();
                Err::<(), _>("no answer")
            };
            let sent = lease.run_step_at_most_once("mail", mail).await?;
            lease.run_step_at_most_once("log", async |_| Ok::<_, BoxError>(7)).await?;
            Ok(sent)
        });
        assert_eq!(ran.await.ok(), expected);
    }
    assert_eq!(runs.count(), 1);
    let lost = events(&log, "lost");
    assert_eq!(lost.iter().map(|line| line.field("step")).collect::<Vec<_>>(), ["mail"]);
}

#[tokio::test(start_paused = true)]
async fn a_mark_goes_if_its_work_never_began() {
    for fault in [Fault::Fail, Fault::LoseAnswer, Fault::Stall(secs(60)), Fault::Stall(secs(1))] {
        let (world, runs) = (World::paused(), Runs::default());
        for fails in [true, false] {
            let (counter, chaos) = (runs.clone(), world.chaos.clone());
            let ran = run(&world, move |lease| async move {
                if fails {
                    chaos.always(On::Renew, fault);
                    chaos.always(On::Read, Fault::Fail);
                }
                let mail = async |_: String| {
                    counter.add();
                    Ok::<_, BoxError>(())
                };
                // The handler gives up while the mark is being stored.
                let step = lease.run_step_at_most_once("mail", mail);
                Ok(tokio::time::timeout(Duration::from_millis(500), step).await??)
            });
            assert_eq!(ran.await.is_err(), fails, "{fault:?}");
            world.chaos.heal();
        }
        assert_eq!(runs.count(), 1, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_cannot_be_kept_does_not_begin() {
    let (world, runs) = (World::paused(), Runs::default());
    let twice = runs.clone();
    let ran = run(&world, move |lease| async move {
        let inner = lease.clone();
        Ok(lease.run_step("charge", async |_| counted(&inner, "charge", &twice).await).await?)
    });
    let error = ran.await.unwrap_err();
    assert!(
        error_text(&error).contains("the step `charge` of `") && error_text(&error).contains("already runs")
    );
    let counter = runs.clone();
    let ran =
        world.mutex("m").run_with(move |lease| async move { counted(&lease, "charge", &counter).await });
    let error = ran.await.unwrap_err();
    assert!(matches!(find(&error), Some(Misuse::Step { .. })) && error_text(&error).contains("use `lock`"));
    assert_eq!(runs.count(), 0);
}

fn error_text(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[tokio::test(start_paused = true)]
async fn a_value_of_another_type_is_an_error_that_names_its_step() {
    let world = World::paused();
    let before = run(&world, |lease| async move {
        lease.run_step("charge", async |_| Ok::<_, BoxError>("EUR 12".to_owned())).await.map(drop)?;
        Err::<(), _>("later".into())
    });
    before.await.unwrap_err();
    let after =
        run(
            &world,
            |lease| async move { Ok(lease.run_step("charge", async |_| Ok::<_, BoxError>(12)).await?) },
        );
    let error = after.await.unwrap_err();
    assert!(
        matches!(find(&error), Some(StepError::Unreadable { name, .. }) if name == "charge"),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_value_that_is_too_large_leaves_the_others() {
    let (world, runs) = (World::paused(), Runs::default());
    for _ in 0..2 {
        let counter = runs.clone();
        let ran = run(&world, move |lease| async move {
            counted(&lease, "charge", &counter).await?;
            Ok(lease.run_step("invoice", async |_| Ok::<_, BoxError>("x".repeat(1024 * 1024))).await?)
        });
        let error = ran.await.unwrap_err();
        assert!(
            matches!(find(&error), Some(StepError::TooLarge { name, .. }) if name == "invoice"),
            "{error:?}"
        );
    }
    assert_eq!(runs.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn steps_of_different_keys_never_mix() {
    let (world, runs) = (World::paused(), Runs::default());
    for key in ["a", "b"] {
        let counter = runs.clone();
        let ran = world.lock(key).run_with(move |lease| async move {
            counted(&lease, "charge", &counter).await?;
            Err::<(), _>("later".into())
        });
        ran.await.unwrap_err();
    }
    assert_eq!(runs.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_long_step_keeps_its_lease() {
    let world = World::paused();
    let ran = world.lock("k").lease(secs(10)).run_with(|lease| async move {
        let wait = async |_: String| {
            tokio::time::sleep(secs(60)).await;
            Ok::<_, BoxError>(())
        };
        lease.run_step("report", wait).await?;
        assert!(lease.left() > Duration::from_secs(9), "{:?}", lease.left());
        Ok(())
    });
    ran.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_a_permanent_failure_is_recorded() {
    let world = World::paused();
    for (shipping, expected) in [
        (Err("timeout"), "the step `ship` failed"),
        (Err("sold out"), "refund: sold out"),
        (Ok(()), "refund: sold out"),
    ] {
        let ran = run(&world, move |lease| async move {
            let shipped = lease
                .fallible_step(
                    "ship",
                    async |_| shipping.map_err(std::io::Error::other),
                    |error| error.to_string() == "sold out",
                )
                .await?;
            shipped.map_err(|failure| format!("refund: {}", failure.reason).into())
        })
        .await;
        assert!(matches!(&ran, Err(RunError::Work(error)) if error.to_string() == expected), "{ran:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_of_the_most_steps_can_be_accepted_by_name() {
    let work = |lease: Lease| async move {
        let mut failures = 0;
        for number in 0..10_000 {
            let name = format!("mail-{number}");
            lease.accept_failure(&name);
            lease.allow_skip(&name);
            let send = async |_| if number % 2 == 0 { Ok(()) } else { Err("bounced") };
            failures += usize::from(lease.run_step(name, send).await.is_err());
        }
        Ok(failures)
    };
    assert_eq!(run(&World::paused(), work).await.unwrap(), 5_000);
}

#[tokio::test(start_paused = true)]
async fn an_accepted_name_covers_only_its_step_and_items() {
    let covered = ["mail/eu", "mail/eu/", "mail/eu/1", "mail/eu/é/2"].map(|name| (name, true));
    let others = ["mail", "mail/e", "mail/eu-1", "mail/eu0", "mail/us/1"].map(|name| (name, false));
    for (name, is_covered) in covered.into_iter().chain(others) {
        let work = move |lease: Lease| async move {
            lease.run_step(name, async |_| Err::<(), _>("bounced")).await.unwrap_err();
            lease.accept_failure("mail/eu");
            Ok(())
        };
        assert_eq!(run(&World::paused(), work).await.is_ok(), is_covered, "{name}");
    }
}
