//! Many signals reach one key at once.

use std::sync::Arc;
use std::time::Duration;

use axum::routing::post;
use futures_util::future::join_all;
use pushonce::inbox::{SignalError, Signalled};
use pushonce::{Ack, Lease};
use pushonce_testing::chaos::{Fault, On};
use tokio::time::{sleep, timeout};

use crate::fixture::{DAY, SECOND, World, app, key, push};
use crate::layer::wakes::{Tasks, wake};

const ROUND_TRIP: Duration = Duration::from_millis(20);

fn distant(world: World) -> World {
    world.chaos.always(On::Any, Fault::Stall(ROUND_TRIP));
    world
}

async fn signal(world: &World, name: &str, value: &str) -> Result<Signalled, SignalError> {
    world.inbox().signal(&key("m"), name, value).await
}

#[tokio::test(start_paused = true)]
async fn a_hundred_signals_take_few_calls_from_any_processes() {
    pushonce_core::random::seed(1);
    for (processes, most_calls_each) in [(1, 5), (4, 6), (20, 10), (100, 25)] {
        let (world, tasks) = (World::paused(), Arc::new(Tasks::default()));
        let handler = async |lease: Lease| -> pushonce::Result {
            for part in 0..100 {
                assert_eq!(lease.wait_for(format!("part/{part}"), DAY).await?, Some(part.to_string()));
            }
            Ok(Ack)
        };
        let instances: Vec<_> = (0..processes).map(|_| world.other_instance()).collect();
        let route = |instance: &World| app(post(handler), instance.layer().timers_in(tasks.clone()));
        let apps: Vec<_> = instances.iter().map(route).collect();
        assert_eq!(push(&apps[0], "m").await.status, 202);
        tasks.take();
        instances[0].chaos.take();

        let instances: Vec<_> = instances.into_iter().map(distant).collect();
        let send = async |part: usize| {
            signal(&instances[part % processes], &format!("part/{part}"), &part.to_string()).await.unwrap()
        };
        assert_eq!(join_all((0..100).rev().map(send)).await, [Signalled::Sent; 100]);
        let trips = instances.iter().map(|instance| instance.chaos.take());
        let (calls, wakes) = (trips.map(|trips| trips.reads + trips.swaps).sum::<u64>(), tasks.take());
        assert!(calls <= 100 * most_calls_each, "{calls} calls from {processes} processes");
        assert!(wakes.len() <= 2 * processes + 1, "{} wakes from {processes} processes", wakes.len());
        assert_eq!(wake(&apps[0], wakes.last().unwrap()).await.result(), (200, "ran"));
    }
}

#[tokio::test(start_paused = true)]
async fn each_signal_of_a_burst_gets_its_own_result() {
    let (world, large) = (distant(World::paused()), "x".repeat(40_000));
    let signals = [("first", "1"), ("a", "1"), ("a", "1"), ("a", "2"), ("b", &large), ("b", "1")];
    let results = join_all(signals.map(|(name, value)| signal(&world, name, value))).await;
    let names: Vec<_> = (results.into_iter())
        .map(|result| match result {
            Err(SignalError::TooLarge) => "too-large",
            other => other.unwrap().name(),
        })
        .collect();
    assert_eq!(names, ["sent", "sent", "already-sent", "late", "too-large", "sent"]);
}

#[tokio::test(start_paused = true)]
async fn an_outage_fails_a_burst_without_a_try_for_each() {
    let world = World::paused();
    world.chaos.always(On::Swap, Fault::LoseBefore);
    for result in join_all((0..100).map(async |part| signal(&world, &format!("part/{part}"), "").await)).await
    {
        assert!(matches!(result, Err(SignalError::Store(error)) if error.may_have_written()));
    }
    assert!(world.chaos.trips().swaps <= 12, "{:?}", world.chaos.trips());
    world.chaos.heal();
    assert_eq!(signal(&world, "part/0", "").await.unwrap(), Signalled::Sent);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_or_idle_sender_blocks_no_other() {
    for (round_trips, is_cancelled) in (0..12).flat_map(|trips| [(trips, false), (trips, true)]) {
        let world = distant(World::paused());
        let stop_early = async {
            let mut sending = Box::pin(signal(&world, "a", "1"));
            let _ = timeout(ROUND_TRIP * round_trips + ROUND_TRIP / 2, &mut sending).await;
            let _idle = (!is_cancelled).then_some(sending);
            sleep(2 * SECOND).await;
        };
        let ((), other) = tokio::join!(biased; stop_early, timeout(SECOND, signal(&world, "b", "1")));
        assert!(matches!(other, Ok(Ok(Signalled::Sent))), "{other:?}");
        assert_eq!(signal(&world, "b", "2").await.unwrap(), Signalled::Late);
    }
}
