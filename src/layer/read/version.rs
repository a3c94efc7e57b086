//! Finds the version of an event, for `newest`.

use chrono::SecondsFormat;

use crate::delivery::{Delivery, Field};
use crate::inbox::storage::records;
use crate::key_rule::KeyRule;
use crate::key_rule::time::FIRST_PUBLISHED;
use crate::layer::config::Config;
use crate::layer::rejection::{Rejection, Unkeyed};
use crate::pubsub::dead_letter::REDRIVEN_FROM;
use pushonce_core::__private::EventVersion;
use pushonce_core::time::micros;

pub(super) async fn read(
    config: &Config,
    rule: &KeyRule,
    delivery: &Delivery,
) -> Result<EventVersion, Rejection> {
    if delivery.attribute(REDRIVEN_FROM).is_some()
        && rule.fields().iter().any(|field| !matches!(field, Field::Form(_)))
    {
        return Err(Rejection::RedrivenVersion);
    }
    let mut text = rule.resolve(delivery)?;
    // A redriven message has a new publish time, which would make it look newer. If it came through Pub/Sub's dead-letter
    // topic, take the original time from the stored dead letter.
    if let (None, Some(id)) = (&text, delivery.attribute(REDRIVEN_FROM))
        && let Some(time) = records::find(&config.store, id).await?.and_then(|letter| letter.published_at)
    {
        let time = time.to_rfc3339_opts(SecondsFormat::AutoSi, true);
        text = rule.resolve(&delivery.clone().with_attribute(FIRST_PUBLISHED, time))?;
    }
    let text = text.ok_or_else(|| Unkeyed::new(delivery, "version for `newest`", rule))?;
    EventVersion::new(&text, micros(config.store.clock().wall()))
        .map_err(|why| Rejection::InvalidVersion { rule: rule.shown(), why })
}
