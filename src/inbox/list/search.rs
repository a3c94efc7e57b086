//! Finds unfinished work by event id. It pages through the stored requests and markers, instead of scanning every key.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::sources::{self, CONCURRENT_READS, is_unreadable};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::{Inbox, StoredRequest};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Key, split};
use pushonce_core::store::StoreError;

/// The stored requests and markers that a search for an event id has found.
#[derive(Debug, Default)]
pub struct Unfinished {
    /// The stored events with this id, without their data.
    pub events: Vec<StoredRequest>,
    /// The keys under which the event has failed without a stored request.
    pub failed_under: Vec<Key>,
    /// The keys of all stored events and markers that the search read, whether or not they match the id.
    pub all_keys: Vec<Key>,
    /// Whether it has left stored requests or markers unread.
    pub is_cut: bool,
}

impl Inbox {
    /// Finds unfinished work by the sender's event id, or by the id of a stored request. Unless `is_whole`, it reads only the
    /// first few hundred stored requests and markers.
    #[doc(hidden)]
    pub async fn search(&self, id: &str, is_whole: bool) -> Result<Unfinished, StoreError> {
        let store = &self.store;
        let (mut requests, mut markers, mut all_keys) = (Vec::new(), Vec::new(), Vec::new());
        let mut pages = stream::select(
            sources::searched(sources::requests(store), is_whole),
            sources::searched(sources::markers(store), is_whole),
        );
        let mut last_pages = 0;
        while let Some(page) = pages.try_next().await? {
            last_pages += usize::from(page.is_last);
            all_keys.extend(page.requests.iter().filter_map(|request| request.named_key()));
            requests.extend(page.requests.into_iter().filter(|request| has_id(request, id)));
            markers.extend(page.markers);
        }
        // Dead letters from topics are not among the stored requests. Read those that a marker without a key points to.
        let ids = markers.iter().filter(|marker| marker.key().is_none()).map(|marker| marker.id.clone());
        let ids: std::collections::BTreeSet<_> = ids.chain([id.to_owned()]).collect();
        let read = |id: String| async move { records::read(store, Space::Letters, &id).await };
        let mut letters = stream::iter(ids).map(read).buffer_unordered(CONCURRENT_READS);
        while let Some(letter) = letters.next().await {
            match letter {
                Ok(letter) => {
                    all_keys.extend(letter.as_ref().and_then(|letter| letter.named_key()));
                    requests
                        .extend(letter.filter(|letter| has_id(letter, id)).map(RequestRecord::without_data));
                }
                Err(error) if is_unreadable(&error) => {}
                Err(error) => return Err(error),
            }
        }
        all_keys.extend(markers.iter().filter_map(Marker::key));
        Ok(Unfinished {
            events: requests.into_iter().map(|found| found.request).collect(),
            failed_under: markers
                .iter()
                .filter(|marker| marker.has_event(id))
                .filter_map(Marker::key)
                .collect(),
            all_keys,
            is_cut: last_pages < 2,
        })
    }
}

/// Whether the event has this id. Some senders' ids are stored as a pair of source and id, and either half also matches.
fn has_id(event: &StoredRequest, id: &str) -> bool {
    let is_it = |own: &String| own == id || split(own).is_some_and(|parts| parts.contains(&id));
    event.id == id || event.source_message_id.iter().chain(&event.message_id).any(is_it)
}
