//! The history of a key: which events have run under it, and which arrivals its successes stand for.
//!
//! A stored request can survive its key's success, by a crash or a duplicate's late write. So the key remembers its
//! successes, and a request is done, still open, or superseded by later work. All times are microseconds since the Unix
//! epoch, by the clocks of the instances.

mod retention;

use serde::{Deserialize, Serialize};

pub use self::retention::DEAD_LETTER_TTL;
pub(crate) use self::retention::RETENTION;
use crate::key::hex;
use crate::lease::machine::PayloadValue;
use crate::store::Stored;
use crate::store::record::{Progress, Record, State};
use crate::time::duration_micros;

/// A request that only a forgotten success has covered is listed, and needs `--from-start`.
const MAX_SUCCESSES: usize = 16;
/// A listing deletes the done requests that these hints miss.
const MAX_REQUESTS: usize = 16;

/// The event that claims a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventTag {
    /// A short hash of its id, or of its payload if it has none.
    pub name: String,
    /// A short hash of its payload.
    pub payload: String,
    #[serde(flatten)]
    pub url: UrlTag,
    /// A short hash of its attributes, unless it has none or they are headers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attributes: Option<String>,
}

/// Short hashes of the parts of a URL that can tell two events of one route apart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UrlTag {
    /// Only on a route with path parameters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
}

/// The event of a claim.
#[derive(Debug)]
pub struct TrackedEvent {
    pub tag: EventTag,
    /// The id of its request, if that is stored before the claim.
    pub request: Option<String>,
    pub arrival: u64,
    /// Whether the key is not the one that today's rule derives.
    pub has_earlier_key: bool,
}

/// A stored request whose work may be done.
#[derive(Debug)]
pub struct Subject<'a> {
    pub name: Option<&'a str>,
    /// `None` if a success for any one request counts.
    pub id: Option<&'a str>,
    /// The [`short_digest`]s of its payload. `None` if a success with any payload counts.
    pub payloads: Option<&'a [String]>,
    /// The digest of its payload's canonical form, in hex.
    pub canonical: Option<&'a str>,
}

/// A run that succeeded, and the arrivals that it stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Success {
    from_us: u64,
    at_us: u64,
    until_us: u64,
    /// The name of its event, which is done however long ago it arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    event: Option<String>,
    /// The [`short_digest`] of its payload, under a payload check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    /// The same payload in any formatting, if it has a canonical form.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<PayloadValue>,
    /// The id of the only stored request that it stands for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    only_for: Option<String>,
}

/// The member `windows` of a key's record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyHistory {
    /// A request that arrived earlier is no part of the key's current work.
    from_us: u64,
    /// The event of the last claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    claimed_by: Option<EventTag>,
    /// The event that recorded the first of the steps, if that is another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    steps_by: Option<EventTag>,
    /// The request of that claim, if it has used the key of an earlier rule. Its success stands for no other request,
    /// because today's rule may tell them apart.
    #[serde(skip_serializing_if = "Option::is_none")]
    only_for: Option<String>,
    /// The ids of the stored requests that a success may delete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    requests: Vec<String>,
    /// When the current work first waited for a timer. Its success stands for the arrivals since a ttl before that.
    #[serde(skip_serializing_if = "Option::is_none")]
    waited_us: Option<u64>,
    /// When an operator last reset the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    reset_us: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    successes: Vec<Success>,
}

/// Enough of a SHA-256 to tell the events of one key apart.
pub fn short_digest(digest: &[u8; 32]) -> String {
    hex(&digest[..8])
}

/// A short hash of an event's id. Records refer to events by this *name*, because an id can be long, or be personal data.
pub fn event_name(id: &str) -> String {
    crate::key::spaces::hash(id)[..16].to_owned()
}

impl KeyHistory {
    /// Includes what the rest of the record says, because a completion doesn't write the member, and a record may lack it.
    pub fn of(record: &Record) -> Self {
        let ttl = duration_micros(record.ttl);
        let mut history = record.members.windows.clone().unwrap_or_else(|| Self {
            from_us: record.failing_since().unwrap_or_default().saturating_sub(ttl),
            ..Self::default()
        });
        history.from_us = history.from_us.max(record.members.replaced_us.unwrap_or_default());
        let Some(receipt) = record.receipt.as_ref().filter(|receipt| receipt.progress == Progress::Finished)
        else {
            return history;
        };
        // Without the member, a claim of a key that is not done any more has kept the receipt of earlier work.
        let is_earlier = record.state != State::Done && record.holder.is_some();
        if history.successes.last().is_none_or(|last| last.at_us != receipt.at) {
            let until_us = match record.state {
                State::Done => receipt.at.saturating_add(ttl),
                _ => receipt.at.saturating_add(ttl).min(record.written),
            };
            let claimed_by = history.claimed_by.take().map(|event| event.name);
            let only_for = history.only_for.take();
            if only_for.is_some() {
                history.from_us = until_us;
            }
            let earliest = history.waited_us.take().unwrap_or(receipt.at).saturating_sub(ttl);
            history.successes.push(Success {
                from_us: (if is_earlier { 0 } else { history.from_us }).max(earliest),
                at_us: receipt.at,
                until_us,
                event: receipt.message.as_deref().map(event_name).or(claimed_by),
                digest: record.digest.as_ref().map(short_digest),
                value: PayloadValue::of(record),
                only_for,
            });
            history.from_us = history.from_us.max(until_us);
            (history.steps_by, history.requests) = (None, Vec::new());
        }
        history
    }

    /// The ids of the stored requests of the current work. One that has never claimed the key may be missing.
    pub fn into_requests(self) -> Vec<String> {
        self.requests
    }

    /// The event of the last claim, unless that has succeeded.
    pub fn claimant(&self) -> Option<&EventTag> {
        self.claimed_by.as_ref()
    }

    pub fn is_claimed_by(&self, name: Option<&str>) -> bool {
        self.claimant().map(|tag| tag.name.as_str()) == name
    }

    /// The event that recorded the first step, if the key has any.
    pub fn steps_owner(&self) -> Option<&EventTag> {
        self.steps_by.as_ref().or(self.claimant())
    }

    /// Whether the current work has had only one event.
    pub(crate) fn has_one_event(&self) -> bool {
        self.steps_by.is_none() && self.requests.len() <= 1
    }

    /// Whether the current work is that of the event with this name.
    pub fn is_work_of(&self, name: &str) -> bool {
        self.claimed_by.iter().chain(&self.steps_by).any(|tag| tag.name == name)
    }

    /// Whether that event has run under the key, now or in a success that the key remembers.
    pub fn has_run(&self, name: &str) -> bool {
        self.is_work_of(name) || self.successes.iter().any(|success| success.event.as_deref() == Some(name))
    }

    /// Whether that event has succeeded under the key before the work that `record` shows.
    pub fn has_succeeded_before(&self, name: &str, record: &Record) -> bool {
        let current =
            record.receipt.as_ref().filter(|_| record.state == State::Done).map(|receipt| receipt.at);
        self.successes
            .iter()
            .any(|success| success.event.as_deref() == Some(name) && Some(success.at_us) != current)
    }

    /// Whether the current work began too late to include this arrival.
    pub fn began_after(&self, arrival: u64) -> bool {
        arrival < self.from_us
    }

    /// The earliest arrival that the current work includes.
    pub(crate) fn start_us(&self) -> u64 {
        self.from_us
    }

    pub fn last_reset(&self) -> Option<u64> {
        self.reset_us
    }

    /// Whether a success stands for this arrival of a request.
    pub fn covers(&self, Subject { name, id, payloads, canonical }: &Subject<'_>, arrival: u64) -> bool {
        self.successes.iter().any(|success| {
            let is_own = name.is_some() && success.event.as_deref() == *name;
            let has_value = || success.value.as_ref().zip(*canonical).is_some_and(|(done, own)| done.is(own));
            arrival <= success.until_us
                && (is_own || success.from_us <= arrival)
                && success
                    .digest
                    .as_ref()
                    .zip(*payloads)
                    .is_none_or(|(done, own)| own.contains(done) || has_value())
                && success.only_for.as_deref().zip(*id).is_none_or(|(only, own)| only == own)
        })
    }

    /// Starts new work in `next`, for an event that arrived at `arrival`. The previous work ended at `previous_end`.
    pub(crate) fn begin_work(&mut self, next: &mut Record, arrival: u64, previous_end: u64) {
        self.from_us = previous_end.max(arrival.saturating_sub(duration_micros(next.ttl))).min(arrival);
        (self.claimed_by, self.steps_by, self.requests, self.waited_us) = (None, None, Vec::new(), None);
        // A dead letter may still refer to the steps before that.
        if next.members.retained.take().is_some() {
            next.members.replaced_us = Some(self.from_us);
        }
    }

    /// A claim proves that the last success doesn't stand for its arrival, whatever the clocks say.
    pub(crate) fn note_claim(mut self, next: &mut Record, event: Option<&TrackedEvent>, arrival: u64) {
        if let Some(last) = self.successes.last_mut().filter(|last| arrival > last.at_us) {
            last.until_us = last.until_us.min(arrival - 1);
        }
        let recorder = self.steps_by.take().or(self.claimed_by.take()).filter(|_| !next.data.is_empty());
        self.claimed_by = event.map(|event| event.tag.clone());
        self.steps_by = recorder.filter(|recorder| Some(recorder) != self.claimed_by.as_ref());
        let request = event.and_then(|event| event.request.as_deref());
        self.only_for =
            request.filter(|_| event.is_some_and(|event| event.has_earlier_key)).map(str::to_owned);
        self.with_request(request).write(next);
    }

    pub(crate) fn note_failed_request(next: &mut Record, id: &str, event: EventTag) {
        Self { claimed_by: Some(event), ..Self::of(next) }.with_request(Some(id)).write(next);
    }

    /// Lets the key's success delete this request.
    pub fn note_request(next: &mut Record, id: &str) {
        Self::of(next).with_request(Some(id)).write(next);
    }

    pub(crate) fn note_wait(next: &mut Record, now: u64) {
        let history = Self::of(next);
        Self { waited_us: history.waited_us.or(Some(now)), ..history }.write(next);
    }

    /// Ends the window of each success, because a deferred event is checked against them before it claims the key.
    pub(crate) fn note_reset(next: &mut Record, now: u64) {
        let mut history = Self::of(next);
        for success in &mut history.successes {
            success.until_us = success.until_us.min(now);
        }
        Self { from_us: history.from_us.min(now), reset_us: Some(now), ..history }.write(next);
    }

    /// The record that `cancel` makes done. Its success stands for every request of the current work, and it still
    /// names them, which leads an erasure to those that are stored under an earlier key.
    pub(crate) fn note_cancel(mut record: Record, cancel: impl FnOnce(Record) -> Record) -> Record {
        let history = Self { waited_us: Some(0), only_for: None, ..Self::of(&record) };
        let requests = history.requests.clone();
        history.write(&mut record);
        let mut next = cancel(record);
        Self { requests, ..Self::of(&next) }.write(&mut next);
        next
    }

    /// Lets the last success stand for the whole of the record's ttl.
    pub(crate) fn extend_last_success(record: &mut Record) {
        let mut history = Self::of(record);
        if let Some(last) = history.successes.last_mut() {
            last.until_us = last.at_us.saturating_add(duration_micros(record.ttl));
            history.from_us = last.until_us;
        }
        history.write(record);
    }

    fn with_request(mut self, id: Option<&str>) -> Self {
        let is_new = self.requests.iter().all(|known| Some(known.as_str()) != id);
        self.requests.extend(id.filter(|_| is_new).map(str::to_owned));
        self
    }

    pub(crate) fn write(mut self, record: &mut Record) {
        self.successes.drain(..self.successes.len().saturating_sub(MAX_SUCCESSES));
        self.requests.drain(..self.requests.len().saturating_sub(MAX_REQUESTS));
        record.members.windows = Some(self);
    }
}

#[doc(hidden)]
impl Stored {
    /// Whether the key's only work has succeeded within its ttl, for any payload. Then no request under it can be open.
    pub fn has_only_succeeded(&self) -> bool {
        let is_for_all = |success: &Success| success.digest.is_none() && success.only_for.is_none();
        self.has_succeeded()
            && !self.is_past_ttl()
            && self.record.members.replaced_us.is_none()
            && matches!(&KeyHistory::of(&self.record).successes[..], [only] if is_for_all(only))
    }
}
