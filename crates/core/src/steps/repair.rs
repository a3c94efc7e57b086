//! Changes one recorded step, for an operator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::value::RawValue;

use super::format::{Head, Step};
use super::journal::{Journal, retention};
use crate::lease::Entry;
use crate::lease::blob::write_chunks;
use crate::store::{Record, StoreError};

/// What an operator wants of a recorded step.
#[derive(Debug, Clone, Copy)]
pub enum Repair<'a> {
    /// It runs again.
    Rerun(&'a str),
    /// Its value could not be stored, and counts as `null`.
    Skip(&'a str),
}

/// The data of the record after the repair. The chunks that it names are written.
pub(crate) async fn repair(owner: &Entry, record: &Record, repair: Repair<'_>) -> Result<Bytes, StoreError> {
    let (head, retention) = (Head::decode(&record.data)?, retention(record, Duration::ZERO));
    let mut journal = Journal::load(owner, head, retention, usize::MAX).await?;
    let (Repair::Rerun(name) | Repair::Skip(name)) = repair;
    let Some(step) = journal.get(name).cloned() else {
        return Err(StoreError::refused(format!(
            "the key has no recorded step `{name}`. A key that has succeeded keeps none, so it can't repeat a single one. A failing step needs no reset. `pushonce show` lists the names"
        )));
    };
    match repair {
        Repair::Rerun(_) => journal.withdraw(name.to_owned()),
        Repair::Skip(_) if step.check().is_ok() => {
            return Err(StoreError::refused(format!(
                "the step `{name}` is recorded, and later runs skip it already"
            )));
        }
        Repair::Skip(_) => {
            journal.push(Arc::new(Step {
                value: Some(RawValue::NULL.to_owned()),
                no_value: None,
                ..(*step).clone()
            }));
        }
    }
    let data = journal.encode();
    write_chunks(owner, &journal.unwritten).await?;
    Ok(data)
}
