//! `Wait`: what a stored request waits for, and who may wake it.

use serde::{Deserialize, Serialize};

use pushonce_core::key::spaces::hash;
use pushonce_core::random::Id;

/// The most timer secrets that a request keeps. Each delivery or signal that creates a timer adds one.
const MAX_SECRETS: usize = 16;
/// A wake counts as overdue once it is late by this many lease durations.
pub(crate) const OVERDUE_LEASES: u32 = 10;

/// Why an event waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum WaitReason {
    /// The route acks each event at once and runs the handler later, from a timer. That first run has not begun.
    Deferred,
    /// Its handler sleeps.
    Sleep,
    /// Its handler has asked for a later retry.
    RetryAfter,
    /// Its last run failed after the sender was acked, so a timer retries it. It is also listed as a failure.
    Backoff,
    /// It is queued behind another waiting event with the same key.
    Duplicate,
    /// Its handler waits for a signal.
    Signal,
    /// A reason that a newer release has stored, and that this release doesn't know.
    #[serde(other)]
    Unknown,
}

impl WaitReason {
    /// Its name in the CLI, such as `retry-after`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Deferred => "deferred",
            Self::Sleep => "sleep",
            Self::RetryAfter => "retry-after",
            Self::Backoff => "backoff",
            Self::Duplicate => "duplicate",
            Self::Signal => "signal",
            Self::Unknown => "unknown",
        }
    }

    /// Whether this kind of wait parks the key, that is, reserves the key for the event until the wait ends.
    pub(crate) fn parks(self) -> bool {
        !matches!(self, Self::Deferred | Self::Duplicate)
    }
}

/// What an event waits for. Times are microseconds since the Unix epoch. The stored request keeps its `Wait` even after the
/// wake, to show that the sender has been acked, and that any retry must come from a timer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub(crate) reason: WaitReason,
    /// The name of the sleep or of the awaited signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) step: Option<String>,
    pub(crate) due_us: u64,
    /// The event counts as overdue if no wake has come by this time.
    pub(crate) overdue_us: u64,
    /// The SHA-256 of each timer's secret. Only hashes are stored, so that a reader of the store can't forge a wake.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) secrets: Vec<String>,
}

/// What `Inbox::signal` needs to wake an event that waits for a signal. These fields are kept out of [`Wait`], which stores
/// such a wait in the form of a plain sleep.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Awaited {
    pub(crate) name: String,
    /// The id of the timer that was created for this wait. The parked key's record holds the same id.
    pub(crate) timer: Id,
    /// Identifies the service that Cloud Tasks sends the wake to. `None` for the in-process timer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) service: Option<String>,
}

impl Wait {
    pub(crate) fn accepts(&self, secret: &str) -> bool {
        self.secrets.contains(&hash(secret))
    }

    /// Merges this wait with an `earlier` one. The result has the secrets of both, so a wake from either timer is accepted.
    pub(crate) fn after(&self, earlier: Option<Box<Self>>) -> Box<Self> {
        let mut wait = match earlier {
            // A route that defers events also defers redeliveries. If the event is already sleeping, say, keep that wait.
            Some(earlier) if self.reason == WaitReason::Deferred && earlier.reason.parks() => earlier,
            earlier => Box::new(Self {
                secrets: earlier.map(|earlier| earlier.secrets).unwrap_or_default(),
                ..self.clone()
            }),
        };
        for secret in &self.secrets {
            if self.reason.parks() {
                wait.secrets.retain(|known| known != secret);
                wait.secrets.insert(0, secret.clone());
            }
            wait.add_secret(secret.clone());
        }
        wait
    }

    /// Adds the hash of a timer's secret. If the list is full, the second entry is evicted rather than the first. The first
    /// belongs to the timer that the parked key is waiting for, whose wake must still be accepted.
    pub(crate) fn add_secret(&mut self, hash: String) {
        if !self.secrets.contains(&hash) {
            self.secrets.push(hash);
        }
        if self.secrets.len() > MAX_SECRETS {
            self.secrets.remove(1);
        }
    }
}
