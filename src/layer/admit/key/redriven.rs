//! Finds the key that has the steps of a redriven message.

use crate::delivery::Delivery;
use crate::document::read_key;
use crate::inbox::storage::address::{self, Role};
use crate::inbox::storage::records::ID_PREFIX;
use crate::layer::config::Config;
use crate::layer::read::per_route;
use crate::pubsub::dead_letter::{REDRIVEN_FROM, REDRIVEN_KEY};
use pushonce_core::key::{Consumer, Key};
use pushonce_core::store::record::State;
use pushonce_core::store::{StoreError, Stored};

/// Returns the key under which this route handled the original of a redriven message. `None` means that the redriven message
/// should run under `own`, the key that the current rule derives for it.
pub(super) async fn find_original_key(
    config: &Config,
    delivery: &Delivery,
    own: &Key,
) -> Result<Option<Key>, StoreError> {
    let key_of = |consumer: &str, text: &str| {
        Some(Key::new(Consumer::new(consumer).ok()?, text).ok()?.in_logs(config.key_in_logs))
    };
    let read = async |key: &Key| read_key(&config.store, key).await;
    let named = delivery.attribute(REDRIVEN_KEY).and_then(|key| key.split_once(':'));
    let named = named.and_then(|(consumer, text)| key_of(consumer, text));
    if named.as_ref() == Some(own) {
        return Ok(None);
    }
    // Any publisher could forge `REDRIVEN_KEY`, so trust the named key only if its record is marked as redriven.
    let confirmed = match named {
        Some(key) if read(&key).await?.is_some_and(|found| found.record.is_redriven()) => Some(key),
        _ => None,
    };
    // If the redriven message has already run under the derived key (`own`), stay there to keep its result and its steps.
    let own = read(own).await?.map(|found| found.record);
    if own.as_ref().is_some_and(|record| record.state == State::Done) {
        return Ok(None);
    }
    let mut has_own_steps = own.is_some_and(|record| !record.data.is_empty());
    let is_ours = |key: &&Key| {
        *key.consumer() == config.consumer && !per_route::is_of_other_route(delivery, key.text())
    };
    if let Some(key) = confirmed.as_ref().filter(is_ours) {
        return Ok((!has_own_steps).then(|| key.clone()));
    }
    // A redrive that is repeated after a crash publishes a second copy, so all copies of a dead letter share a key, which
    // takes the place of `own`. Pub/Sub's ids are numbers, so a forged attribute can't name the key of an ordinary message.
    let is_own_copy = !has_own_steps
        && config.key.uses_message_id(delivery, None)
        && address::role_of_push(delivery) == Some(Role::Source);
    let shared = delivery.attribute(REDRIVEN_FROM).filter(|_| is_own_copy).and_then(|from| {
        let text = format!("{ID_PREFIX}{}", from.trim_start_matches(ID_PREFIX));
        key_of(config.consumer.as_str(), &per_route::scoped(delivery, text.into()))
    });
    if let Some(key) = &shared
        && let Some(Stored { record, .. }) = read(key).await?
    {
        if record.state == State::Done {
            return Ok(shared);
        }
        has_own_steps = !record.data.is_empty();
    }
    // A redrive publishes to the topic, so the dead letter may be another subscription's. This route may then have handled
    // the original message already. Look for a record under the original's message id.
    let confirmed_id = confirmed.as_ref().map(|key| per_route::message_id_in(key.text()));
    let ids = confirmed_id.into_iter().chain(delivery.attribute(REDRIVEN_FROM));
    for id in ids.filter(|_| config.key.is_message_id()) {
        let Some(key) = key_of(config.consumer.as_str(), &per_route::scoped(delivery, id.into())) else {
            continue;
        };
        let is_confirmed = confirmed_id == Some(id);
        let is_original = |found: Stored| match has_own_steps {
            true => found.has_succeeded() && !found.is_past_ttl(),
            false => is_confirmed || found.record.state == State::Done,
        };
        if read(&key).await?.is_some_and(is_original) {
            return Ok(Some(key));
        }
    }
    Ok(shared)
}
