//! `Summary`: one row of a listing, for an event of any status.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

use chrono::{DateTime, Utc};

use super::close::{discard_is_final, read_work_key};
use super::failure::OpenFailure;
use super::state::{EventState, assess, pending_wait};
use super::status::{EventStatus, status};
use super::storage::backlog::Backlogs;
use super::storage::letter::DeadLetterEntry;
use super::storage::records::RequestRecord;
use super::storage::wait::WaitReason;
use crate::document::time;
use pushonce_core::key::Key;
use pushonce_core::store::record::Verb;
use pushonce_core::store::{StoreError, Stored};

/// One row of a listing. To save memory, only the row of a failure includes the stored request.
#[derive(Debug, Clone)]
pub struct Summary {
    pub status: EventStatus,
    pub consumer: Option<String>,
    pub key: Option<Key>,
    /// The id of its stored request.
    pub id: Option<String>,
    /// The id that its sender gave it.
    pub event_id: Option<String>,
    /// The event's error, or a sentence that describes its status if it has no error.
    pub detail: String,
    /// The step that failed, or the name of its sleep or signal.
    pub step: Option<String>,
    pub since: Option<DateTime<Utc>>,
    pub last_at: Option<DateTime<Utc>>,
    /// Why the event waits for a timer, and until when. Also set for a failing event that a timer will retry.
    pub wait: Option<(WaitReason, DateTime<Utc>)>,
    /// Whether its request is stored with its data.
    pub is_open: bool,
    /// Whether a copy is skipped after its discard, until a reset of its key.
    pub is_final: bool,
    pub is_redriven: bool,
    pub failure: Option<Box<OpenFailure>>,
}

impl Summary {
    /// The key's last run, summarized from the key's record alone. Stored requests are ignored.
    pub fn of_key(key: &Key, stored: &Stored) -> Option<Self> {
        Self::of(Some(key.clone()), Some(stored), None)
    }

    /// The summary of an event that completed `key` earlier. The key's record may describe later work by now.
    pub fn of_success(key: &Key, stored: &Stored, event_id: &str) -> Self {
        let is_it = |own: &Self| own.status >= EventStatus::Done || own.status == EventStatus::Incomplete;
        let own =
            Self::of_key(key, stored).filter(|own| is_it(own) && own.event_id.as_deref() == Some(event_id));
        own.unwrap_or_else(|| Self {
            status: EventStatus::Done,
            consumer: Some(key.consumer().to_string()),
            key: Some(key.clone()),
            id: None,
            event_id: Some(event_id.to_owned()),
            detail: "it has succeeded, and its key has had other work since".to_owned(),
            step: None,
            since: None,
            last_at: None,
            wait: None,
            is_open: false,
            is_final: false,
            is_redriven: false,
            failure: None,
        })
    }

    pub(super) async fn read(
        mut request: RequestRecord,
        backlogs: &Backlogs,
    ) -> Result<Option<Self>, StoreError> {
        backlogs.check(&mut request).await?;
        let stored = read_work_key(&request).await?;
        match assess(stored.as_ref(), Some(&request)).state.needs_attention() {
            true => request.check_version().await?,
            false => check_if_stale(stored.as_ref(), &mut request).await?,
        }
        Ok(Self::of(request.named_key(), stored.as_ref(), Some(&request)))
    }

    pub(super) fn of(
        key: Option<Key>,
        stored: Option<&Stored>,
        request: Option<&RequestRecord>,
    ) -> Option<Self> {
        if let Some(failure) = OpenFailure::of(key.clone(), stored, request) {
            return Some(failure.into());
        }
        let (status, record) = (status(stored, request)?, stored.map(|stored| &stored.record));
        let parked = record.and_then(|record| record.parked()).filter(|_| status == EventStatus::Waiting);
        let waiting = request.filter(|_| status != EventStatus::Stale);
        let (wait, step) = match waiting.and_then(|request| Some((request, pending_wait(stored, request)?))) {
            Some((request, wait)) => (Some((request.reason_of(wait), time(wait.due_us))), wait.step.clone()),
            None => (parked.map(|parked| (WaitReason::Unknown, time(parked.due_us))), None),
        };
        let receipt = record.and_then(|record| record.receipt.as_ref());
        let closed_at =
            request.and_then(|request| request.discarded_at.or_else(|| Some(request.redriven.as_ref()?.at)));
        let received = request.map(|request| request.received_at);
        let last_at = closed_at.or(record.map(|record| time(record.written))).or(received);
        Some(Self {
            status,
            consumer: consumer_of(key.as_ref(), request.map(|request| &request.letter)),
            key,
            id: request.map(|request| request.id.clone()),
            event_id: match request {
                Some(request) => request.source_message_id.clone(),
                None => receipt.and_then(|receipt| receipt.message.as_deref()).map(str::to_owned),
            },
            detail: wait.map_or_else(
                || describe(status, stored, request),
                |wait| describe_wait(wait, step.as_deref(), request.map(|request| time(request.now_us()))),
            ),
            step,
            since: received
                .or(record.and_then(|record| Some(time(record.attempts().first()?.at))))
                .or(last_at),
            last_at,
            wait,
            is_open: request.is_some_and(|request| request.is_open()),
            is_final: request.is_some_and(|request| discard_is_final(stored, request)),
            is_redriven: request.is_some_and(|request| request.redriven.is_some()),
            failure: None,
        })
    }
}

/// Checks whether a failing, stuck or waiting event is stale. No other status can turn stale, so other events skip the read.
pub(super) async fn check_if_stale(
    key: Option<&Stored>,
    request: &mut RequestRecord,
) -> Result<(), StoreError> {
    match request.version.is_some().then(|| assess(key, Some(request)).state) {
        Some(EventState::Failing) => request.check_version().await,
        Some(EventState::Waiting | EventState::Stuck) => request.check_replaced().await.map(drop),
        _ => Ok(()),
    }
}

impl From<OpenFailure> for Summary {
    fn from(failure: OpenFailure) -> Self {
        let request = failure.request.as_ref();
        Self {
            status: failure.status,
            consumer: consumer_of(failure.key.as_ref(), request),
            key: failure.key.clone(),
            id: request.map(|request| request.id.clone()),
            event_id: request.and_then(|request| request.source_message_id.clone()),
            detail: failure.error.clone(),
            step: failure.step.clone(),
            since: failure.since,
            last_at: failure.last_at,
            wait: failure.retry_at.map(|at| (WaitReason::Backoff, at)),
            is_open: request.is_some(),
            is_final: failure.is_final,
            is_redriven: false,
            failure: Some(Box::new(failure)),
        }
    }
}

fn consumer_of(key: Option<&Key>, request: Option<&DeadLetterEntry>) -> Option<String> {
    key.map(|key| key.consumer().to_string()).or_else(|| request?.consumer.clone())
}

/// Formats a time for display to an operator.
pub fn format_time(time: DateTime<Utc>) -> String {
    time.format("%Y-%m-%d %H:%M:%S UTC").to_string()
}

pub(super) fn describe_wait(
    (reason, due_at): (WaitReason, DateTime<Utc>),
    step: Option<&str>,
    now: Option<DateTime<Utc>>,
) -> String {
    let (due, name) = (format_time(due_at), step.unwrap_or_default());
    match reason {
        _ if Some(due_at) <= now => format!("waits for its turn, and has been due since {due}"),
        WaitReason::Sleep => format!("sleeps in `{name}` until {due}"),
        WaitReason::Signal => format!("waits for the signal `{name}` until {due}"),
        WaitReason::RetryAfter => format!("its handler has asked for a retry at {due}"),
        WaitReason::Duplicate => format!("waits behind another event with its key until {due}"),
        _ => format!("waits for its timer until {due}"),
    }
}

fn describe(status: EventStatus, key: Option<&Stored>, request: Option<&RequestRecord>) -> String {
    let copies = match key {
        Some(key) if key.is_past_ttl() => "; its TTL is over, so a copy would run".to_owned(),
        Some(key) => format!("; duplicates are skipped until {}", format_time(time(key.record.window_end()))),
        None => String::new(),
    };
    match (status, request.map(|request| request.redriven.as_ref())) {
        (EventStatus::Running, _) => "its run has not ended".to_owned(),
        (EventStatus::Stale, _) => "a newer event of its entity has replaced it".to_owned(),
        (EventStatus::Cancelled, _) => format!("the rest of its work never runs{copies}"),
        (EventStatus::Discarded, Some(Some(copy))) => {
            format!("redriven: the message {} replaces it", copy.message_id)
        }
        (EventStatus::Discarded, Some(None))
            if request.is_some_and(|request| discard_is_final(key, request)) =>
        {
            "its request is deleted, so it can't be replayed, and a copy is skipped".to_owned()
        }
        (EventStatus::Discarded, Some(None)) => "its request is deleted, so it can't be replayed".to_owned(),
        (EventStatus::Discarded, None) => "its key is free again, so its next delivery runs".to_owned(),
        _ if key.is_some_and(|key| key.record.verb == Verb::Mutex) => "its mutex is free".to_owned(),
        _ if key.is_some_and(|key| key.record.is_erased()) => {
            format!("it has succeeded, and is erased{copies}")
        }
        _ => format!("it has succeeded{copies}"),
    }
}
