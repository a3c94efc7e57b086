//! Finds unfinished work by event id. It pages through the stored requests and markers, instead of scanning every key.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::sources::{self, CONCURRENT_READS, is_unreadable};
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::records;
use crate::inbox::{Inbox, StoredRequest};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Key, split};
use pushonce_core::store::StoreError;

/// The ids and keys of the stored events and markers, which are read once for any number of searches.
#[derive(Debug, Default)]
pub struct Unfinished {
    events: Vec<Names>,
    markers: Vec<Marker>,
    /// The keys of all stored events and markers that were read.
    pub all_keys: Vec<Key>,
    /// Whether stored requests or markers were left unread.
    pub is_cut: bool,
}

#[derive(Debug)]
struct Names {
    id: String,
    key: Option<Key>,
    message_ids: [Option<String>; 2],
}

impl Unfinished {
    /// The request id and key of each stored event that has this id, from its sender or as a request. Some senders' ids are
    /// stored as a pair of source and id, and either half also matches.
    pub fn with_id(&self, id: &str) -> Vec<(&str, Option<&Key>)> {
        let is_it = |own: &String| own == id || split(own).is_some_and(|parts| parts.contains(&id));
        let found = self.events.iter().filter(|it| it.id == id || it.message_ids.iter().flatten().any(is_it));
        found.map(|event| (&*event.id, event.key.as_ref())).collect()
    }

    /// The request ids of the key's stored events.
    pub fn with_key(&self, key: &Key) -> Vec<&str> {
        self.events.iter().filter(|event| event.key.as_ref() == Some(key)).map(|event| &*event.id).collect()
    }

    /// The keys under which the event with this id has failed without a stored request.
    pub fn failed_under(&self, id: &str) -> Vec<Key> {
        self.markers.iter().filter(|marker| marker.has_event(id)).filter_map(Marker::key).collect()
    }

    fn add(&mut self, event: StoredRequest) {
        let key = event.named_key();
        self.all_keys.extend(key.clone());
        self.events.push(Names {
            id: event.id,
            key,
            message_ids: [event.source_message_id, event.message_id],
        });
    }
}

impl Inbox {
    /// Unless `is_whole`, it reads only the first few hundred stored requests and markers.
    #[doc(hidden)]
    pub async fn unfinished(&self, is_whole: bool) -> Result<Unfinished, StoreError> {
        let store = &self.store;
        let (mut all, mut last_pages) = (Unfinished::default(), 0);
        let mut pages = stream::select(
            sources::searched(sources::requests(store), is_whole),
            sources::searched(sources::markers(store), is_whole),
        );
        while let Some(page) = pages.try_next().await? {
            last_pages += usize::from(page.is_last);
            page.requests.into_iter().for_each(|found| all.add(found.request));
            all.markers.extend(page.markers);
        }
        // Dead letters from topics are not among the stored requests. Read those that a marker without a key points to.
        let keyless = all.markers.iter().filter(|marker| marker.key().is_none());
        let ids: BTreeSet<_> = keyless.map(|marker| marker.id.clone()).collect();
        let read = |id: String| async move { records::read(store, Space::Letters, &id).await };
        let mut letters = stream::iter(ids).map(read).buffer_unordered(CONCURRENT_READS);
        while let Some(letter) = letters.next().await {
            match letter {
                Ok(letter) => letter.into_iter().for_each(|found| all.add(found.request)),
                Err(error) if is_unreadable(&error) => {}
                Err(error) => return Err(error),
            }
        }
        all.all_keys.extend(all.markers.iter().filter_map(Marker::key));
        Ok(Unfinished { is_cut: last_pages < 2, ..all })
    }
}
