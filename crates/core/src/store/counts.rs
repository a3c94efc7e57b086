//! Counts a store's deliveries by consumer and outcome, and reports them once a minute.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join;

use super::activity::{self, Activity};
use super::{Backend, Store, directory};
use crate::key::Consumer;
use crate::measure::CONSUMERS;
use crate::outcome::Outcome;
use crate::sync::lock;
use crate::time::{Clock, micros};
use crate::{meter, task};

const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Tally {
    /// In the order of [`Outcome::ALL`].
    by_outcome: [u64; Outcome::ALL.len()],
    last_success_us: Option<u64>,
}

impl Tally {
    fn activity(&self) -> Activity {
        let sum =
            |outcomes: &[Outcome]| outcomes.iter().map(|outcome| self.by_outcome[*outcome as usize]).sum();
        Activity {
            succeeded: sum(&SUCCESSES),
            failed: sum(&[Outcome::Failed, Outcome::DeadLettered, Outcome::Lost]),
            duplicates: sum(&[Outcome::Duplicate]),
            last_success_us: self.last_success_us,
            reported_us: 0,
        }
    }
}

const SUCCESSES: [Outcome; 3] = [Outcome::Ran, Outcome::Uncertain, Outcome::Unguarded];

/// What has not been reported yet. It is `Some` while a task waits to report it.
#[derive(Clone, Default)]
pub(super) struct Counts(Arc<Mutex<Option<BTreeMap<Consumer, Tally>>>>);

impl Store {
    fn tally(&self, consumer: &Consumer, change: impl FnOnce(&mut Tally)) {
        let mut pending = lock(&self.counts().0);
        let is_first = pending.is_none();
        let counts = pending.get_or_insert_default();
        if let Some(known) = counts.get_mut(consumer) {
            return change(known);
        }
        let name = if counts.len() < CONSUMERS { consumer.clone() } else { Consumer::reserved("others") };
        change(counts.entry(name).or_default());
        drop(pending);
        if is_first && tokio::runtime::Handle::try_current().is_ok() {
            // The interval also ends when its task is dropped. So after its runtime has ended, the next delivery starts a
            // task in another.
            let interval = DropGuard::new(self.counts().clone(), |counts| *lock(&counts.0) = None);
            drop(task::spawn(report(interval, self.downgrade(), self.clock().clone())));
        }
    }
}

#[doc(hidden)]
impl Store {
    /// Counts a delivery or a run, for the log, the metrics and the console.
    pub fn count(&self, consumer: &Consumer, outcome: Outcome) {
        meter::count(consumer, outcome);
        if consumer.is_reserved() {
            return;
        }
        let succeeded_at = SUCCESSES.contains(&outcome).then(|| micros(self.clock().wall()));
        self.tally(consumer, |tally| {
            tally.by_outcome[outcome as usize] += 1;
            tally.last_success_us = succeeded_at.or(tally.last_success_us);
        });
    }

    /// Lists one of pushonce's own consumers in the [activity](Self::activity), so that the console knows it is in use.
    pub fn note_use(&self, consumer: &Consumer) {
        self.tally(consumer, |_| ());
    }

    /// Writes the activity now, instead of logging it later.
    pub async fn flush_activity(&self) {
        let counts = lock(&self.counts().0).as_mut().map(std::mem::take).unwrap_or_default();
        write(self, counts).await;
    }
}

async fn report(
    interval: DropGuard<Counts, impl FnOnce(Counts)>,
    backend: Weak<dyn Backend>,
    clock: Arc<dyn Clock>,
) {
    let _ = tokio::time::timeout(INTERVAL, task::stopping()).await;
    let counts = lock(&DropGuard::dismiss(interval).0).take().unwrap_or_default();
    counts.iter().for_each(|(consumer, tally)| log(consumer, &tally.by_outcome));
    if let Some(backend) = backend.upgrade() {
        write(&Store::from(backend).with_clock(clock), counts).await;
    }
}

async fn write(store: &Store, counts: BTreeMap<Consumer, Tally>) {
    let recent = counts.iter().map(|(consumer, tally)| (consumer.clone(), tally.activity())).collect();
    join(directory::register(store, counts.into_keys().collect()), activity::add(store, &recent)).await;
}

fn log(consumer: &Consumer, counts: &[u64]) {
    if counts.iter().all(|count| *count == 0) {
        return;
    }
    let count = |outcome: Outcome| Some(counts[outcome as usize]).filter(|count| *count > 0);
    let words = Outcome::ALL.iter().filter_map(|outcome| Some(format!("{} {outcome}", count(*outcome)?)));
    tracing::info!(
        target: "pushonce::counts",
        parent: None,
        event = "counts",
        consumer = %consumer,
        ran = count(Outcome::Ran),
        duplicate = count(Outcome::Duplicate),
        conflict = count(Outcome::Conflict),
        uncertain = count(Outcome::Uncertain),
        failed = count(Outcome::Failed),
        in_progress = count(Outcome::InProgress),
        lost = count(Outcome::Lost),
        unavailable = count(Outcome::Unavailable),
        misuse = count(Outcome::Misuse),
        unkeyed = count(Outcome::Unkeyed),
        refused = count(Outcome::Refused),
        unguarded = count(Outcome::Unguarded),
        dead_lettered = count(Outcome::DeadLettered),
        skipped = count(Outcome::Skipped),
        continued = count(Outcome::Continued),
        stale = count(Outcome::Stale),
        waiting = count(Outcome::Waiting),
        incomplete = count(Outcome::Incomplete),
        "{consumer}: {}",
        words.collect::<Vec<_>>().join(", "),
    );
}
