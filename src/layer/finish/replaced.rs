//! Under `supersede`, ends the stored event that a newer one has replaced.

use std::time::Duration;

use tokio::time::timeout;

use crate::inbox::change::close::{discard_stale, report_half_done};
use crate::inbox::state::assess::assess;
use crate::inbox::state::status::EventStatus;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::request::Source;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::timer::hasten::hasten;
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;

const END_TIMEOUT: Duration = Duration::from_secs(1);
/// Users' log filters depend on this name.
const TARGET: &str = "pushonce::layer::admit::entity";

/// Wakes or discards the stored event `id`. If that fails, the event's timer, retry or replay closes it later.
pub(super) async fn end_replaced(config: &Config, event: &Event, id: &str, is_tie: bool) {
    let end = async {
        // The request at `id` may be unrelated, so check its consumer and entity. Several consumers can share an entity
        // through a scope, and an event for a different entity may have reused the id.
        let is_own = |found: &RequestRecord| {
            found.consumer.as_deref() == Some(config.consumer.as_str())
                && found
                    .version
                    .as_ref()
                    .is_none_or(|own| Some(&*own.entity) == event.entity().map(Key::text))
        };
        let Some(request) = records::read(&config.store, Space::Requests, id).await?.filter(is_own) else {
            return Ok(());
        };
        let key = request.read_work_key().await?;
        let parked =
            key.as_ref().and_then(|key| key.record.parked()).filter(|own| own.waiter == request.waiter());
        if let Some((parked, queue)) = parked.zip(config.queue()).filter(|_| request.is_pending()) {
            report_half_done(&request, key.as_ref()).await?;
            return hasten(&request, parked.timer, queue, |_| false, END_TIMEOUT).await;
        }
        // Discard the replaced event only if it has failed. If its handler rejected it on purpose, leave it to an operator.
        let has_failed = match assess(key.as_ref(), Some(&request)).status {
            EventStatus::Failing => key.as_ref().is_some_and(|key| key.may_run_for().is_none()),
            state => state == EventStatus::DeadLettered && request.source == Source::Failures,
        };
        // With equal versions (a tie), the failed event may really be the newer one, so keep it. Also keep it if the route
        // uses `follow`, because only a run can complete the event's task.
        if has_failed && !is_tie && config.follow.is_none() {
            report_half_done(&request, key.as_ref()).await?;
            let _ = discard_stale(&request).await?;
            tracing::info!(target: TARGET,
                event = "stale",
                id,
                "a failed event is closed, because a newer one has replaced it"
            );
        }
        Ok(())
    };
    if !matches!(timeout(END_TIMEOUT, end).await, Ok(Ok(()))) {
        tracing::info!(target: TARGET, id, "a replaced event stays listed until its timer, its retry or a replay closes it");
    }
}
