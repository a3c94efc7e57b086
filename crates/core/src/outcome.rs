//! The outcomes of a push, with their HTTP status and log level.

use std::error::Error;
use std::fmt;

use http::{HeaderName, StatusCode};
use tracing::Level;

use crate::key::InvalidKey;
use crate::lease::{AfterCommit, CommitError, Misuse, RunError, Shutdown, Skip, StepError, TimedOut};
use crate::store::StoreError;

/// The header of each answer of the layer, with the name of its [`Outcome`].
pub const HEADER: HeaderName = HeaderName::from_static("pushonce-outcome");

macro_rules! outcomes {
    ($($(#[$doc:meta])* $outcome:ident = $name:literal,)*) => {
        /// The outcome of one push. Its name is part of the API: it is the `event` of the log line and the value of the header
        /// `pushonce-outcome`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Outcome {
            $($(#[$doc])* $outcome,)*
        }

        impl Outcome {
            /// All outcomes.
            pub const ALL: &'static [Self] = &[$(Self::$outcome),*];

            /// The name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$outcome => $name,)*
                }
            }
        }
    };
}

outcomes! {
    /// The handler returned 2xx, and the key is recorded. Or the handler committed the key in its own transaction, with
    /// any response. Acked.
    Ran = "ran",
    /// The key was already recorded, so the handler did not run. Acked.
    Duplicate = "duplicate",
    /// A duplicate whose payload differs from the recorded one, if payloads are checked. Acked if the route only
    /// alerts and the key is done, and nacked otherwise.
    Conflict = "conflict",
    /// The handler succeeded, but that could not be recorded, so it may run again. Acked. Look at the log.
    Uncertain = "uncertain",
    /// The handler failed, and can run again. Nacked, unless a timer retries it.
    Failed = "failed",
    /// Another run holds the key. Nacked.
    InProgress = "in-progress",
    /// Under `at_most_once`, the work failed or crashed, and will not run again.
    Lost = "lost",
    /// The handler did not run because of the store, the memory budget or a shutdown. Or a shutdown cancelled it. Or
    /// its own transaction lost the key to another run, or its commit had no clear answer. Nacked.
    Unavailable = "unavailable",
    /// The program is wrong: for example, its key rule failed, or two modes use one key. Nacked.
    Misuse = "misuse",
    /// The message has no key. Nacked, and the handler did not run.
    Unkeyed = "unkeyed",
    /// The request is no push, too large, or was not read in time. Nacked.
    Refused = "refused",
    /// The message has no key, and the layer allows that. The handler ran, and may run again.
    Unguarded = "unguarded",
    /// The push has no valid token from the expected sender, or the token can't be checked now. Nacked, and the
    /// handler did not run.
    Unauthorized = "unauthorized",
    /// The handler rejected the message. Acked if it was stored or published as a dead letter, and nacked if that failed.
    DeadLettered = "dead-lettered",
    /// The task of the message was cancelled or has expired, so the handler did not run. Acked.
    Skipped = "skipped",
    /// The time of the delivery was over between two steps. The rest runs in another delivery. Acked.
    Continued = "continued",
    /// Under `newest`, the message's entity has begun a newer version, so the handler did not run. Acked.
    Stale = "stale",
    /// The request is stored, and a timer runs it later. Acked.
    Waiting = "waiting",
    /// A step or a sleep came after the handler had committed its key, so it never runs. Acked, and listed.
    Incomplete = "incomplete",
}

impl Outcome {
    /// The outcome with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|outcome| outcome.name() == name)
    }

    /// The usual level of its log line.
    pub const fn level(self) -> Level {
        match self {
            Self::Duplicate => Level::DEBUG,
            Self::Ran | Self::Skipped | Self::Continued | Self::Stale | Self::Waiting => Level::INFO,
            Self::Failed | Self::InProgress | Self::Unguarded => Level::WARN,
            Self::Conflict
            | Self::Uncertain
            | Self::Lost
            | Self::Unavailable
            | Self::Misuse
            | Self::Unkeyed
            | Self::Refused
            | Self::Unauthorized
            | Self::DeadLettered
            | Self::Incomplete => Level::ERROR,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An outcome, with the HTTP status of the answer and the level of the log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// The outcome.
    pub outcome: Outcome,
    /// The HTTP status. 200 and 204 ack, and Pub/Sub takes any other one for a nack.
    pub status: StatusCode,
    level: Level,
}

impl Verdict {
    /// A verdict with the outcome's usual level.
    pub const fn new(outcome: Outcome, status: StatusCode) -> Self {
        Self { outcome, status, level: outcome.level() }
    }

    /// The same verdict with another level.
    pub const fn at(self, level: Level) -> Self {
        Self { level, ..self }
    }

    /// The same verdict with another status.
    pub const fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// The level of the log line.
    pub const fn level(self) -> Level {
        self.level
    }
}

/// Returns the outcome and the status for an error, by the error itself or one of its sources. Use it if you map your
/// own error type to a response.
///
/// If you wrap errors in `anyhow` or a boxed error, wrap the [`RunError`] and not the [`Skip`] in it. Otherwise it
/// isn't found here.
///
/// ```
/// use pushonce::{Outcome, error::outcome_of, guard::{RunError, Skip}};
/// use std::time::Duration;
///
/// let error = RunError::Skipped(Skip::InProgress { left: Duration::from_secs(9) });
/// let boxed: Box<dyn std::error::Error + Send + Sync> = Box::new(error);
/// let verdict = outcome_of(&*boxed);
/// assert_eq!((verdict.outcome, verdict.status.as_u16()), (Outcome::InProgress, 503));
/// ```
pub fn outcome_of(error: &(dyn Error + 'static)) -> Verdict {
    crate::chain::find_map(error, known)
        .unwrap_or_else(|| Verdict::new(Outcome::Failed, StatusCode::INTERNAL_SERVER_ERROR))
}

fn known(error: &(dyn Error + 'static)) -> Option<Verdict> {
    if let Some(skip) = error.downcast_ref::<Skip>() {
        return Some(match skip {
            Skip::Duplicate { conflict: false, .. } => {
                Verdict::new(Outcome::Duplicate, StatusCode::NO_CONTENT)
            }
            Skip::Duplicate { conflict: true, .. } => Verdict::new(Outcome::Conflict, StatusCode::NO_CONTENT),
            Skip::InProgress { .. } => Verdict::new(Outcome::InProgress, StatusCode::SERVICE_UNAVAILABLE),
        });
    }
    if let Some(RunError::Skipped(skip)) = error.downcast_ref::<RunError>() {
        return known(skip);
    }
    if let Some(error) = error.downcast_ref::<CommitError>() {
        return Some(match error {
            CommitError::Misuse(misuse) => return known(misuse),
            CommitError::RolledBack { .. } => {
                Verdict::new(Outcome::Failed, StatusCode::INTERNAL_SERVER_ERROR)
            }
            CommitError::FencedOut { .. } | CommitError::Unknown { .. } => {
                Verdict::new(Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE)
            }
        });
    }
    if let Some(StepError::FencedOut { .. }) = error.downcast_ref::<StepError>() {
        return Some(Verdict::new(Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE));
    }
    // The key is recorded, so a nack would change nothing. An operator must see the error.
    if error.is::<AfterCommit>() {
        return Some(Verdict::new(Outcome::Ran, StatusCode::OK).at(Level::ERROR));
    }
    if error.is::<StoreError>() {
        return Some(Verdict::new(Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE));
    }
    if let Some(Shutdown { began }) = error.downcast_ref() {
        let level = if *began { Level::WARN } else { Level::INFO };
        return Some(Verdict::new(Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE).at(level));
    }
    // A layer that has dead letters handles `DeadLetter` before it calls this.
    if error.is::<Misuse>() || error.is::<crate::chain::DeadLetterMarker>() {
        return Some(Verdict::new(Outcome::Misuse, StatusCode::INTERNAL_SERVER_ERROR));
    }
    if error.is::<InvalidKey>() {
        return Some(Verdict::new(Outcome::Unkeyed, StatusCode::UNPROCESSABLE_ENTITY));
    }
    if error.is::<TimedOut>() {
        return Some(Verdict::new(Outcome::Failed, StatusCode::GATEWAY_TIMEOUT).at(Level::ERROR));
    }
    if error.is::<crate::lease::Panicked>() {
        return Some(Verdict::new(Outcome::Failed, StatusCode::INTERNAL_SERVER_ERROR).at(Level::ERROR));
    }
    None
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::lease::Panicked;
    use crate::store::BoxError;

    // Never change these names. Alerts and dashboards use them.
    #[test]
    fn outcomes_keep_their_names() {
        let names: Vec<_> = Outcome::ALL.iter().map(|outcome| outcome.name()).collect();
        assert_eq!(
            names.join(" "),
            "ran duplicate conflict uncertain failed in-progress lost unavailable misuse unkeyed refused unguarded \
             unauthorized dead-lettered skipped continued stale waiting incomplete"
        );
        for outcome in Outcome::ALL {
            assert_eq!(Outcome::from_name(&outcome.to_string()), Some(*outcome));
        }
        assert_eq!(Outcome::from_name("no such outcome"), None);
    }

    #[test]
    fn a_verdict_can_have_another_status() {
        let verdict = Verdict::new(Outcome::InProgress, StatusCode::SERVICE_UNAVAILABLE);
        let other = verdict.with_status(StatusCode::CONFLICT);
        assert_eq!(
            (other.status, other.outcome, other.level()),
            (StatusCode::CONFLICT, verdict.outcome, verdict.level())
        );
    }

    #[test]
    fn the_sources_of_an_error_decide_its_outcome() {
        use Level as L;
        use Outcome as O;
        let left = Duration::from_secs(1);
        let duplicate = |conflict| RunError::Skipped(Skip::Duplicate { receipt: None, conflict });
        let setting = || Misuse::Setting("no".into());
        let cases: Vec<(BoxError, (O, u16, L))> = vec![
            (duplicate(false).into(), (O::Duplicate, 204, L::DEBUG)),
            (duplicate(true).into(), (O::Conflict, 204, L::ERROR)),
            (RunError::Skipped(Skip::InProgress { left }).into(), (O::InProgress, 503, L::WARN)),
            (RunError::Store(StoreError::unavailable("")).into(), (O::Unavailable, 503, L::ERROR)),
            (Shutdown { began: false }.into(), (O::Unavailable, 503, L::INFO)),
            (RunError::Shutdown(Shutdown { began: true }).into(), (O::Unavailable, 503, L::WARN)),
            (RunError::Misuse(setting()).into(), (O::Misuse, 500, L::ERROR)),
            (crate::lease::DeadLetter { reason: "no".into() }.into(), (O::Misuse, 500, L::ERROR)),
            (CommitError::Misuse(setting()).into(), (O::Misuse, 500, L::ERROR)),
            (CommitError::RolledBack { source: None }.into(), (O::Failed, 500, L::WARN)),
            (CommitError::Unknown { source: None }.into(), (O::Unavailable, 503, L::ERROR)),
            (AfterCommit { source: "no".into() }.into(), (O::Ran, 200, L::ERROR)),
            (RunError::Work(TimedOut { limit: left }.into()).into(), (O::Failed, 504, L::ERROR)),
            (Panicked { message: "no".into() }.into(), (O::Failed, 500, L::ERROR)),
            ("anything else".into(), (O::Failed, 500, L::WARN)),
        ];
        for (error, expected) in cases {
            let wrapped = RunError::Work(error);
            let verdict = outcome_of(&wrapped);
            assert_eq!((verdict.outcome, verdict.status.as_u16(), verdict.level()), expected, "{wrapped:?}");
        }
    }
}
