//! Moves the parts of a stored request that don't fit its record into chunks, and back.

use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;

use super::request::{Part, StoredRequest};
use crate::document::Document as _;
use pushonce_core::__private::{Blob, DEAD_LETTER_TTL};
use pushonce_core::lease::Entry;
use pushonce_core::store::StoreError;
use pushonce_core::store::record::DATA_LIMIT;

/// Leaves room in the record for fields that are added later, such as an error or a grant.
const MAX_INLINE_BYTES: usize = DATA_LIMIT - 12 * 1024;
/// If a request is too large for its record even without its payloads, its other fields move to chunks too. A text field,
/// such as the key or the reason, also stays in the record if it is at most this long.
pub(crate) const MAX_FIELD_BYTES: usize = 1024;

impl StoredRequest {
    fn part(&mut self, part: Part) -> Option<&mut Option<Bytes>> {
        match part {
            Part::Head => None,
            Part::Data => Some(&mut self.data),
            Part::Body => Some(&mut self.http.as_mut()?.body),
            Part::OriginalBody => Some(&mut self.http.as_mut()?.original_body),
        }
    }

    /// The progress always stays in the record, for which `MAX_INLINE_BYTES` leaves room.
    fn encode_message(&self) -> Result<Bytes, StoreError> {
        self.clone().without_progress().encode()
    }

    pub(crate) fn fits(&self) -> Result<bool, StoreError> {
        let request = self.http.iter().flat_map(|request| [&request.body, &request.original_body]);
        let payload: usize = request.chain([&self.data]).flatten().map(Bytes::len).sum();
        Ok(payload <= MAX_INLINE_BYTES && self.encode_message()?.len() <= MAX_INLINE_BYTES)
    }

    /// Writes the large parts as chunks, and returns the rest of the request, which fits into a record.
    pub(super) async fn write_chunks(mut self, owner: &Entry) -> Result<Self, StoreError> {
        match self.move_to_chunks(owner).await {
            Ok(()) => Ok(self),
            Err(error) => {
                self.abandon_chunks(owner);
                Err(error)
            }
        }
    }

    /// Erases the chunks of a request that was never stored.
    pub(super) fn abandon_chunks(&self, owner: &Entry) {
        self.chunks.values().for_each(|blob| blob.abandon(owner));
    }

    async fn move_to_chunks(&mut self, owner: &Entry) -> Result<(), StoreError> {
        let body = self.http.as_ref().and_then(|request| request.body.clone());
        let key = self.named_key();
        let write = async |bytes: &Bytes| Blob::write_for(key.as_ref(), owner, bytes, DEAD_LETTER_TTL).await;
        for part in [Part::OriginalBody, Part::Body, Part::Data] {
            if self.fits()? {
                return Ok(());
            }
            let Some(bytes) = self.part(part).and_then(Option::take) else { continue };
            let at = body.as_ref().filter(|_| part == Part::Data).and_then(|body| find_base64(body, &bytes));
            match self.http.as_mut().filter(|_| at.is_some()) {
                Some(request) => request.data_at = at,
                None => _ = self.chunks.insert(part, write(&bytes).await?),
            }
        }
        if !self.fits()? {
            let head = write(&self.encode_message()?).await?;
            self.chunks.insert(Part::Head, head);
            self.strip_head();
        }
        Ok(())
    }

    /// Removes the fields that can be too large for a record: the HTTP request, the attributes and any long string.
    pub(super) fn strip_head(&mut self) {
        self.http = None;
        self.attributes.clear();
        let Self { reason, consumer, key, source_message_id, message_id, subscription, ordering_key, .. } =
            self;
        for field in [reason, consumer, key, source_message_id, message_id, subscription, ordering_key] {
            field.take_if(|text| text.len() > MAX_FIELD_BYTES);
        }
    }

    /// Erases everything except the fields that identify the event, such as the key. A long key is stored in the
    /// `Part::Head` chunk and is missing from `self`, so it is copied from `whole`: the same request with that chunk loaded.
    pub(crate) fn erase_head(&mut self, whole: &Self) {
        self.key = self.key.take().or_else(|| whole.key.clone());
        (self.reason, self.ordering_key) = (None, None);
        self.unknown.clear();
        self.strip_head();
    }

    /// Returns the request with its `Part::Head` chunk loaded, if it has one. The result is too large to store.
    pub(super) async fn read_head(&self, owner: &Entry) -> Result<Option<Self>, StoreError> {
        let Some(blob) = self.chunks.get(&Part::Head) else { return Ok(None) };
        let head: Self = serde_json::from_slice(&self.read_part(*blob, owner).await?)
            .map_err(|error| StoreError::Corrupt { what: format!("the head of {}: {error}", self.id) })?;
        let Self { state, source, reason, key, redriven, discarded_at, chunks, .. } = self.clone();
        let (reason, key) = (reason.or(head.reason), key.or(head.key));
        let whole = Self { state, source, reason, key, redriven, discarded_at, chunks, ..head };
        Ok(Some(whole.with_progress_of(self.clone())))
    }

    /// Reads all chunks. The result is too large to be written back.
    pub(super) async fn read_chunks(self, owner: &Entry) -> Result<Self, StoreError> {
        let mut entry = self.read_head(owner).await?.unwrap_or(self);
        for (part, blob) in entry.chunks.clone() {
            if part != Part::Head {
                let bytes = entry.read_part(blob, owner).await?;
                entry.part(part).map(|slot| slot.replace(bytes));
            }
        }
        if let Some(request) = &entry.http
            && let Some(at) = request.data_at.clone()
        {
            let data = request.body.as_ref().and_then(|body| BASE64_STANDARD.decode(body.get(at)?).ok());
            let corrupt = || StoreError::Corrupt { what: format!("the body of {} lacks its data", entry.id) };
            entry.data = Some(data.ok_or_else(corrupt)?.into());
        }
        Ok(entry)
    }

    async fn read_part(&self, blob: Blob, owner: &Entry) -> Result<Bytes, StoreError> {
        blob.read(owner, std::time::Duration::ZERO).await.map_err(|error| match error {
            StoreError::Corrupt { .. } => StoreError::Corrupt { what: format!("{} lacks a chunk", self.id) },
            error => error,
        })
    }

    pub(crate) fn without_data(mut self) -> Self {
        for part in [Part::Data, Part::Body, Part::OriginalBody] {
            self.part(part).map(Option::take);
        }
        self
    }

    /// Whether the message's data is stored, either in the request itself or in chunks that may not have been loaded.
    pub fn has_data(&self) -> bool {
        self.data.is_some()
            || self.chunks.contains_key(&Part::Data)
            || self.http.as_ref().is_some_and(|request| request.data_at.is_some())
    }

    /// Without the message's data, its HTTP request and its progress.
    #[must_use]
    #[doc(hidden)]
    pub fn without_payload(self) -> Self {
        Self { data: None, http: None, chunks: Default::default(), ..self.without_progress() }
    }
}

/// The byte range at which `body` contains `data` as a JSON string in standard base64, if it does.
fn find_base64(body: &[u8], data: &[u8]) -> Option<Range<usize>> {
    let length = base64::encoded_len(data.len(), true)?;
    let mut start = 0;
    for text in body.split(|byte| *byte == b'"') {
        if text.len() == length && BASE64_STANDARD.decode(text).is_ok_and(|decoded| decoded == data) {
            return Some(start..start + length);
        }
        start += text.len() + 1;
    }
    None
}
