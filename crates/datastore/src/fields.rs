//! The fields that a record has in both modes.

use std::time::Duration;

use gcloud_sdk::prost_types::Timestamp;

use pushonce_core::key::Key;
use pushonce_core::store::{Filter, Found, Record, StoreError, Stored};

/// Google's limit for the name of an entity and for the id of a document, in bytes.
pub(crate) const NAME_LIMIT: usize = 1500;
/// The last second of the year 9999, the latest timestamp that Google accepts.
const LAST_SECOND: u64 = 253_402_300_799;

pub(crate) enum Field {
    Text(String),
    Time(Timestamp),
}

/// The store reads `record` and `key`. `expires_at` is for the TTL policy.
pub(crate) fn of(key: &Key, record: &Record) -> Result<[(&'static str, Field); 3], StoreError> {
    let document = String::from_utf8(record.encode()?).map_err(|error| StoreError::Refused {
        what: "can't encode the record as text".to_owned(),
        source: Some(error.into()),
    })?;
    Ok([
        ("record", Field::Text(document)),
        ("key", Field::Text(key.shown())),
        ("expires_at", Field::Time(timestamp(record.expires))),
    ])
}

/// Whether a listing leaves the record of this name unread. Its key follows four digits and a mark.
pub(crate) fn is_skipped(filter: &Filter, name: &str) -> bool {
    let Some(key) = name.get(4..).and_then(|rest| rest.strip_prefix(['=', '#'])) else { return false };
    // After `#`, the key's text is hashed, so compare only the consumer.
    let consumer = filter.prefix.split_inclusive(':').next().unwrap_or_default();
    filter.skips(key) || !key.starts_with(consumer)
}

/// The entry of a listing, if the filter takes it. An unreadable record is listed by its key.
pub(crate) fn listed(filter: &Filter, key: String, stored: Result<Stored, StoreError>) -> Option<Found> {
    let takes = match &stored {
        Ok(stored) => filter.takes(&key, &stored.record),
        Err(_) => key.starts_with(&filter.prefix),
    };
    (takes && !filter.skips(&key)).then_some(Found { key, stored })
}

/// The time from the update to the read by the server's clock, or `None` if one of them is missing.
pub(crate) fn age(read: Option<&Timestamp>, updated: Option<&Timestamp>) -> Option<Duration> {
    Some(since_epoch(read?).saturating_sub(since_epoch(updated?)))
}

pub(crate) fn since_epoch(time: &Timestamp) -> Duration {
    Duration::new(u64::try_from(time.seconds).unwrap_or(0), u32::try_from(time.nanos).unwrap_or(0))
}

pub(crate) fn timestamp(micros: u64) -> Timestamp {
    let seconds = (micros / 1_000_000).min(LAST_SECOND);
    // Both fit, because the seconds have a limit and the nanoseconds are below 10^9.
    Timestamp {
        seconds: i64::try_from(seconds).unwrap_or(0),
        nanos: i32::try_from(micros % 1_000_000 * 1_000).unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64, nanos: i32) -> Timestamp {
        Timestamp { seconds, nanos }
    }

    #[test]
    fn age_is_the_servers_and_never_below_zero() {
        let age = |read: &Timestamp, updated: &Timestamp| age(Some(read), Some(updated)).unwrap();
        assert_eq!(age(&at(10, 500_000_000), &at(9, 750_000_000)), Duration::from_millis(750));
        assert_eq!(age(&at(9, 0), &at(10, 0)), Duration::ZERO);
        assert_eq!(super::age(None, Some(&at(1, 0))), None);
        assert_eq!(super::age(Some(&at(1, 0)), None), None);
    }

    #[test]
    fn a_timestamp_keeps_microseconds_until_the_year_9999() {
        assert_eq!(timestamp(1_500_001), at(1, 500_001_000));
        assert_eq!(timestamp(u64::MAX).seconds, 253_402_300_799);
    }
}
