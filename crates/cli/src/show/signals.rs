//! The signals that a key has.

use chrono::{DateTime, Utc};
use pushonce::Store;
use pushonce::document::time;
use pushonce::key::Key;
use pushonce_core::__private::Mailbox;
use serde::Serialize;

use crate::BoxError;
use crate::output::format_time;

#[derive(Debug, Serialize)]
pub(crate) struct SignalReport {
    name: String,
    sent_at: DateTime<Utc>,
}

impl SignalReport {
    pub(super) async fn all(store: &Store, key: &Key) -> Result<Vec<Self>, BoxError> {
        let signals = Mailbox::of(store, key)?.list().await?;
        Ok(signals.into_iter().map(|(name, at_us)| Self { name, sent_at: time(at_us) }).collect())
    }

    pub(super) async fn late(store: &Store, key: &Key) -> Result<Vec<Self>, BoxError> {
        let signals = Mailbox::of(store, key)?.list_late().await?;
        Ok(signals.into_iter().map(|(name, at_us)| Self { name, sent_at: time(at_us) }).collect())
    }

    pub(super) fn description(&self) -> String {
        format!("{}, sent at {}", self.name, format_time(Some(self.sent_at)))
    }
}
