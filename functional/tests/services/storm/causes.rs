//! Finds the cause of each repeated run. A repeat without an observed cause is a fault.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::time::Duration;

use pushonce::History;
use pushonce::store::{Attempt, AttemptOutcome};

use crate::storm::crash_plan::Point;
use crate::storm::journal::{Line, Name, Said};

/// One instance from its start to its end, as the test saw it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Life {
    /// The time of the kill, in microseconds since the epoch.
    pub(crate) killed: Option<u64>,
    /// The times between which the process was stopped.
    pub(crate) stopped: Vec<(u64, u64)>,
    /// The lines of its journal.
    pub(crate) lines: Vec<Line>,
}

impl Life {
    /// Marks each run that its key's record lists as failed. A takeover would have listed the run as crashed.
    pub(crate) fn add_releases(&mut self, attempts: &HashMap<String, Vec<Attempt>>) {
        let release = |line: &Line| {
            let Said::Began(history) = line.said else { return None };
            let own = attempts.get(&line.name.key)?.iter().find(|it| it.run == earlier_runs(history) + 1)?;
            (own.outcome == AttemptOutcome::Failed).then(|| Line { said: Said::Released, ..line.clone() })
        };
        let releases: Vec<_> = self.lines.iter().filter_map(release).collect();
        self.lines.extend(releases);
    }
}

fn earlier_runs(history: History) -> u32 {
    match history {
        History::Fresh => 0,
        History::Failed { runs } | History::Unknown { runs } => runs,
    }
}

/// One run of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) name: Name,
    /// The index of the instance's life.
    pub(crate) life: usize,
    pub(crate) began: u64,
    /// The history that the run was given.
    pub(crate) history: History,
    /// When the run asked for its step, if that then began, and when the run knew that the step was kept.
    pub(crate) step: (Option<u64>, Option<u64>),
    /// Whether the store confirmed the success.
    pub(crate) recorded: bool,
    /// Whether the key's record shows that this run gave the key back, and was not taken over.
    pub(crate) released: bool,
    /// The point at which this run killed or stopped its process.
    pub(crate) point: Option<Point>,
    /// The time of the answer, and its outcome.
    pub(crate) ended: Option<(u64, String)>,
}

/// The reason for another run of the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// The process killed itself at this point.
    KilledAt(Point),
    /// The process was killed at a random moment.
    Killed,
    /// The process was stopped and its lease lapsed.
    Stopped,
    /// The lease lapsed although the process was not stopped.
    Late,
    /// The success was not stored, or the answer of the store was lost.
    Unrecorded,
    Failed,
    /// One of the three above, during an observed stall of the machine or the store.
    Starved,
}

impl Cause {
    /// Whether no kill, stop or stall explains the repeat.
    pub(crate) fn is_unstruck(&self) -> bool {
        matches!(self, Self::Late | Self::Unrecorded | Self::Failed)
    }
}

/// A run, the next run of the same key, and the cause.
pub(crate) struct Repeat<'a> {
    pub(crate) earlier: &'a Run,
    pub(crate) later: &'a Run,
    /// The cause, or the fault.
    pub(crate) cause: Result<Cause, &'static str>,
}

impl fmt::Display for Repeat<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { earlier, later, cause } = self;
        match cause {
            Ok(cause) => write!(f, "{cause:?}: ")?,
            Err(why) => write!(f, "{why}: ")?,
        }
        write!(f, "{earlier:?} was followed by {later:?}")
    }
}

/// The runs of each key in the order of their claims, and the faults of the journals.
pub(crate) fn runs(lives: &[Life]) -> (BTreeMap<String, Vec<Run>>, Vec<String>) {
    let (mut runs, mut faults) = (BTreeMap::<Name, Run>::new(), Vec::new());
    for (life, Line { at, name, said }) in
        lives.iter().enumerate().flat_map(|(life, lived)| lived.lines.iter().map(move |line| (life, line)))
    {
        if let Said::Began(history) = said {
            let (name, history) = (name.clone(), *history);
            let (began, step) = (*at, (None, None));
            let run = Run {
                name,
                life,
                began,
                history,
                step,
                recorded: false,
                released: false,
                point: None,
                ended: None,
            };
            if let Some(other) = runs.insert(run.name.clone(), run) {
                faults.push(format!("two runs have the same fence; one of them is {other:?}"));
            }
            continue;
        }
        let Some(run) = runs.get_mut(name) else {
            // A claim whose lease runs low before its handler begins is given back.
            if !matches!(said, Said::Ended(outcome) if outcome == "unavailable") {
                faults.push(format!("an event before the start of its run: {name:?}, {said:?}"));
            }
            continue;
        };
        match said {
            Said::Began(_) => {}
            Said::StepBegan => run.step.0 = Some(*at),
            Said::StepKept => run.step.1 = Some(*at),
            Said::Recorded => run.recorded = true,
            Said::Released => run.released = true,
            Said::Ended(outcome) => run.ended = Some((*at, outcome.clone())),
            Said::Reached(point) => run.point = Some(*point),
        }
    }
    let mut by_key: BTreeMap<String, Vec<Run>> = BTreeMap::new();
    for run in runs.into_values() {
        by_key.entry(run.name.key.clone()).or_default().push(run);
    }
    (by_key, faults)
}

/// The repeats of one key. Its runs must be in the order of their claims.
pub(crate) fn repeats<'a>(
    runs: &'a [Run],
    lives: &'a [Life],
    lease: Duration,
) -> impl Iterator<Item = Repeat<'a>> {
    runs.windows(2).enumerate().map(move |(before, pair)| {
        let (earlier, later) = (&pair[0], &pair[1]);
        let cause = cause(earlier, later, before + 1, &lives[earlier.life], lease);
        Repeat { earlier, later, cause }
    })
}

/// Finds the cause of `later`, which followed `earlier`. `before` counts all runs before it.
fn cause(
    earlier: &Run,
    later: &Run,
    before: usize,
    life: &Life,
    lease: Duration,
) -> Result<Cause, &'static str> {
    let ended = earlier.ended.as_ref().map(|(at, outcome)| (*at, outcome.as_str()));
    if earlier.recorded || ended.is_some_and(|(_, outcome)| outcome == "ran") {
        return Err("the key ran again although it was recorded");
    }
    if usize::try_from(earlier_runs(later.history)).is_ok_and(|known| known < before) {
        return Err("the repeat's history misses earlier runs");
    }
    // From its claim, which is its fence: behind the proxy, a stop can come before the service sees the request.
    let is_stopped_by =
        |at| life.stopped.iter().any(|&(from, until)| from <= at && earlier.name.fence <= until);
    if let Some((at, "failed")) = ended.filter(|(at, _)| *at <= later.began) {
        // The proxy reports the death of the service behind it.
        let is_killed = life.killed.is_some_and(|killed| killed <= at);
        return Ok(if is_killed {
            earlier.point.map_or(Cause::Killed, Cause::KilledAt)
        } else if is_stopped_by(at) {
            Cause::Stopped
        } else {
            Cause::Failed
        });
    }
    // The proxy released the key after the death of the service, and died before it could log that.
    if let (None, Some(killed)) = (ended, life.killed)
        && killed <= later.began
        && (earlier.released || matches!(later.history, History::Failed { .. }))
    {
        return Ok(earlier.point.map_or(Cause::Killed, Cause::KilledAt));
    }
    // A fence is the time of the claim, and a claim must wait for the end of the last lease.
    if u128::from(later.name.fence - earlier.name.fence) < lease.as_micros() {
        return Err("the key was taken over within its lease");
    }
    let over = |at: u64| at <= later.began;
    let stopped = is_stopped_by(later.began);
    match (life.killed, ended) {
        // Stopped first and killed only after it was replaced, so the stop is the cause.
        (_, None) if life.killed.is_none_or(|at| !over(at)) && stopped => Ok(Cause::Stopped),
        // Stopped at its point, and killed after it went on.
        (Some(at), None) if over(at) && stopped => Ok(Cause::Killed),
        (Some(at), None) if over(at) => Ok(earlier.point.map_or(Cause::Killed, Cause::KilledAt)),
        (_, Some(_)) if stopped => Ok(Cause::Stopped),
        (_, Some((at, _))) if !over(at) => Ok(Cause::Late),
        (_, Some((_, "uncertain" | "unavailable"))) => Ok(Cause::Unrecorded),
        (Some(_), None) => Ok(Cause::Late),
        (None, None) => Err("nothing explains the end of the run"),
        (_, Some(_)) => Err("this outcome explains no repeat"),
    }
}
