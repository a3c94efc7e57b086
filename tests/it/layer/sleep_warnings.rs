//! What is logged if a cancel or a sleep doesn't do what its handler may expect.

use std::convert::Infallible;

use axum::routing::post;
use pushonce::{Ack, Lease};
use pushonce_testing::support::log::Log;
use tokio::time::sleep;

use crate::fixture::{SECOND, World, app, key, mentions, push, started};

#[tokio::test(start_paused = true)]
async fn an_event_that_a_cancel_skips_is_logged() {
    let ((log, _guard), world) = (Log::capture(), World::paused());
    let layer = || world.layer();
    for (count, layer) in [layer(), layer().timers(), layer().deferred()].into_iter().enumerate() {
        let (app, id) = (started(app(post(async || ()), layer)), count.to_string());
        world.inbox().cancel(&key(&id)).await.unwrap();
        push(&app, &id).await;
        sleep(SECOND).await;
        assert_eq!(mentions(&log, "its key is cancelled"), count + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sleep_warns_if_its_time_has_moved_or_a_step_races_it() {
    let ((log, _guard), world) = (Log::capture(), World::paused());
    let handler = async |lease: Lease| -> pushonce::Result {
        lease.sleep("fixed", 9 * SECOND).await?;
        lease.sleep_until("moved", lease.holder().now() + 9 * SECOND).await?;
        Ok(Ack)
    };
    push(&started(app(post(handler), world.layer().timers())), "m").await;
    sleep(60 * SECOND).await;
    assert_eq!((mentions(&log, "its time is still ahead"), mentions(&log, "beside the sleep")), (1, 0));

    for (count, is_sleep_first) in [true, false].into_iter().enumerate() {
        let handler = async move |lease: Lease| {
            let (call, limit) = (
                lease.run_step("call", async |_| Ok::<_, Infallible>(())),
                lease.sleep("limit", 60 * SECOND),
            );
            match is_sleep_first {
                true => drop(tokio::join!(limit, call)),
                false => drop(tokio::join!(call, limit)),
            }
        };
        push(&app(post(handler), world.layer().strict().timers()), &format!("race {count}")).await;
        assert_eq!(mentions(&log, "beside the sleep"), count + 1);
    }
}

#[tokio::test]
async fn no_step_overtakes_a_sleep_that_has_failed() {
    for is_accepted in [false, true] {
        let runs = crate::fixture::Runs::default();
        let reminders = runs.clone();
        let handler = async move |lease: pushonce::Lease| -> pushonce::Result {
            if is_accepted {
                lease.accept_failure("trial");
            }
            let _ = lease.sleep("trial", std::time::Duration::from_secs(60)).await;
            lease.run_step("remind", async |_| Ok::<_, std::convert::Infallible>(reminders.add())).await?;
            Ok(pushonce::Ack)
        };
        let layer = pushonce::IdempotentLayer::new("trials", pushonce::Store::memory());
        let app = crate::fixture::app(axum::routing::post(handler), layer);
        let answer = pushonce_testing::Push::empty().send(&app).await;
        assert_eq!((runs.count(), answer.acked()), (is_accepted.into(), is_accepted));
        assert!(answer.error.is_none_or(|error| error.contains("`.timers()`")));
    }
}
