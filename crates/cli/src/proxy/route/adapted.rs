//! Wraps a sender, to change the events that it reads from a request.

use std::fmt;
use std::sync::Arc;

use http::{Method, StatusCode};
use pushonce::__private::{Profile, Signing};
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

    fn profile(&self) -> Profile {
        self.0.profile()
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

    fn wants_answers(&self) -> bool {
        self.0.wants_answers()
    }
}

#[cfg(test)]
mod tests {
    use pushonce::sender::CloudTasks;

    use super::*;

    #[test]
    fn an_adapted_sender_keeps_its_whole_profile() {
        let profile = adapt(Arc::new(CloudTasks), |_, content| content).profile();
        assert_eq!(profile, CloudTasks.profile());
        assert!(profile.takes_slices && !profile.id_headers.is_empty());
    }
}
