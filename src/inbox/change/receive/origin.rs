//! Finds out what has become of a message that Pub/Sub has forwarded to a dead-letter topic.
//!
//! Forwarding gives the message a new id. It keeps its *origin*: its subscription, publish time and data, whose hashes each
//! claim stores. Equal messages of one batch, *twins*, have the same origin, so any doubt holds the dead letter back.

use sha2::{Digest as _, Sha256};

use super::index::Origins;
use crate::document::read_key;
use crate::inbox::change::naming::name_in_idle_key;
use crate::inbox::state::rerun::{Rerun, rerun};
use crate::inbox::storage::last_attempt::LastAttempt;
use crate::inbox::storage::origin::{Original, UNKNOWN_ATTRIBUTES, hash_attributes, origin_of, short_data};
use crate::inbox::storage::progress::has_part;
use crate::inbox::storage::records::{self, ID_PREFIX, RequestRecord};
use crate::inbox::{Source, StoredRequest};
use crate::pubsub::dead_letter::is_of_dead_letter;
use pushonce_core::__private::{KeyHistory, Origin, short_digest};
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Entry;
use pushonce_core::store::{Store, StoreError, Stored};

/// Why running a dead letter may repeat work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Hazard {
    /// A message with its origin has succeeded under this key.
    #[error("an equal message is done, so probably a replay has run it, or its ack was lost")]
    Done(Key),
    /// It equals the stored message with this id.
    #[error("it equals another stored message, so Pub/Sub has probably forwarded it twice")]
    Twin(String),
    /// No unfinished key has its origin, and a finished one would have expired.
    #[error("it is older than the TTL, so the record of an earlier run may have expired")]
    PastTtl,
    /// This key has no origin, and has run while the message was being delivered.
    #[error("a run from before the upgrade may have been its own")]
    Unmarked(Key),
    /// It is a copy of another subscription's dead letter, which its route would have skipped if it had been up.
    #[error("it is a copy of another subscription's dead letter, which its route would have skipped")]
    OthersCopy,
    /// The message has no room for all attributes of a redrive.
    #[error("it has no room for the attributes of a redrive")]
    TooManyAttributes,
}

/// What the store has about a dead letter's message.
pub(in crate::inbox) enum Match {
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
    pub(in crate::inbox) async fn find(&self, letter: &StoredRequest) -> Result<Match, StoreError> {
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
            } else if rerun(request.read_work_key().await?.as_ref(), &request) != Rerun::Done {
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

    /// The key under which this dead letter would resume, once it is stored.
    pub async fn key_of(&self, letter: &StoredRequest) -> Result<Option<Key>, StoreError> {
        Ok(match self.find(letter).await? {
            Match::Request(request) => request.named_key(),
            Match::Key(original, _) => original.key(),
            _ => letter.named_key(),
        })
    }

    async fn read_keys(
        &self,
        letter: &StoredRequest,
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
        letter: &StoredRequest,
    ) -> Result<Option<RequestRecord>, StoreError> {
        let Some(found) = records::read(&self.store, space, id).await? else { return Ok(None) };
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

    pub(in crate::inbox) async fn find_earlier_twin(
        &self,
        letter: &StoredRequest,
    ) -> Result<Option<String>, StoreError> {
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
}

/// Finds the stored request of a dead letter that its route has published.
async fn find_published_request(
    store: &Store,
    letter: &StoredRequest,
) -> Result<Option<RequestRecord>, StoreError> {
    let (Some(key), Some(_)) = (letter.named_key(), &letter.source_message_id) else { return Ok(None) };
    let named = read_key(store, &key).await?.map(|stored| KeyHistory::of(&stored.record).into_requests());
    for id in named.unwrap_or_default().iter().rev() {
        let is_same = |found: &RequestRecord| {
            (&found.source_message_id, found.data_len) == (&letter.source_message_id, letter.data_len)
        };
        if let Some(found) = records::read(store, Space::Requests, id).await?.filter(is_same) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Names a forwarded dead letter in the key of its origin, so that no twin resumes that key too. False if the key is busy.
pub(in crate::inbox) async fn name_letter(
    store: &Store,
    original: &Original,
    seen: &Stored,
    id: &str,
) -> Result<bool, StoreError> {
    let Some(key) = original.key() else { return Ok(false) };
    if KeyHistory::of(&seen.record).into_requests().iter().any(|named| named == id) {
        return Ok(true);
    }
    name_in_idle_key(&Entry { store: store.clone(), key }, id, Some(&seen.version)).await
}
