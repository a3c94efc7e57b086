//! A submission goes on after its caller hangs up, and `drain` waits for it.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use pushonce::store::Memory;
use pushonce::store::record::State;
use pushonce::{Drained, drain};
use pushonce_core::__private::isolate_background;
use pushonce_testing::chaos::{Chaos, Fault, On};
use pushonce_testing::support::fake_topic::PublishFault;

use crate::submit::fixture::{World, eventually, in_progress};

/// Polls a submission once and drops it.
async fn hung_up(submission: impl Future) {
    let mut submission = Box::pin(submission);
    assert!(poll_fn(|context| Poll::Ready(submission.as_mut().poll(context).is_pending())).await);
}

#[tokio::test(start_paused = true)]
async fn a_submission_survives_its_callers_hang_up() {
    for step in 0..3 {
        let chaos = Chaos::new(Arc::new(Memory::new()));
        let world = World::on(chaos.clone().into());
        // Only the last step stalls.
        for at in 0..=step {
            let stall = if at == step { Duration::from_secs(2) } else { Duration::ZERO };
            chaos.next(On::Swap, Fault::Stall(stall));
        }
        // Time is paused, so the drop happens during the stall.
        hung_up(world.charge("k").send()).await;
        assert!(!chaos.has_next(), "step {step}");
        tokio::time::sleep(Duration::from_secs(3)).await;
        let [id] = world.tasks()[..] else { panic!("step {step}: one message") };
        assert_eq!(in_progress(&world.charge("k").send().await), Some(id));
        let record =
            world.store.inner.read(&world.store.key("pushonce-idempotency")).await.unwrap().unwrap().record;
        assert_eq!(record.state, State::Done, "step {step}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_is_released_if_the_publisher_never_answers() {
    let world = World::in_memory();
    world.publisher.next(PublishFault::Hang);
    hung_up(world.charge("k").send()).await;
    // The key is released after the publish timeout, not only after the creating lease.
    let began = tokio::time::Instant::now();
    let id =
        eventually("the key is released", async || world.charge("k").send().await.ok()).await.task.task_id;
    assert!(began.elapsed() < Duration::from_secs(11), "after {:?}", began.elapsed());
    assert_eq!(world.tasks(), [id, id]);
    assert_eq!(in_progress(&world.charge("k").send().await), Some(id));
}

#[tokio::test(start_paused = true)]
async fn an_unpolled_submission_submits_nothing() {
    let world = World::in_memory();
    drop(world.charge("k").send());
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!((world.store.spaces().len(), world.tasks().len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_a_submission_whose_caller_has_gone() {
    let _background = isolate_background();
    let world = World::in_memory().with(|submitter| submitter.publish_timeout(Duration::from_secs(3)));
    world.publisher.next(PublishFault::Hang);
    hung_up(world.charge("k").send()).await;
    let began = tokio::time::Instant::now();
    assert_eq!(drain(Duration::from_secs(8)).await, Drained { cancelled: false, left: 0 });
    assert_eq!(began.elapsed().as_secs(), 3);
    // The key was released before `drain` returned.
    assert!(!world.charge("k").send().await.unwrap().duplicate);
}
