//! Wraps a sender, to change the events that it reads from a request.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use pushonce::__private::Signing;
use pushonce::Outcome;
use pushonce::sender::{Content, NotAccepted, Request, RetryPolicy, Sender};

type Read = Result<Content, NotAccepted>;

pub(super) fn adapt(
    sender: Arc<dyn Sender>,
    change: impl Fn(&Request<'_>, Read) -> Read + Send + Sync + 'static,
) -> Arc<dyn Sender> {
    Arc::new(Adapted(sender, change))
}

struct Adapted<F>(Arc<dyn Sender>, F);

impl<F> fmt::Debug for Adapted<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<F: Fn(&Request<'_>, Read) -> Read + Send + Sync + 'static> Sender for Adapted<F> {
    fn read(&self, request: &Request<'_>) -> Read {
        self.1(request, self.0.read(request))
    }

    fn status(&self, outcome: Outcome, status: StatusCode) -> StatusCode {
        self.0.status(outcome, status)
    }

    fn retry_policy(&self) -> RetryPolicy {
        self.0.retry_policy()
    }

    fn resend_window(&self) -> Duration {
        self.0.resend_window()
    }

    fn body_limit(&self) -> Option<usize> {
        self.0.body_limit()
    }

    fn check(&self) -> Result<(), &'static str> {
        self.0.check()
    }

    fn sends(&self, method: &Method) -> bool {
        self.0.sends(method)
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        self.0.sign(request)
    }

    fn has_google_token(&self) -> bool {
        self.0.has_google_token()
    }

    fn retries_differ(&self) -> bool {
        self.0.retries_differ()
    }

    fn defers_commands(&self) -> bool {
        self.0.defers_commands()
    }

    fn wants_answers(&self) -> bool {
        self.0.wants_answers()
    }
}
