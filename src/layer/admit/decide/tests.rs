//! Generates the tables of `decisions.md`, by calling `decide` with records that the layer has written.

#[path = "scene.rs"]
mod scene;

use std::fmt::Write as _;

use self::scene::Act::{self, AtMostOnce, Cancel, Purge, Refusing, Reset, Run, RunToday, Wait};
use self::scene::End::{Fails, Hangs, Rejects, Sleeps, Succeeds};
use self::scene::{Scene, TTL, key};
use super::*;
use crate::layer::PayloadCheck;
use pushonce_core::store::record::Progress;

const PAGE: &str = include_str!("../decisions.md");
const TRIGGERS: [&str; 4] = ["its sender", "its timer", "`replay`", "`replay --from-start`"];
const LATER: Act = Wait(Duration::from_secs(2 * TTL.as_secs()));
const CRASH: Act = Wait(Duration::from_secs(600));

struct Case {
    route: Policy,
    arrival: Arrival,
    request: StoredRequest,
    stored: Option<Stored>,
    /// The current rule's key and its record. `None` if the key rule hasn't changed.
    current: Option<Candidate>,
}

impl Case {
    async fn new(scene: &Scene, id: &str, trigger: usize) -> Self {
        let ((arrived, claimed), stored) = (scene.arrival_of(id).await, scene.record(false).await);
        let timer = stored.as_ref().and_then(Stored::parked).map_or(Id::from_bits(1), |parked| parked.timer);
        let replay = |from_start| Trigger::Replay { from_start };
        let arrival = Arrival {
            trigger: [Trigger::Sender, Trigger::Wake { timer }, replay(false), replay(true)][trigger],
            at_us: arrived.arrivals()[1],
            message: Some(id.into()),
            tag: KeyHistory::of(&claimed.record).claimant().unwrap().clone(),
            digests: [claimed.record.digest, None],
            needs_own_payload: scene.check == PayloadCheck::Refuse,
            is_redriven: false,
            is_deferred: false,
            can_wait: !scene.is_at_most_once,
        };
        let mut request = scene.request.clone().filter(|_| id == "A").unwrap_or(arrived);
        if arrival.trigger == Trigger::Sender {
            request.meta.last_arrival_us = Some(arrival.at_us);
        }
        let route = Policy { keeps_requests: true, has_timers: !scene.is_at_most_once, ttl: TTL };
        Self { route, arrival, request, stored, current: None }
    }

    fn decide(&self, request: Request, keys: Keys, rejection: Option<Rejection>) -> Decision {
        let found = Snapshot { request, keys, has_rejected_value: false, is_contended: false };
        decide(&self.route, &self.arrival, &found, rejection)
    }

    fn open(&self) -> Request {
        Request::Open(Box::new(self.request.clone()))
    }

    /// Calls `decide`, and returns the text of the table's cell. If the decision is `Bind`, it calls `decide` again.
    fn outcome(&self) -> String {
        // These cases are impossible: a route without timers has no wakes, and `accept_wake` acks the wake of a dead letter.
        if matches!(self.arrival.trigger, Trigger::Wake { .. })
            && (self.request.is_given_up() || !self.route.has_timers)
        {
            return "-".to_owned();
        }
        let bound = |record: Option<&Stored>| {
            self.describe(self.decide(self.open(), Keys::Bound(record.cloned()), None), record)
        };
        if self.arrival.trigger == Trigger::Sender && self.current.is_none() {
            return bound(self.stored.as_ref());
        }
        let stored = Some(Candidate { key: key(false), record: self.stored.clone(), steps: 1 });
        let named = |name| if self.current.is_some() { format!("{name} key: ") } else { String::new() };
        match self.decide(self.open(), Keys::Unbound { stored, current: self.current.clone() }, None) {
            Decision::Bind { to: Target::Restart, .. } => "run under its own key".to_owned(),
            Decision::Bind { to: Target::Stored, .. } => named("old") + &bound(self.stored.as_ref()),
            Decision::Bind { .. } => named("new") + &bound(self.current.as_ref().unwrap().record.as_ref()),
            decision => self.describe(decision, None),
        }
    }

    fn describe(&self, decision: Decision, key: Option<&Stored>) -> String {
        let has_steps = key.is_some_and(|key| !key.record.data.is_empty());
        let text = match decision {
            Decision::Claim(terms) => match key {
                Some(key) if matches!(Status::of(key), Status::Held { .. }) && !terms.unparks => {
                    "in progress"
                }
                Some(key) if has_steps && (terms.resumes || !key.is_past_ttl()) => "resume",
                _ => "run",
            },
            Decision::Reopen if has_steps => "resume",
            Decision::Run | Decision::Reopen => "run",
            Decision::Done { .. } | Decision::Ack(Acked::DoneElsewhere) => "done",
            Decision::Duplicate(Skip::Duplicate { conflict: true, .. }) => "conflict",
            Decision::Duplicate(Skip::Duplicate { receipt: Some(receipt), .. })
                if receipt.progress == Progress::Started =>
            {
                "lost"
            }
            Decision::Duplicate(_) if rerun(key, &self.request) == Rerun::Done => "done",
            Decision::Duplicate(_) | Decision::CopyOfDeadLetter(_) | Decision::Ack(Acked::Listed) => "ack",
            Decision::ListBehind(_) => "ack and list",
            Decision::Defer | Decision::WaitBehind(_) => "ack with a timer",
            Decision::Ack(Acked::Waiting(_)) => "keep waiting",
            Decision::Ack(Acked::Discarded) => "discarded",
            Decision::Refuse(why) => {
                let text = match &why {
                    Rejection::Replay(ReplayRefusal::HistoryGone) => "needs `--from-start`",
                    Rejection::Replay(ReplayRefusal::Lost) => "lost",
                    Rejection::Replay(ReplayRefusal::Closed) => "discarded",
                    _ if why.verdict().outcome == Outcome::InProgress => "in progress",
                    _ if why.verdict().outcome == Outcome::Conflict => "conflict",
                    _ => "nack",
                };
                let paths = Paths { is_done_by_other: false, request: RequestPath::Unknown };
                match decide_listing(self.arrival.trigger, &why.into(), false, paths) {
                    Listing::Nothing => text,
                    _ => "ack and list",
                }
            }
            other => panic!("{other:?}"),
        };
        text.to_owned()
    }
}

fn assert_on_page(head: &str, columns: &[&str], rows: &[(&str, Vec<String>)]) {
    let mut table = format!("| {head} | {} |\n|{}\n", columns.join(" | "), "---|".repeat(columns.len() + 1));
    for (name, cells) in rows {
        writeln!(table, "| {name} | {} |", cells.join(" | ")).unwrap();
    }
    assert!(PAGE.contains(&table), "`decisions.md` needs this table:\n{table}");
}

async fn assert_by_trigger(head: &str, rows: &[(&str, &str, &[Act])]) {
    let mut table = Vec::new();
    for (name, id, acts) in rows {
        let (scene, mut cells) = (Scene::after(*acts).await, Vec::new());
        for trigger in 0..TRIGGERS.len() {
            cells.push(Case::new(&scene, id, trigger).await.outcome());
        }
        table.push((*name, cells));
    }
    assert_on_page(head, &TRIGGERS, &table);
}

#[tokio::test]
async fn the_request_decides_first() {
    let names = [
        "is discarded, cancelled or erased",
        "was done under another key",
        "has no key, and another delivery runs it",
        "has no key, and the route allows that",
        "lacks a key, an entity or a version that the route needs",
        "is on a deferred route",
    ];
    let (scene, mut rows) = (Scene::after([]).await, names.map(|name| (name, Vec::new())));
    for trigger in 0..TRIGGERS.len() {
        let mut case = Case::new(&scene, "A", trigger).await;
        // Only a replay or a wake sees `Busy`. A sender's delivery without a key runs even while another copy is running.
        let busy = if trigger == 0 { case.open() } else { Request::Busy(TTL) };
        let mut decisions = vec![
            case.decide(Request::Discarded, Keys::Bound(None), None),
            case.decide(Request::Done, Keys::Bound(None), None),
            case.decide(busy, Keys::None, None),
            case.decide(case.open(), Keys::None, None),
            case.decide(case.open(), Keys::None, Some(Rejection::RedrivenVersion)),
        ];
        case.arrival.is_deferred = trigger == 0;
        decisions.push(case.decide(case.open(), Keys::Bound(None), None));
        rows.iter_mut().zip(decisions).for_each(|(row, decision)| row.1.push(case.describe(decision, None)));
    }
    assert_on_page("the event", &TRIGGERS, &rows);
}

#[tokio::test]
async fn a_new_event_follows_its_key() {
    let rows: &[(_, _, &[_])] = &[
        ("nothing", "A", &[]),
        ("B is running", "A", &[Run("B", Hangs)]),
        ("B has succeeded", "A", &[Run("B", Succeeds)]),
        ("B has failed", "A", &[Run("B", Fails)]),
        ("B is a dead letter", "A", &[Run("B", Rejects)]),
        ("B is a dead letter, with the same payload, attributes and URL", "A2", &[Run("A", Rejects)]),
        ("B is a dead letter, and the key was reset", "A", &[Run("B", Rejects), Reset]),
        ("B sleeps", "A", &[Run("B", Sleeps)]),
        ("the key was cancelled", "A", &[Cancel]),
        ("B has succeeded, and the TTL has passed", "A", &[Run("B", Succeeds), LATER]),
        ("B has failed, and the TTL has passed", "A", &[Run("B", Fails), LATER]),
        ("B is a dead letter, and the TTL has passed", "A", &[Run("B", Rejects), LATER]),
        ("B has succeeded, under `Refuse`", "A", &[Refusing, Run("B", Succeeds)]),
        ("B has failed, under `Refuse`", "A", &[Refusing, Run("B", Fails)]),
        ("B is a dead letter, under `Refuse`", "A", &[Refusing, Run("B", Rejects)]),
        ("B has failed, under `at_most_once`", "A", &[AtMostOnce, Run("B", Fails)]),
    ];
    assert_by_trigger("before A arrived", rows).await;
}

#[tokio::test]
async fn a_stored_event_follows_its_own_history() {
    let rows: &[(_, _, &[_])] = &[
        ("A is running", "A", &[Run("A", Hangs)]),
        ("A has crashed", "A", &[Run("A", Hangs), CRASH]),
        ("A has failed", "A", &[Run("A", Fails)]),
        ("A has failed, and the TTL has passed", "A", &[Run("A", Fails), LATER]),
        ("A has failed, and its key has no record any more", "A", &[Run("A", Fails), LATER, Purge]),
        ("A has failed, then B has failed", "A", &[Run("A", Fails), Run("B", Fails)]),
        ("A has failed, then B has succeeded", "A", &[Run("A", Fails), Run("B", Succeeds)]),
        ("A has failed, then B became a dead letter", "A", &[Run("A", Fails), Run("B", Rejects)]),
        ("A has failed, and after the TTL B has failed", "A", &[Run("A", Fails), LATER, Run("B", Fails)]),
        (
            "A has failed, and after the TTL B has succeeded",
            "A",
            &[Run("A", Fails), LATER, Run("B", Succeeds)],
        ),
        ("A sleeps", "A", &[Run("A", Sleeps)]),
        ("A is a dead letter", "A", &[Run("A", Rejects)]),
        ("A is a dead letter, and the key was reset", "A", &[Run("A", Rejects), Reset]),
        ("A is a dead letter, and the TTL has passed", "A", &[Run("A", Rejects), LATER]),
        (
            "A is a dead letter, and after the TTL B has failed",
            "A",
            &[Run("A", Rejects), LATER, Run("B", Fails)],
        ),
        ("A has failed, under `at_most_once`", "A", &[AtMostOnce, Run("A", Fails)]),
        ("the same, and the TTL has passed", "A", &[AtMostOnce, Run("A", Fails), LATER]),
    ];
    assert_by_trigger("since A arrived", rows).await;
}

#[test]
fn an_event_that_another_path_skips_is_listed() {
    use RequestPath::{Other, Own, Unknown};
    let duplicate = |conflict| NotRun::from(Skip::Duplicate { receipt: None, conflict });
    let wake = Trigger::Wake { timer: Id::from_bits(1) };
    let rows = [
        ("a sender's duplicate", Trigger::Sender, duplicate(false), false),
        ("a sender's conflict that is nacked", Trigger::Sender, duplicate(true), true),
        ("a sender's event that is acked for a timer", Trigger::Sender, Acked::Deferred.into(), false),
        ("a wake that can never run", wake, ReplayRefusal::HistoryGone.into(), false),
        (
            "a replay that is refused",
            Trigger::Replay { from_start: false },
            ReplayRefusal::HistoryGone.into(),
            false,
        ),
    ];
    let columns = [
        ("no other path is involved", false, Own { is_pending: true }),
        ("another path has completed the key", true, Unknown),
        ("the same, and A is listed or discarded", true, Own { is_pending: false }),
        ("another path's request has A's id", false, Other),
    ];
    let rows = rows.map(|(name, trigger, why, is_nacked)| {
        let cells = columns.map(|(_, is_done_by_other, request)| {
            match decide_listing(trigger, &why, is_nacked, Paths { is_done_by_other, request }) {
                Listing::Nothing => "nothing more".to_owned(),
                Listing::Skipped => "list as skipped".to_owned(),
                Listing::DeadLetter => "list as a dead letter".to_owned(),
            }
        });
        (name, cells.to_vec())
    });
    assert_on_page("A doesn't run, and is", &columns.map(|(name, ..)| name), &rows);
}

async fn assert_after_new_rule(trigger: usize) {
    let old: [(_, &[_]); 6] = [
        ("A is running", &[Run("A", Hangs)]),
        ("A has failed", &[Run("A", Fails)]),
        ("A is a dead letter", &[Run("A", Rejects)]),
        ("B has failed, then A has resumed and failed", &[Run("B", Fails), Run("A", Fails)]),
        ("A has failed, then B has succeeded", &[Run("A", Fails), Run("B", Succeeds)]),
        ("A has failed, and after the TTL B has failed", &[Run("A", Fails), LATER, Run("B", Fails)]),
    ];
    let new = [None, Some(Hangs), Some(Fails), Some(Succeeds)].map(|end| end.map(|end| RunToday("C", end)));
    let mut rows = Vec::new();
    for (name, acts) in old {
        let mut cells = Vec::new();
        for act in &new {
            let scene = Scene::after(acts.iter().chain(act)).await;
            let current = Some(Candidate { key: key(true), record: scene.record(true).await, steps: 1 });
            cells.push(Case { current, ..Case::new(&scene, "A", trigger).await }.outcome());
        }
        rows.push((name, cells));
    }
    let columns =
        ["the new key is unused", "C is running there", "C has failed there", "C has succeeded there"];
    assert_on_page(&format!("by {}; under the old key", TRIGGERS[trigger]), &columns, &rows);
}

#[tokio::test]
async fn a_retry_under_a_new_rule_keeps_the_key_with_its_steps() {
    assert_after_new_rule(0).await;
}

#[tokio::test]
async fn a_replay_under_a_new_rule_keeps_the_key_with_its_steps() {
    assert_after_new_rule(2).await;
}

#[tokio::test]
async fn a_replay_from_the_start_prefers_the_new_key_to_its_own() {
    assert_after_new_rule(3).await;
}
