//! Reads the inputs of a listing, a page at a time: stored requests, and the markers of failures without a stored request.

use std::collections::BTreeMap;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use tokio::sync::oneshot;

use super::state::{EventState, assess};
use super::storage::marker::{self, Marker};
use super::storage::records::{RequestRecord, Space};
use super::summary::Summary;
use crate::document::Document as _;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::store::{Filter, Found, Page, Store, StoreError};
use pushonce_core::task;

/// The most records in a page. The store ends a page earlier if it reaches 4 MiB.
const PAGE_SIZE: usize = 500;
/// After so many entries or pages, a search for one key stops.
const SEARCH_LIMIT: usize = 300;
const MAX_SEARCHED_PAGES: usize = 10;
const CONCURRENT_PAGES: usize = 3;
/// The maximum number of concurrent reads. It is high enough that a store can batch them.
pub(super) const CONCURRENT_READS: usize = 64;

#[derive(Default)]
pub(super) struct Sources {
    /// The stored requests, without their payloads, which might not fit in memory.
    pub(super) requests: Vec<RequestRecord>,
    pub(super) markers: Vec<Marker>,
    /// Keys whose first run is in progress. Only a scan fills this in.
    pub(super) running: Vec<Summary>,
    pub(super) unreadable: Vec<StoreError>,
    /// Whether this is the last page of its stream. `examine` then has no next page to fetch, and spawns no task.
    pub(super) is_last: bool,
}

pub(in crate::inbox) async fn retry<T, F: Future<Output = Result<T, StoreError>>>(
    call: impl Fn() -> F,
) -> Result<T, StoreError> {
    pushonce_core::retry::retry(StoreError::is_transient, call).await
}

pub(super) fn is_unreadable(error: &StoreError) -> bool {
    matches!(error, StoreError::Corrupt { .. } | StoreError::NewerFormat { .. })
}

fn page_after(after: Option<String>) -> Page {
    Page { after, limit: PAGE_SIZE }
}

pub(super) fn requests(store: &Store) -> impl Stream<Item = Result<Sources, StoreError>> + Send {
    stream::try_unfold(Some(page_after(None)), move |page| async move {
        let Some(page) = page else { return Ok(None) };
        let (records, next) = retry(|| Space::Requests.list(store, &page)).await?;
        let mut sources = Sources { is_last: next.is_none(), ..Sources::default() };
        for record in records {
            sources.add(record).await?;
        }
        Ok(Some((sources, next.map(|next| page_after(Some(next))))))
    })
}

pub(super) fn markers(store: &Store) -> impl Stream<Item = Result<Sources, StoreError>> + Send {
    stream::try_unfold(Some(page_after(None)), move |page| async move {
        let Some(page) = page else { return Ok(None) };
        let listed = retry(|| Marker::list(store, &page)).await?;
        let mut sources = Sources { is_last: listed.next.is_none(), ..Sources::default() };
        for marker in listed.found {
            match marker {
                Ok(marker) => sources.markers.push(marker),
                Err(error) => sources.unreadable.push(error),
            }
        }
        Ok(Some((sources, listed.next.map(|next| page_after(Some(next))))))
    })
}

/// Ends a stream of pages once it has had `SEARCH_LIMIT` entries, unless `is_whole`. One page isn't enough, because a store
/// may return a short page and still have more.
pub(super) fn searched<'a>(
    pages: impl Stream<Item = Result<Sources, StoreError>> + Send + 'a,
    is_whole: bool,
) -> BoxStream<'a, Result<Sources, StoreError>> {
    let limited = stream::try_unfold((pages.boxed(), 0), move |(mut pages, read)| async move {
        if read >= SEARCH_LIMIT && !is_whole {
            return Ok(None);
        }
        let Some(page) = pages.try_next().await? else { return Ok(None) };
        let read = read + (page.requests.len() + page.markers.len()).max(SEARCH_LIMIT / MAX_SEARCHED_PAGES);
        Ok(Some((page, (pages, read))))
    });
    limited.boxed()
}

/// One listing follows the other. If they overlapped, [`examine`] could stop polling one of them in mid-call, while it holds
/// the store's only connection, and then wait for reads that need that connection.
pub(super) fn indexed(store: &Store) -> impl Stream<Item = Result<Sources, StoreError>> + Send {
    requests(store).boxed().chain(markers(store).boxed())
}

/// Runs `examine` on each page in a separate task while the next page is fetched. The results come in any order.
pub(super) fn examine<'a, T: Send + 'static, F>(
    pages: impl Stream<Item = Result<Sources, StoreError>> + Send + 'a,
    examine: impl Fn(Sources) -> F + Send + 'a,
) -> BoxStream<'a, Result<T, StoreError>>
where
    F: Future<Output = Result<T, StoreError>> + Send + 'static,
{
    let start = move |page: Sources| {
        let (is_last, examined) = (page.is_last, examine(page));
        if is_last {
            return examined.boxed();
        }
        let (sender, result) = oneshot::channel();
        drop(task::spawn(async { drop(sender.send(examined.await)) }));
        result
            .map(|sent| sent.unwrap_or_else(|_| Err(StoreError::unavailable("the listing was interrupted"))))
            .boxed()
    };
    pages.map_ok(start).try_buffer_unordered(CONCURRENT_PAGES).boxed()
}

pub(super) async fn find_requests(
    store: &Store,
    is_wanted: impl Fn(&RequestRecord) -> bool + Send + Sync,
) -> Result<Vec<RequestRecord>, StoreError> {
    let (mut pages, mut found) = (requests(store).boxed(), Vec::new());
    while let Some(page) = pages.try_next().await? {
        found.extend(page.requests.into_iter().filter(&is_wanted));
    }
    Ok(found)
}

/// Scans every record, and calls `on_page` with the number read so far. All markers are returned with the last page.
pub(super) fn scanned(
    store: &Store,
    on_page: impl FnMut(u64) + Send,
) -> impl Stream<Item = Result<Sources, StoreError>> + Send {
    let start = (Some(page_after(None)), BTreeMap::new(), 0, on_page);
    stream::try_unfold(start, move |(page, mut markers, mut count, mut on_page)| async move {
        let (Some(page), all) = (page, Filter::default()) else { return Ok(None) };
        let listing = retry(|| store.list(&all, &page)).await?;
        let mut sources = Sources { is_last: listing.next.is_none(), ..Sources::default() };
        count += listing.found.len() as u64;
        for found in listing.found {
            sources.add_scanned(store, found, &mut markers).await?;
        }
        on_page(count);
        if sources.is_last {
            sources.markers = std::mem::take(&mut markers).into_values().collect();
        }
        Ok(Some((sources, (listing.next.map(|next| page_after(Some(next))), markers, count, on_page))))
    })
}

impl Sources {
    async fn add_scanned(
        &mut self,
        store: &Store,
        found: Found,
        markers: &mut BTreeMap<String, Marker>,
    ) -> Result<(), StoreError> {
        let (consumer, text) = found.key.split_once(':').unwrap_or_default();
        let key = Consumer::new(consumer).and_then(|consumer| Key::new(consumer, text)).ok();
        match (found.stored, key) {
            (Err(error), _) => {
                self.unreadable.push(StoreError::Corrupt { what: format!("{}: {error}", found.key) });
            }
            (Ok(stored), Some(key)) if assess(Some(&stored), None).state.needs_attention() => {
                let marker = Marker::of_key(&key);
                markers.insert(marker.id.clone(), marker);
            }
            (Ok(stored), Some(key)) if assess(Some(&stored), None).state == EventState::InProgress => {
                self.running.extend(Summary::of_key(&key, &stored));
            }
            (Ok(stored), _) if consumer == Space::Requests.consumer().as_str() => {
                let record = Space::Requests.entry(store, text).map(|at| RequestRecord::of(at, Some(stored)));
                if let Some(record) = record.and_then(Result::transpose) {
                    self.add(record).await?;
                }
            }
            (Ok(stored), _) if consumer == marker::space().as_str() => {
                let found = Marker::unexpired(Some(&stored)).ok().flatten();
                markers.extend(
                    found.filter(|found| !found.findings().is_empty()).map(|found| (found.id.clone(), found)),
                );
            }
            _ if consumer == Space::Letters.consumer().as_str() => {
                markers.entry(text.to_owned()).or_insert_with(|| Marker::of_letter(text));
            }
            _ => {}
        }
        Ok(())
    }

    async fn add(&mut self, record: Result<RequestRecord, StoreError>) -> Result<(), StoreError> {
        let record = match record {
            Ok(record) if record.chunks.is_empty() => Ok(Some(record)),
            Ok(record) => Box::pin(record.with_head()).await,
            Err(error) => Err(error),
        };
        match record {
            Ok(record) => self.requests.extend(record.map(RequestRecord::without_data)),
            Err(error) if is_unreadable(&error) => self.unreadable.push(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
