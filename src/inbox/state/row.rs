//! `EventRow`: an event as a listing, the CLI and the console show it.

use chrono::{DateTime, Utc};

use super::assess::{assess, discard_is_final, status};
use super::failure::describe_failure;
use super::status::EventStatus;
use crate::document::time;
use crate::inbox::storage::records::RequestRecord;
use crate::inbox::storage::request::{Source, StoredRequest};
use crate::inbox::storage::wait::WaitReason;
use pushonce_core::key::Key;
use pushonce_core::store::Stored;
use pushonce_core::store::record::RunMode;

/// An event of any status, or the last run of a key that has no stored request.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct EventRow {
    /// Its status.
    pub status: EventStatus,
    /// The consumer of its route, if that is known.
    pub consumer: Option<String>,
    /// Its key, if it has one.
    pub key: Option<Key>,
    /// The id of its stored request.
    pub id: Option<String>,
    /// The id that its sender gave it.
    pub event_id: Option<String>,
    /// The path of its stored request.
    pub path: Option<String>,
    /// Its error, or else its status in a sentence.
    pub detail: String,
    /// The step that failed, or the name of its sleep or signal.
    pub step: Option<String>,
    /// When it arrived or first failed.
    pub since: Option<DateTime<Utc>>,
    /// When it last ran or changed.
    pub last_at: Option<DateTime<Utc>>,
    /// Why it waits for a timer, and until when. Also set for a failing event that a timer will retry.
    pub wait: Option<(WaitReason, DateTime<Utc>)>,
    /// Whether its request is stored with its data.
    pub is_open: bool,
    /// Whether a copy is skipped after its discard, until a reset of its key.
    pub is_final: bool,
    /// Whether a redrive has published it again.
    pub is_redriven: bool,

    // Only the row of a failure sets the members below.
    /// How it has failed. This equals `status`, unless a newer event has since made it [stale](EventStatus::Stale).
    pub failed_as: Option<EventStatus>,
    /// Its stored request, without the payload. Other rows leave it out, to save memory.
    pub request: Option<Box<StoredRequest>>,
    /// How many runs have begun under its key.
    pub runs: u32,
    /// Whether a running handler holds its key.
    pub is_running: bool,
    /// Whether a replay must start over, because the key's record has expired or other work has since used the key.
    pub needs_from_start: bool,
    /// Whether a request to a different URL path has used its key. If so, it may duplicate that request.
    pub is_of_other_route: bool,
    /// Whether an event with another type or other data has used its key.
    pub is_other_event: bool,
    /// Whether that event is unfinished, so that this one can [take its place](crate::inbox::Replay::as_correction).
    pub can_correct: bool,
    /// Whether another event has taken this one's place, as its correction.
    pub is_corrected: bool,
    /// Whether its route has refused it for the lack of a key.
    pub lacks_key: bool,
    /// Whether a newer event of its entity has begun, so that a replay is refused.
    pub is_overtaken: bool,
}

impl EventRow {
    fn new(status: EventStatus, key: Option<Key>, request: Option<&RequestRecord>) -> Self {
        Self {
            status,
            consumer: key
                .as_ref()
                .map(|key| key.consumer().to_string())
                .or_else(|| request?.consumer.clone()),
            key,
            id: request.map(|request| request.id.clone()),
            event_id: request.and_then(|request| request.source_message_id.clone()),
            path: request.and_then(|request| Some(request.route()?.1.to_owned())),
            detail: String::new(),
            step: None,
            since: None,
            last_at: None,
            wait: None,
            is_open: request.is_some_and(|request| request.is_open()),
            is_final: false,
            is_redriven: request.is_some_and(|request| request.redriven.is_some()),
            failed_as: None,
            request: None,
            runs: 0,
            is_running: false,
            needs_from_start: false,
            is_of_other_route: false,
            is_other_event: false,
            can_correct: false,
            is_corrected: false,
            lacks_key: false,
            is_overtaken: false,
        }
    }

    /// The row of an event, or without a request that of the key's last run. `None` if that run has no status.
    pub(crate) fn of(
        key: Option<Key>,
        stored: Option<&Stored>,
        request: Option<&RequestRecord>,
    ) -> Option<Self> {
        let (assessed, mut row) =
            (assess(stored, request), Self::new(status(stored, request)?, key, request));
        row.is_final = request.is_some_and(|request| discard_is_final(stored, request));
        if assessed.status.needs_attention() {
            return Some(describe_failure(row, assessed, stored, request));
        }
        let record = stored.map(|stored| &stored.record);
        let parked = record.and_then(|record| record.parked()).filter(|_| row.status == EventStatus::Waiting);
        (row.wait, row.step) = match request.zip(assessed.wait).filter(|_| row.status != EventStatus::Stale) {
            Some((request, wait)) => (Some((request.reason_of(wait), time(wait.due_us))), wait.step.clone()),
            None => (parked.map(|parked| (WaitReason::Unknown, time(parked.due_us))), None),
        };
        row.detail = match row.wait {
            Some(wait) => {
                describe_wait(wait, row.step.as_deref(), request.map(|request| time(request.now_us())))
            }
            None => describe(row.status, stored, request),
        };
        if request.is_none() {
            row.event_id =
                record.and_then(|record| Some(record.receipt.as_ref()?.message.as_deref()?.to_owned()));
        }
        let (received, written) =
            (request.map(|request| request.received_at), record.map(|key| time(key.written)));
        row.last_at = request.and_then(|request| request.closed_at()).or(written).or(received);
        row.since = received.or_else(|| Some(time(record?.attempts().first()?.at))).or(row.last_at);
        Some(row)
    }

    /// The key's last run, from the key's record alone.
    #[doc(hidden)]
    pub fn of_key(key: &Key, stored: &Stored) -> Option<Self> {
        Self::of(Some(key.clone()), Some(stored), None)
    }

    /// The row of an event that completed `key` earlier. The key's record may describe later work by now.
    #[doc(hidden)]
    pub fn of_success(key: &Key, stored: &Stored, event_id: &str) -> Self {
        let is_it = |own: &Self| own.status >= EventStatus::Done || own.status == EventStatus::Incomplete;
        let own =
            Self::of_key(key, stored).filter(|own| is_it(own) && own.event_id.as_deref() == Some(event_id));
        own.unwrap_or_else(|| Self {
            event_id: Some(event_id.to_owned()),
            detail: "it has succeeded, and its key has had other work since".to_owned(),
            ..Self::new(EventStatus::Done, Some(key.clone()), None)
        })
    }

    /// Whether it [needs attention](EventStatus::needs_attention), or did until a newer event replaced it.
    pub fn is_failure(&self) -> bool {
        self.failed_as.is_some()
    }

    /// When its timer fires.
    pub fn due_at(&self) -> Option<DateTime<Utc>> {
        self.wait.map(|(_, due_at)| due_at)
    }

    /// Why the request of a failure is stored.
    pub fn source(&self) -> Option<Source> {
        self.request.as_ref().map(|request| request.source)
    }

    /// Whether it is stored with a route that a replay can reach.
    pub fn can_replay(&self) -> bool {
        self.is_open && self.request.as_ref().is_none_or(|request| request.can_replay())
    }
}

/// Formats a time for display to an operator.
pub fn format_time(time: DateTime<Utc>) -> String {
    time.format("%Y-%m-%d %H:%M:%S UTC").to_string()
}

fn describe_wait(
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
            if key.is_some_and(|key| key.has_succeeded() && !key.record.is_cancelled()) =>
        {
            "its request is deleted, but its key has succeeded".to_owned()
        }
        (EventStatus::Discarded, Some(None))
            if request.is_some_and(|request| discard_is_final(key, request)) =>
        {
            "its request is deleted, so it can't be replayed, and a copy is skipped".to_owned()
        }
        (EventStatus::Discarded, Some(None)) => "its request is deleted, so it can't be replayed".to_owned(),
        (EventStatus::Discarded, None) => "its key is free again, so its next delivery runs".to_owned(),
        _ if key.is_some_and(|key| key.record.mode == RunMode::Mutex) => "its mutex is free".to_owned(),
        _ if key.is_some_and(|key| key.record.is_erased()) => {
            format!("it has succeeded, and is erased{copies}")
        }
        _ => format!("it has succeeded{copies}"),
    }
}
