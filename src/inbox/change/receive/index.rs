//! Finds the keys and the stored messages that share an origin, for one command.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::sync::OnceCell;

use crate::inbox::StoredRequest;
use crate::inbox::list::sources::PAGE_SIZE;
use crate::inbox::storage::marker::parse_key;
use crate::inbox::storage::origin::{hash_time, short, short_data};
use crate::inbox::storage::progress::has_part;
use crate::inbox::storage::records::{self, RequestRecord};
use pushonce_core::__private::Origin;
use pushonce_core::execution::DEFAULT_TTL;
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Key, split};
use pushonce_core::retry::retry;
use pushonce_core::store::record::State;
use pushonce_core::store::{Filter, Found, Pages, Record, Store, StoreError};

/// Stored names begin with a hash, so the first keys of a scan are a random sample. If none of so many lacks its origin, and
/// the store's index finds one of them, the scan stops.
const SAMPLE_SIZE: usize = 1000;

/// What one command knows about the origins of keys and stored messages. It reads them when it first needs them.
#[derive(Debug)]
pub struct Origins {
    pub(in crate::inbox) store: Store,
    keys: OnceCell<Keys>,
    requests: OnceCell<Messages>,
    letters: OnceCell<Messages>,
}

#[derive(Debug, Default)]
struct Keys {
    /// `None` if the store's index is asked instead.
    by_tag: Option<HashMap<i64, Vec<Key>>>,
    /// The keys of message ids that have no origin, by the time of their last run, with their subscription if it is known.
    unmarked: Vec<(u64, Option<Arc<str>>, Key)>,
    /// The shortest TTL of each subscription's keys.
    ttls: HashMap<u32, Duration>,
}

/// Stored messages without their data, by the hashes of their subscription and publish time, and their length.
/// The map is ordered, so that a command makes the same store calls in the same order each time.
type Messages = BTreeMap<(u32, u32, u64), Vec<Listed>>;

/// Only what tells twins apart, because a command keeps one for every stored message.
#[derive(Debug)]
pub(in crate::inbox) struct Listed {
    pub(in crate::inbox) id: String,
    pub(in crate::inbox) received_at: DateTime<Utc>,
    pub(in crate::inbox) attributes: BTreeMap<String, String>,
    pub(in crate::inbox) has_key: bool,
    pub(in crate::inbox) is_redriven: bool,
    /// A hash of its data, unless that is in chunks.
    pub(in crate::inbox) data: Option<u32>,
}

impl Origins {
    /// For a command. It scans the store once, unless the store has an index.
    pub fn new(store: &Store) -> Arc<Self> {
        Arc::new(Self {
            store: store.clone(),
            keys: OnceCell::new(),
            requests: OnceCell::new(),
            letters: OnceCell::new(),
        })
    }

    /// For a route, which never scans. What it doesn't find is looked up again before a replay or a redrive.
    pub fn without_scan(store: &Store) -> Arc<Self> {
        let (requests, letters) = (Messages::new().into(), Messages::new().into());
        Arc::new(Self { store: store.clone(), keys: Keys::default().into(), requests, letters })
    }

    pub(in crate::inbox) async fn keys_with(&self, origin: Origin) -> Result<Vec<Key>, StoreError> {
        let Some(tag) = origin.tag() else { return Ok(Vec::new()) };
        let keys = self.keys().await?;
        if let Some(by_tag) = &keys.by_tag {
            return Ok(by_tag.get(&tag).cloned().unwrap_or_default());
        }
        match retry(StoreError::is_transient, || self.store.find_by_origin(tag)).await {
            // Only a route gets here without a sample that has proven the index.
            Err(StoreError::Refused { .. }) if keys.ttls.is_empty() => Ok(Vec::new()),
            found => Ok(found?.iter().filter_map(|found| parse_key(&found.key)).collect()),
        }
    }

    /// A key without an origin that has crashed or succeeded while Pub/Sub was delivering this message.
    pub(in crate::inbox) async fn find_unmarked(
        &self,
        letter: &StoredRequest,
    ) -> Result<Option<Key>, StoreError> {
        let micros = |time: DateTime<Utc>| time.timestamp_micros().cast_unsigned();
        let (from, until) = (
            letter.published_at.map_or(0, micros),
            micros(letter.forwarded_at.unwrap_or(letter.received_at)),
        );
        let unmarked = &self.keys().await?.unmarked;
        let during = unmarked[unmarked.partition_point(|(at, ..)| *at < from)..]
            .iter()
            .take_while(|(at, ..)| *at <= until);
        let mut own =
            during.filter(|(_, of, _)| of.is_none() || of.as_deref() == letter.subscription.as_deref());
        Ok(own.next().map(|(.., key)| key.clone()))
    }

    pub(in crate::inbox) async fn ttl_of(&self, letter: &StoredRequest) -> Result<Duration, StoreError> {
        let subscription = short(letter.subscription.as_deref().unwrap_or_default().as_bytes());
        Ok(self.keys().await?.ttls.get(&subscription).copied().unwrap_or(DEFAULT_TTL))
    }

    /// The open or redriven messages in `space` that have the subscription, publish time and length of this one.
    pub(in crate::inbox) async fn alike(
        &self,
        space: Space,
        letter: &StoredRequest,
    ) -> Result<&[Listed], StoreError> {
        let messages = self.messages(space).await?;
        Ok(likeness(letter).and_then(|likeness| messages.get(&likeness)).map_or(&[], Vec::as_slice))
    }

    pub(in crate::inbox) async fn messages(&self, space: Space) -> Result<&Messages, StoreError> {
        let cell = if space == Space::Requests { &self.requests } else { &self.letters };
        cell.get_or_try_init(|| list_messages(&self.store, space)).await
    }

    async fn keys(&self) -> Result<&Keys, StoreError> {
        self.keys.get_or_try_init(|| scan(&self.store)).await
    }
}

fn likeness(entry: &StoredRequest) -> Option<(u32, u32, u64)> {
    Some((short(entry.subscription.as_ref()?.as_bytes()), hash_time(entry.published_at?), entry.data_len))
}

async fn list_messages(store: &Store, space: Space) -> Result<Messages, StoreError> {
    let (mut messages, mut pages) = (Messages::new(), Pages::new(store, records::filter(space), PAGE_SIZE));
    while let Some(page) = pages.next().await? {
        for found in page {
            let Some(Ok(record)) = records::decode(store, found) else { continue };
            if record.is_tombstone() {
                continue;
            }
            let Some(RequestRecord { request, .. }) = record.with_head().await? else { continue };
            let data =
                request.data.as_deref().map(short_data).or(request.identity.origin.map(|origin| origin.data));
            if let Some(likeness) = likeness(&request) {
                let (has_key, is_redriven) = (request.key.is_some(), request.is_redriven());
                let StoredRequest { id, received_at, attributes, .. } = request;
                let alike = messages.entry(likeness).or_insert_with(|| Vec::with_capacity(1));
                alike.push(Listed { id, received_at, attributes, has_key, is_redriven, data });
            }
        }
    }
    Ok(messages)
}

async fn scan(store: &Store) -> Result<Keys, StoreError> {
    let (mut keys, mut by_tag, mut count) = (Keys::default(), HashMap::<_, Vec<_>>::new(), 0);
    let (mut pages, mut is_sampled) = (Pages::new(store, Filter::default(), PAGE_SIZE), false);
    while let Some(page) = pages.next().await? {
        for Found { key, stored } in page {
            let (Some(key), Ok(stored)) = (parse_key(&key), stored) else { continue };
            count += 1;
            let origin =
                stored.record.origin().map(|(origin, _)| origin).filter(|origin| origin.subscription != 0);
            let Some(origin) = origin else {
                keys.unmarked.extend(describe_unmarked(key, &stored.record));
                continue;
            };
            let ttl = keys.ttls.entry(origin.subscription).or_insert(stored.record.ttl);
            *ttl = stored.record.ttl.min(*ttl);
            origin.tag().into_iter().for_each(|tag| by_tag.entry(tag).or_default().push(key.clone()));
        }
        if count >= SAMPLE_SIZE
            && !pages.is_done()
            && !std::mem::replace(&mut is_sampled, true)
            && keys.unmarked.is_empty()
            && let Some(known) = by_tag.keys().next()
            && store.find_by_origin(*known).await.is_ok_and(|found| !found.is_empty())
        {
            return Ok(keys);
        }
    }
    keys.unmarked.sort_by_key(|(at, ..)| *at);
    Ok(Keys { by_tag: Some(by_tag), ..keys })
}

/// `None` unless the key is a message id, and has succeeded or crashed. A run that has failed has left a link instead.
fn describe_unmarked(key: Key, record: &Record) -> Option<(u64, Option<Arc<str>>, Key)> {
    let is_number = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    match record.state {
        State::Done => {
            let receipt = record.receipt.as_ref()?;
            let subscription = receipt.delivery.clone()?;
            has_part(&key, receipt.message.as_ref()?).then_some((receipt.at, Some(subscription), key))
        }
        State::Claimed if record.parked().is_none() => {
            let has_number = split(key.text()).unwrap_or_else(|| vec![key.text()]).iter().any(is_number);
            has_number.then_some((record.written, None, key))
        }
        _ => None,
    }
}
