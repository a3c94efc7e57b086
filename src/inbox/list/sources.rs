//! Reads the inputs of a listing, a page at a time: stored requests, and the markers of failures without a stored request.

use std::collections::BTreeMap;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use tokio::sync::oneshot;

use crate::document::Document as _;
use crate::inbox::state::assess::assess;
use crate::inbox::storage::marker::{Marker, parse_key};
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::{EventRow, EventStatus};
use pushonce_core::key::spaces::Space;
use pushonce_core::store::{Filter, Found, Pages, Store, StoreError};
use pushonce_core::task;

/// The most records in a page. The store or its server ends a page of large records earlier.
pub(in crate::inbox) const PAGE_SIZE: usize = 500;
/// After so many entries or pages, a search for one key stops.
const SEARCH_LIMIT: usize = 300;
const MAX_SEARCHED_PAGES: usize = 10;
const CONCURRENT_PAGES: usize = 3;
/// The maximum number of concurrent reads. It is high enough that a store can batch them.
pub(in crate::inbox) const CONCURRENT_READS: usize = 64;

#[derive(Default)]
pub(super) struct Sources {
    /// The stored requests, without their payloads, which might not fit in memory.
    pub(super) requests: Vec<RequestRecord>,
    pub(super) markers: Vec<Marker>,
    /// Keys whose first run is in progress. Only a scan fills this in.
    pub(super) running: Vec<EventRow>,
    pub(super) unreadable: Vec<StoreError>,
    /// Whether this is the last page of its stream. `examine` then has no next page to fetch, and spawns no task.
    pub(super) is_last: bool,
}

pub(in crate::inbox) fn is_unreadable(error: &StoreError) -> bool {
    matches!(error, StoreError::Corrupt { .. } | StoreError::NewerFormat { .. })
}

fn of_space(store: &Store, space: Space) -> impl Stream<Item = Result<Sources, StoreError>> + Send {
    stream::try_unfold(Pages::new(store, records::filter(space), PAGE_SIZE), move |mut pages| async move {
        let Some(page) = pages.next().await? else { return Ok(None) };
        let mut sources = Sources { is_last: pages.is_done(), ..Sources::default() };
        for found in page {
            match space {
                Space::Markers => sources.add_marker(found),
                _ => sources.add_request(store, found).await?,
            }
        }
        Ok(Some((sources, pages)))
    })
}

pub(super) fn requests(store: &Store) -> impl Stream<Item = Result<Sources, StoreError>> + Send {
    of_space(store, Space::Requests)
}

pub(super) fn markers(store: &Store) -> impl Stream<Item = Result<Sources, StoreError>> + Send {
    of_space(store, Space::Markers)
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

/// Scans every record, and calls `on_page` with the number read so far. All markers are returned with the last page.
pub(super) fn scanned(
    store: &Store,
    on_page: impl FnMut(u64) + Send,
) -> impl Stream<Item = Result<Sources, StoreError>> + Send {
    let start = (Pages::new(store, Filter::default(), PAGE_SIZE), BTreeMap::new(), 0, on_page);
    stream::try_unfold(start, move |(mut pages, mut markers, mut count, mut on_page)| async move {
        let Some(page) = pages.next().await? else { return Ok(None) };
        let mut sources = Sources { is_last: pages.is_done(), ..Sources::default() };
        count += page.len() as u64;
        for found in page {
            sources.add_scanned(store, found, &mut markers).await?;
        }
        on_page(count);
        if sources.is_last {
            sources.markers = std::mem::take(&mut markers).into_values().collect();
        }
        Ok(Some((sources, (pages, markers, count, on_page))))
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
        match (&found.stored, Space::of(consumer), parse_key(&found.key)) {
            (Err(error), ..) => {
                self.unreadable.push(StoreError::Corrupt { what: format!("{}: {error}", found.key) });
            }
            (Ok(stored), _, Some(key)) => match assess(Some(stored), None).status {
                EventStatus::Running => self.running.extend(EventRow::of_key(&key, stored)),
                status if status.needs_attention() => {
                    let marker = Marker::of_key(&key);
                    markers.insert(marker.id.clone(), marker);
                }
                _ => {}
            },
            (_, Some(Space::Requests), _) => self.add_request(store, found).await?,
            (Ok(stored), Some(Space::Markers), _) => {
                let found = Marker::unexpired(Some(stored)).ok().flatten();
                markers.extend(
                    found.filter(|found| !found.findings().is_empty()).map(|found| (found.id.clone(), found)),
                );
            }
            (_, Some(Space::Letters), _) => {
                markers.entry(text.to_owned()).or_insert_with(|| Marker::of_letter(text));
            }
            _ => {}
        }
        Ok(())
    }

    fn add_marker(&mut self, found: Found) {
        match found.stored.and_then(|stored| Marker::unexpired(Some(&stored))) {
            Ok(marker) => self.markers.extend(marker),
            Err(error) => self.unreadable.push(error),
        }
    }

    async fn add_request(&mut self, store: &Store, found: Found) -> Result<(), StoreError> {
        let record = match records::decode(store, found).transpose() {
            Ok(Some(record)) if !record.chunks.is_empty() => Box::pin(record.with_head()).await,
            record => record,
        };
        match record {
            Ok(record) => self.requests.extend(record.map(RequestRecord::without_data)),
            Err(error) if is_unreadable(&error) => self.unreadable.push(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
