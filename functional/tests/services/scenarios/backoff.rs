//! `Sizing::backoff_after`, against the pauses of Google's emulator.

use std::time::Duration;

use functional::pubsub::{Message, PubSub, Push};
use functional::report;
use functional::supplier::Supplier;
use functional::wait::DEADLINE;
use futures_util::future::join_all;
use pushonce::sizing::Sizing;

const PAUSES: usize = 6;
/// Each has a subscription of its own, so that a busy machine is unlikely to delay the same pause of all.
const MESSAGES: usize = 4;
/// The emulator rounds a pause to whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);
/// It also looks for due messages only once a second.
const LATENESS: Duration = Duration::from_millis(2500);

async fn measure_pauses(sizing: &Sizing) -> Vec<Duration> {
    let (pubsub, endpoint) = (PubSub::from_env("backoff").await, Supplier::start().await);
    endpoint.answer(500, PAUSES);
    pubsub.topic("orders").await;
    let options = Push::new().retry(sizing.min_backoff, sizing.max_backoff);
    pubsub.push("push", "orders", &endpoint.url("/"), options).await;
    pubsub.publish("orders", Message::new("order")).await;
    let pushes = endpoint.await_effects(DEADLINE, |pushes| pushes.len() > PAUSES).await;
    pubsub.delete("push").await;
    pushes.windows(2).map(|pair| pair[1].at - pair[0].at).collect()
}

async fn check_pauses(min_backoff: u64, max_backoff: u64) {
    let [min_backoff, max_backoff] = [min_backoff, max_backoff].map(Duration::from_secs);
    let sizing = Sizing { min_backoff, max_backoff, ..Sizing::default() };
    let measured = join_all([(); MESSAGES].map(|()| measure_pauses(&sizing))).await;
    // Unlike production, the emulator skips the first pause.
    for (attempt, index) in (2..).zip(1..PAUSES) {
        let (least, most) = sizing.backoff_after(attempt).into_inner();
        let shortest = measured.iter().map(|pauses| pauses[index]).min().unwrap();
        let range = least - ROUNDING..=most + LATENESS;
        assert!(range.contains(&shortest), "pause {attempt} is not in {range:?}: {measured:?}");
    }
}

#[tokio::test]
async fn the_emulator_pauses_as_the_formula_says() {
    tokio::join!(check_pauses(3, 600), check_pauses(4, 6));
    report::test("pubsub-emulator", "the_emulator_pauses_as_the_formula_says");
}
