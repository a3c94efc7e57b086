//! The finished steps of a key, in memory.
//!
//! The latest ones are in the key's record. When they get too many or too large they are sealed into a segment, which
//! is never written again. So the cost of a step doesn't grow with the number of earlier ones.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::format::{Head, NoValue, Step, parse};
use crate::lease::blob::Chunk;
use crate::lease::{Blob, Entry, VALUE_LIMIT};
use crate::store::StoreError;
use crate::store::record::{DATA_LIMIT, Record};

/// The most steps of one key.
pub(super) const MAX_STEPS: usize = 10_000;
/// No further step of a key begins once its steps have more bytes than this.
pub(super) const TOTAL_LIMIT: usize = 16 * 1024 * 1024;
/// The most steps in the record itself.
const MAX_TAIL: usize = 100;
/// Concurrent steps that end together are sealed in groups of this size, because the tail is searched for each of them.
const MAX_UNSEALED: usize = 500;
/// A segment has no more bytes of values, unless it has only one, so that reading one value costs little more.
const SEGMENT_BYTES: usize = 256 * 1024;
/// A run keeps the values of its first segments in memory, up to so many bytes. It reads later ones when it needs them.
pub(super) const RESIDENT_BYTES: usize = 2 * 1024 * 1024;
/// A value up to this size stays in memory anyway, and is stored even if its key is full.
const SMALL_VALUE_BYTES: usize = 128;
const PARALLEL_SEGMENTS: usize = 4;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Journal {
    segments: Vec<Segment>,
    tail: Vec<Arc<Step>>,
    /// How many steps it has.
    count: usize,
    /// How long chunks must be kept.
    pub(super) retention: Duration,
    /// The chunks to write before a record may name the segments.
    pub(super) unwritten: Vec<Chunk>,
    /// The steps of transactions whose commit had no response, each with its segment. `adopt` settles them.
    in_doubt: Vec<(Blob, Arc<Step>)>,
}

#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(super) blob: Blob,
    is_evicted: bool,
    pub(super) steps: Arc<HashMap<String, Arc<Step>>>,
}

impl Segment {
    fn new(blob: Blob, steps: Vec<Arc<Step>>) -> Self {
        let steps = Arc::new(steps.into_iter().map(|step| (step.name.clone(), step)).collect());
        Self { blob, is_evicted: false, steps }
    }

    /// A new segment, and its chunks.
    pub(super) fn seal(steps: Vec<Arc<Step>>, retention: Duration) -> (Self, Vec<Chunk>) {
        // Estimate the size, because a buffer that grows would need twice the memory.
        let size = steps.iter().map(|step| step.name.len() + step.value_bytes() + 128).sum();
        let mut json = Vec::with_capacity(size);
        let _ = serde_json::to_writer(&mut json, &steps);
        let (blob, chunks) = Blob::split(&json.into(), retention);
        (Self::new(blob, steps), chunks)
    }

    pub(super) async fn read(owner: &Entry, blob: Blob, retention: Duration) -> Result<Self, StoreError> {
        parse(&blob.read(owner, retention).await?).map(|steps| Self::new(blob, steps))
    }

    fn without_values(&self) -> Self {
        let strip = |step: &Arc<Step>| {
            if step.value_bytes() <= SMALL_VALUE_BYTES {
                return step.clone();
            }
            let (name, at_us, outer) = (step.name.clone(), step.at_us, step.outer.clone());
            let (is_interim, evicted_to) = (step.is_interim, Some(self.blob));
            Arc::new(Step { name, at_us, outer, is_interim, evicted_to, ..Step::default() })
        };
        Self { is_evicted: true, ..Self::new(self.blob, self.steps.values().map(strip).collect()) }
    }
}

/// How long the chunks of a run that begins now must be kept. The record lives for a lease and a ttl after the run, and
/// as long again after a reset, or after a claim whose process dies before it has extended the chunks.
pub(super) fn retention(record: &Record, time_limit: Duration) -> Duration {
    record.lease.saturating_add(record.lifetime()).saturating_mul(2).saturating_add(time_limit)
}

impl Journal {
    /// The journal of a record that has all of its steps in itself.
    pub(super) fn inline(data: &[u8], retention: Duration) -> Result<Self, StoreError> {
        let Head { segments, tail } = Head::decode(data)?;
        if !segments.is_empty() {
            return Err(StoreError::refused(
                "some steps of this record are in chunks: read them with `Store::steps`",
            ));
        }
        Ok(Self { count: tail.len(), tail, retention, ..Self::default() })
    }

    /// Reads the segments, and extends those that would expire within `retention`. Only the first `resident` bytes of values
    /// stay in memory.
    pub(super) async fn load(
        owner: &Entry,
        head: Head,
        retention: Duration,
        resident: usize,
    ) -> Result<Self, StoreError> {
        let mut bytes = 0_usize;
        let read = |blob: Blob| {
            bytes = bytes.saturating_add(blob.bytes);
            let is_resident = bytes <= resident;
            async move {
                let _reserved = owner.store.reserve_value(blob.bytes).await;
                let segment = Segment::read(owner, blob, retention).await?;
                Ok::<_, StoreError>(if is_resident { segment } else { segment.without_values() })
            }
        };
        let segments =
            stream::iter(head.segments).map(read).buffered(PARALLEL_SEGMENTS).try_collect().await?;
        let journal = Self { segments, tail: head.tail, retention, ..Self::default() };
        Ok(Self { count: journal.current().count(), ..journal })
    }

    /// Frees the values that are beyond [`RESIDENT_BYTES`], once their chunks are written.
    pub(crate) fn evict(&mut self) {
        let mut bytes = 0;
        for segment in self.segments.iter_mut().filter(|_| self.unwritten.is_empty()) {
            bytes += segment.blob.bytes;
            if bytes > RESIDENT_BYTES && !segment.is_evicted {
                *segment = segment.without_values();
            }
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Arc<Step>> {
        let sealed = || self.segments.iter().rev().find_map(|segment| segment.steps.get(name));
        let latest = self.tail.iter().find(|step| step.name == name).or_else(sealed);
        latest.filter(|step| step.no_value != Some(NoValue::Withdrawn))
    }

    /// The checkpoints that no later one has replaced, the oldest first.
    pub(super) fn current(&self) -> impl Iterator<Item = &Arc<Step>> {
        let sealed = self.segments.iter().flat_map(|segment| {
            let mut steps: Vec<_> = segment.steps.values().collect();
            steps.sort_by_key(|step| (step.at_us, &step.name));
            steps
        });
        sealed
            .chain(&self.tail)
            .filter(|step| self.get(&step.name).is_some_and(|latest| Arc::ptr_eq(latest, step)))
    }

    pub(super) fn to_steps(&self) -> Vec<Step> {
        self.current().map(|step| Step::clone(step)).collect()
    }

    /// All steps as the data of one record, if they fit.
    pub(super) fn flatten(&self) -> Option<Bytes> {
        let data = Head { segments: Vec::new(), tail: self.current().cloned().collect() }.encode();
        (data.len() <= DATA_LIMIT).then_some(data)
    }

    pub(super) fn blobs(&self) -> Vec<Blob> {
        self.segments.iter().map(|segment| segment.blob).collect()
    }

    fn bytes(&self) -> usize {
        let tail = self.tail.iter().map(|step| step.name.len() + step.value_bytes());
        self.segments.iter().map(|segment| segment.blob.bytes).chain(tail).sum()
    }

    /// Whether one more step can be recorded beside the running ones, at least without its value.
    pub(super) fn has_room<'a>(&self, name: &str, running: impl ExactSizeIterator<Item = &'a str>) -> bool {
        // The journal may already count a running step by its mark. Looking that up is only worthwhile near the limit.
        let is_few = self.count + running.len() < MAX_STEPS
            || self.count + running.filter(|name| self.get(name).is_none()).count() < MAX_STEPS;
        is_few && name.len() <= DATA_LIMIT && self.bytes() + name.len() <= TOTAL_LIMIT
    }

    /// Adds a step, without its value if that exceeds a limit.
    pub(super) fn push(&mut self, mut step: Arc<Step>) {
        let size = step.value_bytes();
        if !self.fits(size) {
            let step = Arc::make_mut(&mut step);
            (step.value, step.no_value) = (None, Some(NoValue::TooLarge(size)));
        }
        if self.tail.len() >= MAX_UNSEALED {
            self.seal_tail();
        }
        self.replace(step);
    }

    /// The same for a step whose own segment is written already.
    pub(super) fn push_sealed(&mut self, step: Arc<Step>, segment: Segment) {
        if !self.fits(step.value_bytes()) {
            return self.push(step);
        }
        self.count += usize::from(self.get(&step.name).is_none());
        self.tail.retain(|earlier| earlier.name != step.name);
        self.segments.push(segment);
    }

    /// A value's size is known only after its side effect. So the step that crosses [`TOTAL_LIMIT`] keeps its value, and
    /// `has_room` refuses the next one. Only steps that were running by then can lose theirs.
    pub(super) fn fits(&self, value_bytes: usize) -> bool {
        value_bytes <= SMALL_VALUE_BYTES
            || (value_bytes <= VALUE_LIMIT && self.bytes() + value_bytes <= TOTAL_LIMIT + VALUE_LIMIT)
    }

    fn replace(&mut self, step: Arc<Step>) {
        self.count += usize::from(self.get(&step.name).is_none());
        self.tail.retain(|earlier| earlier.name != step.name);
        self.tail.push(step);
    }

    /// Removes the mark of a step that never began.
    pub(super) fn withdraw(&mut self, name: String) {
        self.count -= usize::from(self.get(&name).is_some());
        self.tail.retain(|step| step.name != name);
        if self.get(&name).is_some() {
            let no_value = Some(NoValue::Withdrawn);
            self.tail.push(Arc::new(Step { name, no_value, ..Step::default() }));
        }
    }

    /// The data for the record. Seals the tail first if it is too long for one.
    pub(super) fn encode(&mut self) -> Bytes {
        let values: usize = self.tail.iter().map(|step| step.value_bytes()).sum();
        if self.tail.len() <= MAX_TAIL && values <= DATA_LIMIT {
            let data = Head { segments: self.blobs(), tail: self.tail.clone() }.encode();
            if data.len() <= DATA_LIMIT {
                return data;
            }
        }
        self.seal_tail();
        Head { segments: self.blobs(), tail: Vec::new() }.encode()
    }

    fn seal_tail(&mut self) {
        while !self.tail.is_empty() {
            let mut bytes = 0;
            let fitting = self.tail.iter().take_while(|step| {
                bytes += step.value_bytes();
                bytes <= SEGMENT_BYTES
            });
            let count = fitting.count().max(1);
            let (segment, chunks) = Segment::seal(self.tail.drain(..count).collect(), self.retention);
            self.unwritten.extend(chunks);
            self.segments.push(segment);
        }
    }

    /// Remembers the new segments of `sent`, so that `adopt` can recover their steps if the commit's response is lost.
    pub(crate) fn note_unconfirmed(&mut self, sent: &Self) {
        let known = self.blobs();
        for segment in sent.segments.iter().filter(|segment| !known.contains(&segment.blob)) {
            self.in_doubt.extend(segment.steps.values().map(|step| (segment.blob, step.clone())));
        }
    }

    /// Adds the steps that only the store has, because the response to their commit was lost. A mark that only the
    /// store has is left out, because its work never began.
    pub(super) fn adopt(&mut self, stored: Head) {
        let committed = self.in_doubt.extract_if(.., |(blob, _)| stored.segments.contains(blob));
        let committed: Vec<_> = committed.map(|(_, step)| step).collect();
        for step in committed.into_iter().chain(stored.tail) {
            if step.value.is_some() && self.get(&step.name).is_none() {
                self.replace(step);
            }
        }
    }
}
