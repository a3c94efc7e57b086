//! `Record`: what a store keeps for a key, and its JSON.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use super::StoreError;
pub use super::members::Members;
use crate::key::hex;
pub use crate::random::Id;
use crate::time::duration_micros;

/// The format that this version writes: major × 100 + minor.
const FORMAT: u16 = 100;
/// The first format that this version can't read.
const NEXT_MAJOR: u16 = 200;
/// The most bytes that [`Record::data`] may have.
pub const DATA_LIMIT: usize = 64 * 1024;
/// The most bytes that [`Receipt::result`] may have as JSON.
pub const RESULT_LIMIT: usize = 32 * 1024;

/// The state of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// Held by the claim that `holder` names, until its lease expires.
    Claimed,
    /// Given back after failed work, or by an operator. It can be claimed at once.
    Released,
    /// Recorded. Duplicates are skipped until the ttl has passed.
    Done,
}

/// The mode of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunMode {
    /// Once: recorded after a success, then skipped.
    Lock,
    /// One at a time: released after each run, never done.
    Mutex,
    /// At most once: marked before it runs, and never run again.
    AtMostOnce,
}

impl RunMode {
    /// Whether two modes can't use the same key at the same time.
    pub fn excludes(self, other: Self) -> bool {
        (self == Self::Mutex) != (other == Self::Mutex)
    }
}

impl fmt::Display for RunMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lock => "lock",
            Self::Mutex => "mutex",
            Self::AtMostOnce => "at_most_once",
        })
    }
}

/// How the last run of a key ended, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ended {
    /// There was no run that matters to the next one.
    Fresh,
    /// It returned an error.
    Failed,
    /// It crashed, panicked, was cancelled or lost its lease, or an operator reset its key.
    Unknown,
}

/// How far the work of a recorded key came.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// `at_most_once` marked the key before the work, which may have run.
    Started,
    /// The work succeeded.
    Finished,
    /// The handler rejected the message, which went to the dead-letter topic.
    Rejected,
}

/// Which delivery did the work, and when. Duplicates get it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// How far the work came.
    pub progress: Progress,
    /// When it was recorded, in microseconds since the Unix epoch, by the clock of the instance that did it.
    #[serde(rename = "at_us")]
    pub at: u64,
    /// The message or task that was worked on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<Arc<str>>,
    /// The subscription of its delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Arc<str>>,
    /// What the work left for duplicates, by [`Lease::set_result`](crate::lease::Lease::set_result).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Value>,
}

/// What a store keeps for a key.
///
/// Lease and ttl are durations that are compared with the record's age, so that no client's clock decides when a key
/// can be taken over. Fields of a newer minor format are kept in `unknown` and written back.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The format: major × 100 + minor.
    pub format: u16,
    /// The state.
    pub state: State,
    /// The mode of the last claim.
    #[serde(rename = "verb")]
    pub mode: RunMode,
    /// Rises with each claim and release. Your own database can use it to reject a holder that was replaced.
    pub fence: u64,
    /// The id of the last claim. `None` after a reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Id>,
    /// New for each write, so that no two writes have the same content. Some stores use it as the version.
    pub token: Id,
    /// How long a claim excludes others.
    #[serde(rename = "lease_us", with = "as_micros")]
    pub lease: Duration,
    /// How long a recorded key skips duplicates.
    #[serde(rename = "ttl_us", with = "as_micros")]
    pub ttl: Duration,
    /// The age that the record had when it was last rewritten, if its lease or ttl did not start anew.
    #[serde(rename = "aged_us", with = "as_micros", default, skip_serializing_if = "Duration::is_zero")]
    pub aged: Duration,
    /// Runs that began before this claim and were not recorded.
    #[serde(default)]
    pub runs: u32,
    /// How the last one of them ended.
    pub ended: Ended,
    /// SHA-256 of the payload, if it is checked.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "as_hex")]
    pub digest: Option<[u8; 32]>,
    /// Which delivery did the work, and when.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<Receipt>,
    /// Data that the lease doesn't read, such as a task. At most [`DATA_LIMIT`] bytes.
    #[serde(default, skip_serializing_if = "Bytes::is_empty", with = "as_base64")]
    pub data: Bytes,
    /// When it was written, in microseconds since the Unix epoch, by the writer's clock. For operators, and for an
    /// emulator that returns no time.
    #[serde(rename = "written_us")]
    pub written: u64,
    /// When the store may delete the record, in microseconds since the Unix epoch. Nothing else uses it.
    #[serde(rename = "expires_us")]
    pub expires: u64,
    /// Attempts, versions, timers and the like.
    #[serde(flatten)]
    pub members: Members,
    /// Fields of a newer minor format.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Record {
    /// A released record without a history, for a new key.
    pub fn blank(mode: RunMode, lease: Duration, ttl: Duration) -> Self {
        Self {
            format: FORMAT,
            state: State::Released,
            mode,
            fence: 0,
            holder: None,
            token: Id::from_bits(0),
            lease,
            ttl,
            aged: Duration::ZERO,
            runs: 0,
            ended: Ended::Fresh,
            digest: None,
            receipt: None,
            data: Bytes::new(),
            written: 0,
            expires: 0,
            members: Members::default(),
            unknown: Map::new(),
        }
    }

    /// The record as a JSON document, which is the same in all stores.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if `data` is over [`DATA_LIMIT`].
    pub fn encode(&self) -> Result<Vec<u8>, StoreError> {
        self.fits()?;
        serde_json::to_vec(self).map_err(|error| StoreError::Refused {
            what: "the record cannot be encoded".into(),
            source: Some(error.into()),
        })
    }

    /// Reads a record from a JSON document.
    ///
    /// # Errors
    /// [`StoreError::NewerFormat`] or [`StoreError::Corrupt`]. Don't change the document, and return 503.
    pub fn decode(document: &[u8]) -> Result<Self, StoreError> {
        readable(document)?;
        serde_json::from_slice(document).map_err(|error| corrupt(&error))
    }

    /// Checks the size of the data.
    pub(super) fn fits(&self) -> Result<(), StoreError> {
        if self.data.len() > DATA_LIMIT {
            let what = format!("a record keeps at most {DATA_LIMIT} bytes of data, not {}", self.data.len());
            return Err(StoreError::Refused { what, source: None });
        }
        Ok(())
    }
}

/// Checks that this version can read the document. It looks only at the format, because a newer major version may have
/// changed everything else.
pub(super) fn readable(document: &[u8]) -> Result<(), StoreError> {
    #[derive(Deserialize)]
    struct Format {
        format: u16,
    }
    let Format { format } = serde_json::from_slice(document).map_err(|error| corrupt(&error))?;
    understood(format)
}

fn corrupt(error: &serde_json::Error) -> StoreError {
    StoreError::Corrupt { what: error.to_string() }
}

/// Checks that this version can read the format.
pub(super) fn understood(format: u16) -> Result<(), StoreError> {
    if format >= NEXT_MAJOR {
        return Err(StoreError::NewerFormat { found: format, limit: NEXT_MAJOR });
    }
    Ok(())
}

mod as_micros {
    use super::{Deserialize, Deserializer, Duration, Serializer, duration_micros};

    pub(super) fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(duration_micros(*duration))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        u64::deserialize(deserializer).map(Duration::from_micros)
    }
}

mod as_hex {
    use super::{D32, Deserialize, Deserializer, Serialize, Serializer, hex};
    use serde::de::Error as _;

    pub(super) fn serialize<S: Serializer>(digest: &D32, serializer: S) -> Result<S::Ok, S::Error> {
        digest.map(|digest| hex(&digest)).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<D32, D::Error> {
        let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(None) };
        ::hex::FromHex::from_hex(text).map(Some).map_err(|_| D::Error::custom("expected 64 hex digits"))
    }
}

type D32 = Option<[u8; 32]>;

mod as_base64 {
    use super::{Bytes, Deserialize, Deserializer, Serializer};
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::de::Error as _;

    pub(super) fn serialize<S: Serializer>(data: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(data))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(Bytes::from).map_err(|_| D::Error::custom("expected base64"))
    }
}
