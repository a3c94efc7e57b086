//! Pulls a subscription's messages in batches, and holds those that are not acked until the end.
//!
//! It doesn't use a streaming pull, because the emulator never notices that a stream has closed, and keeps sending it messages.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use crate::BoxError;
use crate::pubsub::PubSub;

/// Pub/Sub never says that a subscription is empty, so the command ends after this long without a dead letter. It is longer
/// than `LEASE`, so that a run also gets the batch of one that was killed just before.
pub(super) const QUIET: Duration = Duration::from_secs(15);
/// The ack deadline of a new batch. If storing it takes longer, its messages come again and are found in the store.
const LEASE: Duration = Duration::from_secs(10);
/// The ack deadline of held messages. It outlasts `RENEWAL` and a pull that waits for `QUIET`.
const HOLD: Duration = Duration::from_secs(30);
const RENEWAL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(250);
const BATCH_SIZE: usize = 100;
/// Keeps a request below Pub/Sub's limit of 512 kB.
const MAX_ACK_IDS: usize = 1000;

pub(super) struct Puller<'a> {
    pubsub: &'a PubSub,
    subscription: &'a str,
    /// The ack ids of the last batch.
    batch: BTreeSet<String>,
    /// The ack ids of earlier messages that are not acked.
    held: BTreeSet<String>,
    renewed_at: Instant,
}

impl<'a> Puller<'a> {
    pub(super) fn new(pubsub: &'a PubSub, subscription: &'a str) -> Self {
        Self {
            pubsub,
            subscription,
            batch: BTreeSet::new(),
            held: BTreeSet::new(),
            renewed_at: Instant::now(),
        }
    }

    /// Returns the next messages after their ack ids, or `None` if none has come by the deadline.
    pub(super) async fn next(&mut self, deadline: Instant) -> Result<Option<Vec<(String, Value)>>, BoxError> {
        // Google advises against `returnImmediately`. But the emulator gives later messages to a pull that has timed out.
        let request =
            json!({ "maxMessages": BATCH_SIZE, "returnImmediately": self.pubsub.0.emulator.is_some() });
        while Instant::now() < deadline {
            if self.renewed_at.elapsed() >= RENEWAL {
                self.set_deadline(&self.held, HOLD).await?;
                self.renewed_at = Instant::now();
            }
            let Ok(pulled) =
                timeout_at(deadline, self.pubsub.post(self.subscription, "pull", &request)).await
            else {
                break;
            };
            if let Value::Array(received) = pulled?["receivedMessages"].take()
                && !received.is_empty()
            {
                let split = |mut one: Value| {
                    (one["ackId"].as_str().unwrap_or_default().to_owned(), one["message"].take())
                };
                let batch: Vec<_> = received.into_iter().map(split).collect();
                self.batch = batch.iter().map(|(id, _)| id.clone()).collect();
                self.set_deadline(&self.batch, LEASE).await?;
                return Ok(Some(batch));
            }
            sleep(PAUSE).await;
        }
        Ok(None)
    }

    /// Acks these messages of the last batch, and holds the others.
    pub(super) async fn ack(&mut self, ids: Vec<String>) -> Result<(), BoxError> {
        if !ids.is_empty() {
            self.pubsub.post(self.subscription, "acknowledge", &json!({ "ackIds": ids })).await?;
        }
        self.batch.retain(|id| !ids.contains(id));
        self.set_deadline(&self.batch, HOLD).await?;
        self.held.append(&mut self.batch);
        Ok(())
    }

    /// Nacks every message that is not acked. If that fails, they come back at their deadline.
    pub(super) async fn release(mut self) {
        self.held.append(&mut self.batch);
        let _ = self.set_deadline(&self.held, Duration::ZERO).await;
    }

    async fn set_deadline(&self, ids: &BTreeSet<String>, deadline: Duration) -> Result<(), BoxError> {
        for ids in ids.iter().collect::<Vec<_>>().chunks(MAX_ACK_IDS) {
            let request = json!({ "ackIds": ids, "ackDeadlineSeconds": deadline.as_secs() });
            self.pubsub.post(self.subscription, "modifyAckDeadline", &request).await?;
        }
        Ok(())
    }
}
