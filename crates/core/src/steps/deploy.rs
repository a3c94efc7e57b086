//! After a deploy, a new step doesn't begin in the place of a finished one, because it may be that step renamed.
//!
//! A key's record names the last revision of the service that has passed all of its finished steps.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::names::signal_name;
use crate::env;
use crate::lease::{Claim, DeadLetter, Holder, Step};
use crate::store::{BoxError, Record};

/// How the reason of such a dead letter begins. A replay recognizes the letter by it, so it must never change.
pub const HELD_BACK: &str = "held back after a deploy";
/// How long a new step waits for concurrent steps to reach the finished ones.
const CONCURRENT_STEPS_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_INSERTED: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(crate) struct Deploy {
    /// The steps that another revision has finished and this run has not passed, by time and name, each with its outer step.
    ahead: BTreeMap<(u64, String), Option<String>>,
    /// The steps that earlier runs have begun.
    known: HashSet<String>,
    /// The steps that this run has begun, if it resumes after others and belongs to a revision.
    begun: Option<Vec<String>>,
    /// Why the run's event must become a dead letter.
    pub(crate) held_back: Option<String>,
}

impl Deploy {
    /// Call it once the key's steps are loaded.
    pub(crate) fn of(key: &mut Claim) -> Self {
        let Some(own) = env::revision().filter(|_| !key.record.data.is_empty()) else {
            return Self::default();
        };
        let begun = Some(Vec::new());
        if key.record.members.revision == Some(own) {
            return Self { begun, ..Self::default() };
        }
        let mut known: HashSet<_> =
            key.record.members.trail.iter().flat_map(|trail| trail.open.clone()).collect();
        let Ok(journal) = key.journal() else { return Self::default() };
        known.extend(journal.current().map(|step| step.name.clone()));
        let finished = journal
            .current()
            .filter(|step| !step.name.contains('/') && step.deadline().is_none() && !step.has_failed());
        let ahead = finished.map(|step| ((step.at_us, step.name.clone()), step.outer.clone())).collect();
        Self { ahead, known, begun, held_back: None }
    }

    pub(crate) fn is_new(&self) -> bool {
        !self.ahead.is_empty()
    }

    pub(crate) fn release(&mut self) {
        self.ahead.clear();
    }

    /// The run has reached this recorded step, and so has passed those that ended before it. That doesn't hold for a step
    /// which a run has begun before it reached older ones, so the record lists such steps.
    pub(super) fn pass(&mut self, step: &Step, key: &mut Record) {
        let Some(begun) = &mut self.begun else { return };
        if !begun.is_empty() {
            let inserted = key.members.inserted.get_or_insert_default();
            begun.retain(|name| !inserted.contains(name));
            inserted.append(begun);
            inserted.truncate(MAX_INSERTED);
        }
        if !key.members.inserted.as_ref().is_some_and(|inserted| inserted.contains(&step.name)) {
            self.ahead = self.ahead.split_off(&(step.at_us, String::new()));
        }
        self.ahead.remove(&(step.at_us, step.name.clone()));
    }

    pub(super) fn begin(&mut self, name: &str, key: &mut Record) {
        if let Some(begun) = self.begun.as_mut().filter(|_| !name.contains('/')) {
            begun.push(name.to_owned());
        }
        if !self.is_new()
            && let Some(revision) = env::revision()
        {
            key.members.revision = Some(revision);
        }
    }
}

/// Fails if the step is new, and a finished step beside it is still ahead of the run.
pub(super) async fn check(holder: &Holder, name: &str, outer: Option<&str>) -> Result<(), BoxError> {
    let until = Instant::now() + CONCURRENT_STEPS_TIMEOUT;
    loop {
        {
            let steps = &mut *holder.steps.lock();
            let is_wait = steps.waits.is_open(name) || steps.waits.is_open(signal_name(name));
            if is_wait || name.contains('/') || steps.deploy.known.contains(name) {
                return Ok(());
            }
            steps.deploy.ahead.retain(|(_, old), _| !steps.audit.may_skip(old));
            let Some(((_, old), _)) = steps.deploy.ahead.iter().find(|(_, own)| own.as_deref() == outer)
            else {
                return Ok(());
            };
            if Instant::now() >= until || steps.deploy.held_back.is_some() {
                let why = format!(
                    "{HELD_BACK}: the new step `{name}` would run before the finished `{old}`. If it is that step renamed, \
                     restore the name. Otherwise replay this event by its key, or call `allow_skip` for `{old}`"
                );
                let why = steps.deploy.held_back.get_or_insert(why);
                steps.outcomes.reject(name, why);
                return Err(DeadLetter::new(why.clone()).into());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
