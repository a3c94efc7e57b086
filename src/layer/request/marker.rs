//! Makes a key appear in listings although its request wasn't stored on arrival: after a failure, or by a finding of the audit.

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

/// Prepares the release of a failed run's key, so that a successful retry finds what it must delete. The key names the request
/// that the delivery's end will store. If the route stores none, this writes a marker, and the key gets its version.
pub(in crate::layer) async fn mark_failure(writer: &mut RequestWriter, event: &Event, lease: &Lease) {
    if writer.stores_failure(event) && writer.record.is_none() {
        return name_request(writer, event, lease).await;
    }
    if writer.record.is_some() || lease.holder().is_result_final() {
        return;
    }
    writer.marker = KnownMarker::Written;
    let (config, lease, marker) = (writer.config.clone(), lease.clone(), marker_of(lease.key(), event));
    let write = async move {
        let written = async {
            // The marker only speeds up a listing, so skip the write if the store is overloaded.
            let _permit = config.store.admit().await?;
            marker.write(&config.store, config.settings.ttl).await
        };
        match written.await {
            Ok(version) => lease.holder().report().marker = version,
            Err(error) => warn_outdated(Some(lease.key()), &error),
        }
    };
    drop(within(UPDATE_TIMEOUT, pin!(task::spawn(write.in_current_span()))).await);
}

/// Stores the request of an event whose last run has crashed, and so could not store it. This run may crash too.
pub(in crate::layer) async fn store_after_crash(writer: &mut RequestWriter, event: &Event, lease: &Lease) {
    name_request(writer, event, lease).await;
    if let Err(error) = writer.note_failure(event, None, true).await {
        warn_outdated(event.key(), &error);
    }
}

async fn name_request(writer: &RequestWriter, event: &Event, lease: &Lease) {
    lease.holder().retain_for_request(writer.id(event), writer.tag(event)).await;
    if let Err(error) = lease.holder().retain_steps().await {
        warn_outdated(event.key(), &error);
    }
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
    Marker::of_key(key).for_event(event.delivery.receipt_fields().message.as_deref())
}

pub(in crate::layer) fn warn_outdated(key: Option<&Key>, error: &StoreError) {
    tracing::warn!(
        target: "pushonce::layer::keeper",
        error = hidden(key, &chain(error)),
        "the failure index or a kept request is out of date: `pushonce failures --scan` doesn't depend on it"
    );
}
