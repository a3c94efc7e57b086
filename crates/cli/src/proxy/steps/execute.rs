//! Runs a step of the lease whose work is done by the service.

use std::sync::OnceLock;

use pushonce::Lease;
use pushonce::error::StepError;
use pushonce_core::__private::NamedError;
use tokio::sync::oneshot;

use super::value::StepValue;
use crate::BoxError;

/// How the service ends a step.
pub(super) enum Report {
    Done(StepValue),
    /// It has failed for good.
    Failed(NamedError),
    /// It has failed, and may run again.
    Aborted(String),
}

/// Sends the effect id to `begun` if the step must run. A recorded failure is returned as a `PermanentFailure`.
pub(super) async fn execute(
    lease: &Lease,
    name: &str,
    at_most_once: bool,
    begun: oneshot::Sender<String>,
    report: oneshot::Receiver<Report>,
) -> Result<Option<StepValue>, BoxError> {
    let permanent = &OnceLock::new();
    let work = move |id| async move {
        let _ = begun.send(id);
        match report.await? {
            Report::Done(value) => Ok(value),
            Report::Aborted(error) => Err(error.into()),
            Report::Failed(error) => Err(BoxError::from(permanent.get_or_init(|| error).clone())),
        }
    };
    let ended = match at_most_once {
        true => lease.run_step_at_most_once(name, work).await.map(Ok),
        false => {
            lease.fallible_step(name, work, |_| permanent.get().is_some()).await.map(|ended| ended.map(Some))
        }
    };
    if let Some(error) = permanent.get().filter(|_| at_most_once) {
        return Err(lease.holder().record_step_failure(name, error.clone().into()).await?.into());
    }
    match ended {
        Err(StepError::Failed { source, .. }) => Err(source),
        ended => Ok(ended??),
    }
}
