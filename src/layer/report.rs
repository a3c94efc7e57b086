//! `Report`: the result of a delivery, for hooks and the log.

use std::borrow::Cow;
use std::error::Error;
use std::time::Duration;

use chrono::{DateTime, Utc};

use super::rejection::Acked;
use crate::delivery::{Delivery, Shape};
use pushonce_core::chain::chain;
use pushonce_core::key::{Consumer, Key, hidden};
use pushonce_core::lease::{History, Lease, Skip};
use pushonce_core::outcome::Outcome;
use pushonce_core::store::BoxError;
use pushonce_core::store::record::Receipt;
use pushonce_core::time::Clock;

/// The result of one delivery, for a hook.
#[derive(Debug)]
#[non_exhaustive]
pub struct Report<'a> {
    /// The outcome of the delivery.
    pub outcome: Outcome,
    /// The status that the layer returns.
    pub status: u16,
    /// The status that the handler returned, in this run or in a stored response. It can differ from `status`: the layer
    /// turns every 2xx into 200, because Pub/Sub doesn't treat every 2xx as an ack.
    pub handler_status: Option<u16>,
    /// The layer's consumer.
    pub consumer: &'a Consumer,
    /// The key, if the message has one.
    pub key: Option<&'a Key>,
    /// The delivery, if it could be decoded.
    pub delivery: Option<&'a Delivery>,
    /// The lease of the handler, if it ran under one.
    pub lease: Option<&'a Lease>,
    /// The error that led to the outcome, if there is one.
    pub error: Option<&'a (dyn Error + 'static)>,
    pub(super) entity: Option<&'a Key>,
    pub(super) clock: &'a dyn Clock,
}

impl Report<'_> {
    /// How long ago the message was published, by this machine's clock. Zero if that clock is behind Pub/Sub's. `None`
    /// if the delivery has no publish time.
    pub fn message_age(&self) -> Option<Duration> {
        let published = self.delivery?.publish_time()?;
        Some((DateTime::<Utc>::from(self.clock.wall()) - published).to_std().unwrap_or_default())
    }

    /// For a duplicate: the receipt of the run that did the work.
    pub fn receipt(&self) -> Option<&Receipt> {
        let skip = match self.error?.downcast_ref() {
            Some(Acked::OtherWork(_, skip)) => skip,
            _ => self.error?.downcast_ref()?,
        };
        let Skip::Duplicate { receipt, .. } = skip else { return None };
        receipt.as_ref()
    }

    /// The key as the log shows it. It is never hashed for `Uncertain`, because an operator must look the key up to act.
    pub(super) fn key_shown(&self) -> Option<String> {
        self.key.map(|key| match self.outcome {
            Outcome::Uncertain => key.shown(),
            _ => key.to_string(),
        })
    }

    pub(super) fn error_shown(&self) -> Option<String> {
        self.error.map(|error| self.hidden_in(&chain(error)))
    }

    pub(super) fn failed_step(&self) -> Option<String> {
        self.error?;
        Some(self.hidden_in(&self.lease?.holder().steps()?.failed?.name))
    }

    /// A message id as the log shows it. A webhook's id is its default key, so if keys are hashed, the id is hashed too.
    pub(super) fn id_shown<'b>(&self, id: &'b str) -> Cow<'b, str> {
        match self.delivery.map(Delivery::shape) {
            Some(Shape::Event) => self.hidden_in(id).into(),
            _ => id.into(),
        }
    }

    /// Replaces the key and the entity in `text` with their hashes, if the layer hashes keys in logs.
    pub(super) fn hidden_in(&self, text: &str) -> String {
        hidden(self.key.into_iter().chain(self.entity), text)
    }

    /// How earlier runs of this key ended (`fresh` if there were none), and how many there were. `None` without a lease.
    pub(super) fn history(&self) -> Option<(&'static str, u32)> {
        Some(match self.lease?.history() {
            History::Fresh => ("fresh", 0),
            History::Failed { runs } => ("failed", runs),
            History::Unknown { runs } => ("unknown", runs),
        })
    }
}

pub(super) type Hook = dyn Fn(&Report<'_>) -> Result<(), BoxError> + Send + Sync;
