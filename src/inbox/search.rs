//! Finds unfinished work by event id. It pages through the stored requests and markers, instead of scanning every key.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::close::read_work_key;
use super::sources::{self, CONCURRENT_READS, is_unreadable};
use super::state::{EventState, assess};
use super::storage::backlog::Backlogs;
use super::storage::letter::DeadLetterEntry;
use super::storage::marker::Marker;
use super::storage::records::{RequestRecord, Space};
use pushonce_core::key::{Key, split};
use pushonce_core::store::{Store, StoreError};

/// The stored requests and markers that a search for an event id has found.
#[derive(Debug, Default)]
pub struct Unfinished {
    /// The stored events with this id, without their data.
    pub events: Vec<(DeadLetterEntry, EventState)>,
    /// The keys under which the event has failed without a stored request.
    pub failed_under: Vec<Key>,
    /// The keys of all stored events and markers that the search read, whether or not they match the id.
    pub all_keys: Vec<Key>,
    /// Whether it has left stored requests or markers unread.
    pub is_cut: bool,
}

pub(super) async fn search(store: &Store, id: &str, is_whole: bool) -> Result<Unfinished, StoreError> {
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
    let read = |id: String| async move { Space::Letters.read(store, &id).await };
    let mut letters = stream::iter(ids).map(read).buffer_unordered(CONCURRENT_READS);
    while let Some(letter) = letters.next().await {
        match letter {
            Ok(letter) => {
                all_keys.extend(letter.as_ref().and_then(|letter| letter.named_key()));
                requests.extend(letter.filter(|letter| has_id(letter, id)).map(RequestRecord::without_data));
            }
            Err(error) if is_unreadable(&error) => {}
            Err(error) => return Err(error),
        }
    }
    let (mut events, backlogs) = (Vec::new(), Backlogs::default());
    for request in &mut requests {
        backlogs.check(request).await?;
        let key = read_work_key(request).await?;
        // `assess` reports the events of a cancelled key as done, although they never finished. Report them as closed.
        let is_cancelled = key.as_ref().is_some_and(|key| key.record.is_cancelled());
        let state = match assess(key.as_ref(), Some(request)).state {
            _ if request.is_done() && !is_cancelled => EventState::Done,
            EventState::Done if is_cancelled || request.discarded_at.is_some() => EventState::Closed,
            state => state,
        };
        events.push((request.request.letter.clone(), state));
    }
    all_keys.extend(markers.iter().filter_map(Marker::key));
    Ok(Unfinished {
        events,
        failed_under: markers.iter().filter(|marker| marker.has_event(id)).filter_map(Marker::key).collect(),
        all_keys,
        is_cut: last_pages < 2,
    })
}

/// Whether the event has this id. Some senders' ids are stored as a pair of source and id, and either half also matches.
fn has_id(event: &DeadLetterEntry, id: &str) -> bool {
    let is_it = |own: &String| own == id || split(own).is_some_and(|parts| parts.contains(&id));
    event.id == id || event.source_message_id.iter().chain(&event.message_id).any(is_it)
}
