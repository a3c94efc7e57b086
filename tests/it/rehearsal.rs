//! `rehearse` finds wrong handlers, and passes right ones.

#![expect(clippy::unit_arg, reason = "it keeps each small handler on one line")]

use std::io::{self, ErrorKind};
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use axum::routing::post;
use futures_util::FutureExt as _;
use pushonce::error::StepError;
use pushonce::{Ack, DeadLetter, IdempotentLayer, Lease, Outcome, Store};
use pushonce_core::random;
use pushonce_testing::{Effects, ManualTimer, Push, Rehearsal, rehearse};

use crate::fixture::{DAY, Diary, World, app};

fn under<F>(
    options: fn(IdempotentLayer) -> IdempotentLayer,
    handler: impl Fn(Lease, Effects) -> F + Copy + Send + Sync + 'static,
) -> Rehearsal<'static>
where
    F: Future<Output = pushonce::Result<()>> + Send + 'static,
{
    rehearse(Push::empty(), async move |fake: Effects| {
        let handler = move |lease: Lease| handler(lease, fake).map(|result| result.map(|()| Ack));
        app(post(handler), options(IdempotentLayer::new("orders", Store::memory())))
    })
}

fn of<F>(handler: impl Fn(Lease, Effects) -> F + Copy + Send + Sync + 'static) -> Rehearsal<'static>
where
    F: Future<Output = pushonce::Result<()>> + Send + 'static,
{
    under(|layer| layer.strict().timers(), handler)
}

async fn call(fake: &Effects, key: String, effect: &str) -> io::Result<()> {
    fake.record_once(key, effect);
    Ok(())
}

/// A step whose effect has the step's name.
async fn step(lease: &Lease, fake: &Effects, name: &str) -> Result<(), StepError> {
    lease.run_step(name, |id| call(fake, id, name)).await
}

async fn assert_fails(rehearsal: Rehearsal<'_>, parts: &[&str]) {
    let panic = AssertUnwindSafe(rehearsal.into_future()).catch_unwind().await.unwrap_err();
    let message = panic.downcast::<String>().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

#[tokio::test]
async fn an_effect_without_the_idempotency_id_is_found_unless_it_is_tolerated() {
    let unused = async |lease: Lease, fake: Effects| {
        Ok(lease.run_step("charge", |_| call(&fake, random::id().to_string(), "charge 5")).await?)
    };
    let story = "after a crash during `charge`, these effects were extra: charge 5 Work that is interrupted runs again";
    assert_fails(of(unused), &[story]).await;
    assert_eq!(of(unused).tolerate("charge").await.effects, ["charge 5"]);

    let random_key = async |lease: Lease, fake: Effects| {
        let key = random::id().to_string();
        Ok(lease.run_step("charge", |_| call(&fake, key, "charge")).await?)
    };
    assert_fails(of(random_key), &["during `charge`", "not a random one"]).await;
}

#[tokio::test]
async fn an_effect_outside_a_step_is_found_even_if_it_is_tolerated() {
    let outside = async |lease: Lease, fake: Effects| {
        fake.record("mail");
        Ok(step(&lease, &fake, "charge").await?)
    };
    assert_fails(of(outside).tolerate("mail"), &["before `charge`", "extra: mail Code outside steps"]).await;
}

#[tokio::test]
async fn a_retry_that_does_less_or_other_work_is_found() {
    let early_return = async |lease: Lease, fake: Effects| {
        if format!("{fake:?}").contains("save") {
            return Ok(());
        }
        step(&lease, &fake, "save").await?;
        Ok(step(&lease, &fake, "mail").await?)
    };
    assert_fails(of(early_return), &["before `mail`", "missing: mail The retry left work out"]).await;

    let variable = async |lease: Lease, fake: Effects| {
        let mut receipt = "none";
        lease.run_step("charge", async |_| io::Result::Ok(receipt = "r-1")).await?;
        let mail = format!("mail {receipt}");
        Ok(lease.run_step("mail", |id| call(&fake, id, &mail)).await?)
    };
    assert_fails(of(variable), &["extra: mail none", "missing: mail r-1", "set no variable"]).await;

    let random_name = async |lease: Lease, fake: Effects| {
        Ok(lease.run_step(format!("charge-{}", random::id()), |id| call(&fake, id, "charge")).await?)
    };
    assert_fails(of(random_name), &["only one of two runs had the step `charge-"]).await;
}

#[tokio::test]
async fn compensation_is_only_for_a_permanent_failure() {
    let catch_all = async |lease: Lease, fake: Effects| {
        if step(&lease, &fake, "ship").await.is_err() {
            step(&lease, &fake, "refund").await?;
        }
        Ok(())
    };
    assert_fails(of(catch_all), &["transient failure of `ship`", "extra: refund", "`fallible_step`"]).await;

    let refused = async |lease: Lease, fake: Effects| {
        let refuse = async |_| Err::<(), _>(io::Error::from(ErrorKind::NotFound));
        if lease.fallible_step("ship", refuse, |error| error.kind() == ErrorKind::NotFound).await?.is_err() {
            step(&lease, &fake, "refund").await?;
        }
        Ok(())
    };
    assert_eq!(of(refused).await.effects, ["refund"]);

    let alert = async |lease: Lease, fake: Effects| {
        lease.allow_skip("alert");
        let shipped = step(&lease, &fake, "ship").await;
        if shipped.is_err() {
            step(&lease, &fake, "alert").await?;
        }
        Ok(shipped?)
    };
    assert_eq!(of(alert).await.steps, ["ship"]);
}

#[tokio::test]
async fn a_transient_error_must_be_retried() {
    let ignores = async |lease: Lease, fake: Effects| Ok(drop(step(&lease, &fake, "mail").await));
    assert_eq!(of(ignores).await.effects, ["mail"]);

    let rejects = async |lease: Lease, fake: Effects| {
        step(&lease, &fake, "mail").await.map_err(|_| DeadLetter::new("no mail").into())
    };
    assert_fails(of(rejects), &["the event ended as dead-lettered", "Reject a message only"]).await;
}

#[tokio::test]
async fn accepted_lost_and_parallel_steps_pass() {
    let handler = async |lease: Lease, fake: Effects| {
        let (one, other) = tokio::join!(step(&lease, &fake, "reserve"), step(&lease, &fake, "charge"));
        one.and(other)?;
        lease.run_step_at_most_once("sms", async |_| io::Result::Ok(fake.record("sms"))).await?;
        lease.accept_failure("mail");
        if step(&lease, &fake, "mail").await.is_err() {
            step(&lease, &fake, "letter").await?;
        }
        Ok(())
    };
    let rehearsed = of(handler).await;
    assert_eq!((rehearsed.steps.len(), rehearsed.histories, rehearsed.is_sampled), (4, 15, false));
}

#[tokio::test]
async fn a_handler_without_steps_needs_its_effect_id_or_at_most_once() {
    let plain = async |_, fake: Effects| Ok(fake.record("charge"));
    assert_fails(of(plain), &["after a crash at the handler's end", "`Lease::effect_id`"]).await;
    assert_eq!(under(IdempotentLayer::at_most_once, plain).await.histories, 3);
    let keyed = async |lease: Lease, fake: Effects| Ok(fake.record_once(lease.effect_id("charge"), "charge"));
    assert_eq!(under(IdempotentLayer::deferred, keyed).await.effects, ["charge"]);
}

#[tokio::test]
async fn a_large_fan_out_and_an_endless_wait_are_sampled() {
    let fan_out = async |lease: Lease, fake: Effects| {
        let bill = async |customer: u32, id| call(&fake, id, &format!("bill {customer}")).await;
        Ok(drop(lease.step_batch("bill", 0..40, |customer| *customer, 4, bill, |_| false).await?))
    };
    let rehearsed = of(fan_out).await;
    assert_eq!((rehearsed.effects.len(), rehearsed.histories, rehearsed.is_sampled), (40, 12, true));

    let endless = async |lease: Lease, fake: Effects| {
        while lease.interim_wait::<()>("done", Duration::from_secs(60)).await?.is_none() {}
        Ok(step(&lease, &fake, "publish").await?)
    };
    let rehearsed = of(endless).signal("done", &()).await;
    assert_eq!(
        (rehearsed.steps, rehearsed.is_sampled),
        (vec!["done".to_owned(), "publish".to_owned()], true)
    );
}

#[tokio::test]
async fn each_branch_of_a_wait_is_rehearsed() {
    let approval = async |lease: Lease, fake: Effects| {
        let mut decision = lease.interim_wait::<bool>("decision", DAY).await?;
        if decision.is_none() {
            step(&lease, &fake, "remind").await?;
            decision = lease.wait_for("decision", 40 * DAY).await?;
        }
        match decision {
            Some(true) => step(&lease, &fake, "pay").await?,
            Some(false) => step(&lease, &fake, "refuse").await?,
            None => lease.run_step("expire", async |_| io::Result::Ok(fake.record("expire"))).await?,
        }
        Ok(())
    };
    let both = || of(approval).signal("decision", &true).signal("decision", &false);
    assert_eq!(both().tolerate("expire").await.steps, ["decision", "pay", "refuse", "remind", "expire"]);
    assert_fails(both(), &["after a crash during `expire`, these effects were extra"]).await;
    assert_fails(of(approval).signal("decided", &true), &["never waits for the signal `decided`"]).await;
}

#[tokio::test]
async fn a_wait_after_the_deadline_of_its_signal_is_found() {
    let nudge = async |lease: Lease, fake: Effects| {
        lease.interim_wait::<()>("paid", DAY).await?;
        for name in ["nudge", "expire"] {
            lease.wait_for::<()>("paid", DAY).await?;
            step(&lease, &fake, name).await?;
        }
        Ok(())
    };
    assert_fails(of(nudge), &["waited for `paid` again", "Use `interim_wait`"]).await;
}

#[tokio::test]
async fn a_handler_may_rightly_do_nothing() {
    assert!(of(async |_, _| Ok(())).await.effects.is_empty());
}

#[tokio::test]
async fn the_effects_of_a_timeout_are_returned_too() {
    let remind = async |lease: Lease, fake: Effects| match lease.wait_for::<()>("paid", DAY).await? {
        Some(()) => Ok(()),
        None => Ok(step(&lease, &fake, "remind").await?),
    };
    let rehearsed = of(remind).signal("paid", &()).await;
    assert_eq!((rehearsed.effects, rehearsed.effects_without_signals), (vec![], vec!["remind".to_owned()]));
}

#[tokio::test]
async fn other_tests_can_read_the_same_fakes() {
    let fake = Effects::default();
    for _ in 0..2 {
        call(&fake, "id".to_owned(), "charge").await.unwrap();
    }
    assert_eq!(fake.recorded(), ["charge"]);
}

#[tokio::test]
async fn only_the_planned_fault_may_use_up_max_failures() {
    let charge = async |lease: Lease, fake: Effects| Ok(step(&lease, &fake, "charge").await?);
    assert_eq!(under(|layer| layer.max_failures(1), charge).await.effects, ["charge"]);
    let broken = async |lease: Lease, fake: Effects| {
        step(&lease, &fake, "charge").await?;
        Err("no such table".into())
    };
    assert_fails(under(|layer| layer.max_failures(3), broken), &["limit of failed runs", "no such table"])
        .await;
}

#[tokio::test]
async fn a_step_with_the_name_of_a_sleep_is_told_so() {
    let remind = async |lease: Lease, fake: Effects| {
        lease.sleep("reminder", DAY).await?;
        Ok(step(&lease, &fake, "reminder").await?)
    };
    assert_fails(of(remind), &["an earlier sleep or wait has this name"]).await;
}

#[tokio::test]
async fn a_rehearsal_that_proves_nothing_fails() {
    let rejects = async |_, _| Err(DeadLetter::new("no street").into());
    assert_fails(of(rejects), &["the fakes recorded no effect", "dead-lettered: no street"]).await;
    assert_fails(of(async |_, _| Err("no such table".into())), &["ended as failed", "no such table"]).await;
    let time = async |_, fake: Effects| Ok(fake.record(format!("sent at 12:{}", random::number())));
    assert_fails(of(time), &["a second run differed"]).await;
}

#[tokio::test]
async fn a_fake_topic_must_drop_the_copy_of_a_crashed_publish() {
    let announce = async |lease: Lease, fake: Effects| {
        Ok(drop(lease.publish("announce", fake.topic("orders"), &1).await?))
    };
    assert_eq!(of(announce).await.effects, ["publish orders 1"]);

    let keeps_copies = async |lease: Lease, fake: Effects| {
        let record = async move |_, _| Ok((fake.record("published"), "1".into()).1);
        let topic = pushonce::publish::Topic::new(
            pushonce_testing::support::fake_topic::FakeTopic::calling(record),
            "orders",
        )?;
        Ok(drop(lease.publish("announce", topic, &1).await?))
    };
    assert_fails(of(keeps_copies), &["A fake topic must do the same, as `Effects::topic` does"]).await;
}

#[tokio::test]
async fn a_failure_says_that_random_values_were_masked() {
    let token = async |_, fake: Effects| Ok(fake.record(format!("mail {}", random::id())));
    assert_fails(of(token), &["random values, which the rehearsal has masked"]).await;
}

#[tokio::test]
async fn a_random_value_must_be_the_same_in_each_effect() {
    async fn invite(lease: Lease, fake: Effects, token: String) -> pushonce::Result<()> {
        for name in ["account", "mail"] {
            let effect = format!("{name} {token}");
            lease.run_step(name, |id| call(&fake, id, &effect)).await?;
        }
        Ok(())
    }
    let outside = async |lease, fake| invite(lease, fake, random::id().to_string()).await;
    assert_fails(
        of(outside),
        &[
            "extra: mail <random>",
            "missing: mail <random>, with the value of: account <random>",
            "other values",
        ],
    )
    .await;
    let inside = async |lease: Lease, fake| {
        let token = lease.run_step("token", async |_| io::Result::Ok(random::id().to_string())).await?;
        invite(lease, fake, token).await
    };
    assert!(!of(inside).await.effects[1].contains('<'));
}

#[tokio::test]
async fn a_providers_transient_error_must_not_be_swallowed_or_permanent() {
    async fn ship(fake: &Effects, id: String) -> io::Result<()> {
        fake.may_fail(io::Error::from(ErrorKind::ResourceBusy))?;
        call(fake, id, "ship").await
    }
    let swallows = async |lease: Lease, fake: Effects| {
        Ok(lease.run_step("ship", async |id| io::Result::Ok(drop(ship(&fake, id).await))).await?)
    };
    assert_fails(
        of(swallows),
        &["provider's transient error at `ship`", "missing: ship The provider's error was lost"],
    )
    .await;

    async fn ship_or_refund(lease: Lease, fake: Effects, permanent: ErrorKind) -> pushonce::Result<()> {
        if lease
            .fallible_step("ship", |id| ship(&fake, id), |error| error.kind() == permanent)
            .await?
            .is_err()
        {
            step(&lease, &fake, "refund").await?;
        }
        Ok(())
    }
    let too_broad = of(|lease, fake| ship_or_refund(lease, fake, ErrorKind::ResourceBusy));
    assert_fails(too_broad, &["extra: refund", "only final errors"]).await;
    assert_eq!(of(|lease, fake| ship_or_refund(lease, fake, ErrorKind::NotFound)).await.histories, 7);
}

#[tokio::test]
async fn a_push_and_a_wake_can_crash_at_a_step() {
    let (world, diary) = (World::new(), Diary::default());
    let notes = diary.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        for name in ["charge", "mail"] {
            lease.run_step(name, async |_| io::Result::Ok(notes.note(name))).await?;
        }
        lease.sleep("day", DAY).await?;
        lease.run_step("ship", async |_| io::Result::Ok(notes.note("ship"))).await?;
        Ok(Ack)
    };
    let app = app(post(handler), world.layer().timers());
    let (timer, push) = (ManualTimer::new(&app), Push::empty().crash_during("charge"));
    assert_eq!((push.send(&app).await.status.as_u16(), diary.take().join(" ")), (500, "charge".to_owned()));
    push.clone().crash_before("mail").send(&app).await;
    assert_eq!(push.again().send(&app).await.outcome, Some(Outcome::Waiting));
    timer.crash_during("ship");
    assert_eq!(timer.advance(2 * DAY).await.pop().unwrap().outcome, Some(Outcome::Ran));
    assert_eq!(diary.take(), ["charge", "mail", "ship", "ship"]);
}
