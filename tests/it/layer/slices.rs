//! Work that is longer than a delivery.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use futures_util::{StreamExt as _, stream};
use pushonce::sender::{CloudScheduler, CloudTasks};
use pushonce::{Ack, History, IdempotentLayer, Lease, Store};
use pushonce_testing::support::deadline::Deadline;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::{PushSimulator, SimulationReport};

use crate::fixture::{Diary, World, app, secs};
use crate::simulator::fixture::order;

const NEXT: &str = "projects/p/topics/orders-next";

/// A handler of `steps` steps of a minute each, which notes each step that it runs.
fn long_job(world: &World, diary: &Diary, steps: usize, next: &Arc<FakeTopic>) -> Router {
    let diary = diary.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        assert_eq!(lease.history(), History::Fresh, "a slice is no failure");
        for step in 1..=steps {
            let work = async |_| {
                diary.note(step.to_string());
                tokio::time::sleep(secs(60)).await;
                Ok::<_, Infallible>(())
            };
            lease.run_step(step.to_string(), work).await?;
        }
        Ok(Ack)
    };
    app(post(handler), world.impatient_layer().slices(secs(480), next.clone(), NEXT))
}

/// Delivers a message, and then what its handler publishes.
async fn delivered(app: Router, next: &FakeTopic) -> SimulationReport {
    let mut simulator = PushSimulator::new(app).ack_deadline(secs(600)).dead_letter_after(5);
    simulator.publish(order("m", "po"));
    let deadline = Deadline::until("the last slice has run");
    loop {
        deadline.check();
        let report = simulator.run().await;
        let pushes = next.take();
        if pushes.is_empty() {
            return report;
        }
        for push in pushes {
            simulator.publish(push);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn forty_steps_of_a_minute_take_five_deliveries() {
    let (world, diary, next) = (World::paused(), Diary::default(), FakeTopic::new());
    let report = delivered(long_job(&world, &diary, 40, &next), &next).await;
    let steps: Vec<_> = (1..=40).map(|step: u32| step.to_string()).collect();
    assert_eq!(diary.read(), steps, "each step ran once, in order");
    assert_eq!((report.acked.len(), report.deliveries.len()), (5, 5), "{report}");
    assert_eq!(report.elapsed, secs(40 * 60));
}

#[tokio::test(start_paused = true)]
async fn a_slice_that_cannot_be_published_is_a_failure() {
    let (world, diary, next) = (World::paused(), Diary::default(), FakeTopic::new());
    let steps = diary.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        for step in ["charge", "mail"] {
            let work = async |_| {
                steps.note(step);
                Ok::<_, Infallible>(())
            };
            lease.run_step(step, work).await?;
        }
        Ok(Ack)
    };
    next.down(true);
    let app = app(post(handler), world.impatient_layer().slices(secs(0), next.clone(), NEXT));
    let first = order("m", "po").send(&app).await;
    assert_eq!((first.status.as_u16(), first.outcome), (500, Some(pushonce::Outcome::Failed)));
    next.down(false);
    let second = order("m", "po").send(&app).await;
    assert_eq!(
        second.outcome,
        Some(pushonce::Outcome::Ran),
        "the first run has done one step, and this one the other"
    );
    assert_eq!(diary.read(), ["charge", "mail"]);
}

#[tokio::test(start_paused = true)]
async fn a_slice_has_the_history_of_the_one_before() {
    let (world, diary, next) = (World::paused(), Diary::default(), FakeTopic::new());
    let histories = diary.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        histories.note(format!("{:?}", lease.history()));
        if lease.history() == History::Fresh {
            return Err("the vendor is away".into());
        }
        for step in ["charge", "mail"] {
            lease.run_step(step, async |_| Ok::<_, Infallible>(())).await?;
        }
        Ok(Ack)
    };
    delivered(app(post(handler), world.impatient_layer().slices(secs(0), next.clone(), NEXT)), &next).await;
    let failed = format!("{:?}", History::Failed { runs: 1 });
    assert_eq!(diary.read(), ["Fresh", &failed, &failed]);
}

#[tokio::test(start_paused = true)]
async fn steps_side_by_side_end_before_the_next_slice() {
    let (world, diary, next) = (World::paused(), Diary::default(), FakeTopic::new());
    let steps = diary.clone();
    let handler = async move |lease: Lease| -> pushonce::Result {
        let step = |number: u64| {
            let (lease, steps) = (lease.clone(), steps.clone());
            async move {
                let work = async |_| {
                    // A step inside a step begins at any time, because the outer one waits for it.
                    lease.run_step(format!("inner {number}"), async |_| Ok::<_, Infallible>(())).await?;
                    tokio::time::sleep(secs(20 + number)).await;
                    steps.note(number.to_string());
                    Ok::<_, pushonce::store::BoxError>(())
                };
                lease.run_step(number.to_string(), work).await
            }
        };
        let failed = stream::iter(0..60).map(step).buffer_unordered(7).any(async |done| done.is_err()).await;
        assert!(!failed, "a handler never sees the end of a slice");
        Ok(Ack)
    };
    let report =
        delivered(app(post(handler), world.impatient_layer().slices(secs(60), next.clone(), NEXT)), &next)
            .await;
    let mut ran: Vec<u64> = diary.read().iter().map(|step| step.parse().unwrap()).collect();
    ran.sort_unstable();
    assert_eq!(ran, (0..60).collect::<Vec<_>>(), "each step ran once");
    assert!(report.all_acked() && report.deliveries.len() > 3, "{report}");
}

#[test]
fn slices_that_cannot_work_are_refused_at_start() {
    let next = || (secs(60), FakeTopic::new());
    let with = |layer: IdempotentLayer, topic: &str| {
        let (slice, next) = next();
        layer.slices(slice, next, topic).check().is_ok()
    };
    let layer = || IdempotentLayer::new("orders", Store::memory());
    assert!(with(layer(), NEXT) && with(layer().sender(CloudTasks), NEXT));
    assert!(
        !with(layer(), " ")
            && !with(layer().at_most_once(), NEXT)
            && !with(layer().sender(CloudScheduler), NEXT)
    );
}

/// A step that takes so many seconds, and then runs `inner`.
async fn timed(lease: Lease, diary: Diary, name: String, seconds: u64, inner: impl Future<Output = ()>) {
    let work = async |_| {
        diary.note(&name);
        tokio::time::sleep(secs(seconds)).await;
        inner.await;
        Ok::<_, Infallible>(())
    };
    lease.run_step(&name, work).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn steps_that_depend_on_each_other_neither_hang_nor_repeat() {
    for shape in ["buffered", "nested", "spawned"] {
        let (world, diary, next) = (World::paused(), Diary::default(), FakeTopic::new());
        let noted = diary.clone();
        let handler = async move |lease: Lease| {
            let inner = |n| timed(lease.clone(), noted.clone(), format!("inner-{n}"), 1, async {});
            let outer = |n: u64| {
                let inner = inner(n);
                let step =
                    timed(lease.clone(), noted.clone(), format!("outer-{n}"), 10 + n % 3 * 7, async move {
                        match shape {
                            "nested" => inner.await,
                            "spawned" => tokio::spawn(inner).await.unwrap(),
                            _ => {}
                        }
                    });
                futures_util::FutureExt::map(step, move |()| n)
            };
            let mut outers = stream::iter(0..60).map(outer).buffer_unordered(3);
            while let Some(n) = outers.next().await {
                if shape == "buffered" {
                    inner(n).await;
                }
            }
        };
        let layer = world.impatient_layer().time_limit(secs(200)).slices(secs(60), next.clone(), NEXT);
        let report = delivered(app(post(handler), layer), &next).await;
        let distinct: std::collections::BTreeSet<_> = diary.read().into_iter().collect();
        assert_eq!((diary.read().len(), distinct.len()), (120, 120), "{shape}: {report}");
        assert!(report.acked.len() > 3 && report.acked.len() == report.deliveries.len(), "{shape}: {report}");
    }
}
