//! Chooses the remedy for a broken rule. It offers only what the histories show that the program doesn't do.

use pushonce::Outcome;
use pushonce::key::Key;
use pushonce_core::key::split;

use super::play::{Arrival, Happened, Line, Plan, Played};
use super::{Checked, Pair, Together};
use crate::Language;
use crate::fault::Fault;
use crate::judge::PUBLISHED_TWICE;
use crate::random::normalize;

/// How many finished steps are examined for one that only reads.
const MAX_EXAMINED: usize = 5;

const DEAD_LETTER: &str = "became a dead letter, which waits for an operator. If that is acceptable, let the rule accept it by \
    `dead_letters`. Otherwise save the early event, and let the other event finish its work.";
const STOP: &str = "To stop the rest of the work wherever it is, cancel its key. A step that is under way still ends, so \
    to prevent its write, leave a tombstone that the write checks.";
const LATE_SIGNAL: &str = "A signal counts only until its wait has timed out.";
const STILL_BEGINS: &str =
    "A step that checks the state and then does nothing still begins, so judge such a step by its effects.";
const HALF_DONE: &str = "The earlier event was stopped halfway, which can also happen inside one step. The later event \
    must finish or undo that work, as by an idempotency key that both events share, or a tombstone that the write checks. \
    Work that can't be undone needs a signal in place of a cancel or `newest`.";
const OLD_VALUE: &str = "only reads, and the retry used what it had read before the other event ran, which `serialize` doesn't \
    prevent. Read and write in one step instead of two.";
const REPEATS: &str = "The retry changes the effects even without the other event, which `rehearse` shows too. Work that is \
    interrupted runs again, so it must recognize its own earlier write, or use an idempotency key.";
const PARTIAL_EVENTS: &str =
    "Otherwise skipping the older event would lose it, so let the handler apply events in any order.";
const OTHER_DATA: &str = "The earlier event's work was repeated after the other event had run. If it must act on the same data as \
    its first try, read that in a step of its own. If it must respect the other event, make its write conditional.";

impl<S: Pair> Together<S> {
    /// Empty if the rehearsal can't tell. `alone` has each event's history without the other.
    pub(super) async fn advise(&self, played: &Played, checked: &Checked, alone: &[Played; 2]) -> String {
        let first = played.plan.first;
        let (before, after) = played.split_earlier();
        let has_resumed = after.iter().any(|line| line.what == Happened::Started);
        let has_finished = played.outcomes(Some(first)).any(|outcome| outcome == Outcome::Ran);
        let has_waited = before.iter().any(|line| matches!(line.what, Happened::Waits(_)));
        let is_finished = |step: &&str| after.iter().all(|line| line.step() != Some(step));
        let worked = before.iter().filter(|line| matches!(line.what, Happened::Began(_)));
        let finished: Vec<_> = worked.filter_map(|line| line.step()).filter(is_finished).collect();
        let began_late = !checked.asked.is_disjoint(&played.list_steps(&self.names, true));
        let only_if = |holds: bool, text| if holds { text } else { "" };
        let stop = [STOP, only_if(has_waited, LATE_SIGNAL), only_if(began_late, STILL_BEGINS)];
        let stop = join(&[&join(&stop), &self.advise_on_entity(alone, Some("`newest` and `supersede`"))]);
        let newest = self.advise_on_entity(alone, Some("`newest`"));

        if let Some(event) = (0..2).find(|event| played.is_dead_letter(*event)) {
            let name = &self.names[event];
            if alone[event].is_dead_letter(event) || played.plan.arrival == Arrival::AfterGivingUp {
                return format!("`{name}` {DEAD_LETTER}");
            }
            return format!("`{name}` became a dead letter, which the rule can see in `dead_letters`.");
        }
        let fault = match &played.plan.arrival {
            _ if began_late => return stop,
            Arrival::AtEnd => {
                return join(&["Events arrive in any order.", only_if(has_waited, LATE_SIGNAL), &newest]);
            }
            Arrival::During(_) if has_finished && !has_resumed => return self.advise_on_entity(alone, None),
            _ if !has_resumed => return only_if(!has_finished, HALF_DONE).to_owned(),
            Arrival::AfterFault(fault) => fault,
            Arrival::AfterRun(_) => return stop,
            _ => return String::new(),
        };
        let clean = normalize(&alone[first].observed.effects);
        if self
            .replay(first, Arrival::NeverAfterRetry(fault.clone()))
            .await
            .is_some_and(|effects| effects != clean)
        {
            return (if played.has_interrupted_publish { PUBLISHED_TWICE } else { REPEATS }).to_owned();
        }
        for step in finished.iter().rev().take(MAX_EXAMINED) {
            let stopped_by = async |fault: fn(String) -> Fault| {
                self.replay(first, Arrival::NeverAfter(fault((*step).to_owned()))).await
            };
            let (without, with) =
                (stopped_by(Fault::CrashBefore).await, stopped_by(Fault::CrashDuring).await);
            // If a whole run has the same effects too, the test doesn't record this handler's writes.
            if without == with && with.is_some_and(|with| with != clean) {
                return format!("`{step}` {OLD_VALUE}");
            }
        }
        match fault {
            _ if !finished.is_empty() => newest,
            _ if has_waited => stop,
            Fault::CrashDuring(_) | Fault::FailCall(..) => OTHER_DATA.to_owned(),
            _ => newest,
        }
    }

    /// The effects of one event by itself.
    async fn replay(&self, first: usize, arrival: Arrival) -> Option<Vec<String>> {
        let played = self.play(&Plan { first, arrival }, &[None, None]).await.ok()?;
        Some(normalize(&played.observed.effects))
    }

    /// What the routes lack to run the events one at a time, or with `versioned` to skip the older one.
    fn advise_on_entity(&self, [one, other]: &[Played; 2], versioned: Option<&str>) -> String {
        let has_one_route = one.key.as_ref().map(Key::consumer) == other.key.as_ref().map(Key::consumer);
        let shared = match self.language {
            Language::Rust => "give both routes' `serialize` rules the same `.scope(name)`",
            _ => "send both events to one route",
        };
        let lacking = match (&one.entity, &other.entity, versioned) {
            (Some((one, _)), Some((other, _)), _) if one != other => {
                // An entity's key begins with its scope, which by default is the route's consumer.
                let [one, other] = [one, other].map(|key| split(key.text()).map(|parts| parts[0]));
                return match one == other {
                    true => {
                        "`serialize` gives the two events different entities, so check its rule.".to_owned()
                    }
                    false => format!("The two routes don't share their entities: {shared}."),
                };
            }
            (Some((_, true)), Some((_, true)), _) | (Some(_), Some(_), None) => return String::new(),
            (Some(_), Some(_), Some(options)) => {
                return format!(
                    "If each event has the whole state, and so replaces an older one, set {options} too. {PARTIAL_EVENTS}"
                );
            }
            (.., Some(options)) => {
                format!(
                    "If each event has the whole state, and so replaces an older one, use `serialize` and {options}"
                )
            }
            (.., None) => {
                "The two runs overlapped. Use `serialize` to run the events of one entity one at a time"
                    .to_owned()
            }
        };
        let advice = if has_one_route { format!("{lacking}.") } else { format!("{lacking}, and {shared}.") };
        join(&[&advice, if versioned.is_some() { PARTIAL_EVENTS } else { "" }])
    }
}

impl Played {
    /// The earlier event's lines, before and after the later event has arrived.
    fn split_earlier(&self) -> (Vec<&Line>, Vec<&Line>) {
        let arrival = self.lines.iter().rposition(|line| line.what == Happened::Arrived).unwrap_or_default();
        let (before, after) = self.lines.split_at(arrival);
        let is_own = |line: &&Line| line.event == Some(self.plan.first);
        (before.iter().filter(is_own).collect(), after.iter().filter(is_own).collect())
    }
}

fn join(sentences: &[&str]) -> String {
    sentences.iter().copied().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(" ")
}
