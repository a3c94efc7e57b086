//! The stored form of steps, in [`Record::data`](crate::store::Record::data).

use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use crate::lease::{Blob, WaitEnd};
use crate::store::StoreError;
use crate::time::micros;

/// Reads `null` as the value of a step that returned nothing.
fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(deserializer).map(Some)
}

/// A step that a record keeps.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Step {
    /// Its name.
    pub name: String,
    /// When it ended, or was marked, in microseconds since the Unix epoch, by the clock of its instance.
    pub at_us: u64,
    /// The value that it returned. `None` if it has failed permanently, has no known end, or its value could not be stored.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) no_value: Option<NoValue>,
    /// For a permanent failure in a client of the proxy, the class of its error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) error_type: Option<String>,
    /// The step inside of which it ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) outer: Option<String>,
    /// Whether it is an `interim_wait`, whose timeout doesn't make a later signal late.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_interim: bool,
    /// The segment to read the value from, if the value was evicted from memory.
    #[serde(skip)]
    pub(super) evicted_to: Option<Blob>,
}

/// Why a step has no value, unless it is only marked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NoValue {
    /// It failed permanently, for this reason.
    Failed(String),
    /// It ran, and its value had this size.
    TooLarge(usize),
    /// It ran, and its value could not be serialized.
    Unwritable(String),
    /// It was marked in an earlier segment, but never began.
    Withdrawn,
}

/// The value of a sleep or a wait.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deadline {
    pub sleep_until: DateTime<Utc>,
    /// Only for a wait for a signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_by: Option<WaitEnd>,
}

#[doc(hidden)]
impl Step {
    /// Whether it has failed permanently.
    pub fn has_failed(&self) -> bool {
        matches!(self.no_value, Some(NoValue::Failed(_)))
    }

    /// Whether it has run, but its value could not be stored, so that every later run fails at it.
    pub fn lacks_value(&self) -> bool {
        self.no_value.is_some() && !self.has_failed()
    }

    /// False for a step of `run_step_at_most_once` that began and has no known end.
    pub fn has_ended(&self) -> bool {
        self.value.is_some() || self.no_value.is_some()
    }

    /// Its value, or `{"no_value": ..}` with the reason why it has none.
    pub fn shown_value(&self) -> Option<Box<RawValue>> {
        self.value.clone().or_else(|| to_raw_value(&json!({ "no_value": self.no_value.as_ref()? })).ok())
    }

    /// `Some` for a sleep or a wait.
    pub fn deadline(&self) -> Option<Deadline> {
        let json = self.value.as_ref()?.get();
        json.starts_with(r#"{"sleep_until""#).then(|| serde_json::from_str(json).ok())?
    }

    /// A sleep is recorded when it begins, so its end is its deadline.
    pub(super) fn ended_at_us(&self) -> u64 {
        let sleep = self.deadline().filter(|deadline| deadline.ended_by.is_none());
        sleep.map_or(self.at_us, |deadline| micros(deadline.sleep_until.into()).max(self.at_us))
    }

    pub(super) fn value_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.get().len())
    }
}

/// `steps` has a plain list. `journal` takes its place if there are segments, or steps that have ended without a value.
#[derive(Serialize, Deserialize)]
struct Document {
    #[serde(skip_serializing_if = "Option::is_none")]
    steps: Option<Vec<Arc<Step>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    journal: Option<Head>,
}

/// What a record has of its steps. A later checkpoint replaces an earlier one of the same name.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Head {
    /// Each is a JSON array of checkpoints, the oldest first.
    pub(super) segments: Vec<Blob>,
    pub(super) tail: Vec<Arc<Step>>,
}

impl Head {
    pub(super) fn decode(data: &[u8]) -> Result<Self, StoreError> {
        if data.is_empty() {
            return Ok(Self::default());
        }
        let Document { steps, journal } = parse(data)?;
        let head = journal.or_else(|| Some(Self { segments: Vec::new(), tail: steps? }));
        head.ok_or_else(|| StoreError::Corrupt { what: "the record's data are no steps".to_owned() })
    }

    pub(super) fn encode(self) -> Bytes {
        let is_plain = self.segments.is_empty() && self.tail.iter().all(|step| step.no_value.is_none());
        let document = match is_plain {
            true if self.tail.is_empty() => return Bytes::new(),
            true => Document { steps: Some(self.tail), journal: None },
            false => Document { steps: None, journal: Some(self) },
        };
        serde_json::to_vec(&document).unwrap_or_default().into()
    }
}

pub(super) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(json)
        .map_err(|error| StoreError::Corrupt { what: format!("the record's data are no steps: {error}") })
}
