//! After a change of the key rule, an event may still run under its old key, while a late copy derives the new key. So the
//! run also claims the new key (the *alias*), and the copy is skipped as a duplicate.

use std::time::Duration;

use tokio::sync::oneshot;
use tracing::Instrument as _;

use pushonce_core::__private::{ClaimOptions, Identity, Tracking, acquire};
use pushonce_core::execution::{Job, Settings};
use pushonce_core::lease::{Continued, RunError, Skip};
use pushonce_core::store::record::{Progress, RunMode};
use pushonce_core::task::{self, outlive_caller};

/// A claim on the key that the current rule derives for the event. Dropping the alias releases that key.
pub(super) struct Alias {
    succeeded: oneshot::Sender<()>,
    is_recorded: oneshot::Receiver<bool>,
}

impl Alias {
    /// Claims the key, so that no other event runs under it meanwhile. `None` if the key is done or rejected already.
    pub(super) async fn hold(current: &Job, options: ClaimOptions) -> Result<Option<Self>, RunError> {
        // The alias is held while the event waits for its old key, and then during the run. One time limit can't cover both.
        let time_limit = current.settings.time_limit.saturating_mul(3);
        let settings = Settings { wait: Duration::ZERO, mode: RunMode::Lock, time_limit, ..current.settings };
        let job = Job {
            entry: current.entry.clone(),
            settings,
            digest: current.digest,
            fields: current.fields.clone(),
            entity: None,
        };
        let tracking = options.tracking.map(|tracking| Tracking {
            route: None,
            identity: Identity { origin: None, ..tracking.identity },
            ..tracking
        });
        let options =
            ClaimOptions { stops_at_history: false, stops_at_other_work: false, tracking, ..options };
        let (job, acquired) = outlive_caller(|mut caller| async move {
            let acquired = acquire(&job, &mut caller, &options).await;
            (job, acquired)
        })
        .await;
        let acquired = match acquired.map_err(RunError::from) {
            Ok(acquired) => acquired,
            // Another run has just succeeded under the alias key. Nack, so that the retry sees the success and is skipped.
            Err(RunError::Skipped(Skip::Duplicate { receipt: Some(receipt), conflict: false }))
                if receipt.progress == Progress::Finished =>
            {
                return Err(RunError::Skipped(Skip::InProgress { left: Duration::ZERO }));
            }
            Err(RunError::Skipped(Skip::Duplicate { .. })) => return Ok(None),
            Err(error) => return Err(error),
        };
        let ((succeeded, result), (recorded, is_recorded)) = (oneshot::channel(), oneshot::channel());
        let hold = async move {
            // If the `Alias` is dropped, return `Continued`, which releases the key without counting a failure.
            let ran = acquired
                .run(&job, Box::new(|_| Box::pin(async { result.await.map_err(|_| Continued.into()) })))
                .await;
            let _ = recorded.send(ran.result.is_ok() && ran.uncertain.is_none());
        };
        drop(task::spawn(hold.in_current_span()));
        Ok(Some(Self { succeeded, is_recorded }))
    }

    /// Completes the key, so that the event's late copies are duplicates. Returns false if that was not recorded.
    pub(super) async fn complete(self) -> bool {
        self.succeeded.send(()).is_ok() && self.is_recorded.await.unwrap_or(false)
    }
}
