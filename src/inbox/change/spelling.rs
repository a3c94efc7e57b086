//! Resolves a key that is written as the CLI prints it, and checks whether its consumer exists.

use crate::document::read_key;
use pushonce_core::__private::{MAX_CONSUMERS, startup};
use pushonce_core::key::{Consumer, Key, parse_parts, split};
use pushonce_core::store::{Store, StoreError};

/// The consumer names that a store knows. The list may be incomplete.
pub(crate) struct Consumers {
    names: Vec<Consumer>,
    is_complete: bool,
}

impl Consumers {
    pub(crate) async fn read(store: &Store) -> Result<Self, StoreError> {
        let mut names = store.consumers().await?;
        let is_listed = (1..MAX_CONSUMERS).contains(&names.len());
        names.extend(startup::consumers_of(store));
        names.sort();
        names.dedup();
        Ok(Self { is_complete: is_listed || (!store.outlives_process() && !names.is_empty()), names })
    }

    /// If `consumer` definitely doesn't exist, returns the names of those that do. Otherwise returns `None`.
    pub(crate) fn unless_known(&self, consumer: &Consumer) -> Option<Vec<String>> {
        let is_unknown = self.is_complete && !self.names.contains(consumer);
        is_unknown.then(|| self.names.iter().map(ToString::to_string).collect())
    }
}

/// Resolves ambiguous text such as `acme | po-123`, which can be a plain key or a key made of two parts. Returns the
/// candidate that has a record. If none has, returns all candidates, starting with the literal one.
pub(crate) async fn resolve(store: &Store, key: &Key) -> Result<Vec<Key>, StoreError> {
    let mut readings = vec![key.clone()];
    // A bare string gets the consumer `default`, but in `orders:po-1` the caller may have meant the consumer `orders`.
    if let Some((consumer, text)) =
        key.text().split_once(':').filter(|_| *key.consumer() == Consumer::default())
        && let Ok(named) = Consumer::new(consumer).and_then(|consumer| Key::new(consumer, text))
    {
        let Consumers { names, .. } = Consumers::read(store).await?;
        if !names.contains(key.consumer())
            && (names.contains(named.consumer()) || has_record(store, &named).await?)
        {
            readings.push(named);
        }
    }
    let last = readings.last().unwrap_or(key);
    let joined = Key::new(last.consumer().clone(), parse_parts(last.text())).ok();
    readings.extend(joined.filter(|joined| joined != last && split(last.text()).is_none()));
    for reading in readings.iter().filter(|_| readings.len() > 1) {
        if has_record(store, reading).await? {
            return Ok(vec![reading.clone()]);
        }
    }
    Ok(readings)
}

/// Says why no event can ever have one of these readings of a key, if this process has its consumer's key rule.
pub(crate) async fn find_missing_parts(
    store: &Store,
    readings: &[Key],
) -> Result<Option<String>, StoreError> {
    let count = |key: &&Key| split(key.text()).map_or(1, |parts| parts.len());
    let Some(key) = readings.iter().max_by_key(count) else { return Ok(None) };
    let (consumer, given, parts) = (key.consumer(), count(&key), startup::key_parts(store, key.consumer()));
    let is_short = given < parts && !has_record(store, key).await?;
    Ok(is_short.then(|| format!("the keys of `{consumer}` have {parts} parts, but this one has {given}: give every part, in the rule's order")))
}

async fn has_record(store: &Store, key: &Key) -> Result<bool, StoreError> {
    Ok(read_key(store, key).await?.is_some())
}
