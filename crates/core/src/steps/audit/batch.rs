//! `Batch`: the counts of a fan-out's items, and as many of its failures as a key's record has room for.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::line::{StepEnd, StepLine, cut};

/// Fewer items are told one by one.
pub(super) const MIN_ITEMS: usize = 3;
const MAX_BATCHES: usize = 8;
/// For the failures of all batches of a key.
const MAX_BYTES: usize = 4096;
const MAX_REASON_CHARS: usize = 160;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Batch {
    pub name: String,
    pub finished: usize,
    /// Permanently.
    pub failed: usize,
    pub accepted: usize,
    /// These have failed, or have no known end.
    pub unfinished: usize,
    pub failures: Vec<Failures>,
    /// The most items without a sleep or a wait between them. Steps such as `charge/3` and `charge/7`, days apart, are no batch.
    #[serde(skip)]
    pub(super) most_in_a_row: usize,
}

/// The ids of the items that have ended in one way, for one reason.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Failures {
    pub end: StepEnd,
    pub reason: Option<String>,
    pub ids: Vec<String>,
}

impl Batch {
    /// The fan-outs that are large enough to be summed up. The steps and waits come in the handler's order, each with its
    /// error, if that may be stored.
    pub fn all<'a>(steps: impl Iterator<Item = (&'a StepLine, Option<&'a str>)>) -> Vec<Self> {
        Self::count(steps)
            .into_iter()
            .filter(|batch| batch.most_in_a_row >= MIN_ITEMS)
            .take(MAX_BATCHES)
            .collect()
    }

    pub fn total(&self) -> usize {
        self.finished + self.failed + self.accepted + self.unfinished
    }

    pub fn has(&self, step: &str) -> bool {
        step.split_once('/').is_some_and(|(name, _)| cut(name) == self.name)
    }

    pub(super) fn count<'a>(steps: impl Iterator<Item = (&'a StepLine, Option<&'a str>)>) -> Vec<Self> {
        let (mut batches, mut bytes) = (BTreeMap::<_, Self>::new(), 0);
        let mut since_wait = BTreeMap::<_, usize>::new();
        for (step, error) in steps {
            if step.end.is_wait() {
                since_wait.clear();
                continue;
            }
            let Some((name, id)) = step.name.split_once('/') else { continue };
            let batch =
                batches.entry(name).or_insert_with(|| Self { name: cut(name).to_owned(), ..Self::default() });
            let in_a_row = since_wait.entry(name).and_modify(|count| *count += 1).or_insert(1);
            batch.most_in_a_row = batch.most_in_a_row.max(*in_a_row);
            *match step.end {
                StepEnd::Finished => &mut batch.finished,
                StepEnd::Failed => &mut batch.failed,
                StepEnd::Accepted => &mut batch.accepted,
                _ => &mut batch.unfinished,
            } += 1;
            if step.end == StepEnd::Finished || bytes > MAX_BYTES {
                continue;
            }
            let reason = error.map(|error| error.chars().take(MAX_REASON_CHARS).collect::<String>());
            bytes += cut(id).len() + r#""","#.len();
            match batch.failures.iter_mut().find(|known| known.end == step.end && known.reason == reason) {
                Some(known) => known.ids.push(cut(id).to_owned()),
                None => {
                    bytes += reason.as_ref().map_or(0, String::len)
                        + r#"{"end":"unfinished","reason":"","ids":[]},"#.len();
                    batch.failures.push(Failures { end: step.end, reason, ids: vec![cut(id).to_owned()] });
                }
            }
        }
        batches.into_values().collect()
    }
}
