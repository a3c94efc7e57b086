//! Redrives the selected dead letters, several at a time, and prints the result of each.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Write as _};
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pushonce::__private::letters::{Origins, Prediction};
use pushonce::Store;
use pushonce::inbox::{Inbox, RedriveError, Redriven};
use pushonce::key::Key;
use pushonce::publish::Publisher;
use pushonce_submit::Tasks;
use pushonce_submit::publish::CloudPubSub;

use super::Redrive;
use super::report::RedriveReport;
use crate::output::{escape, line, unless_closed};
use crate::queue::{Queue, Queued};
use crate::{BoxError, progress};

/// With about four writes for each dead letter, this keeps a run near the rate at which Datastore may start.
const MAX_IN_FLIGHT: usize = 64;

/// How a dead letter counts in the totals.
#[derive(Clone, Copy, PartialEq)]
enum Tally {
    Resumes,
    NeverRan,
    StartsOver,
    /// It stays a dead letter, because it was held back or refused, or because its redrive failed.
    HeldBack,
    NothingToDo,
}

pub(super) struct Run<'a> {
    asked: &'a Redrive,
    store: Store,
    publisher: Arc<dyn Publisher>,
    /// The topic's subscriptions, for each source whose copies the others may skip.
    subscriptions: BTreeMap<&'a str, Arc<[String]>>,
    origins: Arc<Origins>,
    /// The keys of the dead letters that this run has published.
    published: HashSet<Key>,
    tallies: Vec<Tally>,
    pub(super) has_refused: bool,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        asked: &'a Redrive,
        store: Store,
        publisher: Arc<dyn Publisher>,
        subscriptions: BTreeMap<&'a str, Arc<[String]>>,
    ) -> Self {
        let (origins, published, tallies) = (Origins::new(&store), HashSet::new(), Vec::new());
        Self { asked, store, publisher, subscriptions, origins, published, tallies, has_refused: false }
    }

    /// After an error that affects all dead letters, or once stdout is closed, it only finishes those that are in flight.
    pub(super) async fn redrive(&mut self, letters: &[Queued]) -> Result<(), BoxError> {
        let bar = progress::start(Some(letters.len()), "redriven");
        let mut queue = Queue::new(letters, if self.asked.all { MAX_IN_FLIGHT } else { 1 });
        let (mut in_flight, mut error, mut is_stopped) = (FuturesUnordered::new(), None, false);
        // Until one has been published, go one at a time, so that a missing topic or permission changes only one key.
        let mut is_proven = false;
        loop {
            while let Some((position, stopper)) =
                (!is_stopped && (is_proven || in_flight.is_empty())).then(|| queue.start()).flatten()
            {
                let redrive = self.prepare(&letters[position]);
                in_flight.push(async move {
                    (position, if let Some(earlier) = stopper { Err(earlier) } else { Ok(redrive.await) })
                });
            }
            let Some((position, ended)) = in_flight.next().await else { return error.map_or(Ok(()), Err) };
            let letter = &letters[position];
            let (tally, report) = match &ended {
                Ok((prediction, done)) => self.note(letter, prediction, done),
                Err(earlier) => (Tally::HeldBack, RedriveReport::stopped(&letter.id, &earlier.id)),
            };
            is_proven |= matches!(tally, Tally::Resumes | Tally::NeverRan | Tally::StartsOver);
            self.tallies.push(tally);
            queue.finish(position, tally == Tally::HeldBack);
            let text = format!("{}: {}\n", escape(&letter.id), escape(&report.description));
            match ended.ok().and_then(|(_, done)| done.err()).filter(|error| !error.is_refusal()) {
                Some(RedriveError::NotPublished(why)) if CloudPubSub::has_rejected_message(&why) => {
                    error.get_or_insert_with(|| {
                        "Pub/Sub has rejected a message, which stays a dead letter".into()
                    });
                }
                Some(_) if !is_stopped => {
                    (error, is_stopped) = (Some(format!("stopped at {}", text.trim_end()).into()), true);
                    // The command's error has this text.
                    if !self.asked.store.json {
                        continue;
                    }
                }
                _ => {}
            }
            let text = if self.asked.store.json { line(&report)? } else { text };
            is_stopped |= bar.suspend(|| unless_closed(io::stdout().write_all(text.as_bytes())))?.is_break();
            bar.inc(1);
        }
    }

    fn prepare(
        &self,
        letter: &Queued,
    ) -> impl Future<Output = (Prediction, Result<Redriven, RedriveError>)> + use<'a> {
        let (asked, publisher) = (self.asked, self.publisher.clone());
        let of_topic = letter.subscription.as_deref().and_then(|source| self.subscriptions.get(source));
        let redrive = Inbox::new(&self.store).redrive(&letter.id).follow(Tasks::new(&self.store));
        let redrive = redrive.among(of_topic.cloned().unwrap_or_default());
        let redrive = if asked.dry_run { redrive.dry_run() } else { redrive };
        let redrive = if asked.from_start { redrive.from_start() } else { redrive };
        let redrive = redrive.in_command(self.origins.clone(), asked.all && !asked.from_start);
        async move { Box::pin(redrive.predict_and_publish(&publisher, &asked.topic)).await }
    }

    fn note(
        &mut self,
        letter: &Queued,
        prediction: &Prediction,
        done: &Result<Redriven, RedriveError>,
    ) -> (Tally, RedriveReport) {
        let mut report = RedriveReport::of(&letter.id, &self.asked.topic, done, prediction);
        // Pub/Sub may have given up on several copies of one order. The first to succeed stands for the others.
        let has_sibling = letter.key.as_ref().is_some_and(|key| self.published.contains(key));
        let tally = match done {
            Ok(Redriven::Before(before)) => {
                if before.topic != self.asked.topic {
                    report.description +=
                        ". If that was the wrong topic, add --from-start, which still skips recorded steps";
                }
                Tally::NothingToDo
            }
            Ok(_) => {
                report.add_prediction(prediction, self.asked.dry_run);
                self.published.extend(letter.key.clone().filter(|_| !self.asked.dry_run));
                match prediction.key {
                    _ if prediction.starts_over => Tally::StartsOver,
                    Some(_) => Tally::Resumes,
                    None => Tally::NeverRan,
                }
            }
            Err(RedriveError::Done { .. } | RedriveError::Held { .. } | RedriveError::Unknown { .. })
                if has_sibling =>
            {
                Tally::Resumes
            }
            Err(
                RedriveError::Done { .. } | RedriveError::Unknown { .. } | RedriveError::Discarded { .. },
            ) => Tally::NothingToDo,
            Err(RedriveError::InProgress { .. }) => {
                report.description += ". An interrupted redrive holds it for that long";
                Tally::HeldBack
            }
            Err(_) => Tally::HeldBack,
        };
        self.has_refused |= done.is_err() && (tally == Tally::HeldBack || !self.asked.all);
        (tally, report)
    }

    pub(super) fn totals(&self) -> String {
        let [resume, never_ran, start_over, held_back] =
            [Tally::Resumes, Tally::NeverRan, Tally::StartsOver, Tally::HeldBack]
                .map(|wanted| self.tallies.iter().filter(|tally| **tally == wanted).count());
        let forced = if start_over > 0 { format!(" May repeat work: {start_over}.") } else { String::new() };
        format!("Resumes: {resume}. Never ran: {never_ran}. Held back: {held_back}.{forced}")
    }
}
