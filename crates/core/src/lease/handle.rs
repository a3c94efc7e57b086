//! `Lease`: the handler's handle on its run. Its methods for steps are in `steps/methods.rs`.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::holder::Holder;
use super::{History, StepError};
use crate::key::Key;
use crate::steps::{MAX_RESULT_DEPTH, effect_id};
use crate::store::BoxError;
use crate::store::record::RESULT_LIMIT;

/// The lease under which the work runs: an argument of `run_with`, and an extractor under the layer.
///
/// It is renewed while the work runs, until the work's time limit. Clones share one lease.
///
/// | to | call |
/// |---|---|
/// | do something once, even if the handler is retried | [`run_step`](Self::run_step) |
/// | give a downstream service an idempotency key | [`effect_id`](Self::effect_id) |
/// | wait | [`sleep`](Self::sleep), [`wait_for`](Self::wait_for) |
/// | write to the store's database exactly once | `run_step_in_transaction` or `commit`, of `pushonce_sql::CommitExt` |
///
/// ```
/// use pushonce::{Ack, Lease};
///
/// # async fn charge_card(_: String) -> std::io::Result<()> { Ok(()) }
/// async fn charge(lease: Lease) -> pushonce::Result {
///     // The id is the same in every run of this key, so the payment provider drops a repeat.
///     charge_card(lease.effect_id("charge")).await?;
///     Ok(Ack)
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Lease {
    pub(crate) holder: Arc<Holder>,
}

impl Lease {
    /// The key.
    pub fn key(&self) -> &Key {
        self.holder.key()
    }

    /// The fencing token, which is higher for each claim of the key. A database that remembers the highest one can
    /// reject a holder that was replaced. It is no idempotency key, because it differs in each run.
    ///
    /// It belongs to the key, not to the `serialize` entity, so don't compare the tokens of two events.
    #[doc(alias("fencing_token"))]
    pub fn fence(&self) -> u64 {
        self.holder.fence
    }

    /// How earlier runs ended. Anything but `Fresh` warns that the effect may have happened. `Fresh` is no proof that
    /// it has not.
    pub fn history(&self) -> History {
        self.holder.history
    }

    /// What is left of the lease, counted from before the claim was sent. Zero once the lease is lost. Under
    /// `serialize` it is the shorter one of the key and the entity.
    pub fn left(&self) -> Duration {
        self.holder.left()
    }

    /// Ends when the lease has expired, or another run has taken the key over. Stop before the next effect. If only the
    /// lease has expired, the work can still end and be recorded.
    pub async fn lost(&self) {
        self.holder.lost().await;
    }

    /// An idempotency key for the downstream service of one effect: 64 hex digits. It is the same in each run of this
    /// key, and differs for each `name`.
    ///
    /// ```
    /// # use pushonce::{Store, guard::lock};
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), pushonce::guard::RunError> {
    /// # let store = Store::memory();
    /// let work = |lease: pushonce::Lease| async move { Ok(lease.effect_id("charge")) };
    /// let charge = lock(("orders", "po-1"), &store).run_with(work).await?;
    /// assert_eq!(charge.len(), 64);
    /// # Ok(()) }
    /// ```
    pub fn effect_id(&self, name: &str) -> String {
        effect_id(self.key(), name)
    }

    /// Under the layer's `newest`, whether another event with the same version has begun. Either may be the later
    /// one, so fetch the current state from its source: no other event of the entity runs meanwhile.
    pub fn is_tie(&self) -> bool {
        self.holder.is_tie()
    }

    /// Leaves a small result with the key. Duplicates get it in the [`Receipt`](crate::store::record::Receipt) of
    /// [`Skip::Duplicate`](crate::lease::Skip). Under the layer, a handler returns `Ack::with(value)` instead. Call it
    /// before `commit`. A later call replaces the result.
    ///
    /// # Errors
    /// [`StepError::ResultTooLarge`], [`StepError::ResultTooDeep`], or [`Misuse`](super::Misuse) if the run has committed its key already.
    pub fn set_result(&self, result: impl Into<Value>) -> Result<(), BoxError> {
        let result = result.into();
        if is_deeper_than(&result, MAX_RESULT_DEPTH) {
            return Err(StepError::ResultTooDeep.into());
        }
        let size = serde_json::to_vec(&result)?.len();
        if size > RESULT_LIMIT {
            return Err(StepError::ResultTooLarge { size }.into());
        }
        let mut report = self.holder.report();
        self.holder.check_result_is_open()?;
        report.result = Some(result);
        Ok(())
    }

    /// What the other crates of pushonce need of the run.
    #[doc(hidden)]
    pub fn holder(&self) -> &Arc<Holder> {
        &self.holder
    }
}

fn is_deeper_than(value: &Value, levels: usize) -> bool {
    let is_deeper = |inner| is_deeper_than(inner, levels.saturating_sub(1));
    match value {
        Value::Array(items) => levels == 0 || items.iter().any(is_deeper),
        Value::Object(members) => levels == 0 || members.values().any(is_deeper),
        _ => false,
    }
}
