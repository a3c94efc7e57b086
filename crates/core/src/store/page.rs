//! Lists the records of a store page by page, for operators.

use super::record::State;
use super::{Record, Store, StoreError, Stored};
use crate::key::range_of;
use crate::retry::retry;

/// Which records to list. The default is all, but a store may leave out the chunks of large values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// The first characters of `consumer:text`. `orders:` lists all keys of that consumer.
    pub prefix: String,
    /// The state in the record. A claim whose lease has expired is still `Claimed`.
    pub state: Option<State>,
}

impl Filter {
    /// Whether it matches the record of a key.
    pub fn takes(&self, key: &str, record: &Record) -> bool {
        key.starts_with(&self.prefix) && self.state.is_none_or(|state| state == record.state)
    }
}

#[doc(hidden)]
impl Filter {
    /// The prefix that lists all of pushonce's own records, including chunks.
    pub const RESERVED: &str = "pushonce-";

    /// The start of the keys that a list leaves unread: those of chunks, unless the prefix asks for them.
    pub fn skipped_prefix(&self) -> Option<&'static str> {
        const CHUNKS: &str = "pushonce-chunks:";
        (!self.prefix.starts_with(CHUNKS) && self.prefix != Self::RESERVED).then_some(CHUNKS)
    }

    /// Whether a list leaves this key unread.
    pub fn skips(&self, key: &str) -> bool {
        self.skipped_prefix().is_some_and(|prefix| key.starts_with(prefix))
    }

    /// If all matches have a [stored name](crate::key::Key::stored_name) that sorts after all other names: its first
    /// four characters.
    pub fn name_prefix(&self) -> Option<&'static str> {
        range_of(self.prefix.split_once(':')?.0)
    }

    /// If there is a [`name_prefix`](Self::name_prefix): a name that sorts just before those of all matches.
    pub fn range_start(&self) -> Option<String> {
        // The names of timers are never hashed, and each consumer's are listed apart.
        let is_narrow = self.prefix.starts_with("pushonce-timers:") && self.prefix.ends_with(':');
        self.name_prefix()
            .map(|range| if is_narrow { format!("{range}={}", self.prefix) } else { range.to_owned() })
    }
}

/// Which page of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The `next` of the page before; `None` for the first.
    pub after: Option<String>,
    /// The most records to look at. Zero counts as one. A page of large records has fewer.
    pub limit: usize,
}

impl Page {
    /// A page ends early once its records have about so many bytes.
    #[doc(hidden)]
    pub const MAX_BYTES: usize = 4 * 1024 * 1024;
}

impl Default for Page {
    /// The first page, of a hundred.
    fn default() -> Self {
        Self { after: None, limit: 100 }
    }
}

/// Reads a list page by page, with a few tries for each page.
#[derive(Debug)]
pub struct Pages<'a> {
    store: &'a Store,
    filter: Filter,
    next: Option<Page>,
}

impl<'a> Pages<'a> {
    /// Each page looks at up to `limit` records.
    pub fn new(store: &'a Store, filter: Filter, limit: usize) -> Self {
        Self { store, filter, next: Some(Page { after: None, limit }) }
    }

    /// Whether the last page has been read.
    pub fn is_done(&self) -> bool {
        self.next.is_none()
    }

    /// The records of the next page, or `None` after the last.
    ///
    /// # Errors
    /// [`StoreError`]. The next call reads the same page again.
    pub async fn next(&mut self) -> Result<Option<Vec<Found>>, StoreError> {
        let Some(page) = &self.next else { return Ok(None) };
        let listing = retry(StoreError::is_transient, || self.store.list(&self.filter, page)).await?;
        self.next = listing.next.map(|after| Page { after: Some(after), limit: page.limit });
        Ok(Some(listing.found))
    }
}

/// One page of a list.
#[derive(Debug, Default)]
pub struct Listing {
    /// The records that match the filter.
    pub found: Vec<Found>,
    /// Where the next page begins. `None` after the last. Only the store can interpret it.
    pub next: Option<String>,
}

/// A record in a list.
#[derive(Debug)]
pub struct Found {
    /// The key, as `consumer:text`. If it is longer than 128 KiB, or its record can't be read, this may be its name
    /// in the store.
    pub key: String,
    /// The record. One that can't be read is an error here, so that the other records are still listed.
    pub stored: Result<Stored, StoreError>,
}

impl Found {
    /// What it counts toward [`Page::MAX_BYTES`].
    #[doc(hidden)]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.stored.as_ref().map_or(0, |stored| stored.record.data.len())
    }
}
