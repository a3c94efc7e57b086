//! Finds what is wrong with the histories of two events, and tells the simplest one.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use pushonce::Outcome;
use pushonce::key::Key;

use super::play::{Arrival, Happened, Line, Played};
use super::{Pair, Together};
use crate::Failed;
use crate::fault::Fault;
use crate::random::{mask, words};

const MAX_OUTCOMES: usize = 8;
/// For the lines of a story, and for its effects.
const MAX_LINES: usize = 20;

const ANOTHER_KEY: &str = "Give each event a key of its own, such as its id, and use `serialize` to make the events of one \
    entity wait their turn. If the second event must vanish, use `allow_duplicate`.";
const BOTH_ORDERS: &str =
    "The rule fails in both orders without a fault, so check the rule and the fakes first.";

impl<S: Pair> Together<S> {
    /// What fails the rehearsal whatever the rule says.
    pub(super) fn find_mistake(&self, played: &Played, keys: &[Option<Key>; 2]) -> Option<String> {
        let (earlier, later) = (&self.names[played.plan.first], &self.names[1 - played.plan.first]);
        let has_run = played.own_lines(1 - played.plan.first).any(|line| line.what == Happened::Started);
        let shared = keys[0].as_ref().filter(|_| keys[0] == keys[1] && !has_run && !self.allows_duplicate);
        if let Some(key) = shared {
            let (key, remedy) = (
                pushonce_core::key::split(key.text())
                    .map_or_else(|| key.text().to_owned(), |parts| parts.join(" | ")),
                self.language.translate(ANOTHER_KEY),
            );
            return Some(format!(
                "`{later}` was skipped as a duplicate of `{earlier}`, because both have the key `{key}`. {remedy}"
            ));
        }
        let why = played.observed.error.as_ref().map(|error| format!("\n  The last exception was {error}"));
        let why = self.language.translate(played.unsettled.as_ref()?) + &why.unwrap_or_default();
        Some(format!("a history doesn't settle, because {why}\n\n{}", self.tell(played)))
    }

    pub(super) async fn judge(&self, histories: &[Played], alone: &[Played; 2]) -> Result<(), Failed> {
        self.check_names(histories)?;
        let broken: Vec<_> = histories
            .iter()
            .filter_map(|played| Some((played, played.checked.as_ref().filter(|it| !it.holds)?)))
            .collect();
        let Some((played, checked)) = broken.first() else { return Ok(()) };
        let remedy = match broken.get(1) {
            Some((other, _)) if other.plan.arrival == Arrival::AtEnd => BOTH_ORDERS.to_owned(),
            _ => self.language.translate(&self.advise(played, checked, alone).await),
        };
        let error =
            checked.error.as_ref().map(|error| format!("\n  The rule said: {error}")).unwrap_or_default();
        let (count, all, story) = (broken.len(), histories.len(), self.tell(played));
        Err(format!(
            "the rule was broken in {count} of {all} histories. In the simplest,\n\n{story}{error}\n  {remedy}"
        ).trim_end().to_owned())
    }

    /// A mistyped path or step would let every history pass.
    fn check_names(&self, histories: &[Played]) -> Result<(), Failed> {
        for (event, name) in self.names.iter().enumerate() {
            let is_handled = |line: &Line| matches!(line.what, Happened::Ended { outcome, status, .. } if outcome.is_some() || status < 400);
            if !histories.iter().any(|played| played.own_lines(event).any(is_handled)) {
                return Err(format!(
                    "the rehearsal failed: no route has accepted `{name}`.\n\n{}",
                    self.tell(&histories[0])
                ));
            }
        }
        let known: BTreeSet<_> =
            histories.iter().flat_map(|played| played.list_steps(&self.names, false)).collect();
        let mut asked =
            histories.iter().flat_map(|played| &played.checked).flat_map(|checked| &checked.asked);
        asked.find(|pair| !known.contains(pair)).map_or(Ok(()), |(step, event)| {
            let (method, [one, other]) = (self.language.translate("`began_after`"), &self.names);
            Err(format!(
                "the rehearsal failed: {method} got the step `{step}` and the event `{event}`. It needs one of `{one}` and \
                 `{other}`, and a step of the other event. These pairs exist: {known:?}"
            ))
        })
    }

    /// `again` repeats the first two histories, which shows the random values.
    pub(super) fn describe_outcomes(&self, histories: &[Played], again: &[Played; 2]) -> Failed {
        if let Err(mistake) = self.check_names(histories) {
            return mistake;
        }
        let pairs = histories.iter().zip(again);
        let fixed = pairs
            .flat_map(|(one, other)| &words(&one.observed.effects) & &words(&other.observed.effects))
            .collect();
        let mut seen = BTreeSet::new();
        let mut outcomes: Vec<_> = histories
            .iter()
            .filter(|played| {
                let mut effects = mask(&played.observed.effects, &fixed);
                effects.sort();
                seen.insert(effects)
            })
            .collect();
        outcomes.sort_by_key(|played| {
            played.plan.arrival.complexity() < Arrival::During(Fault::CrashAtEnd).complexity()
        });
        let stories: Vec<_> = outcomes.iter().take(MAX_OUTCOMES).map(|played| self.tell(played)).collect();
        format!(
            "the rehearsal needs a rule, as `check`. Its {} histories have {} outcome(s). Those that need a fault or an overlap \
             come first, each with its simplest history:\n\n{}",
            histories.len(),
            outcomes.len(),
            stories.join("\n\n")
        )
    }

    fn tell(&self, played: &Played) -> String {
        let (earlier, later) = (&self.names[played.plan.first], &self.names[1 - played.plan.first]);
        let mut story = match &played.plan.arrival {
            Arrival::Never | Arrival::NeverAfter(_) | Arrival::NeverAfterRetry(_) => {
                format!("`{earlier}` is alone")
            }
            Arrival::AfterGivingUp => format!("`{later}` arrives when `{earlier}` has used up its failures"),
            Arrival::AtEnd => format!("`{later}` arrives after `{earlier}`"),
            Arrival::AfterRun(_) => format!("`{later}` arrives while `{earlier}` waits"),
            Arrival::AfterFault(fault) => {
                format!("`{earlier}` has {fault}, and `{later}` arrives before the retry")
            }
            Arrival::During(Fault::FailCall(call, _)) => {
                format!("`{later}` arrives while `{earlier}` is in call {} of a fake", call + 1)
            }
            Arrival::During(_) => format!("`{later}` arrives while `{earlier}` runs"),
        };
        let mut rows = Vec::<(_, String)>::new();
        for line in &played.lines {
            let what = match &line.what {
                Happened::Arrived => "arrives".to_owned(),
                Happened::Began(step) => format!("begins `{step}`"),
                Happened::Waits(step) => format!("waits in `{step}`"),
                Happened::Started
                | Happened::Called(_)
                | Happened::Ended { outcome: Some(Outcome::Waiting | Outcome::Skipped), .. } => continue,
                Happened::Ended { outcome: Some(Outcome::Duplicate), .. } => {
                    "-> skipped, because its key is done or cancelled".to_owned()
                }
                Happened::Ended { outcome: Some(outcome), .. } => format!("-> {outcome}"),
                Happened::Ended { status, .. } => format!("-> {status}"),
            };
            let name = line.event.map_or("a timer", |event| &self.names[event]);
            match rows.last_mut().filter(|(last, _)| *last == (line.at, line.event)) {
                Some((_, row)) if played.plan.arrival == Arrival::AfterGivingUp && row.contains(&what) => {}
                Some((_, row)) => row.extend([if what.starts_with('-') { " " } else { ", " }, &what]),
                None => {
                    rows.push(((line.at, line.event), format!("{:>7}  {name} {what}", write_time(line.at))));
                }
            }
        }
        write_list(&mut story, ":", rows.iter().map(|(_, row)| row));
        write_list(&mut story, "\n  the effects were:", played.observed.effects.iter());
        story
    }
}

/// Leaves out the middle of a long list.
fn write_list<'a>(story: &mut String, title: &str, items: impl ExactSizeIterator<Item = &'a String>) {
    let gap = MAX_LINES / 2..items.len().saturating_sub(MAX_LINES / 2);
    story.extend([title, if items.len() == 0 { " none" } else { "" }]);
    for (index, item) in items.enumerate().filter(|(index, _)| !gap.contains(index) || *index == gap.start) {
        let _ = write!(story, "\n    {}", if gap.contains(&index) { ".." } else { item });
    }
}

fn write_time(at: Duration) -> String {
    let units = [(86_400, 'd'), (3600, 'h'), (60, 'm'), (1, 's')];
    let (length, unit) = units.into_iter().find(|(length, _)| at.as_secs() >= *length).unwrap_or(units[3]);
    format!("+{}{unit}", (at.as_secs_f64() / length as f64 * 10.0).round() / 10.0)
}
