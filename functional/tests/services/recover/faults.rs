//! The faults that each subject has to survive.

use std::time::Duration;

use pushonce_core::execution::DEFAULT_LEASE;

use crate::recover::subject::Subject;

/// A fault and its moment. The work first looks something up, then makes its effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    CrashBefore,
    CrashAfter,
    ZombieBefore,
    ZombieAfter,
    ClaimLost,
    DoneLost,
    HangUpBefore,
    HangUpAfter,
    Twin,
    TwinThenFailure,
    Failure,
    Outlasts,
}

impl Fault {
    pub(crate) const ALL: [Self; 12] = [
        Self::CrashBefore,
        Self::CrashAfter,
        Self::ZombieBefore,
        Self::ZombieAfter,
        Self::ClaimLost,
        Self::DoneLost,
        Self::HangUpBefore,
        Self::HangUpAfter,
        Self::Twin,
        Self::TwinThenFailure,
        Self::Failure,
        Self::Outlasts,
    ];

    /// The name in the table.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::CrashBefore => "crash before the effect",
            Self::CrashAfter => "crash between effect and completion",
            Self::ZombieBefore => "zombie, stopped before its effect",
            Self::ZombieAfter => "zombie, stopped between effect and completion",
            Self::ClaimLost => "lost answer to the claim",
            Self::DoneLost => "lost answer to the completion",
            Self::HangUpBefore => "hang-up before the effect",
            Self::HangUpAfter => "hang-up between effect and completion",
            Self::Twin => "delivered twice at once",
            Self::TwinThenFailure => "delivered twice at once, and the work fails",
            Self::Failure => "the work fails",
            Self::Outlasts => "delivered again while the work outlasts a short lease",
        }
    }

    /// Whether the fault can leave an abandoned claim.
    pub(crate) fn leaves_a_claim(self) -> bool {
        use Fault::{ClaimLost, CrashAfter, CrashBefore, ZombieAfter, ZombieBefore};
        matches!(self, CrashBefore | CrashAfter | ZombieBefore | ZombieAfter | ClaimLost)
    }

    /// The default of pushonce. The peer's lease is short if it must expire, because the test can't age the peer's records.
    pub(crate) fn lease(self, subject: Subject) -> Duration {
        if subject == Subject::Peer && (self.leaves_a_claim() || self == Self::Outlasts) {
            return Duration::from_secs(5);
        }
        DEFAULT_LEASE
    }
}
