//! Finds unfinished work by the id of its event, without a scan.

use futures_util::{StreamExt as _, stream};

use super::close::read_work_key;
use super::listing::{CONCURRENT_READS, Sources, is_unreadable};
use super::state::{EventState, assess};
use super::storage::letter::DeadLetterEntry;
use super::storage::marker::Marker;
use super::storage::records::{RequestRecord, Space};
use pushonce_core::key::{Key, split};
use pushonce_core::store::{Store, StoreError};

/// What the stored requests and the markers say about an id.
#[derive(Debug, Default)]
pub struct Unfinished {
    /// The stored events with this id, without their data.
    pub events: Vec<(DeadLetterEntry, EventState)>,
    /// The keys under which it has failed without a stored request.
    pub failed_under: Vec<Key>,
    /// The keys of all stored events and markers.
    pub all_keys: Vec<Key>,
}

pub(super) async fn search(store: &Store, id: &str) -> Result<Unfinished, StoreError> {
    let Sources { mut requests, markers, .. } = Sources::indexed(store).await?;
    // Only a dead letter of a topic or of an older release has a marker without a key.
    let ids = markers.iter().filter(|marker| marker.key().is_none()).map(|marker| marker.id.clone());
    let ids: std::collections::BTreeSet<_> = ids.chain([id.to_owned()]).collect();
    let read = |id: String| async move { Space::Letters.read(store, &id).await };
    let mut letters = stream::iter(ids).map(read).buffer_unordered(CONCURRENT_READS);
    while let Some(letter) = letters.next().await {
        match letter {
            Ok(letter) => requests.extend(letter.map(RequestRecord::without_data)),
            Err(error) if is_unreadable(&error) => {}
            Err(error) => return Err(error),
        }
    }
    let mut events = Vec::new();
    for request in requests.iter().filter(|request| has_id(&request.request, id)) {
        let key = read_work_key(request).await?;
        // A cancelled key makes its events done, although their work never ran.
        let is_cancelled = key.as_ref().is_some_and(|key| key.record.is_cancelled());
        let state = match assess(key.as_ref(), Some(request)).state {
            _ if request.is_done() && !is_cancelled => EventState::Done,
            EventState::Done if is_cancelled || request.discarded_at.is_some() => EventState::Closed,
            state => state,
        };
        events.push((request.request.letter.clone(), state));
    }
    let named = requests.iter().filter_map(|request| request.named_key());
    Ok(Unfinished {
        events,
        failed_under: markers.iter().filter(|marker| marker.has_event(id)).filter_map(Marker::key).collect(),
        all_keys: named.chain(markers.iter().filter_map(Marker::key)).collect(),
    })
}

/// The ids of some senders have their source as a further part.
fn has_id(event: &DeadLetterEntry, id: &str) -> bool {
    let is_it = |own: &String| own == id || split(own).is_some_and(|parts| parts.contains(&id));
    event.id == id || event.source_message_id.iter().chain(&event.message_id).any(is_it)
}
