//! Finds the open failures: the stored requests, and the keys and dead letters that markers point to.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};

use super::close::{delete_done, read_work_key};
use super::failure::OpenFailure;
use super::state::{EventState, assess};
use super::storage::letter::DeadLetterState;
use super::storage::marker::Marker;
use super::storage::records::{RequestRecord, Space};
use crate::document::{read_key, time};
use pushonce_core::key::{Consumer, Key};
use pushonce_core::store::{Filter, Page, Store, StoreError, Stored};

/// A record has up to 64 KiB of data.
const REQUEST_PAGE_SIZE: usize = 250;
const PAGE_SIZE: usize = 1000;
/// Enough for a store to batch them.
pub(super) const CONCURRENT_READS: usize = 64;
const MAX_TRIES: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The result of [`Inbox::failures`](crate::inbox::Inbox::failures).
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Failures {
    /// The open failures, newest first.
    pub found: Vec<OpenFailure>,
    /// An error for each record that can't be read. The others are still listed.
    pub unreadable: Vec<StoreError>,
}

/// Where to look for failures.
#[derive(Default)]
pub(super) struct Sources {
    /// Without their payloads, which may not fit the memory.
    pub(super) requests: Vec<RequestRecord>,
    pub(super) markers: Vec<Marker>,
    pub(super) unreadable: Vec<StoreError>,
}

struct Case {
    key: Option<Key>,
    stored: Option<Stored>,
    request: Option<RequestRecord>,
}

/// Repeats a listing while the store's error is temporary.
pub(super) async fn retry<T, F: Future<Output = Result<T, StoreError>>>(
    call: impl Fn() -> F,
) -> Result<T, StoreError> {
    let mut tries = 1;
    loop {
        match call().await {
            Err(error) if error.is_transient() && tries < MAX_TRIES => {
                tokio::time::sleep(RETRY_DELAY * tries).await;
            }
            result => return result,
        }
        tries += 1;
    }
}

impl Sources {
    pub(super) async fn indexed(store: &Store) -> Result<Self, StoreError> {
        let (mut sources, markers) = tokio::try_join!(Self::requests(store), read_markers(store))?;
        for marker in markers {
            match marker {
                Ok(marker) => sources.markers.push(marker),
                Err(error) => sources.unreadable.push(error),
            }
        }
        Ok(sources)
    }

    pub(super) async fn requests(store: &Store) -> Result<Self, StoreError> {
        let (mut sources, mut page) = (Self::default(), Page { after: None, limit: REQUEST_PAGE_SIZE });
        loop {
            let (records, next) = retry(|| Space::Requests.list(store, &page)).await?;
            for record in records {
                sources.add(record).await?;
            }
            let Some(next) = next else { return Ok(sources) };
            page.after = Some(next);
        }
    }

    /// Reads every record, and reports how many after each page.
    pub(super) async fn scanned(store: &Store, mut on_page: impl FnMut(u64)) -> Result<Self, StoreError> {
        let (mut sources, mut markers, mut count) = (Self::default(), BTreeMap::new(), 0);
        let (all, mut page) = (Filter::default(), Page { after: None, limit: PAGE_SIZE });
        let spaces = [Space::Requests, Space::Letters].map(Space::consumer);
        loop {
            let listing = retry(|| store.list(&all, &page)).await?;
            count += listing.found.len() as u64;
            for found in listing.found {
                let (consumer, text) = found.key.split_once(':').unwrap_or_default();
                let key = Consumer::new(consumer).and_then(|consumer| Key::new(consumer, text)).ok();
                match (found.stored, key) {
                    (Err(error), _) => sources
                        .unreadable
                        .push(StoreError::Corrupt { what: format!("{}: {error}", found.key) }),
                    (Ok(stored), Some(key)) if assess(Some(&stored), None).state.needs_attention() => {
                        let marker = Marker::of_key(&key);
                        markers.insert(marker.id.clone(), marker);
                    }
                    (Ok(stored), _) if consumer == spaces[0].as_str() => {
                        let record =
                            Space::Requests.entry(store, text).map(|at| RequestRecord::of(at, Some(stored)));
                        if let Some(record) = record.and_then(Result::transpose) {
                            sources.add(record).await?;
                        }
                    }
                    _ if consumer == spaces[1].as_str() => {
                        markers.entry(text.to_owned()).or_insert_with(|| Marker::of_letter(text));
                    }
                    _ => {}
                }
            }
            on_page(count);
            let Some(next) = listing.next else {
                return Ok(Self { markers: markers.into_values().collect(), ..sources });
            };
            page.after = Some(next);
        }
    }

    async fn add(&mut self, record: Result<RequestRecord, StoreError>) -> Result<(), StoreError> {
        let record = match record {
            Ok(record) => record.with_head().await,
            Err(error) => Err(error),
        };
        match record {
            Ok(record) => self.requests.extend(record.map(RequestRecord::without_data)),
            Err(error) if is_unreadable(&error) => self.unreadable.push(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// With `sweeps`, it also deletes the requests that are done, as far as the store lets it.
    pub(super) async fn into_failures(self, store: &Store, sweeps: bool) -> Result<Failures, StoreError> {
        let Self { requests, markers, mut unreadable } = self;
        let sources = requests.into_iter().map(Ok).chain(markers.into_iter().map(Err));
        let cases = stream::iter(sources).map(|source| read_case(store, source, sweeps));
        let (mut cases, mut keyless) = (cases.buffer_unordered(CONCURRENT_READS), Vec::new());
        let mut by_key = BTreeMap::<Key, Vec<Case>>::new();
        while let Some(case) = cases.next().await {
            match case {
                Ok(case) => {
                    case.key.clone().map_or(&mut keyless, |key| by_key.entry(key).or_default()).push(case);
                }
                Err(error) if is_unreadable(&error) => unreadable.push(error),
                Err(error) => return Err(error),
            }
        }
        let mut found: Vec<_> = keyless.iter().filter_map(Case::failure).collect();
        found.extend(by_key.values().flat_map(|cases| failures_of_key(cases)));
        found.sort_by_key(|failure| std::cmp::Reverse(failure.last_at));
        Ok(Failures { found, unreadable })
    }
}

pub(super) fn is_unreadable(error: &StoreError) -> bool {
    matches!(error, StoreError::Corrupt { .. } | StoreError::NewerFormat { .. })
}

async fn read_markers(store: &Store) -> Result<Vec<Result<Marker, StoreError>>, StoreError> {
    let (mut markers, mut page) = (Vec::new(), Page { after: None, limit: PAGE_SIZE });
    loop {
        let listed = retry(|| Marker::list(store, &page)).await?;
        markers.extend(listed.found);
        let Some(next) = listed.next else { return Ok(markers) };
        page.after = Some(next);
    }
}

/// The request is read before its key, so a deletion on its version can't miss a later arrival.
async fn read_case(
    store: &Store,
    source: Result<RequestRecord, Marker>,
    sweeps: bool,
) -> Result<Case, StoreError> {
    let (request, key) = match source {
        Ok(request) => (Some(request), None),
        Err(marker) => {
            (Space::Letters.read(store, &marker.id).await?.map(RequestRecord::without_data), marker.key())
        }
    };
    let key = key.or_else(|| request.as_ref()?.named_key());
    let is_tombstone = request.as_ref().is_some_and(|request| request.state == DeadLetterState::Discarded);
    let stored = match (&request, &key) {
        (Some(request), _) if request.is_in(Space::Requests) && is_tombstone => None,
        (Some(request), _) if request.is_in(Space::Requests) => read_work_key(request).await?,
        (_, Some(key)) => read_key(store, key).await?,
        _ => None,
    };
    if let Some(request) = request.as_ref().filter(|_| sweeps) {
        if is_tombstone {
            let _ = request.finish_erasing().await;
        } else if request.is_from_route() && assess(stored.as_ref(), Some(request)).state == EventState::Done
        {
            let _ = delete_done(request).await;
        }
    }
    Ok(Case { key, stored, request })
}

impl Case {
    fn failure(&self) -> Option<OpenFailure> {
        OpenFailure::of(self.key.clone(), self.stored.as_ref(), self.request.as_ref())
    }

    fn is_of_marker(&self) -> bool {
        self.request.as_ref().is_none_or(|request| request.is_in(Space::Letters))
    }
}

/// One for each event of a key. The key itself is listed only if no stored event accounts for its last run.
fn failures_of_key(cases: &[Case]) -> Vec<OpenFailure> {
    let mut failures: Vec<_> =
        cases.iter().filter(|case| case.request.is_some()).filter_map(Case::failure).collect();
    // A message that was both stored and published comes back through the topic.
    let message = |failure: &OpenFailure| failure.request.as_ref()?.source_message_id.clone();
    let has_route =
        |failure: &OpenFailure| failure.request.as_ref().is_some_and(|request| request.route().is_some());
    let replayable: Vec<_> = failures.iter().filter(|failure| has_route(failure)).map(message).collect();
    failures.retain(|failure| has_route(failure) || !replayable.contains(&message(failure)));
    let bare =
        cases.iter().find_map(|case| Some((case, case.stored.as_ref().filter(|_| case.is_of_marker())?)));
    let Some((case, stored)) = bare.filter(|_| failures.iter().all(|failure| failure.needs_from_start))
    else {
        return failures;
    };
    let last_run = time(stored.record.attempts().last().map_or(stored.record.written, |last| last.at));
    let is_settled = cases.iter().filter_map(|case| case.request.as_ref()).any(|request| {
        request.discarded_at.or(request.redriven.as_ref().map(|redriven| redriven.at)) >= Some(last_run)
    });
    failures.extend(OpenFailure::of(case.key.clone(), Some(stored), None).filter(|_| !is_settled));
    failures
}
