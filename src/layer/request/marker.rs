//! Makes a key appear in listings without a stored request: by a marker if it has failed, or by a finding of the audit.

use std::pin::pin;
use std::time::Duration;

use tracing::Instrument as _;

use super::{KnownMarker, RequestWriter};
use crate::inbox::storage::finding;
use crate::inbox::storage::marker::Marker;
use crate::layer::read::key::Event;
use pushonce_core::__private::Remark;
use pushonce_core::chain::{OneLine, chain};
use pushonce_core::key::{Key, hidden};
use pushonce_core::lease::Lease;
use pushonce_core::store::{Store, StoreError};
use pushonce_core::task;
use pushonce_core::time::within;

/// How long the response waits for a write to the inbox. It waits because Cloud Run may throttle the CPU afterwards.
pub(in crate::layer) const UPDATE_TIMEOUT: Duration = Duration::from_secs(1);

/// Writes the marker of a failed run before its key is released, so that the key's record can store the marker's version. A
/// successful retry can then delete the marker without reading it.
pub(in crate::layer) async fn mark_failure(writer: &mut RequestWriter, event: &Event, lease: &Lease) {
    if writer.record.is_some() || lease.holder().is_result_final() {
        return;
    }
    writer.marker = KnownMarker::Written;
    let (config, lease, marker) = (writer.config.clone(), lease.clone(), marker_of(lease.key(), event));
    let write = async move {
        let written = async {
            // The marker only speeds up a listing, so skip the write if the store is overloaded.
            let _permit = config.store.admit().await?;
            marker.write_versioned(&config.store, config.settings.ttl).await
        };
        match written.await {
            Ok(version) => lease.holder().report().marker = version,
            Err(error) => warn_outdated(Some(lease.key()), &error),
        }
    };
    drop(within(UPDATE_TIMEOUT, pin!(task::spawn(write.in_current_span()))).await);
}

/// Logs what the audit has noticed, and stores the findings among it.
pub(in crate::layer) async fn report_remarks(store: &Store, event: &Event, mut remarks: Vec<Remark>) {
    let Some(key) = event.key() else { return };
    let hide = |text| hidden([key].into_iter().chain(event.entity()), text);
    for Remark { event, step, text } in &remarks {
        let (step, text) = (hide(step), hide(text));
        tracing::warn!(target: "pushonce::layer::handler", event, %key, step, "{}", OneLine(&text));
    }
    remarks.retain(Remark::is_listed);
    if remarks.is_empty() {
        return;
    }
    let (store, key) = (store.clone(), key.clone());
    let write = async move {
        if let Err(error) = finding::add(&store, &key, &remarks).await {
            tracing::warn!(%key, error = hidden([&key], &chain(&error)), "a finding is only in the log, and not listed");
        }
    };
    drop(within(UPDATE_TIMEOUT, pin!(task::spawn(write.in_current_span()))).await);
}

pub(in crate::layer) fn marker_of(key: &Key, event: &Event) -> Marker {
    Marker::of_key(key).for_event(event.delivery.note().message.as_deref())
}

pub(in crate::layer) fn warn_outdated(key: Option<&Key>, error: &StoreError) {
    tracing::warn!(
        target: "pushonce::layer::keeper",
        error = hidden(key, &chain(error)),
        "the failure index or a kept request is out of date: `pushonce failures --scan` doesn't depend on it"
    );
}
