//! The stored request of one delivery: its id, its writes, its alias and its timer.
//!
//! Only the code in this folder changes the fields of a [`RequestWriter`]. The rest of the layer calls its methods.

pub(super) mod alias;
pub(super) mod defer;
pub(super) mod identity;
pub(super) mod lookup;
pub(super) mod marker;
mod skipped;
pub(super) mod timer;
mod write;

use std::sync::{Arc, OnceLock};

use http::request::Parts;

use self::alias::Alias;
use self::identity::Head;
use super::admit::replay::Restored;
use super::config::Config;
use super::read::identity::describe;
use super::read::key::Event;
use crate::inbox::storage::http::full_uri;
use crate::inbox::storage::records::RequestRecord;
use crate::inbox::storage::request::StoredRequest;
use crate::timer::slots::Slot;
use crate::timer::wake::Token;
use pushonce_core::__private::NoWait;
use pushonce_core::__private::{ClaimOptions, EventTag, Identity, KeyHistory, UrlTag};
use pushonce_core::execution::Job;
use pushonce_core::lease::RunError;
use pushonce_core::store::{Record, StoreError, Version};
use pushonce_core::time::micros;

/// What a delivery knows about its key's marker. If a failed key has no stored request, listings find it by its marker.
#[derive(Debug, PartialEq)]
pub(super) enum KnownMarker {
    Unknown,
    /// The key has no marker, because its failures are listed through its stored requests.
    None,
    /// An earlier run has left the marker with this version.
    At(Box<Version>),
    /// This delivery has written the marker.
    Written,
}

/// Stores the request of one delivery, and keeps it up to date.
pub(super) struct RequestWriter {
    config: Arc<Config>,
    head: Head,
    /// When the delivery arrived, in microseconds since the Unix epoch.
    arrival: u64,
    arrived: OnceLock<Box<StoredRequest>>,
    /// The event's stored request or tombstone, once this delivery has found or written it.
    record: Option<Box<RequestRecord>>,
    /// Whether this delivery has created `record`.
    is_new: bool,
    /// True for a replay or a wake, and false for a delivery from the event's sender.
    is_restored: bool,
    wake: Option<Box<Token>>,
    /// The `concurrency` slot of a deferred event that could not get a timer. Such an event runs before the sender is acked.
    slot: Option<Box<Slot>>,
    /// The route's new path after `replay --path`. Later timers of the event must call that path.
    moved_to: Option<Box<str>>,
    /// The ids of the stored requests that share this event's key, as listed in the key's record.
    siblings: Vec<String>,
    marker: KnownMarker,
    /// A hash of the request's URL path. `None` if paths must not be compared, as with `shared_consumer`.
    route: Option<u32>,
    identity: Identity,
    alias: Option<Box<Alias>>,
}

impl RequestWriter {
    pub(super) fn new(config: &Arc<Config>, event: &Event, head: &Parts, has_parameters: bool) -> Self {
        let route = identity::route_of(config, event, head, has_parameters);
        Self {
            head: Head::of(config, head, has_parameters),
            arrival: micros(config.store.clock().wall()),
            config: config.clone(),
            arrived: OnceLock::new(),
            record: None,
            is_new: false,
            is_restored: event.delivery.is_restored(),
            wake: None,
            slot: None,
            moved_to: None,
            siblings: Vec::new(),
            marker: KnownMarker::Unknown,
            route,
            identity: describe(config, event, route),
            alias: None,
        }
    }

    pub(super) async fn restore(&mut self, restored: Restored, head: &Parts) -> Result<(), StoreError> {
        let Restored { record, overrides, wake } = restored;
        self.wake = wake.map(Box::new);
        if overrides.has_moved {
            // After `replay --path`, the key's other events still have the old path. A success only counts for events on the
            // same path, so clear the path's hash to turn that comparison off.
            (self.moved_to, self.route) = (Some(full_uri(head).path().into()), None);
        }
        if self.is_wake() && !overrides.skips_wait && head.extensions.get::<NoWait>().is_none() {
            timer::wait_out_skew(self, &record).await;
        }
        // Replays of an event without a key run one at a time. The previous replay may have finished the event while this
        // replay was waiting, so read the request again.
        let record = match record.key.is_none() && !self.is_wake() {
            true => RequestRecord::read(record.at).await?,
            false => Some(record),
        };
        self.record = record.filter(|record| !record.is_done()).map(Box::new);
        Ok(())
    }

    /// Remembers the marker's version and the request ids in the key's record, so that a success can delete those records.
    pub(super) fn note_claim(&mut self, key: &Record) {
        if let Some(version) = key.marker() {
            self.marker = KnownMarker::At(Box::new(version));
        }
        if key.may_have_requests() {
            self.siblings = KeyHistory::of(key).into_requests();
        }
    }

    /// Prepares a sender's delivery for another key. A request that names the present key and has not run is deleted, and
    /// is stored anew by the next admission.
    pub(super) async fn start_over(&mut self) -> Result<(), StoreError> {
        (self.arrived, self.is_new) = (OnceLock::new(), false);
        match self.record.take().filter(|own| own.is_pending() && !own.has_run() && own.meta.wait.is_none()) {
            Some(own) => own.delete().await.map(drop),
            None => Ok(()),
        }
    }

    pub(super) fn note_no_marker(&mut self) {
        self.marker = KnownMarker::None;
    }

    /// For an event that runs under an earlier key rule's key, also claims `current`, the key that today's rule derives.
    pub(super) async fn hold_alias(&mut self, current: &Job, options: ClaimOptions) -> Result<(), RunError> {
        self.alias = Alias::hold(current, options).await?.map(Box::new);
        Ok(())
    }

    /// Marks the key that `hold_alias` claimed as done, if any. Returns false if the store has not confirmed the write.
    pub(super) async fn complete_alias(&mut self) -> bool {
        let Some(alias) = self.alias.take() else { return true };
        alias.complete().await
    }

    pub(super) fn has_alias(&self) -> bool {
        self.alias.is_some()
    }

    pub(super) fn config(&self) -> &Arc<Config> {
        &self.config
    }

    pub(super) fn record(&self) -> Option<&RequestRecord> {
        self.record.as_deref()
    }

    pub(super) fn open_record(&self) -> Option<&RequestRecord> {
        self.record().filter(|record| record.is_open())
    }

    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    pub(super) fn is_restored(&self) -> bool {
        self.is_restored
    }

    pub(super) fn wake(&self) -> Option<&Token> {
        self.wake.as_deref()
    }

    pub(super) fn is_wake(&self) -> bool {
        self.wake.is_some()
    }

    pub(super) fn siblings(&self) -> &[String] {
        &self.siblings
    }

    pub(super) fn marker(&self) -> &KnownMarker {
        &self.marker
    }

    pub(super) fn route(&self) -> Option<u32> {
        self.route
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(super) fn now_us(&self) -> u64 {
        micros(self.config.store.clock().wall())
    }

    pub(super) fn arrival(&self) -> u64 {
        self.arrival
    }

    /// The request as it arrived in this delivery, without any updates from the store.
    pub(super) fn arrived(&self, event: &Event) -> &StoredRequest {
        self.arrived.get_or_init(|| {
            let request = identity::build(&self.config, event, &self.head, self.arrival());
            Box::new(StoredRequest { route: self.route, identity: self.identity, ..request })
        })
    }

    /// The id of the event's stored request. If none is stored yet, returns the id that `write` tries first.
    pub(super) fn id(&self, event: &Event) -> String {
        self.record().map_or_else(|| self.arrived(event).id.clone(), |record| record.id.clone())
    }

    /// Identifies this event in its key's record. For a replay or a wake, the tag has the URL of the original request.
    pub(super) fn tag(&self, event: &Event) -> EventTag {
        let url = match self.record().filter(|_| self.is_restored) {
            Some(record) => record.meta.url.clone(),
            None if self.head.has_url_tag() => self.arrived(event).meta.url.clone(),
            None => UrlTag::default(),
        };
        let tag = identity::tag(&event.delivery, url);
        // If the sender gave no id, the event's name is a hash of its payload. Prefer the hash in the stored request, which
        // can ignore formatting such as JSON whitespace.
        let name = match self.record() {
            _ if event.delivery.receipt_fields().message.is_some() => None,
            Some(record) => record.name(),
            None if self.config.compares_payloads() => self.arrived(event).name(),
            None => None,
        };
        EventTag { name: name.unwrap_or(tag.name), ..tag }
    }
}
