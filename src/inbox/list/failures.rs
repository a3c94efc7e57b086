//! Lists the open failures. It reads the stored requests, and follows markers to failed keys and dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};

use super::Listing;
use super::collector::Collector;
use super::sources::{self, CONCURRENT_READS, Sources, is_unreadable};
use crate::document::{read_key, time};
use crate::inbox::state::assess::{assess, is_leftover};
use crate::inbox::storage::backlog::Backlogs;
use crate::inbox::storage::marker::Marker;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::{EventRow, EventStatus};
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Entry;
use pushonce_core::store::{Records, Store, StoreError, Stored};

/// The result of examining one stored request or marker. The cases of each key are then combined into its failures.
struct Case {
    key: Option<Key>,
    row: Option<Box<EventRow>>,
    /// The key's record, if this case comes from a marker.
    marked: Option<Box<Stored>>,
    /// When an operator discarded or redrove the request. `None` if neither has happened.
    closed_at: Option<DateTime<Utc>>,
    /// Whether the event's wake is late only because it is queued behind other wakes. Such a delay is not a failure.
    is_in_backlog: bool,
    leftover: Option<Entry>,
}

/// Passes the events that haven't failed, such as waiting ones, to `others`.
pub(super) async fn list(
    store: &Store,
    pages: impl Stream<Item = Result<Sources, StoreError>> + Send,
    mut others: Option<&mut Collector>,
) -> Result<Listing, StoreError> {
    let (backlogs, wants_all) = (Arc::new(Backlogs::default()), others.is_some());
    let mut pages =
        sources::examine(pages, |page| read_page(store.clone(), page, backlogs.clone(), wants_all));
    let (mut listed, mut by_key) = (Listing::default(), BTreeMap::<Key, Vec<Case>>::new());
    while let Some((cases, Sources { markers, running, unreadable, .. })) = pages.try_next().await? {
        listed.findings.extend(markers.iter().flat_map(Marker::findings));
        for mut case in cases {
            listed.leftovers.extend(case.leftover.take());
            if let Some((row, others)) = case.row.take_if(|row| !row.is_failure()).zip(others.as_mut()) {
                others.add(*row);
            }
            let affects_key =
                case.row.is_some() || case.marked.is_some() || case.closed_at.is_some() || case.is_in_backlog;
            match case.key.take().filter(|_| affects_key) {
                Some(key) => by_key.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(case),
                None => listed.found.extend(case.row.map(|row| *row)),
            }
        }
        listed.unreadable.extend(unreadable);
        if let Some(others) = &mut others {
            others.running.extend(running);
        }
    }
    listed.found.extend(by_key.into_iter().flat_map(|(key, cases)| failures_of_key(&key, cases)));
    // Pages are examined concurrently, so sort the result to make its order stable.
    listed
        .found
        .sort_by(|one, other| (other.last_at, &one.key, &one.id).cmp(&(one.last_at, &other.key, &other.id)));
    listed.findings.sort_by(|one, other| (other.found_at, &one.key).cmp(&(one.found_at, &other.key)));
    Ok(listed)
}

/// Returns the page's cases, and the page without its requests.
async fn read_page(
    store: Store,
    mut page: Sources,
    backlogs: Arc<Backlogs>,
    wants_all: bool,
) -> Result<(Vec<Case>, Sources), StoreError> {
    let known = read_ahead(&store, &page, wants_all).await;
    let sources = std::mem::take(&mut page.requests)
        .into_iter()
        .map(Ok)
        .chain(page.markers.clone().into_iter().map(Err));
    let reads = stream::iter(sources).map(|source| read_case(&store, source, &known, &backlogs, wants_all));
    let (mut reads, mut cases) = (reads.buffer_unordered(CONCURRENT_READS).boxed(), Vec::new());
    while let Some(case) = reads.next().await {
        match case {
            Ok(case) => cases.push(case),
            Err(error) if is_unreadable(&error) => page.unreadable.push(error),
            Err(error) => return Err(error),
        }
    }
    Ok((cases, page))
}

/// Reads the records that the page's cases need, many in each call, if the store can. A call that fails only leaves its keys
/// to be read one by one.
async fn read_ahead(store: &Store, page: &Sources, wants_all: bool) -> Records {
    let requests = page.requests.iter().filter(|request| wants_all || !request.is_tombstone());
    let marked = page.markers.iter().flat_map(|marker| [marker.key(), Space::Letters.key(&marker.id).ok()]);
    let keys: BTreeSet<_> = requests.map(|request| request.work_key()).chain(marked).flatten().collect();
    let keys = Vec::from_iter(keys);
    join_all(keys.chunks(100).map(|keys| store.read_many(keys)))
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}

async fn read_case(
    store: &Store,
    source: Result<RequestRecord, Marker>,
    known: &Records,
    backlogs: &Backlogs,
    wants_all: bool,
) -> Result<Case, StoreError> {
    let (mut request, key) = match source {
        Ok(request) => (Some(request), None),
        Err(marker)
            if Space::Letters.key(&marker.id).is_ok_and(|at| matches!(known.get(&at), Some(None))) =>
        {
            (None, marker.key())
        }
        Err(marker) => {
            let letter = Box::pin(records::read(store, Space::Letters, &marker.id)).await?;
            (letter.map(RequestRecord::without_data), marker.key())
        }
    };
    let key = key.or_else(|| request.as_ref()?.named_key());
    if let Some(request) = &mut request {
        backlogs.check(request).await?;
    }
    let work_key = match request.as_ref().filter(|request| request.is_in(Space::Requests)) {
        Some(request) => request.work_key().filter(|_| wants_all || !request.is_tombstone()),
        None => key.clone(),
    };
    let stored = match work_key.as_ref().map(|key| (key, known.get(key))) {
        Some((_, Some(stored))) => stored.clone(),
        Some((key, None)) => read_key(store, key).await?,
        None => None,
    };
    if let Some(request) = &mut request {
        check_if_stale(stored.as_ref(), request).await?;
    }
    let request = request.as_ref();
    let has_failed = request.is_some() && assess(stored.as_ref(), request).status.needs_attention();
    let row = request
        .filter(|_| has_failed || wants_all)
        .and_then(|_| EventRow::of(key.clone(), stored.as_ref(), request));
    Ok(Case {
        key,
        row: row.map(Box::new),
        is_in_backlog: !has_failed && request.is_some_and(|request| request.is_in_backlog),
        closed_at: request.and_then(|request| request.closed_at()),
        leftover: request
            .filter(|request| is_leftover(stored.as_ref(), request))
            .map(|request| request.at.clone()),
        marked: stored.filter(|_| request.is_none_or(|request| request.is_in(Space::Letters))).map(Box::new),
    })
}

/// Checks whether a failing, stuck or waiting event is stale. No other status can turn stale, so other events skip the read.
pub(super) async fn check_if_stale(
    key: Option<&Stored>,
    request: &mut RequestRecord,
) -> Result<(), StoreError> {
    match request.version.is_some().then(|| assess(key, Some(request)).status) {
        Some(EventStatus::Failing) => request.check_version().await,
        Some(EventStatus::Waiting | EventStatus::Stuck) => request.check_replaced().await.map(drop),
        _ => Ok(()),
    }
}

/// Returns one failure for each failed event of the key. A run can also fail without a stored request. If the key's last run
/// did, adds a failure for the key itself.
fn failures_of_key(key: &Key, mut cases: Vec<Case>) -> Vec<EventRow> {
    let mut failures: Vec<_> = cases.iter_mut().filter_map(|case| Some(*case.row.take()?)).collect();
    // A message is found twice if its route stored it and a dead-letter topic received it too. List only the route's entry.
    let message = |failure: &EventRow| failure.event_id.clone();
    let has_route = |failure: &EventRow| failure.path.is_some();
    let stands_for_letter = |failure: &&EventRow| has_route(failure) && !failure.is_of_other_route;
    let replayable: Vec<_> = failures.iter().filter(stands_for_letter).map(message).collect();
    failures.retain(|failure| has_route(failure) || !replayable.contains(&message(failure)));
    let bare = cases.iter().find_map(|case| case.marked.as_deref());
    let Some(stored) = bare.filter(|_| failures.iter().all(|failure| failure.needs_from_start)) else {
        return failures;
    };
    let last_run = time(stored.record.attempts().last().map_or(stored.record.written, |last| last.at));
    let is_settled = cases.iter().any(|case| {
        case.closed_at >= Some(last_run) || (case.is_in_backlog && stored.record.parked().is_some())
    });
    failures.extend(EventRow::of_key(key, stored).filter(|row| row.is_failure() && !is_settled));
    failures
}
