//! Publishes orders. Some are published again with another message id, and some are pushed twice at once.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::storm::gate::Gate;
use crate::storm::pubsub::{Message, PubSub};
use crate::storm::rng::Dice;
use crate::storm::work::ORDER;

/// The number of topics, each with one subscription. The emulator has at most two pushes of a subscription in
/// flight.
const TOPICS: usize = 16;
/// The number of orders in one call.
const BATCH: usize = 10;
/// The time between two calls.
const PACE: Duration = Duration::from_millis(150);
/// How many earlier orders are published again with each batch.
const AGAIN: usize = 1;
/// How many messages of a batch are also pushed directly, each twice at once.
const TWICE: usize = 1;
/// Publishing pauses while this many messages are not acked.
const BACKLOG: usize = 400;

/// The order of each published message id.
pub(crate) type Published = HashMap<String, String>;

/// Publishes orders until their number `is_enough`, and notes them in `published`.
pub(crate) async fn publish(
    pubsub: &PubSub,
    gate: &Arc<Gate>,
    is_enough: impl Fn(usize) -> bool,
    dice: &Dice,
    published: &mut Published,
) {
    let mut by_hand = JoinSet::new();
    let mut tick = tokio::time::interval(PACE);
    for (first, topic) in (0..).step_by(BATCH).zip(topics().cycle()) {
        if is_enough(first) {
            break;
        }
        tick.tick().await;
        while published.len().saturating_sub(gate.counted().acked.len()) > BACKLOG {
            tokio::time::sleep(crate::storm::POLL).await;
        }
        let next = first + BATCH;
        let again = (0..AGAIN).map(|_| usize::try_from(dice.roll(u64::try_from(next).unwrap())).unwrap());
        let batch: Vec<_> = (first..next).chain(again).map(order).collect();
        let messages = batch.iter().map(|order| message(order)).collect();
        let ids = pubsub.publish_all(&topic, messages).await;
        for (id, order) in ids.iter().zip(&batch).take(TWICE) {
            for _ in 0..2 {
                let (gate, id, message) = (gate.clone(), id.clone(), message(order));
                by_hand.spawn(async move { gate.push(message, &id).await });
            }
        }
        published.extend(ids.into_iter().zip(batch));
    }
    by_hand.join_all().await;
}

/// The names of the topics, which are also those of the subscriptions.
pub(crate) fn topics() -> impl Iterator<Item = String> + Clone {
    (0..TOPICS).map(|topic| format!("orders-{topic}"))
}

/// The key of an order.
pub(crate) fn order(number: usize) -> String {
    format!("po-{number}")
}

fn message(order: &str) -> Message {
    Message::new("").attribute(ORDER, order)
}
