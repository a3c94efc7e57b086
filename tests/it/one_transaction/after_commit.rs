//! What follows a commit can't be retried, so it is listed if it fails.

use std::convert::Infallible;

use pushonce::inbox::{EventRow, EventStatus, Inbox};
use pushonce::store::BoxError;
use pushonce_testing::Push;

use crate::fixture::secs;
use crate::one_transaction::fixture::*;

async fn only_failure(world: &World) -> EventRow {
    let [failure] = Inbox::new(&world.store).failures().await.unwrap().found.try_into().unwrap();
    assert_eq!(failure.status, EventStatus::Incomplete);
    failure
}

#[tokio::test(start_paused = true)]
async fn a_step_is_listed_with_the_remedy_whatever_the_handler_does_with_its_error() {
    for (is_strict, keeps, handling) in [
        (true, false, "returns"),
        (false, false, "returns"),
        (true, true, "returns"),
        (true, false, "ignores"),
        (false, true, "ignores"),
        (true, false, "accepts"),
    ] {
        let world = World::new();
        let layer = if is_strict { world.layer().strict() } else { world.layer() };
        let layer = if keeps { layer.keep_requests() } else { layer };
        let app = world.app(layer, move |sql, lease| async move {
            effect(sql, lease.clone()).await?;
            if handling == "accepts" {
                lease.accept_failure("mail");
            }
            let mailed = lease.run_step("mail", async |_| Ok::<_, Infallible>(())).await;
            if handling == "returns" { Ok(mailed?) } else { Ok(()) }
        });
        let answer = Push::empty().send(&app).await;
        let outcome = answer.outcome.map(|outcome| outcome.name());
        assert_eq!((answer.status.as_u16(), outcome), (200, Some("incomplete")), "{handling}");
        let failure = only_failure(&world).await;
        assert_eq!(failure.step.as_deref(), Some("mail"));
        for text in [failure.detail, answer.error.unwrap()] {
            assert!(text.contains("`run_step_in_transaction`"), "{text}");
        }
        assert_eq!(world.sql.effects().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sleep_and_a_wait_are_listed_too() {
    for (has_timers, waits) in [(true, false), (true, true), (false, false)] {
        let world = World::new();
        let layer = if has_timers { world.layer().timers() } else { world.layer() };
        let app = world.app(layer, move |sql, lease| async move {
            by_hand(sql, lease.clone()).await?;
            match waits {
                true => Ok(lease.wait_for::<()>("later", secs(60)).await.map(drop)?),
                false => Ok(lease.sleep("later", secs(60)).await?),
            }
        });
        let _timer = pushonce_testing::ManualTimer::new(&app);
        let outcome = Push::empty().send(&app).await.outcome;
        assert_eq!(outcome.map(|outcome| outcome.name()), Some("incomplete"));
        assert_eq!(only_failure(&world).await.step.as_deref(), Some("later"));
    }
}

#[tokio::test(start_paused = true)]
async fn any_other_error_is_listed() {
    let world = World::new();
    let app = world.app(world.layer(), async |sql, lease| {
        effect(sql, lease).await?;
        Err::<(), BoxError>("the mail server is down".into())
    });
    assert_eq!(Push::empty().send(&app).await.status, 200);
    let error = only_failure(&world).await.detail;
    assert!(error.contains("after its commit") && error.contains("the mail server is down"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_step_before_a_rollback_is_an_ordinary_failure() {
    let world = World::new();
    let app = world.app(world.layer(), async |_, lease| {
        let _unused = lease.completion::<super::fake::FakeSql>().await?;
        Ok(lease.run_step("mail", async |_| Ok::<_, Infallible>(())).await?)
    });
    assert_eq!(Push::empty().send(&app).await.status, 500);
    let listed = Inbox::new(&world.store).scan(drop).await.unwrap().found;
    assert_eq!(listed[0].status, EventStatus::Failing);
    assert!(!listed[0].detail.contains("by hand"), "{}", listed[0].detail);
}
