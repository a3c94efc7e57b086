//! Lists the open failures. It reads the stored requests, and follows markers to failed keys and dead letters.

use std::collections::BTreeMap;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};

use super::close::{close_replaced, delete_leftover, read_work_key};
use super::failure::OpenFailure;
use super::query::Collector;
use super::sources::{self, CONCURRENT_READS, Sources, is_unreadable};
use super::state::{EventState, assess};
use super::storage::backlog::Backlogs;
use super::storage::finding::Finding;
use super::storage::letter::DeadLetterState;
use super::storage::marker::Marker;
use super::storage::records::{RequestRecord, Space};
use super::summary::{Summary, check_if_stale};
use crate::document::{read_key, time};
use pushonce_core::key::Key;
use pushonce_core::store::{Store, StoreError, Stored};

/// The result of [`Inbox::failures`](crate::inbox::Inbox::failures).
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Failures {
    /// The open failures, newest first.
    pub found: Vec<OpenFailure>,
    /// The audit's findings, newest first. Their keys have not failed, so they are not in `found`.
    pub findings: Vec<Finding>,
    /// An error for each record that can't be read. Such a record doesn't stop the rest from being listed.
    pub unreadable: Vec<StoreError>,
}

/// The result of examining one stored request or marker. The cases of each key are then combined into its failures.
struct Case {
    failure: Option<Box<OpenFailure>>,
    /// The key's record, if this case comes from a marker.
    marked: Option<Box<Stored>>,
    /// When an operator discarded or redrove the request. `None` if neither has happened.
    settled_at: Option<DateTime<Utc>>,
    /// Whether the event's wake is late only because it is queued behind other wakes. Such a delay is not a failure.
    is_in_backlog: bool,
}

#[derive(Default)]
pub(super) struct Lister {
    /// Whether the listing also deletes the requests that are done or replaced. Errors of those deletions are ignored.
    sweeps: bool,
    /// Set if the caller also wants the events that haven't failed, such as waiting ones. They are collected here.
    others: Option<Arc<Collector>>,
    backlogs: Backlogs,
}

impl Lister {
    pub(super) fn new(sweeps: bool, others: Option<Arc<Collector>>) -> Self {
        Self { sweeps, others, ..Self::default() }
    }
}

pub(super) async fn failures(
    store: &Store,
    pages: impl Stream<Item = Result<Sources, StoreError>> + Send,
    lister: Lister,
) -> Result<Failures, StoreError> {
    let lister = Arc::new(lister);
    let mut findings = Vec::new();
    let pages = pages.inspect_ok(|page| findings.extend(page.markers.iter().flat_map(Marker::findings)));
    let mut pages = sources::examine(pages, |page| read_page(store.clone(), page, lister.clone()));
    let (mut listed, mut by_key) = (Failures::default(), BTreeMap::<Key, Vec<Case>>::new());
    while let Some(cases) = pages.try_next().await? {
        for case in cases {
            match case {
                Ok((None, case)) => listed.found.extend(case.failure.map(|failure| *failure)),
                Ok((Some(key), case)) => {
                    by_key.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(case);
                }
                Err(error) if is_unreadable(&error) => listed.unreadable.push(error),
                Err(error) => return Err(error),
            }
        }
    }
    drop(pages);
    findings.sort_by(|one, other| (other.found_at, &one.key).cmp(&(one.found_at, &other.key)));
    listed.findings = findings;
    listed.found.extend(by_key.into_iter().flat_map(|(key, cases)| failures_of_key(key, cases)));
    // Pages are examined concurrently, so sort the result to make its order stable.
    listed.found.sort_by(|one, other| {
        (other.last_at, &one.key, one.request_id()).cmp(&(one.last_at, &other.key, other.request_id()))
    });
    Ok(listed)
}

async fn read_page(
    store: Store,
    Sources { requests, markers, running, unreadable, .. }: Sources,
    lister: Arc<Lister>,
) -> Result<Vec<Result<(Option<Key>, Case), StoreError>>, StoreError> {
    if let Some(others) = &lister.others {
        others.add_running(running);
    }
    let sources = requests.into_iter().map(Ok).chain(markers.into_iter().map(Err));
    let cases = stream::iter(sources).map(|source| read_case(&store, source, &lister));
    let mut cases: Vec<_> = cases.buffer_unordered(CONCURRENT_READS).boxed().collect().await;
    cases.retain(|case| {
        !matches!(case, Ok((_, Case { failure: None, marked: None, settled_at: None, is_in_backlog: false })))
    });
    cases.extend(unreadable.into_iter().map(Err));
    Ok(cases)
}

/// Examines one stored request or marker, and may delete the request if its key is done. A new copy of the event could
/// arrive meanwhile and need the request. To be safe, the request is read before the key, and deleted only if it is
/// unchanged since that read. The copy's arrival changes the request, and so prevents the deletion.
async fn read_case(
    store: &Store,
    source: Result<RequestRecord, Marker>,
    Lister { sweeps, others, backlogs }: &Lister,
) -> Result<(Option<Key>, Case), StoreError> {
    let (mut request, key) = match source {
        Ok(request) => (Some(request), None),
        Err(marker) => (
            Box::pin(Space::Letters.read(store, &marker.id)).await?.map(RequestRecord::without_data),
            marker.key(),
        ),
    };
    let key = key.or_else(|| request.as_ref()?.named_key());
    if let Some(request) = &mut request {
        backlogs.check(request).await?;
    }
    let is_tombstone = request.as_ref().is_some_and(|request| request.state == DeadLetterState::Discarded);
    let stored = match (&request, &key) {
        (Some(request), _) if request.is_in(Space::Requests) && is_tombstone && others.is_none() => None,
        (Some(request), _) if request.is_in(Space::Requests) => read_work_key(request).await?,
        (_, Some(key)) => read_key(store, key).await?,
        _ => None,
    };
    if let Some(request) = request.as_ref().filter(|_| *sweeps) {
        if is_tombstone {
            let _ = Box::pin(request.finish_erasing()).await;
        } else if request.is_deleted_when_done()
            && assess(stored.as_ref(), Some(request)).state == EventState::Done
        {
            let _ = Box::pin(delete_leftover(request)).await;
        }
    }
    if let Some(request) = &mut request {
        check_if_stale(stored.as_ref(), request).await?;
        if *sweeps
            && request.is_overtaken
            && assess(stored.as_ref(), Some(request)).state == EventState::Waiting
        {
            let _ = Box::pin(close_replaced(request)).await;
        }
    }
    let request = request.as_ref();
    let failure = request.and_then(|_| OpenFailure::of(key.clone(), stored.as_ref(), request));
    if let Some(others) = others.as_ref().filter(|_| request.is_some() && failure.is_none())
        && let Some(event) = Summary::of(key.clone(), stored.as_ref(), request)
    {
        others.add(event);
    }
    let case = Case {
        is_in_backlog: failure.is_none() && request.is_some_and(|request| request.is_in_backlog),
        failure: failure.map(Box::new),
        marked: stored.filter(|_| request.is_none_or(|request| request.is_in(Space::Letters))).map(Box::new),
        settled_at: request.and_then(|request| {
            request.discarded_at.or(request.redriven.as_ref().map(|redriven| redriven.at))
        }),
    };
    Ok((key, case))
}

/// Returns one failure for each failed event of the key. A run can also fail without a stored request. If the key's last run
/// did, adds a failure for the key itself.
fn failures_of_key(key: Key, mut cases: Vec<Case>) -> Vec<OpenFailure> {
    let mut failures: Vec<_> = cases.iter_mut().filter_map(|case| Some(*case.failure.take()?)).collect();
    // A message is found twice if its route stored it and a dead-letter topic received it too. List only the route's entry.
    let message = |failure: &OpenFailure| failure.request.as_ref()?.source_message_id.clone();
    let has_route =
        |failure: &OpenFailure| failure.request.as_ref().is_some_and(|request| request.route().is_some());
    let stands_for_letter = |failure: &&OpenFailure| has_route(failure) && !failure.is_of_other_route;
    let replayable: Vec<_> = failures.iter().filter(stands_for_letter).map(message).collect();
    failures.retain(|failure| has_route(failure) || !replayable.contains(&message(failure)));
    let bare = cases.iter().find_map(|case| case.marked.as_deref());
    let Some(stored) = bare.filter(|_| failures.iter().all(|failure| failure.needs_from_start)) else {
        return failures;
    };
    let last_run = time(stored.record.attempts().last().map_or(stored.record.written, |last| last.at));
    let is_settled = cases.iter().any(|case| {
        case.settled_at >= Some(last_run) || (case.is_in_backlog && stored.record.parked().is_some())
    });
    failures.extend(OpenFailure::of(Some(key), Some(stored), None).filter(|_| !is_settled));
    failures
}
