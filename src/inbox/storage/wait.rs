//! `Wait`: what a stored request waits for, and who may wake it.

use serde::{Deserialize, Serialize};

use pushonce_core::key::spaces::hash;
use pushonce_core::random::Id;

/// How many secrets of timers a request keeps. Each sender's delivery that creates a timer adds one, and so does each
/// signal.
const MAX_SECRETS: usize = 16;
/// A wake is overdue after this many leases.
pub(crate) const OVERDUE_LEASES: u32 = 10;

/// Why an event waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum WaitReason {
    /// Its route is deferred, and its first run has not begun.
    Deferred,
    /// Its handler sleeps.
    Sleep,
    /// Its handler has asked for a later retry.
    RetryAfter,
    /// Its last run has failed after the ack. It is listed as a failure too.
    Backoff,
    /// Another event with its key waits.
    Duplicate,
    /// Its handler waits for a signal.
    Signal,
    /// A reason of a newer release.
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

    /// Whether the event has run, and parks its key until it is due.
    pub(crate) fn parks(self) -> bool {
        !matches!(self, Self::Deferred | Self::Duplicate)
    }
}

/// What an event waits for. It stays after the wake, to show that timers and not the sender retry the event. Times are
/// microseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub(crate) reason: WaitReason,
    /// The name of the sleep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) step: Option<String>,
    pub(crate) due_us: u64,
    /// By then its next wake should have come.
    pub(crate) overdue_us: u64,
    /// The SHA-256 of each secret of its timers, so that read access to the store is not enough to wake it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) secrets: Vec<String>,
}

/// What a signal's sender needs to wake a request. The [`Wait`] itself is stored as a sleep, which release 0.1.2 can read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Awaited {
    pub(crate) name: String,
    /// The id of the timer that the key is parked with.
    pub(crate) timer: Id,
    /// Identifies the service that Cloud Tasks sends the wake to. `None` for the in-process timer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) service: Option<String>,
}

impl Wait {
    pub(crate) fn accepts(&self, secret: &str) -> bool {
        self.secrets.contains(&hash(secret))
    }

    /// Merges this wait with an `earlier` one, so that the timers of both are accepted.
    pub(crate) fn after(&self, earlier: Option<Box<Self>>) -> Box<Self> {
        let mut wait = match earlier {
            // A redelivery doesn't change what its event waits for.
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

    /// At the limit, the first secret is never evicted, because the key is parked with its timer.
    pub(crate) fn add_secret(&mut self, hash: String) {
        if !self.secrets.contains(&hash) {
            self.secrets.push(hash);
        }
        if self.secrets.len() > MAX_SECRETS {
            self.secrets.remove(1);
        }
    }
}
