//! `RunEnd`: how a run has ended.

use bytes::Bytes;
use http::{Response, StatusCode};

use pushonce_core::outcome::Verdict;
use pushonce_core::store::BoxError;

/// How the handler's run has ended. A failure to complete or release the key can still overrule this.
pub(in crate::layer) enum RunEnd {
    Succeeded(Response<Bytes>),
    /// The handler's transaction has completed the key, and a step has not finished.
    Incomplete(Response<Bytes>),
    /// The handler has failed, and may run again.
    Failed {
        verdict: Verdict,
        response: Response<Bytes>,
    },
    /// The router has responded without calling a handler. The string says why.
    NotRouted(Response<Bytes>, &'static str),
    /// The event is stored or published as a dead letter.
    GivenUp,
    /// The event has become a dead letter, because `newest` doesn't let its version run.
    Stale,
    /// The event should be a dead letter, but storing or publishing it has failed.
    NotGivenUp,
    /// The event must wait. The verdict is a success if its timer was created, and an error if its sender must retry.
    Parked(Verdict, BoxError),
    /// The run has stopped between two steps, and has published a message that continues the work.
    Continued,
}

/// Details of a run that the response needs. The run's closure can only return `Ok(())` or an error, so it writes them here.
#[derive(Default)]
pub(in crate::layer) struct RunNotes {
    /// `None` after a panic or a timeout, or if the wrapped service has returned an error instead of a response.
    pub(in crate::layer) end: Option<RunEnd>,
    /// The HTTP status that the handler has returned, if it has failed.
    pub(in crate::layer) handler_status: Option<StatusCode>,
    /// The run's error, worded for an operator.
    pub(in crate::layer) diagnosis: Option<String>,
}

impl RunNotes {
    pub(super) fn stop(&mut self, (end, error): (RunEnd, BoxError)) -> BoxError {
        self.end = Some(end);
        error
    }
}
