//! The findings of the audit. A key's findings share one marker, so a listing needs no further call to read them.
//!
//! That marker has no `key` at its top level, and its id is no dead letter's. So readers of other markers ignore it.

use chrono::{DateTime, Utc};

use super::marker::{FindingEntry as Entry, Findings, Marker, parse_key};
use super::records::id_of_key;
use crate::document::{Document as _, load, time};
use pushonce_core::__private::{DEAD_LETTER_TTL, Remark};
use pushonce_core::key::Key;
use pushonce_core::lease::{Amend, First};
use pushonce_core::store::{Store, StoreError};

/// A key keeps this many findings, and drops the oldest.
const MAX_FINDINGS: usize = 8;
const MAX_TEXT_CHARS: usize = 500;

/// A sign that a run has repeated or missed work although it succeeded, such as after a step was renamed.
///
/// A finding is no failure: its key stays done or waiting, and nothing runs again because of it. It is listed for 30 days,
/// or until it is [dismissed](crate::inbox::Inbox::dismiss). `docs/audit.md` lists the kinds.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The key of the run.
    pub key: Key,
    /// The step or the signal that the finding is about.
    pub step: String,
    /// What the run did, and what may have happened twice or not at all.
    pub detail: String,
    /// When the audit found it.
    pub found_at: DateTime<Utc>,
}

impl Marker {
    pub(crate) fn of_findings(key: &Key) -> Self {
        Self::of_letter(&format!("findings-{}", id_of_key(key)))
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let Some((findings, key)) = self.findings.as_ref().and_then(|own| Some((own, parse_key(&own.key)?)))
        else {
            return Vec::new();
        };
        let entries = findings.entries.iter().cloned();
        entries
            .map(|Entry { step, detail, at_us }| Finding {
                key: key.clone(),
                step,
                detail,
                found_at: time(at_us),
            })
            .collect()
    }
}

pub(crate) async fn read(store: &Store, key: &Key) -> Result<Vec<Finding>, StoreError> {
    let found = load::<Marker>(&Marker::of_findings(key).entry(store)?).await?;
    Ok(found.map(|marker| marker.findings()).unwrap_or_default())
}

/// Adds the remarks. One that the key has already only gets the current time.
pub(crate) async fn add(store: &Store, key: &Key, remarks: &[Remark]) -> Result<(), StoreError> {
    let cut = |text: &str| text.chars().take(MAX_TEXT_CHARS).collect::<String>();
    change(store, key, First::Nothing, |entries, at_us| {
        for Remark { step, text, .. } in remarks {
            entries.retain(|known| known.detail != cut(text));
            entries.push(Entry { step: cut(step), detail: cut(text), at_us });
        }
        entries.drain(..entries.len().saturating_sub(MAX_FINDINGS));
    })
    .await
}

pub(crate) async fn remove(store: &Store, finding: &Finding) -> Result<(), StoreError> {
    let is_it = |entry: &Entry| entry.detail == finding.detail && time(entry.at_us) == finding.found_at;
    change(store, &finding.key, First::Unread, |entries, _| entries.retain(|entry| !is_it(entry))).await
}

async fn change(
    store: &Store,
    key: &Key,
    first: First,
    change: impl Fn(&mut Vec<Entry>, u64) + Send + Sync,
) -> Result<(), StoreError> {
    let at = Marker::of_findings(key).entry(store)?;
    let changed = at.amend(first, |current, stamp| {
        let before = Marker::unexpired(current)?
            .and_then(|marker| marker.findings)
            .map_or_else(Vec::new, |own| own.entries);
        let (mut marker, mut entries) = (Marker::of_findings(key), before.clone());
        change(&mut entries, stamp.now);
        if entries == before {
            return Ok(Amend::Leave(false));
        }
        let is_empty = entries.is_empty();
        marker.findings = (!is_empty).then(|| Box::new(Findings { key: key.in_full(), entries }));
        Ok(Amend::Write(
            Box::new(marker.new_record(current, DEAD_LETTER_TTL, stamp)?.stamped(stamp)),
            is_empty,
        ))
    });
    let changed = changed.await?;
    if let Some(empty) = changed.latest.filter(|_| changed.value) {
        at.delete(&empty).await?;
    }
    Ok(())
}
