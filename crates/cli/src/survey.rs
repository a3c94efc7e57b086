//! `Survey`: the listings that a command needs to find its targets. Each is read once, however many targets there are.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pushonce::Store;
use pushonce::inbox::{Depth, Inbox, KeyEvents, Unfinished};
use pushonce::key::{Consumer, Key};
use pushonce::store::{Filter, Listing, Page, StoreError};
use tokio::sync::{Mutex, OnceCell};

use crate::BoxError;
use crate::store::{StoreArgs, retry};

/// How many keys a command works on at once.
pub(crate) const CONCURRENT_KEYS: usize = 64;

/// How many records are read without a scan. They are all of a small store.
const SAMPLE_SIZE: usize = 1000;
const BILLED_SAMPLE_SIZE: usize = 200;

/// How far the stored requests are searched for an event's id.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Reach {
    /// For a command that also takes a key without a record. Its cost must not grow with the inbox.
    FirstPage,
    WholeInbox,
}

/// Works on several items at once, and returns their results in order.
pub(crate) async fn for_each<T, U>(
    items: impl IntoIterator<Item = T>,
    work: impl AsyncFn(T) -> Result<U, BoxError>,
) -> Result<Vec<U>, BoxError> {
    stream::iter(items).map(|item| Box::pin(work(item))).buffered(CONCURRENT_KEYS).try_collect().await
}

pub(crate) fn sample_size(args: &StoreArgs) -> usize {
    if args.bills_reads() { BILLED_SAMPLE_SIZE } else { SAMPLE_SIZE }
}

/// It never reads again, so keep it only for one command.
pub(crate) struct Survey<'a> {
    pub(crate) store: &'a Store,
    sample_size: usize,
    first_page: OnceCell<Unfinished>,
    whole_inbox: OnceCell<Unfinished>,
    consumers: OnceCell<Vec<Consumer>>,
    /// By prefix.
    samples: Mutex<HashMap<String, Arc<Listing>>>,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(args: &StoreArgs, store: &'a Store) -> Self {
        Self { sample_size: sample_size(args), ..Self::small(store) }
    }

    /// With samples that are cheap on any store.
    pub(crate) fn small(store: &'a Store) -> Self {
        let (first_page, whole_inbox, consumers, samples) = Default::default();
        Self { store, sample_size: BILLED_SAMPLE_SIZE, first_page, whole_inbox, consumers, samples }
    }

    pub(crate) async fn unfinished(&self, reach: Reach) -> Result<&Unfinished, StoreError> {
        let is_whole = reach == Reach::WholeInbox || self.whole_inbox.initialized();
        let cell = if is_whole { &self.whole_inbox } else { &self.first_page };
        cell.get_or_try_init(|| Box::pin(async move { Inbox::new(self.store).unfinished(is_whole).await }))
            .await
    }

    /// Those in the store's directory.
    pub(crate) async fn consumers(&self) -> Result<&[Consumer], StoreError> {
        Ok(self.consumers.get_or_try_init(|| self.store.consumers()).await?)
    }

    /// The first records whose keys have this prefix.
    pub(crate) async fn sample(&self, prefix: String) -> Result<Arc<Listing>, StoreError> {
        let mut samples = self.samples.lock().await;
        if let Some(sample) = samples.get(&prefix) {
            return Ok(sample.clone());
        }
        let (filter, page) = (Filter { prefix, state: None }, Page { after: None, limit: self.sample_size });
        let sample = Arc::new(retry(async || self.store.list(&filter, &page).await).await?);
        samples.insert(filter.prefix, sample.clone());
        Ok(sample)
    }

    /// The events that the key's record names, and its others among the first stored requests.
    pub(crate) async fn events_of(&self, key: &Key) -> Result<KeyEvents, StoreError> {
        let (inbox, unfinished) = (Inbox::new(self.store), self.unfinished(Reach::FirstPage).await?);
        let mut found = inbox.events_of(key, Depth::Named).await?;
        for id in unfinished.with_key(key) {
            if found.events.iter().all(|named| named.id.as_deref() != Some(id)) {
                found.events.extend(inbox.event(id).await?);
            }
        }
        Ok(KeyEvents { is_cut: unfinished.is_cut, ..found })
    }
}
