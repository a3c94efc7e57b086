//! The rules of large values, checked at every write.

use pushonce::key::Key;
use pushonce::store::record::Record;
use pushonce_core::key::spaces::Space;
use pushonce_core::store::record::DATA_LIMIT;
use serde::Deserialize;

use super::{Entry, Ledger, Records, Rule};
use crate::simulation::totals::Seen;

#[derive(Deserialize)]
pub(crate) struct Segment {
    id: String,
    bytes: usize,
}

pub(crate) fn is_chunk(key: &Key) -> bool {
    *key.consumer() == Space::Chunks.consumer()
}

/// The segments that a record names. It skips the values after them, which would take most of a schedule's time.
pub(crate) fn segments(record: &Record) -> Vec<Segment> {
    let Some(list) = record.data.strip_prefix(br#"{"journal":{"segments":"#) else { return Vec::new() };
    Vec::deserialize(&mut serde_json::Deserializer::from_slice(list)).unwrap()
}

impl Ledger {
    pub(crate) fn chunk_written(&mut self, key: &Key, before: Option<&Entry>, next: &Record) {
        match before {
            None => self.totals.add(Seen::ChunksWritten),
            Some(_) if next.data.is_empty() => self.totals.add(Seen::ChunksErased),
            Some(before) if before.record.data == next.data => {}
            Some(_) => self.violated(Rule::ChunksAreIntact, format!("{key} is overwritten")),
        }
    }

    pub(crate) fn check_chunks(&mut self, records: &Records) {
        for (key, head) in records.iter().filter(|(key, _)| !is_chunk(key)) {
            for Segment { id, bytes } in segments(&head.record) {
                self.totals.add(Seen::SegmentsChecked);
                for index in 0..bytes.div_ceil(DATA_LIMIT) {
                    let name = format!("-{id}-{index}");
                    let chunk = records.iter().find(|(key, _)| key.text().ends_with(&name));
                    if chunk.is_none_or(|(_, chunk)| chunk.record.data.is_empty()) {
                        self.violated(Rule::ChunksAreIntact, format!("{key} lacks chunk {index} of {id}"));
                    }
                }
            }
        }
    }
}
