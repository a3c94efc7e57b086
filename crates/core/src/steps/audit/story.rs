//! `Story`: the names, times and endings of its steps that a done key keeps.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::line::{StepLine, cut};
use super::trail::Trail;
use crate::lease::Op;
use crate::store::record::{Record, State};

/// Limits the JSON of a story's steps.
const MAX_BYTES: usize = 2048;
/// More steps than fit, even with the shortest names.
const MAX_STEPS: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Story {
    /// The time of the receipt that it belongs to. A stored record may have the story of the key's earlier work.
    at_us: u64,
    pub steps: Vec<StepLine>,
    /// How many steps didn't fit.
    pub omitted: usize,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub batches: Vec<Batch>,
}

impl Story {
    /// If not all steps fit, it keeps the first and the last of each sort, so that a fan-out doesn't crowd out the rest.
    pub fn of<'a>(steps: impl Iterator<Item = &'a StepLine>, batches: Vec<Batch>) -> Self {
        let mut sorts = HashMap::<_, Vec<_>>::new();
        for (place, step) in steps.enumerate() {
            sorts
                .entry((step.name.contains('/'), step.end, step.is_skipped))
                .or_default()
                .push((place, step));
        }
        let mut ranked = Vec::new();
        for sort in sorts.values() {
            ranked.extend(
                sort.iter().enumerate().map(|(index, step)| (index.min(sort.len() - 1 - index), *step)),
            );
        }
        ranked.sort_by_key(|(rank, (place, _))| (*rank, *place));
        // A batch stands for its items, so it takes up to half of their room.
        let taken = batches.iter().flat_map(serde_json::to_vec).map(|json| json.len()).sum::<usize>();
        let (count, mut bytes) = (ranked.len(), taken.min(MAX_BYTES / 2));
        let mut kept: Vec<_> = (ranked.into_iter().take(MAX_STEPS))
            .map(|(_, (place, step))| {
                let ellipsis = if cut(&step.name) == step.name { "" } else { "…" };
                (place, StepLine { name: format!("{}{ellipsis}", cut(&step.name)), ..*step })
            })
            .take_while(|(_, step)| {
                bytes += serde_json::to_vec(step).map_or(MAX_BYTES, |json| json.len() + 1);
                bytes < MAX_BYTES
            })
            .collect();
        kept.sort_by_key(|(place, _)| *place);
        Self {
            at_us: 0,
            batches,
            omitted: count - kept.len(),
            steps: kept.into_iter().map(|(_, step)| step).collect(),
        }
    }
}

/// What the last write of a run with steps adds to the key's record.
#[derive(Debug, Clone)]
pub(crate) struct RunRecord {
    pub(super) story: Story,
    pub(super) trail: Trail,
}

impl RunRecord {
    pub(crate) fn write(&self, next: &mut Record, op: &Op) {
        match (op, &next.receipt) {
            (Op::Complete(_), Some(receipt)) => {
                next.members.story = Some(Story { at_us: receipt.at, ..self.story.clone() });
                next.members.remove(|it| &mut it.trail);
            }
            // Without a recorded step, the next run can't leave one out.
            _ if next.data.is_empty() && self.trail.batches.is_empty() => {}
            _ => next.members.trail = Some(self.trail.clone()),
        }
    }
}

#[doc(hidden)]
impl Record {
    /// Keeps the names and endings of the steps, which a cancel at this time drops.
    pub(crate) fn keep_story(&mut self, now_us: u64) {
        let lines = self.step_lines(now_us);
        if !lines.is_empty() {
            let batches = Batch::all(lines.iter().map(|line| (line, None)));
            self.members.story = Some(Story { at_us: now_us, ..Story::of(lines.iter(), batches) });
        }
    }

    /// The batches of an unfinished key, as the last run that has ended left them.
    pub fn last_batches(&self) -> Vec<Batch> {
        self.members.trail.clone().map(|trail| trail.batches).unwrap_or_default()
    }

    /// The steps of the run that has completed the key. `None` if it had none, or if they are erased.
    pub fn story(&self) -> Option<Story> {
        let story = self.members.story.clone().filter(|_| self.state == State::Done && !self.is_erased())?;
        (story.at_us == self.receipt.as_ref()?.at).then_some(story)
    }
}
