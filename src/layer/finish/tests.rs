//! Generates the tables of `endings.md` from `plan`, and checks the order of its writes for every input.

use std::fmt::Write as _;

use super::ending::Ending::{self, *};
use super::plan::{Write, plan};
use super::snapshot::{KeyState, MarkerState, Replaces, Request, Snapshot, Trigger};

const PAGE: &str = include_str!("endings.md");
const ENDINGS: [(&str, Ending); 13] = [
    ("succeeded", Succeeded),
    ("incomplete", Incomplete),
    ("failed", Failed),
    ("dead-lettered", DeadLettered),
    ("continued", Continued),
    ("settled", Settled),
    ("duplicate", Duplicate),
    ("already done", AlreadyDone),
    ("stale", Stale),
    ("stale replay", StaleReplay),
    ("blocked", Blocked),
    ("rejected", Rejected),
    ("unavailable", Unavailable),
];

/// A sender's first delivery, on a route without options.
const PLAIN: Snapshot = Snapshot {
    trigger: Trigger::Sender,
    key: KeyState::FirstRun,
    request: Request::NotStored,
    marker: MarkerState::Unknown,
    has_alias: false,
    has_signals: false,
    has_siblings: false,
    has_task: false,
    replaces: Replaces::Nothing,
    supersedes: false,
    stores_failures: true,
    is_failure_noted: false,
    is_disabled: false,
};
const KEPT: Snapshot = Snapshot { request: open(false, true, false), ..PLAIN };
const RETRY: Snapshot = Snapshot {
    request: open(false, false, false),
    key: KeyState::Retried,
    marker: MarkerState::None,
    ..PLAIN
};
const REPLAY: Snapshot = Snapshot {
    trigger: Trigger::Replay,
    request: open(true, false, false),
    marker: MarkerState::Unknown,
    ..RETRY
};
const WAKE: Snapshot = Snapshot { trigger: Trigger::Wake, ..RETRY };

const fn open(is_dead_letter: bool, is_new: bool, has_awaited_signal: bool) -> Request {
    Request::Open { is_dead_letter, is_new, has_awaited_signal }
}

const fn changed(is_open: bool, is_dead_letter: bool, names_key: bool) -> Request {
    Request::Changed { is_open, is_dead_letter, names_key }
}

fn name_of(write: Write, ending: Ending) -> &'static str {
    match write {
        Write::CompleteAlias => "complete alias",
        Write::SweepSignals | Write::SweepLeftoverSignals => "sweep signals",
        Write::CloseSignals => "close signals",
        Write::FindRequest => "find",
        Write::DeleteRequest => "delete",
        Write::TryDeleteRequest => "try to delete",
        Write::DeleteRequestIfDone => "delete if done",
        Write::DiscardRequest => "discard",
        Write::NoteIdle => "else note idle",
        Write::NoteFailure { has_run: true } => "note run",
        Write::NoteFailure { .. } if ending.has_error() => "note error",
        Write::NoteFailure { .. } => "note idle",
        Write::NoteSlice => "note slice",
        Write::DeleteSiblings => "delete siblings",
        Write::DeleteKnownMarker | Write::FindAndDeleteMarker => "unmark",
        Write::Mark | Write::MarkIncomplete => "mark",
    }
}

fn describe(ending: Ending, mut found: Snapshot) -> String {
    let has_run = matches!(ending, Succeeded | Incomplete | Failed | DeadLettered | Continued | Settled);
    let is_impossible = match ending {
        StaleReplay => found.trigger != Trigger::Replay,
        Stale => found.trigger == Trigger::Replay && !found.supersedes,
        Incomplete | Continued | Duplicate if found.key == KeyState::None => true,
        AlreadyDone => !matches!(found.request, Request::Open { is_new: false, .. }),
        _ => false,
    };
    if is_impossible {
        return "-".to_owned();
    }
    if !has_run && found.key != KeyState::None {
        found = Snapshot { key: KeyState::NotRun, replaces: Replaces::Nothing, ..found };
    }
    if ending == Failed && found.request == Request::NotStored && !found.stores_failures {
        found.marker = MarkerState::Written;
    }
    let plan = plan(ending, &found);
    let has_result =
        matches!(ending, Succeeded | Incomplete | DeadLettered | Duplicate | AlreadyDone | Stale);
    let task = |is_planned: bool| (is_planned && has_result).then_some("update task");
    let inbox = plan.inbox.iter().map(|write| name_of(*write, ending));
    let rest = plan.ends_replaced.then_some("end replaced").into_iter().chain(task(plan.updates_task_last));
    let writes: Vec<_> = task(plan.updates_task_first).into_iter().chain(inbox).chain(rest).collect();
    if writes.is_empty() { "nothing".to_owned() } else { writes.join(", ") }
}

fn assert_on_page<'a>(columns: &[&str], rows: impl IntoIterator<Item = (&'a str, Vec<String>)>) {
    let mut table = format!("| | {} |\n|{}\n", columns.join(" | "), "---|".repeat(columns.len() + 1));
    for (name, cells) in rows {
        writeln!(table, "| {name} | {} |", cells.join(" | ")).unwrap();
    }
    assert!(PAGE.contains(&table), "`endings.md` needs this table:\n{table}");
}

fn assert_by_ending(columns: &[(&str, Snapshot)]) {
    let rows = ENDINGS
        .map(|(name, ending)| (name, columns.iter().map(|(_, found)| describe(ending, *found)).collect()));
    assert_on_page(&columns.iter().map(|(name, _)| *name).collect::<Vec<_>>(), rows);
}

fn assert_by_case(endings: &[Ending], rows: &[(&str, Snapshot)]) {
    let columns: Vec<_> = ENDINGS.into_iter().filter(|(_, ending)| endings.contains(ending)).collect();
    let rows = rows
        .iter()
        .map(|(name, found)| (*name, columns.iter().map(|(_, ending)| describe(*ending, *found)).collect()));
    assert_on_page(&columns.iter().map(|(name, _)| *name).collect::<Vec<_>>(), rows);
}

#[test]
fn a_first_failure_stores_the_request_or_else_a_marker() {
    let denied = Snapshot { stores_failures: false, ..PLAIN };
    assert_by_ending(&[
        ("first delivery", PLAIN),
        ("no key", Snapshot { key: KeyState::None, ..PLAIN }),
        ("first delivery under `deny_replay`", denied),
        ("its retry", Snapshot { key: KeyState::Retried, marker: MarkerState::Versioned, ..denied }),
    ]);
}

#[test]
fn a_stored_request_follows_its_ending() {
    assert_by_ending(&[
        ("first delivery", KEPT),
        ("its sender's retry", RETRY),
        ("the same without `keep_requests`, within a day", Snapshot { is_failure_noted: true, ..RETRY }),
        ("its timer's wake", WAKE),
        ("replay of a dead letter", REPLAY),
    ]);
}

#[test]
fn other_features_add_their_writes_in_order() {
    let replacing = |replaces, found| Snapshot { replaces, supersedes: true, ..found };
    let rows = [
        ("a first run that holds an alias", Snapshot { has_alias: true, ..PLAIN }),
        ("a retry that holds an alias", Snapshot { has_alias: true, ..RETRY }),
        (
            "a wake that has waited for a signal",
            Snapshot { has_signals: true, request: open(false, false, true), ..WAKE },
        ),
        ("a retry whose key has other events", Snapshot { has_siblings: true, ..RETRY }),
        ("a retry with a task", Snapshot { has_task: true, ..RETRY }),
        ("a wake with a task", Snapshot { has_task: true, ..WAKE }),
        ("a first delivery that replaces an event", replacing(Replaces::Older, KEPT)),
        ("a wake that ties with another event", replacing(Replaces::Tie, WAKE)),
        ("a replay of a dead letter under `supersede`", Snapshot { supersedes: true, ..REPLAY }),
        ("a sender's copy of a dead letter", Snapshot { trigger: Trigger::Sender, ..REPLAY }),
    ];
    assert_by_case(&[Succeeded, Failed, AlreadyDone, Stale], &rows);
}

#[test]
fn a_lost_deletion_is_planned_again() {
    let rows = [
        ("it is gone", Request::Absent),
        ("a copy has arrived", changed(true, false, true)),
        ("the same, and it doesn't name the key that has run", changed(true, false, false)),
        ("it has become a dead letter", changed(true, true, true)),
        ("it is discarded", changed(false, false, true)),
    ];
    assert_by_case(&[Succeeded, Stale], &rows.map(|(name, request)| (name, Snapshot { request, ..KEPT })));
}

fn all_snapshots() -> impl Iterator<Item = Snapshot> {
    let flags = |bits: u32| [1, 2, 4].map(|bit| bits & bit != 0);
    let stored = (0..8).map(flags).flat_map(|[a, b, c]| [open(a, b, c), changed(a, b, c)]);
    let requests = stored.chain([Request::NotStored, Request::Absent, Request::Closed]);
    requests.flat_map(move |request| {
        (0..3 * 4 * 4 * 32).map(move |number: usize| {
            let (options, rest) = (number % 32, number / 32);
            Snapshot {
                request,
                trigger: [Trigger::Sender, Trigger::Replay, Trigger::Wake][rest / 16],
                key: [KeyState::None, KeyState::NotRun, KeyState::FirstRun, KeyState::Retried][rest / 4 % 4],
                marker: [
                    MarkerState::Unknown,
                    MarkerState::None,
                    MarkerState::Versioned,
                    MarkerState::Written,
                ][rest % 4],
                has_alias: options & 1 != 0,
                has_signals: options & 2 != 0,
                has_siblings: options & 4 != 0,
                supersedes: options & 8 != 0,
                stores_failures: options & 16 != 0,
                ..PLAIN
            }
        })
    })
}

#[test]
fn every_plan_keeps_a_safe_order() {
    use Write::*;
    let deletes = |write: &Write| {
        matches!(write, DeleteRequest | TryDeleteRequest | DeleteRequestIfDone | DiscardRequest)
    };
    for (found, (_, ending)) in all_snapshots().flat_map(|found| ENDINGS.map(|ending| (found, ending))) {
        let writes = plan(ending, &found).inbox;
        let deletion = writes.iter().position(deletes);
        let is_over = matches!(ending, Succeeded | Incomplete | Duplicate | AlreadyDone | Stale);
        assert!(is_over || deletion.is_none(), "unfinished work loses its request: {ending:?} {found:?}");
        let needs_request = |write: &Write| {
            matches!(write, CompleteAlias | SweepSignals | SweepLeftoverSignals | CloseSignals)
        };
        let after = &writes[deletion.unwrap_or(writes.len())..];
        assert!(!after.iter().any(needs_request), "a crash would hide {after:?}: {ending:?} {found:?}");
        let plans_again = writes.iter().any(|write| matches!(write, DeleteRequest | FindRequest));
        let is_second_plan = matches!(found.request, Request::Changed { .. } | Request::Absent);
        assert!(!(plans_again && is_second_plan), "it may never end: {ending:?} {found:?}");
    }
}
