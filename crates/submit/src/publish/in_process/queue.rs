//! The waiting messages. Each is repeated until the service acks it.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use super::push::{Attempt, Push, Target};
use pushonce_core::task;

/// How long to wait for the response to a push before it is repeated, as in Pub/Sub.
const ACK_DEADLINE: Duration = Duration::from_secs(10);
/// How many times to push a message before it is dropped.
const MAX_ATTEMPTS: u32 = 20;
/// The pause after the first failed push, which doubles up to `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The service and the messages for it.
#[derive(Default)]
pub(super) struct Queue {
    target: watch::Sender<Option<Target>>,
    /// The number of messages that are not delivered yet.
    waiting: watch::Sender<usize>,
    /// Messages that wait for an earlier one with the same topic and ordering key.
    behind: Mutex<HashMap<Order, VecDeque<Push>>>,
}

/// A topic and an ordering key.
type Order = (Arc<str>, String);

impl Queue {
    pub(super) fn connect(&self, target: Target) {
        self.target.send_replace(Some(target));
    }

    pub(super) async fn idle(&self) {
        // This can't fail, because `self` holds the sender.
        let _ = self.waiting.subscribe().wait_for(|waiting| *waiting == 0).await;
    }

    pub(super) fn push(self: Arc<Self>, push: Push) {
        self.waiting.send_modify(|waiting| *waiting += 1);
        if let Some(order) = push.order() {
            let mut behind = self.behind.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(line) = behind.get_mut(&order) {
                return line.push_back(push);
            }
            behind.insert(order, VecDeque::new());
        }
        drop(task::spawn(async move {
            let mut next = Some(push);
            while let Some(push) = next {
                let order = push.order();
                self.deliver(push).await;
                self.waiting.send_modify(|waiting| *waiting -= 1);
                next = order.and_then(|order| self.next(&order));
            }
        }));
    }

    /// The next message with this ordering key. If there is none, the key is free again.
    fn next(&self, order: &Order) -> Option<Push> {
        let mut behind = self.behind.lock().unwrap_or_else(PoisonError::into_inner);
        let next = behind.get_mut(order)?.pop_front();
        if next.is_none() {
            behind.remove(order);
        }
        next
    }

    /// Pushes the message until the service acks it or the attempts are used up.
    async fn deliver(&self, mut push: Push) {
        let mut pause = FIRST_PAUSE;
        for attempt in 1..=MAX_ATTEMPTS {
            let Some(target) = self.target().await else { return log_lost(&push) };
            match push.attempt(&target, attempt, ACK_DEADLINE).await {
                Attempt::Acked => return,
                Attempt::Nacked(status) => {
                    tracing::debug!(message_id = %push.id, attempt, %status, "not acked; will retry after a pause");
                }
                Attempt::Unanswered(error) => {
                    let error = &*error as &dyn std::error::Error;
                    tracing::debug!(message_id = %push.id, attempt, error, "not acked; will retry after a pause");
                }
            }
            if attempt < MAX_ATTEMPTS && !sleep_unless_stopping(pause).await {
                return log_lost(&push);
            }
            pause = pause.saturating_mul(2).min(MAX_PAUSE);
        }
        let (topic, attempts) = (&push.topic, MAX_ATTEMPTS);
        tracing::error!(message_id = %push.id, %topic, attempts, "message dropped: no attempt was acked");
    }

    /// The service, once it is connected. Returns `None` if the process shuts down first.
    async fn target(&self) -> Option<Target> {
        let mut target = self.target.subscribe();
        tokio::select! {
            biased;
            () = task::stopping() => None,
            connected = target.wait_for(Option::is_some) => connected.ok().and_then(|target| target.clone()),
        }
    }
}

/// Returns whether the pause is over. A shutdown ends it early.
async fn sleep_unless_stopping(pause: Duration) -> bool {
    tokio::select! {
        () = task::stopping() => false,
        () = tokio::time::sleep(pause) => true,
    }
}

fn log_lost(push: &Push) {
    tracing::error!(message_id = %push.id, topic = %push.topic, "message lost: the process is shutting down");
}
