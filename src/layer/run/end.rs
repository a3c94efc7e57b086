//! `RunEnd`: how a run has ended.

use bytes::Bytes;
use http::{Response, StatusCode};

use pushonce_core::outcome::Verdict;
use pushonce_core::store::BoxError;

/// What the work has decided. The settling of its key can still overrule that.
pub(in crate::layer) enum RunEnd {
    Succeeded(Response<Bytes>),
    /// It has succeeded with an unfinished step. If it `is_stored` for a replay, its key is rejected instead of done.
    Incomplete {
        response: Response<Bytes>,
        is_stored: bool,
    },
    /// The handler has failed, and may run again.
    Failed {
        verdict: Verdict,
        response: Response<Bytes>,
    },
    /// A router has responded instead of a handler.
    NotRouted(Response<Bytes>, &'static str),
    /// The event is stored or published as a dead letter.
    GivenUp,
    /// The same, because its entity has begun a newer version.
    Stale,
    /// It should be a dead letter, but that was not confirmed.
    NotGivenUp,
    /// A timer runs it again, or it sleeps and could get none.
    Parked(Verdict, BoxError),
    /// Its next slice is published.
    Continued,
}

/// What the work leaves for the response, because its lease only takes an error.
#[derive(Default)]
pub(in crate::layer) struct RunNotes {
    /// `None` after a panic, a timeout or an error of the service itself.
    pub(in crate::layer) end: Option<RunEnd>,
    /// The status of a handler that has failed.
    pub(in crate::layer) handler_status: Option<StatusCode>,
    /// Its error, as an operator should read it.
    pub(in crate::layer) diagnosis: Option<String>,
}

impl RunNotes {
    pub(super) fn stop(&mut self, (end, error): (RunEnd, BoxError)) -> BoxError {
        self.end = Some(end);
        error
    }
}
