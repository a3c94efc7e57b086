//! Moves a journal between a claim and its store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::format::{Head, Step};
use super::journal::{Journal, Segment, retention};
use crate::history::RETENTION;
use crate::key::Key;
use crate::lease::blob::{Chunk, PARALLEL_CHUNKS, erase_in_background, write_chunks, write_chunks_in};
use crate::lease::{Claim, Entry, Retain};
use crate::store::record::DATA_LIMIT;
use crate::store::{BoxError, Completes, Record, Store, StoreError};

impl Record {
    /// The steps that the next run of the key need not run again.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the record keeps something else. [`StoreError::Refused`] if some steps are in chunks,
    /// which [`Store::steps`] reads. A record of [`Store::inspect`] has all of its steps, up to 64 KiB.
    pub fn steps(&self) -> Result<Vec<Step>, StoreError> {
        Ok(Journal::inline(&self.data, Duration::ZERO)?.to_steps())
    }
}

#[doc(hidden)]
impl Record {
    /// Whether it has a step other than a sleep or a wait, which have no side effects.
    pub fn has_effects(&self) -> bool {
        let Ok(Head { segments, tail }) = Head::decode(&self.data) else { return true };
        !segments.is_empty() || tail.iter().any(|step| step.deadline().is_none())
    }

    /// The last step that has finished, unless that is stored in a chunk.
    pub fn last_finished_step(&self) -> Option<String> {
        let tail = Head::decode(&self.data).ok()?.tail;
        tail.iter()
            .rfind(|step| step.value.is_some() && step.deadline().is_none())
            .map(|step| step.name.clone())
    }
}

impl Store {
    /// The steps of a key's record, including those in chunks.
    ///
    /// # Errors
    /// [`StoreError`], including when a chunk is missing or the record keeps something else.
    pub async fn steps(&self, key: &Key, record: &Record) -> Result<Vec<Step>, StoreError> {
        let owner = Entry { store: self.clone(), key: key.clone() };
        Ok(Journal::load(&owner, Head::decode(&record.data)?, Duration::ZERO, usize::MAX).await?.to_steps())
    }
}

/// Puts the steps from chunks back into a copy of a record, if they fit, so that [`Record::steps`] returns them.
pub(crate) async fn inline_steps(owner: &Entry, record: &mut Record) -> Result<(), StoreError> {
    let Ok(head) = Head::decode(&record.data) else { return Ok(()) };
    // Segments can be larger than the current steps, because they still contain marks that values have replaced.
    if (1..=2 * DATA_LIMIT).contains(&head.segments.iter().map(|blob| blob.bytes).sum()) {
        match Journal::load(owner, head, Duration::ZERO, usize::MAX).await.map(|journal| journal.flatten()) {
            Ok(Some(data)) => record.data = data,
            Err(error) if error.is_transient() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Blanks the chunks of a record that has been replaced.
pub(crate) async fn erase_steps(owner: &Entry, record: &Record) {
    for segment in Head::decode(&record.data).unwrap_or_default().segments {
        if segment.erase(owner).await.is_err() {
            segment.abandon(owner);
        }
    }
}

impl Claim {
    /// How long the chunks of the run must be kept.
    pub(super) fn chunk_retention(&self) -> Duration {
        // If this run fails, its record is kept as long as a dead letter, so the chunks must be too.
        let is_retained =
            self.attempt.as_ref().is_some_and(|attempt| attempt.tracking.retain == Retain::UntilDone);
        let least =
            if is_retained { (2 * RETENTION).saturating_add(self.time_limit) } else { Duration::ZERO };
        retention(&self.record, self.time_limit).max(least)
    }

    pub(crate) fn journal(&mut self) -> Result<&mut Journal, StoreError> {
        let journal = match self.journal.take() {
            Some(journal) => journal,
            None => Box::new(Journal::inline(&self.record.data, self.chunk_retention())?),
        };
        Ok(self.journal.insert(journal))
    }

    /// A copy of the claim that has one more step, for a transaction. Fails if the value can't be stored.
    pub(crate) fn with_step(&self, step: Arc<Step>, sealed: Option<Segment>) -> Result<Self, BoxError> {
        let (mut claim, name) = (self.twin(), step.name.clone());
        let journal = claim.journal()?;
        match sealed {
            Some(segment) => journal.push_sealed(step, segment),
            None => journal.push(step),
        }
        journal.get(&name).map_or(Ok(()), |step| step.check())?;
        claim.update_data();
        Ok(claim)
    }

    /// Puts the journal's steps into the record once their chunks are written, so that a renewal never waits for chunks.
    pub(crate) fn update_data(&mut self) {
        if let Some(journal) = &mut self.journal {
            let data = journal.encode();
            if journal.unwritten.is_empty() {
                self.record.data = data;
            }
        }
    }

    /// This claim's steps, which may not be stored yet, together with those that only the store has.
    pub(crate) fn merge_steps(&mut self, stored: &Bytes) -> Bytes {
        let had_journal = self.journal.is_some();
        if self.record.data == *stored {
            return stored.clone();
        }
        let (Ok(head), Ok(journal)) = (Head::decode(stored), self.journal()) else {
            return stored.clone();
        };
        journal.adopt(head);
        let data = journal.encode();
        if !journal.unwritten.is_empty() {
            return stored.clone();
        }
        // Without a lease, the caller sets the record's data itself.
        if !had_journal {
            self.journal = None;
        }
        data
    }

    pub(crate) fn unwritten_chunks(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| journal.unwritten.len())
    }

    /// Notes that these chunks are written, and returns the next ones.
    pub(super) fn next_chunks(&mut self, written: &[Chunk], count: usize) -> Vec<Chunk> {
        let Some(journal) = &mut self.journal else { return Vec::new() };
        journal.unwritten.retain(|chunk| !written.iter().any(|written| written.is(chunk)));
        if journal.unwritten.is_empty() && !written.is_empty() {
            journal.evict();
            self.update_data();
        }
        self.journal.iter().flat_map(|journal| &journal.unwritten).take(count).cloned().collect()
    }

    /// Writes the journal's chunks, for a claim that nobody renews. If this fails or is dropped, the next call resumes.
    pub(crate) async fn write_chunks(&mut self) -> Result<(), StoreError> {
        let mut written = Vec::new();
        loop {
            written = self.next_chunks(&written, PARALLEL_CHUNKS);
            if written.is_empty() {
                return Ok(());
            }
            write_chunks(&self.entry, &written).await?;
        }
    }

    /// Writes them in a transaction if the store can.
    pub(crate) async fn write_chunks_in<B: Completes<Tx>, Tx>(
        &mut self,
        backend: &B,
        tx: &mut Tx,
    ) -> Result<(), StoreError> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        if journal.unwritten.is_empty() {
            return Ok(());
        }
        write_chunks_in(&self.entry, std::mem::take(&mut journal.unwritten), backend, tx).await?;
        self.update_data();
        Ok(())
    }

    /// Blanks the chunks of a key that is done, in the background. If that fails, they expire.
    pub(crate) fn erase_chunks(&mut self) {
        if let Some(journal) = self.journal.take() {
            erase_in_background(&self.entry, journal.blobs());
        }
    }
}
