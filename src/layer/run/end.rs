//! `RunEnd`: how a run has ended.

use bytes::Bytes;
use http::{Response, StatusCode};

use pushonce_core::outcome::Verdict;
use pushonce_core::store::BoxError;

/// How the handler's run has ended. A failure to complete or release the key can still overrule this.
pub(in crate::layer) enum RunEnd {
    Succeeded(Response<Bytes>),
    /// The handler has succeeded with an unfinished step. If the event `is_stored` for a replay, its key is rejected, not
    /// done.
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
    /// The event should be a dead letter, but storing or publishing it has failed.
    NotGivenUp,
    /// The event waits for a timer. If the verdict is an error, it should wait but the timer could not be created.
    Parked(Verdict, BoxError),
    /// The rest of the work is published as the next slice.
    Continued,
}

/// What the run passes on to the response. Its return value goes to the lease, and can only be success or an error.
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
