//! The record of a task, stored under the task's id.

use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::document::Document;
use super::{Task, TaskId, digest};
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Amend, Entry, Stamp};
use pushonce_core::store::record::Record;
use pushonce_core::store::{Store, StoreError, Stored};

impl Document for Task {
    const NAME: &str = "a task";
}

/// The entry of a task.
pub(super) fn entry(store: &Store, id: TaskId) -> Result<Entry, StoreError> {
    Entry::in_space(store, Space::Tasks, id.to_string())
}

/// Whether `data` is the task's input. A record without a digest matches any data.
pub(super) fn is_input(record: &Record, data: &[u8]) -> bool {
    let Some(digest) = record.digest else { return true };
    let json = || std::str::from_utf8(data).ok().and_then(|text| digest::json(text).ok());
    digest == of_input(&digest::bytes(data)) || json().is_some_and(|hash| digest == of_input(&hash))
}

/// The digest that a task's record holds, made from the input's hash.
fn of_input(hash: &str) -> [u8; 32] {
    Sha256::digest(hash).into()
}

/// Writes a new task, unless its record exists. If the task has a time limit to start, a repeated
/// submission restarts it, because the first message may not have been published.
pub(super) fn create(
    task: &Task,
    input_hash: &str,
    ttl: Duration,
    current: Option<&Stored>,
    stamp: Stamp,
) -> Result<Amend<Task>, StoreError> {
    let task = match Task::find(current)? {
        Some((stored, found)) if found.state.is_terminal() || found.run_before == task.run_before => {
            // The task's record must not expire before the key's, which has just been extended.
            if stored.record.ttl.saturating_sub(stored.full_age()) >= ttl {
                return Ok(Amend::Leave(found));
            }
            found
        }
        _ => task.clone(),
    };
    let record = Record { digest: Some(of_input(input_hash)), ..task.new_record(current, ttl, stamp)? };
    Ok(Amend::Write(Box::new(record.stamped(stamp)), task))
}
