//! Lists a finding if `supersede` replaces an event between two of its steps.

use crate::inbox::storage::finding;
use crate::inbox::storage::request::StoredRequest;
use crate::inbox::storage::wait::WaitReason;
use pushonce_core::__private::Remark;
use pushonce_core::chain::OneLine;
use pushonce_core::key::{Key, hidden};
use pushonce_core::store::{Record, Store, StoreError};

/// Call it before the event is closed, so that after a crash the next attempt to close it finds the same. An event that
/// waits, or has finished no step since its last wait, was meant to be replaced there.
pub(crate) async fn report(
    store: &Store,
    key: &Key,
    record: &Record,
    request: Option<&StoredRequest>,
) -> Result<(), StoreError> {
    let wait = request.and_then(|request| request.meta.wait.as_deref());
    if !record.has_effects() || wait.is_some_and(|wait| wait.reason == WaitReason::RetryAfter) {
        return Ok(());
    }
    let steps = match store.steps(key, record).await {
        Err(error) if error.is_transient() => return Err(error),
        steps => steps.unwrap_or_default(),
    };
    let Some(last) = steps.last().filter(|step| step.deadline().is_none()) else { return Ok(()) };
    let text = format!(
        "was replaced by a newer event after its step `{}`, and before its end. The rest never runs: check whether the newer \
         event makes up for that",
        last.name
    );
    let remark = Remark::finding(&last.name, text);
    if finding::read(store, key).await?.iter().all(|known| known.detail != remark.text) {
        let (step, text) = (hidden([key], &remark.step), hidden([key], &remark.text));
        tracing::warn!(target: "pushonce::layer::handler", event = remark.event, %key, step, "{}", OneLine(&text));
        finding::add(store, key, &[remark]).await?;
    }
    Ok(())
}
