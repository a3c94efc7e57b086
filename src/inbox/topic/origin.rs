//! Finds out what has become of a message that Pub/Sub has forwarded to a dead-letter topic.
//!
//! Forwarding gives the message a new id. It keeps its *origin*: its subscription, publish time and data, whose hashes each
//! claim stores. Equal messages of one batch, *twins*, have the same origin, so any doubt holds the dead letter back.

use std::fmt;
use std::time::Duration;

use chrono::{DateTime, Utc};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::address::{self, Role};
use super::index::{Listed, Origins};
use super::receive::{find_published_request, mark_received};
use crate::delivery::payload::hash_data;
use crate::document::{read_key, time};
use crate::inbox::close::{delete_done, read_work_key};
use crate::inbox::reopen::name_in_idle_key;
use crate::inbox::sources::CONCURRENT_READS;
use crate::inbox::state::{Rerun, rerun};
use crate::inbox::storage::last_attempt::{LastAttempt, Original};
use crate::inbox::storage::letter::{DeadLetterEntry, Source};
use crate::inbox::storage::records::{self, ID_PREFIX, RequestRecord, Space};
use crate::inbox::storage::request::{StoredRequest, has_part};
use crate::inbox::storage::upsert::renew;
use crate::key_rule::EVENT_ID;
use crate::pubsub::dead_letter::is_of_dead_letter;
use pushonce_core::__private::{KeyHistory, Origin, short_digest, stable_hash};
use pushonce_core::key::Key;
use pushonce_core::lease::Entry;
use pushonce_core::store::{StoreError, Stored};
use sha2::{Digest as _, Sha256};

/// The hash of an unwrapped push's attributes, which can't be told from other headers.
pub(crate) const UNKNOWN_ATTRIBUTES: u32 = 0;

pub(crate) fn short(bytes: &[u8]) -> u32 {
    stable_hash(bytes) as u32
}

pub(super) fn short_data(data: &[u8]) -> u32 {
    hash_data(data) as u32
}

pub(crate) fn hash_time(time: DateTime<Utc>) -> u32 {
    short(&time.timestamp_millis().to_be_bytes())
}

/// Ignores their order. `None` if there are none.
pub(crate) fn hash_attributes<'a>(attributes: impl Iterator<Item = (&'a str, &'a str)>) -> Option<u32> {
    let own = attributes.filter(|(name, _)| !is_of_dead_letter(name));
    own.map(|(name, value)| short(name.as_bytes()).wrapping_mul(short(value.as_bytes()) | 1))
        .reduce(u32::wrapping_add)
}

pub(crate) fn is_older_than(letter: &RequestRecord, ttl: Duration) -> bool {
    (time(letter.now_us()) - letter.published_at.unwrap_or(letter.received_at))
        .to_std()
        .is_ok_and(|age| age >= ttl)
}

/// Why running a dead letter may repeat work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hazard {
    /// A message with its origin has succeeded under this key.
    Done(Key),
    /// It equals the stored message with this id.
    Twin(String),
    /// No unfinished key has its origin, and a finished one would have expired.
    PastTtl,
    /// This key has no origin, and has run while the message was being delivered.
    Unmarked(Key),
    /// It is a copy of another subscription's dead letter, which its route would have skipped if it had been up.
    OthersCopy,
    /// The message has no room for all attributes of a redrive.
    TooManyAttributes,
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Done(_) => "an equal message is done, so probably a replay has run it, or its ack was lost",
            Self::Twin(_) => "it equals another stored message, so Pub/Sub has probably forwarded it twice",
            Self::PastTtl => "it is older than the TTL, so the record of an earlier run may have expired",
            Self::Unmarked(_) => "a run from before the upgrade may have been its own",
            Self::OthersCopy => {
                "it is a copy of another subscription's dead letter, which its route would have skipped"
            }
            Self::TooManyAttributes => "it has no room for the attributes of a redrive",
        })
    }
}

/// What the store has about a dead letter's message.
pub(super) enum Match {
    Nothing,
    /// Its route has stored its request.
    Request(Box<RequestRecord>),
    /// Its key is unfinished, or this very dead letter has finished it.
    Key(Original, Box<Stored>),
    /// Its key doesn't depend on its message id and is done, so its route will skip it.
    Duplicate(String),
    Doubt(Hazard),
}

impl Origins {
    pub(super) async fn find(&self, letter: &DeadLetterEntry) -> Result<Match, StoreError> {
        let store = &self.store;
        if letter.source != Source::Attempts {
            return Ok(find_published_request(store, letter)
                .await?
                .map_or(Match::Nothing, |found| Match::Request(found.into())));
        }
        let Some(origin) = origin_of(letter) else { return Ok(Match::Nothing) };
        let (mut keys, link) =
            tokio::try_join!(self.read_keys(letter, origin), LastAttempt::read(store, letter))?;
        let listed = self
            .alike(Space::Requests, letter)
            .await?
            .iter()
            .filter(|it| it.data.is_none_or(|data| data == origin.data));
        let mut ids: Vec<_> = listed.map(|it| it.id.clone()).collect();
        let mut doubt = None;
        if let Some(LastAttempt { request, original, taken_by }) = link {
            ids.push(request);
            let linked = original.filter(|linked| keys.iter().all(|(own, _)| own.key != linked.key));
            if let Some(taker) = taken_by.filter(|taker| *taker != letter.id) {
                doubt = Some(Hazard::Twin(taker));
            } else if let Some((key, linked)) = linked.and_then(|linked| Some((linked.key()?, linked))) {
                keys.extend(read_key(store, &key).await?.map(|stored| (linked, stored)));
            }
        }
        ids.extend(keys.iter().flat_map(|(_, stored)| KeyHistory::of(&stored.record).into_requests()));
        ids.sort();
        ids.dedup();
        for id in &ids {
            let Some(request) = self.read_if_equal(Space::Requests, id, letter).await? else { continue };
            // Pub/Sub forwards no message that it knows to be acked, so such a request may be a twin's.
            let is_acked = request.is_given_up() || request.meta.wait.is_some();
            let is_by_id = request
                .named_key()
                .zip(request.source_message_id.as_ref())
                .is_some_and(|(key, id)| has_part(&key, id));
            let is_of_replayed_twin = request
                .source_message_id
                .as_ref()
                .is_some_and(|id| id.starts_with(ID_PREFIX) && *id != letter.id);
            let is_taken = request.message_id.is_some() || is_of_replayed_twin;
            if request.message_id.is_some() && request.message_id == letter.message_id {
                return Ok(Match::Request(request.into()));
            } else if !request.is_open() || is_taken || (is_acked && is_by_id) {
                doubt = Some(Hazard::Twin(request.id.clone()));
            } else if rerun(read_work_key(&request).await?.as_ref(), &request) != Rerun::Done {
                return Ok(Match::Request(request.into()));
            }
        }
        // The dead letter's own key comes first, and those that have succeeded come last.
        keys.sort_by_key(|(original, stored)| (original.message_id != letter.id, stored.has_succeeded()));
        for (original, stored) in keys {
            let Some(key) = original.key() else { continue };
            let id = &original.message_id;
            let is_by_id = id.is_empty() || has_part(&key, id) || stored.record.is_redriven();
            let mut taker = id.starts_with(ID_PREFIX).then(|| id.clone());
            for named in KeyHistory::of(&stored.record).into_requests() {
                if named != letter.id && records::find(store, &named).await?.is_some() {
                    taker = Some(named);
                }
            }
            match taker.filter(|_| is_by_id) {
                _ if *id == letter.id => return Ok(Match::Key(original, stored.into())),
                _ if stored.has_succeeded() && !is_by_id => return Ok(Match::Duplicate(original.message_id)),
                _ if stored.has_succeeded() || id.is_empty() => doubt = doubt.or(Some(Hazard::Done(key))),
                Some(taker) => doubt = doubt.or(Some(Hazard::Twin(taker))),
                None => return Ok(Match::Key(original, stored.into())),
            }
        }
        Ok(doubt.map_or(Match::Nothing, Match::Doubt))
    }

    async fn read_keys(
        &self,
        letter: &DeadLetterEntry,
        origin: Origin,
    ) -> Result<Vec<(Original, Stored)>, StoreError> {
        let attributes =
            hash_attributes(letter.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let mut keys = Vec::new();
        for key in self.keys_with(origin).await? {
            let Some(stored) = read_key(&self.store, &key).await? else { continue };
            let record = &stored.record;
            if record.origin().is_some_and(|(own, of_key)| {
                own.tag() == origin.tag() && [attributes, Some(UNKNOWN_ATTRIBUTES)].contains(&of_key)
            }) {
                let digest =
                    || short_digest(&Sha256::digest(letter.data.as_deref().unwrap_or_default()).into());
                let original = Original::new(&key, record.last_message().unwrap_or_default(), record.written);
                keys.push((
                    Original { own_payload: record.digest.is_some().then(digest), ..original },
                    stored,
                ));
            }
        }
        Ok(keys)
    }

    /// Reads a stored message, if it has the origin and the attributes of `letter`.
    async fn read_if_equal(
        &self,
        space: Space,
        id: &str,
        letter: &DeadLetterEntry,
    ) -> Result<Option<RequestRecord>, StoreError> {
        let Some(found) = space.read(&self.store, id).await? else { return Ok(None) };
        Ok(found.with_payload().await?.filter(|found| {
            let is_unwrapped = found
                .http
                .as_ref()
                .is_some_and(|http| http.header("x-goog-pubsub-subscription-name").is_some());
            let attributes = found.attributes.iter().filter(|(name, _)| !is_of_dead_letter(name));
            origin_of(found) == origin_of(letter)
                && found.data == letter.data
                && (is_unwrapped || attributes.eq(&letter.attributes))
        }))
    }

    /// Names the dead letter in its key, so that no twin resumes that key too. Returns false if the key is busy.
    pub(super) async fn take(
        &self,
        original: &Original,
        seen: &Stored,
        letter_id: &str,
    ) -> Result<bool, StoreError> {
        let Some(key) = original.key() else { return Ok(false) };
        if KeyHistory::of(&seen.record).into_requests().iter().any(|named| named == letter_id) {
            return Ok(true);
        }
        name_in_idle_key(&Entry { store: self.store.clone(), key }, letter_id, Some(&seen.version)).await
    }

    /// Returns what must run for a stored dead letter, which has its payload: itself with its key, or its route's request.
    /// Unless `is_dry`, the store then says so too.
    pub(crate) async fn resolve(
        &self,
        mut letter: RequestRecord,
        is_dry: bool,
    ) -> Result<(RequestRecord, Option<Hazard>), StoreError> {
        if letter.is_from_route() || letter.key.is_some() {
            let is_done = letter.source == Source::Attempts
                && read_work_key(&letter).await?.is_some_and(|key| letter.may_be_twins_success(&key));
            let hazard = letter.named_key().filter(|_| is_done).map(Hazard::Done);
            return Ok((letter, hazard));
        }
        let role = address::role_of_letter(&letter);
        let hazard = match self.find(&letter).await? {
            Match::Request(request) if is_dry => return Ok((*request, None)),
            Match::Request(request) => {
                let marked = renew(&request, |request| mark_received(request, &letter)).await?;
                let marked = marked.filter(|marked| marked.message_id == letter.message_id);
                if marked.is_none() && request.message_id != letter.message_id {
                    return Ok((letter, Some(Hazard::Twin(request.id.clone()))));
                }
                delete_done(&letter).await?;
                return Ok((*request, None));
            }
            Match::Key(original, stored) => {
                if !is_dry && self.take(&original, &stored, &letter.id).await? {
                    letter.update(|letter, _| original.apply_to(letter)).await?;
                }
                original.apply_to(&mut letter.request);
                None
            }
            Match::Doubt(hazard) => Some(hazard),
            _ if role == Some(Role::Skip) => Some(Hazard::OthersCopy),
            _ if is_older_than(&letter, self.ttl_of(&letter).await?) => Some(Hazard::PastTtl),
            Match::Duplicate(id) => {
                letter.request.source_message_id = Some(id);
                None
            }
            // Its attributes lead to its key, whatever its message id is.
            Match::Nothing if role == Some(Role::Source) || letter.attributes.contains_key(EVENT_ID) => None,
            Match::Nothing => match self.find_earlier_twin(&letter).await? {
                Some(twin) => Some(Hazard::Twin(twin)),
                None => self.find_unmarked(&letter).await?.map(Hazard::Unmarked),
            },
        };
        Ok((letter, hazard))
    }

    async fn find_earlier_twin(&self, letter: &StoredRequest) -> Result<Option<String>, StoreError> {
        let data = letter.data.as_deref().map(short_data);
        for other in self.alike(Space::Letters, letter).await? {
            let is_earlier =
                other.is_redriven || (other.received_at, &other.id) < (letter.received_at, &letter.id);
            if is_earlier
                && other.id != letter.id
                && other.attributes == letter.attributes
                && (other.data == data
                    || (other.data.is_none()
                        && self.read_if_equal(Space::Letters, &other.id, letter).await?.is_some()))
            {
                return Ok(Some(other.id.clone()));
            }
        }
        Ok(None)
    }

    /// Joins each dead letter with its route's request, before that request runs and is deleted. Returns whether any was.
    ///
    /// # Errors
    /// [`StoreError`]. Call it again.
    pub async fn join_requests(&self) -> Result<bool, StoreError> {
        let (requests, letters) =
            (self.messages(Space::Requests).await?, self.messages(Space::Letters).await?);
        let alike = letters.iter().filter(|(likeness, _)| requests.contains_key(likeness));
        let joins: Vec<_> = alike.map(|(_, letters)| Box::pin(self.join_alike(letters))).collect();
        stream::iter(joins)
            .buffer_unordered(CONCURRENT_READS)
            .try_fold(false, async |any, one| Ok(any | one))
            .await
    }

    /// One at a time, because twins compete for the same request.
    async fn join_alike(&self, letters: &[Listed]) -> Result<bool, StoreError> {
        let mut has_joined = false;
        for listed in letters.iter().filter(|listed| !listed.has_key) {
            let letter =
                Space::Letters.read(&self.store, &listed.id).await?.filter(|letter| letter.is_open());
            let Some(letter) = letter else { continue };
            let Some(letter) = letter.with_payload().await? else { continue };
            has_joined |= Box::pin(self.resolve(letter, false)).await?.0.is_from_route();
        }
        Ok(has_joined)
    }
}

/// Saves the reason in the dead letter, for the list of failures.
pub(crate) async fn hold_back(letter: &RequestRecord, hazard: &Hazard) -> Result<(), StoreError> {
    let reason = Some(format!("held back: {hazard}"));
    if letter.reason != reason {
        letter
            .update(|letter, _| {
                letter.reason.clone_from(&reason);
                letter.meta.error = None;
            })
            .await?;
    }
    Ok(())
}

fn origin_of(entry: &DeadLetterEntry) -> Option<Origin> {
    let (subscription, data) =
        (short(entry.subscription.as_ref()?.as_bytes()), short_data(entry.data.as_ref()?));
    Some(Origin { subscription, path: 0, time: hash_time(entry.published_at?), data })
}
