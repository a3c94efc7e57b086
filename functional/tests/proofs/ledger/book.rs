//! What has happened to each event, as seen from outside pushonce, and the invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use pushonce::key::Key;
use pushonce::store::record::{Progress, State};
use pushonce::store::{Clock, Record};
use pushonce::{Delivery, Lease};

use super::excuses::{Excuse, Tally};
use super::forwarding::Forwarded;
use super::history::{Entry, Target};
use super::operator::Row;
use super::process::{Fault, Process};
use super::route::{Event, RegionIn, Route, Rule, TOKEN};
use super::signals::Signals;
use super::timers::{RETRY_DELAY, Task, Waits};

/// How long a stored request is kept.
pub(super) const RETENTION: Duration = Duration::from_secs(30 * 86_400);
/// Longer than any action. No pause ends this close to the end of a ttl or a retention.
pub(super) const SLACK: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Invariant {
    /// 1. Every authenticated event is done, in progress, listed with its request, or closed by an operator.
    Accounted,
    /// 2. The default listing has every stored request.
    Listed,
    /// 3. Other work under the same key neither deletes nor overwrites an event.
    Untouched,
    /// 4. A discarded dead letter is neither stored nor run again.
    DecisionStays,
    /// 5. A replay repeats no recorded step and no done event, unless the operator asked for that. With kept requests,
    ///    neither does a retry within the ttl, nor a later one within the retention of its request.
    NotRepeated,
    /// 6. A stored request runs as it arrived, or the operator is told what differs.
    Faithful,
    /// 7. What is done leaves no payload once a listing has seen it.
    Erased,
    /// Under `newest`, no run begins with a lower version than an earlier run of its entity.
    Ordered,
    /// An event that is acked before it is done has a timer, until it is closed or a dead letter.
    HasTimer,
    /// No sleep ends and no wake runs the handler before its time, unless an operator asked for that.
    NotEarly,
    /// Every run of a key's work takes the branch that the senders of its signal are told, and inherits no signal.
    OneBranch,
    /// The status of each event and key agrees with what has happened to it.
    TrueStatus,
}

/// Whether `--from-start` has given this key to an event whose usual key belongs to other work.
pub(super) fn is_restart_key(key: &str) -> bool {
    key.starts_with("6.replay|")
}

#[derive(Debug)]
pub(super) struct Account {
    pub(super) event: Event,
    /// The arrivals that pushonce is responsible for.
    pub(super) owed: Vec<Duration>,
    /// Whether a success covers the arrival before all of those.
    is_first_covered: bool,
    /// Its sender's last copy.
    pub(super) arrived_at: Option<Duration>,
    /// Until then, an operator or a success without a key has dealt with every arrival.
    pub(super) settled_at: Option<Duration>,
    /// Its keys by every rule since it first arrived.
    pub(super) keys: BTreeSet<String>,
    /// Whether a request of it may be open although a run has succeeded: one that arrived under another rule, which only
    /// a replay can derive, or after the ttl.
    pub(super) may_stay_open: bool,
    rule: Option<Rule>,
    /// What the rules have derived for its deliveries, replays and wakes, since it last had no record at all.
    pub(super) derived_keys: BTreeSet<Option<String>>,
    /// Whether a copy has arrived under another key, on a route without kept requests or with an id that another tenant
    /// has too, or after its replay as a skipped event. Only then does the search for its request depend on the key.
    pub(super) may_miss_request: bool,
    /// The key under which its sender's last copy ran, or a later replay has succeeded.
    pub(super) last_key: Option<String>,
    /// Whether the last audit has found it stored as a dead letter.
    pub(super) was_given_up: bool,
    pub(super) was_stored: bool,
    pub(super) last_stored: Duration,
    /// When a run of it recorded its success.
    pub(super) done_at: Option<Duration>,
    /// The same, even if it has become new work since.
    pub(super) succeeded_at: Option<Duration>,
    /// The same with the rule of that time, until a reset. A copy within the ttl must not run.
    pub(super) deduplicated: Option<(Duration, Rule)>,
    /// The steps that a replay must skip.
    pub(super) recorded: BTreeSet<&'static str>,
    recorded_at: Duration,
    /// The recorded steps that a replay may repeat all the same.
    excused_steps: BTreeMap<&'static str, Excuse>,
    /// The event whose dead letter it is a redriven copy of.
    pub(super) original: Option<usize>,
    created_at: Duration,
    /// When an operator last accepted that it starts over.
    pub(super) restarted_at: Option<Duration>,
    /// The steps that a retry must skip too, with their key and the time of their run.
    pub(super) resumable: BTreeMap<&'static str, (String, Duration)>,
    /// Whether it has run a step itself, and not only resumed after those of another event.
    has_effect: bool,
    /// When it was discarded as a dead letter.
    pub(super) discarded_at: Option<Duration>,
    /// Whether it was discarded in any state. It may have become a dead letter since, or unnoticed before.
    pub(super) was_discarded: bool,
    /// Whether it was acked because another event had used its key.
    pub(super) was_skipped: bool,
    /// How often Pub/Sub has forwarded it. Each dead letter is a further copy, which needs a discard of its own.
    pub(super) forwards: usize,
    /// A copy of its payload stays until it expires: chunks whose write was cut short, or a dead letter without a link.
    pub(super) may_have_orphans: bool,
    /// A copy was cut short, and may not have looked under the second id, which an event has if another had its first.
    pub(super) may_have_unchecked_copy: bool,
    /// When a wake last gave it another timer.
    pub(super) renewed_at: Option<Duration>,
    pub(super) waits: Waits,
}

impl Account {
    pub(super) fn excuse_steps(&mut self, excuse: Excuse) {
        self.excused_steps.extend(std::mem::take(&mut self.recorded).into_iter().map(|step| (step, excuse)));
    }
}

/// One call of the handler.
pub(super) struct Run {
    pub(super) event: usize,
    pub(super) key: Option<String>,
    fence: Option<u64>,
    /// Its index in [`Book::calls`].
    call: usize,
}

/// What one call of the handler has done.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) event: usize,
    pub(super) key: Option<String>,
    pub(super) at: Duration,
    /// True for a wake too.
    pub(super) is_replay: bool,
    from_start: bool,
    /// The steps whose side effects it has had.
    pub(super) effects: BTreeSet<&'static str>,
    /// The steps that have returned to it, including those that it skipped.
    pub(super) recorded: BTreeSet<&'static str>,
}

#[derive(Debug)]
pub(super) struct Book {
    clock: Arc<dyn Clock>,
    pub(super) route: Route,
    pub(super) url_version: usize,
    pub(super) accounts: Vec<Account>,
    /// The times at which each key has succeeded.
    successes: BTreeMap<String, Vec<Duration>>,
    /// The keys that were ever cancelled or erased, and ever rejected.
    pub(super) cancelled: BTreeSet<String>,
    pub(super) rejected: BTreeSet<String>,
    /// The fencing token of each key's last cancel. A run up to that one records nothing more.
    fenced_out: BTreeMap<String, u64>,
    /// The event and the last key of each request that an audit has found.
    pub(super) requests: BTreeMap<String, (usize, Option<String>)>,
    /// What the key of each restart that an audit has found is named after, with its event.
    pub(super) restart_ids: BTreeSet<(String, usize)>,
    /// When each key's unfinished work first waited.
    first_parked: BTreeMap<String, Duration>,
    /// The key, fence and time of each success.
    receipts: BTreeSet<(String, u64, Option<u64>)>,
    /// From that time to the success, by key. Such work stands for the events that arrive meanwhile, whatever the ttl.
    waited: Vec<(String, Duration, Duration)>,
    /// The events whose handler has begun, by key and fencing token.
    running: BTreeMap<(String, u64), usize>,
    /// The events whose handler has succeeded, by key and fencing token.
    finished: BTreeMap<(String, u64), usize>,
    /// The highest version that a claim has written, by tenant.
    pub(super) claimed_versions: BTreeMap<String, usize>,
    /// The version of each tenant's last run, and when that began.
    begun_versions: BTreeMap<&'static str, (usize, Duration)>,
    /// The query that each replay's handler got.
    pub(super) replayed: Vec<(usize, String)>,
    /// The fake queue.
    pub(super) tasks: Vec<Task>,
    pub(super) lost_tasks: Vec<Task>,
    pub(super) last_wake_at: Option<Duration>,
    pub(super) signals: Signals,
    /// The dead letters that Pub/Sub has forwarded and nobody has redriven, by event.
    pub(super) forwarded: BTreeMap<usize, Forwarded>,
    /// The event of each dead letter that was ever received, by its id.
    pub(super) letters: BTreeMap<String, usize>,
    /// The events that were held as possible twins.
    pub(super) held_twins: BTreeSet<usize>,
    /// Each call of the handler, in order.
    pub(super) calls: Vec<Call>,
    /// The stored requests that the last audit has found.
    pub(super) rows: Vec<Row>,
    /// Once a round has ended, its entry has only the faults that have fired, each with the call that it struck.
    pub(super) entries: Vec<Entry>,
    /// The faults that have fired in this round, by action.
    pub(super) fired: BTreeMap<usize, Fault>,
    /// The steps that each key has recorded, each with the first event in its line of redriven copies.
    steps_of_keys: BTreeMap<(String, &'static str), usize>,
    pub(super) excused: Tally,
    pub(super) lines: Vec<String>,
    pub(super) violations: Vec<(Invariant, String)>,
    pub(super) seen: BTreeSet<String>,
}

impl Book {
    pub(super) fn new(clock: Arc<dyn Clock>, route: Route) -> Self {
        let (accounts, successes, running, finished, replayed, violations, seen) = Default::default();
        let lines = vec![format!("{route:?}")];
        Self {
            clock,
            route,
            url_version: 1,
            accounts,
            successes,
            cancelled: BTreeSet::new(),
            rejected: BTreeSet::new(),
            fenced_out: BTreeMap::new(),
            requests: BTreeMap::new(),
            restart_ids: BTreeSet::new(),
            first_parked: BTreeMap::new(),
            receipts: BTreeSet::new(),
            waited: Vec::new(),
            running,
            finished,
            claimed_versions: BTreeMap::new(),
            begun_versions: BTreeMap::new(),
            replayed,
            tasks: Vec::new(),
            lost_tasks: Vec::new(),
            last_wake_at: None,
            signals: Signals::default(),
            forwarded: BTreeMap::new(),
            letters: BTreeMap::new(),
            held_twins: BTreeSet::new(),
            calls: Vec::new(),
            rows: Vec::new(),
            entries: Vec::new(),
            fired: BTreeMap::new(),
            steps_of_keys: BTreeMap::new(),
            excused: Tally::default(),
            lines,
            violations,
            seen,
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    pub(super) fn log(&mut self, line: impl AsRef<str>) {
        self.lines.push(format!("{:>9.2} s  {}", self.now().as_secs_f64(), line.as_ref()));
    }

    pub(super) fn violate(&mut self, invariant: Invariant, event: usize, what: &str) {
        self.violations.push((invariant, format!("event {event} {what}")));
    }

    pub(super) fn end_round(&mut self) {
        if self.may_drop_steps() {
            self.steps_of_keys.clear();
        }
        if let Some(Entry::Round { acts, .. }) = self.entries.last_mut() {
            acts.iter_mut().enumerate().for_each(|(index, act)| act.fault = self.fired.remove(&index));
        }
    }

    /// Whether an operator asks in this round that steps run again.
    fn may_drop_steps(&self) -> bool {
        matches!(self.entries.last(), Some(Entry::Round { acts, .. }) if acts.iter().any(|act| act.action.drops_steps()))
    }

    pub(super) fn open_account(&mut self, event: Event) {
        self.log(format!("{event:?}"));
        self.accounts.push(Account {
            event,
            owed: Vec::new(),
            is_first_covered: false,
            arrived_at: None,
            settled_at: None,
            keys: BTreeSet::new(),
            may_stay_open: false,
            rule: None,
            derived_keys: BTreeSet::new(),
            may_miss_request: false,
            last_key: None,
            was_given_up: false,
            was_stored: false,
            last_stored: Duration::ZERO,
            done_at: None,
            succeeded_at: None,
            deduplicated: None,
            recorded: BTreeSet::new(),
            recorded_at: Duration::ZERO,
            excused_steps: BTreeMap::new(),
            original: None,
            created_at: self.now(),
            restarted_at: None,
            resumable: BTreeMap::new(),
            has_effect: false,
            discarded_at: None,
            was_discarded: false,
            was_skipped: false,
            forwards: 0,
            may_have_orphans: false,
            may_have_unchecked_copy: false,
            renewed_at: None,
            waits: Waits::default(),
        });
    }

    pub(super) fn row(&self, (event, index): Target) -> Option<&Row> {
        self.rows.iter().filter(|row| row.event == event).nth(index)
    }

    pub(super) fn task(&self, (event, index): Target) -> Option<Task> {
        self.tasks.iter().filter(|task| task.event == event).nth(index).cloned()
    }

    pub(super) fn note_deploy(&mut self, rule: Rule, changes_query: bool) {
        if std::mem::replace(&mut self.route.rule, rule) != rule {
            // Only a stored request leads to the steps under an earlier key.
            for account in self.accounts.iter_mut().filter(|account| !account.was_stored) {
                account.excuse_steps(Excuse::CopyMissesRequest);
            }
        }
        self.url_version += usize::from(changes_query);
        self.log(format!("deploy with the rule {rule:?} and the query v={}", self.url_version));
    }

    pub(super) fn note_arrival(&mut self, event: usize) {
        let (now, route) = (self.now(), self.route);
        self.note_key_of_copy(event);
        let account = &mut self.accounts[event];
        account.discarded_at.take_if(|_| now + SLACK > account.last_stored + RETENTION);
        let (key, previous) = (route.key(&account.event), account.arrived_at.replace(now));
        // If its request has expired, so has its timer, and the sender is responsible again.
        account.waits.is_owned &=
            previous.max(account.renewed_at).is_some_and(|at| now < at + RETENTION + SLACK);
        // A replay doesn't renew the request, and only that leads to the steps under another key.
        if !account.was_stored && previous.is_some_and(|at| at + RETENTION < now) {
            account.resumable.retain(|_, (recorded_under, _)| Some(&*recorded_under) == key.as_ref());
        }
        // After the ttl, under another key or without one, a copy is new work.
        let is_known = key.as_ref().is_some_and(|key| {
            self.successes.get(key).is_some_and(|times| times.iter().any(|at| now + SLACK < *at + route.ttl))
        });
        account.may_stay_open |= *account.rule.get_or_insert(route.rule) != route.rule
            || account.done_at.is_some_and(|at| at + route.ttl < now);
        // Its redriven copy, or another event with its key, may have finished its work.
        // Once its request is deleted, nothing leads to such a success under an earlier key.
        let earlier = account.keys.iter().filter(|_| !account.was_stored);
        let has_succeeded = key.iter().chain(earlier).any(|key| self.successes.contains_key(key));
        let is_late = now + SLACK > account.recorded_at + route.ttl;
        if !is_known && (account.done_at.take().is_some() || has_succeeded || is_late) {
            account.recorded.clear();
        }
        account.keys.extend(key);
        // Under its id, a redriven message is a duplicate of an original that has succeeded since.
        let original = account.event.attributes["pushonce-redriven-from"].as_str();
        let original = original.filter(|id| route.rule == Rule::EventId && self.successes.contains_key(*id));
        account.keys.extend(original.map(str::to_owned));
        account.keys.extend(route.key_of_copies(&account.event));
    }

    fn note_key_of_copy(&mut self, event: usize) {
        let (now, route, own) = (self.now(), self.route, &self.accounts[event].event);
        let shares_id =
            self.accounts.iter().any(|other| other.event.id == own.id && other.event.tenant != own.tenant);
        let account = &mut self.accounts[event];
        let last_active =
            [account.arrived_at, account.renewed_at, account.done_at, Some(account.recorded_at)];
        if !account.was_stored && last_active.into_iter().flatten().all(|at| at + RETENTION + route.ttl < now)
        {
            account.derived_keys.clear();
        }
        account.derived_keys.insert(route.key(&account.event));
        let is_found_by_key = shares_id || !route.keeps;
        // The id of a skipped event's request depends on its key, on every route.
        let was_replayed_apart =
            account.was_skipped && self.calls.iter().any(|call| call.event == event && call.is_replay);
        account.may_miss_request = account.derived_keys.len() > 1 && (is_found_by_key || was_replayed_apart);
        if account.may_miss_request {
            let had_decision = account.discarded_at.take().is_some();
            let excuse = if is_found_by_key { Excuse::CopyMissesRequest } else { Excuse::CopyMissesReplay };
            self.excused.note(excuse, had_decision || !account.resumable.is_empty());
            account.resumable.clear();
        }
    }

    pub(super) fn note_reset(&mut self, key: &str, drops_steps: bool) {
        self.signals.note_reset(key);
        self.forwarded.values_mut().for_each(|letter| letter.note_reset(key));
        if drops_steps {
            self.signals.begin_work(key, self.clock.monotonic());
        }
        for account in self.accounts.iter_mut().filter(|account| account.keys.contains(key)) {
            (account.discarded_at, account.deduplicated, account.waits.retry_at) = (None, None, None);
            account.settled_at = account.settled_at.max(account.done_at);
            account.has_effect &= !drops_steps;
            if account.done_at.take().is_some() || drops_steps {
                account.recorded.clear();
                account.resumable.clear();
            }
        }
    }

    /// A replay looks under its request's key and under today's. A copy that missed the request may have run under
    /// neither, or may have a request of its own.
    pub(super) fn note_replay(&mut self, event: usize, stored_key: Option<&str>, from_start: bool) {
        let (now, account) = (self.now(), &mut self.accounts[event]);
        account.derived_keys.insert(self.route.key(&account.event));
        account.keys.extend(self.route.key_of_copies(&account.event));
        // As on its arrival, it is a duplicate of an original that has succeeded since.
        account.keys.extend(
            self.route.key_of_original(&account.event).filter(|key| self.successes.contains_key(key)),
        );
        // A redriven copy that has taken its original's key is not looked for under its own.
        let has_moved =
            stored_key.is_some() && account.event.attributes["pushonce-redriven-from"].as_str() == stored_key;
        let known = [stored_key.map(str::to_owned), self.route.key(&account.event).filter(|_| !has_moved)];
        let is_hidden = (account.may_miss_request || has_moved)
            && account.last_key.is_some()
            && !known.contains(&account.last_key);
        // Even if a start from the beginning is interrupted, the event may have moved to a key without its steps.
        if from_start || is_hidden {
            account.recorded.retain(|_| !from_start);
            account.excuse_steps(Excuse::CopyMissesRequest);
            account.resumable.clear();
            account.restarted_at = Some(now);
        }
    }

    pub(super) fn begin_run(
        &mut self,
        process: &Process,
        head: &Parts,
        delivery: &Delivery,
        lease: Option<&Lease>,
    ) -> Run {
        let event: usize = head.headers["x-number"].to_str().unwrap().parse().unwrap();
        let key = lease.map(|lease| lease.key().text().to_owned());
        self.log(format!("    event {event} runs under {key:?}"));
        self.check_order(event);
        self.check_retry_time(process, event);
        let account = &mut self.accounts[event];
        account.keys.extend(key.clone());
        let is_discarded = account.discarded_at.is_some_and(|at| at < process.started);
        // A copy that has missed its request is remembered only by today's key, for the ttl.
        let is_forgotten = |at| account.may_miss_request && process.started + SLACK > at + self.route.ttl;
        if account.done_at.is_some_and(is_forgotten) {
            let steps = std::mem::take(&mut account.recorded);
            account.excused_steps.extend(steps.into_iter().map(|step| (step, Excuse::LateReplayOfCopy)));
        }
        // So are its steps. If it came a ttl after its request, they look like those of later work from the start.
        let is_unseen = is_forgotten(account.recorded_at)
            || (account.may_miss_request
                && account.recorded_at + SLACK > account.last_stored + self.route.ttl);
        if process.is_replay
            && !self.route.keeps
            && is_unseen
            && account.done_at.is_none()
            && account.last_key.take_if(|last| Some(&*last) != key.as_ref()).is_some()
        {
            let steps = std::mem::take(&mut account.recorded);
            account.excused_steps.extend(steps.into_iter().map(|step| (step, Excuse::LateReplayOfCopy)));
        }
        let is_done = account.done_at.is_some_and(|at| !is_forgotten(at) && Some(at) > account.restarted_at);
        let is_same =
            String::from_utf8_lossy(&delivery.data().unwrap()).replace(", ", ",") == account.event.data();
        let is_duplicate = account.deduplicated.is_some_and(|(at, rule)| {
            rule == self.route.rule && at < process.started && process.started + SLACK < at + self.route.ttl
        }) && !process.is_replay
            && key.is_some()
            && !self.excused.note(Excuse::CopyMissesRequest, account.may_miss_request);
        if !process.is_replay {
            // This run stands for the earlier arrivals, and the key's ttl decides which steps it repeats.
            account.owed.retain(|arrival| *arrival >= process.started);
            account.is_first_covered = false;
            (account.done_at, account.recorded) = (None, BTreeSet::new());
            account.excused_steps.clear();
            account.last_key.clone_from(&key);
            if self.route.keeps {
                account.owed.push(process.started);
            }
        }
        // Without kept requests, only a dead letter's key knows of it.
        if is_discarded && (self.route.keeps || (key.is_some() && account.keys.len() == 1)) {
            self.violate(Invariant::DecisionStays, event, "runs after its discard");
        }
        let Account { arrived_at, restarted_at, ref waits, .. } = self.accounts[event];
        if process.is_wake
            && waits
                .cancelled_at
                .is_some_and(|at| at < process.started && Some(at) > arrived_at.max(restarted_at))
        {
            self.violate(Invariant::DecisionStays, event, "is woken under a key of its own after a cancel");
        }
        if is_duplicate && self.open_restart(event, key.as_deref()).is_none() {
            self.violate(Invariant::NotRepeated, event, "runs again within the ttl of its success");
        }
        if process.is_replay {
            let query = head.uri.query().unwrap_or_default().to_owned();
            if !process.is_wake {
                self.replayed.push((event, query));
            } else if !query.contains(TOKEN) {
                self.violate(Invariant::Faithful, event, "is woken without a part of its query");
            }
            if !is_same || delivery.is_replay() == process.is_wake {
                self.violate(Invariant::Faithful, event, "is replayed with another payload");
            }
            if is_done && !process.from_start && self.open_restart(event, key.as_deref()).is_none() {
                self.violate(Invariant::NotRepeated, event, "is replayed although it is done");
            }
        }
        self.running.extend(key.clone().zip(lease.map(Lease::fence)).map(|claim| (claim, event)));
        let (effects, recorded) = Default::default();
        let Process { is_replay, from_start, .. } = *process;
        self.calls.push(Call {
            event,
            key: key.clone(),
            at: self.now(),
            is_replay,
            from_start,
            effects,
            recorded,
        });
        Run { event, key, fence: lease.map(Lease::fence), call: self.calls.len() - 1 }
    }

    /// The call with which `--from-start` has begun the event under this key of its own, unless that work has ended. Its
    /// later runs finish what the operator has asked for, even if a copy has succeeded under the usual key meanwhile.
    fn open_restart(&self, event: usize, key: Option<&str>) -> Option<usize> {
        let key = key.filter(|key| is_restart_key(key))?;
        let ended = self.successes.get(key).and_then(|times| times.last().copied());
        self.calls.iter().position(|call| {
            call.event == event
                && call.from_start
                && call.key.as_deref() == Some(key)
                && Some(call.at) > ended
        })
    }

    /// Whether an earlier call for the same event has had the side effect of this step.
    fn has_had_effect(&self, run: &Run, step: &'static str) -> bool {
        self.calls[..run.call].iter().any(|call| call.event == run.event && call.effects.contains(step))
    }

    /// Whether a replay or a wake may run a step that the event has recorded under another key.
    fn may_replay_step(&mut self, run: &Run, step: &'static str) -> bool {
        if let Some(first) = self.open_restart(run.event, run.key.as_deref()) {
            return self.calls[first..]
                .iter()
                .all(|call| call.key != run.key || !call.recorded.contains(step));
        }
        let account = &self.accounts[run.event];
        let mut earlier = self.calls[..run.call].iter().filter(|call| call.event == run.event);
        if earlier.any(|call| call.key == run.key && call.recorded.contains(step)) {
            return false;
        }
        // A copy has moved its request to today's key, and was cut short.
        let has_moved =
            account.arrived_at > Some(account.recorded_at) && self.route.key(&account.event) == run.key;
        let is_inherited = has_moved && !self.has_had_effect(run, step);
        let is_finished_by_other = account.done_at.is_none()
            && account.last_key != run.key
            && account.last_key.as_ref().is_some_and(|key| self.has_succeeded(key));
        let misses_copy = !self.route.keeps && account.may_miss_request && is_finished_by_other;
        self.excused.note(Excuse::InheritedSteps, is_inherited)
            || self.excused.note(Excuse::ReplayMissesCopy, misses_copy)
    }

    fn check_order(&mut self, event: usize) {
        let (now, own) = (self.now(), &self.accounts[event].event);
        let version = own.version();
        let last = self.begun_versions.insert(own.tenant, (version, now));
        if self.route.has_versions
            && last.is_some_and(|(last, at)| version < last && now < at + 2 * RETENTION)
        {
            self.violate(Invariant::Ordered, event, "runs after a newer event");
        }
    }

    /// Whether a newer event has claimed its entity.
    pub(super) fn is_outdated(&self, event: usize) -> bool {
        let event = &self.accounts[event].event;
        self.claimed_versions
            .get(event.tenant)
            .is_some_and(|claimed| event.version() < *claimed + usize::from(self.has_rival(event)))
    }

    /// Under `supersede`, whether another event with its version may have replaced it.
    fn has_rival(&self, event: &Event) -> bool {
        let is_rival = |other: &Event| other.number != event.number && other.version() == event.version();
        self.route.supersedes() && self.accounts.iter().any(|other| is_rival(&other.event))
    }

    pub(super) fn note_effect(&mut self, process: &Process, run: &Run, step: &'static str) {
        self.calls[run.call].effects.insert(step);
        self.check_step_of_key(process, run, step);
        if let Some(excuse) = self.accounts[run.event].excused_steps.remove(step) {
            self.excused.note(excuse, process.is_replay && !process.from_start && run.key.is_some());
        }
        if process.is_replay
            && !process.from_start
            && run.key.is_some()
            && self.accounts[run.event].recorded.contains(step)
            && !self.may_replay_step(run, step)
        {
            self.violate(
                Invariant::NotRepeated,
                run.event,
                &format!("repeats its step `{step}` in a replay"),
            );
        }
        if let (Some(key), "charge") = (&run.key, step) {
            self.signals.begin_work(key, self.clock.monotonic());
        }
        let has_effect = std::mem::replace(&mut self.accounts[run.event].has_effect, true);
        let resumable = self.accounts[run.event].resumable.remove(step);
        let Some((key, at)) = resumable.filter(|_| run.key.is_some()) else { return };
        let is_shared = self.accounts.iter().filter(|account| {
            let keys = run.key.iter().chain([&key]);
            keys.into_iter().any(|key| account.keys.contains(key))
        });
        let is_within_ttl = is_shared.count() == 1 && self.now() + SLACK < at + self.route.ttl;
        let Account { was_stored, was_discarded, last_stored, .. } = self.accounts[run.event];
        let is_own = has_effect || run.key.as_ref() == Some(&key);
        if self.excused.note(Excuse::InheritedSteps, !is_own) {
            self.accounts[run.event].resumable.clear();
        }
        let is_retained = at + SLACK > last_stored && self.now() + SLACK < last_stored + RETENTION;
        let is_still_stored = was_stored && !was_discarded && is_retained && is_own;
        let is_inherited = run.key.as_ref() != Some(&key) && !self.has_had_effect(run, step);
        if !process.is_replay
            && (is_within_ttl || is_still_stored)
            && !self.excused.note(Excuse::InheritedSteps, is_inherited)
        {
            self.violate(Invariant::NotRepeated, run.event, &format!("repeats its step `{step}` in a retry"));
        }
    }

    fn root_of(&self, event: usize) -> usize {
        self.accounts[event].original.map_or(event, |original| self.root_of(original))
    }

    /// On every route, neither a retry nor a redriven copy repeats a step under the same key, within the event's ttl.
    fn check_step_of_key(&mut self, process: &Process, run: &Run, step: &'static str) {
        let Some(key) = run.key.clone().filter(|_| !self.may_drop_steps()) else { return };
        let root = self.root_of(run.event);
        let is_within_ttl = self.now() + SLACK < self.accounts[root].created_at + self.route.ttl;
        if self.steps_of_keys.remove(&(key, step)) == Some(root) && is_within_ttl {
            self.violate(Invariant::NotRepeated, run.event, &format!("repeats the step `{step}` of its key"));
        }
        let last_of = |event| {
            self.calls[..run.call].iter().rfind(|call| Some(call.event) == event && call.key.is_some())
        };
        let had_step = |event: Option<usize>| {
            last_of(event).is_some_and(|call| {
                call.recorded.contains(step) && self.accounts[call.event].succeeded_at < Some(call.at)
            })
        };
        let (own, original) = (had_step(Some(run.event)), had_step(self.accounts[run.event].original));
        self.excused.note(Excuse::RetryStartsOver, own && !self.route.keeps && !process.is_replay);
        self.excused.note(Excuse::RedriveStartsOver, original && !own && !process.is_replay);
    }

    pub(super) fn may_lose_key(&self, event: usize, key: &str) -> bool {
        self.accounts[event].was_discarded && (self.rejected.contains(key) || self.cancelled.contains(key))
    }

    pub(super) fn note_recorded(&mut self, run: &Run, step: &'static str) {
        let Some(key) = run.key.clone() else { return };
        self.calls[run.call].recorded.insert(step);
        if run.fence <= self.fenced_out.get(&key).copied() {
            return;
        }
        self.steps_of_keys.insert((key.clone(), step), self.root_of(run.event));
        let (now, account) = (self.now(), &mut self.accounts[run.event]);
        if account.recorded.insert(step) {
            account.recorded_at = now;
        }
        if self.route.keeps && !account.may_miss_request {
            account.resumable.entry(step).or_insert((key, now));
        }
    }

    pub(super) fn note_sleep(&mut self, run: &Run) {
        let now = self.now();
        self.accounts[run.event].waits.slept_at.get_or_insert(now);
    }

    /// After a fault, the request may never have heard of it. Without a key, it is refused.
    pub(super) fn note_retry_after(&mut self, process: &Process, run: &Run) {
        let is_sound = process.fault.lock().unwrap().is_none() && run.key.is_some();
        self.accounts[run.event].waits.retry_at = is_sound.then(|| self.now() + RETRY_DELAY);
    }

    pub(super) fn note_finished(&mut self, run: &Run) {
        match run.key.clone().zip(run.fence) {
            Some(claim) => drop(self.finished.insert(claim, run.event)),
            None => self.accounts[run.event].settled_at = Some(self.now()),
        }
    }

    /// A sender's copy that claims a key without steps is new work, even if its handler never begins.
    pub(super) fn note_claim(&mut self, event: usize, record: &Record) {
        if record.data.is_empty() && record.state == State::Claimed {
            self.accounts[event].recorded.clear();
        }
    }

    pub(super) fn note_version(&mut self, key: &str, record: &Record) {
        if let Some(version) = record.newest_version() {
            // With `keys_per_route`, the path comes before the tenant.
            let tenant = if key.ends_with("zeta") { "zeta" } else { "acme" };
            let claimed = self.claimed_versions.entry(tenant.to_owned()).or_default();
            *claimed = version.parse::<usize>().unwrap().max(*claimed);
        }
    }

    pub(super) fn note_write(&mut self, key: &Key, record: &Record) {
        self.note_version(key.text(), record);
        let now = self.now();
        if key.consumer().as_str() == "shop" {
            self.signals.written.insert(key.text().to_owned());
        }
        if record.parked().is_some() {
            self.first_parked.entry(key.text().to_owned()).or_insert(now);
        }
        self.rejected.extend(record.is_rejected().then(|| key.text().to_owned()));
        let is_finished =
            record.receipt.as_ref().is_some_and(|receipt| receipt.progress == Progress::Finished);
        if key.consumer().as_str() != "shop" || record.state != State::Done || !is_finished {
            return;
        }
        self.steps_of_keys.retain(|(own, _), _| own != key.text());
        self.waited.extend(self.first_parked.remove_entry(key.text()).map(|(key, from)| (key, from, now)));
        if record.is_cancelled() {
            self.waited.push((key.text().to_owned(), Duration::ZERO, now + record.ttl + SLACK));
            self.fenced_out.insert(key.text().to_owned(), record.fence);
            return self.note_cancel(key.text());
        }
        // A done key that names a skipped request is written again, which is no further success.
        let at = record.receipt.as_ref().map(|receipt| receipt.at);
        if !self.receipts.insert((key.text().to_owned(), record.fence, at)) {
            return;
        }
        // Today's key is completed without a run of its own.
        let runner = self.running.get(&(key.text().to_owned(), record.fence)).copied();
        if let Some(event) =
            runner.filter(|_| !self.finished.contains_key(&(key.text().to_owned(), record.fence)))
        {
            self.violate(Invariant::Accounted, event, "is done although its handler has not finished");
        }
        self.successes.entry(key.text().to_owned()).or_default().push(now);
        for account in &mut self.accounts {
            account.resumable.retain(|_, (recorded_under, _)| recorded_under != key.text());
        }
        if let Some(event) = self.finished.remove(&(key.text().to_owned(), record.fence)) {
            self.log(format!("    event {event} is done"));
            self.signals.note_success(key.text(), now, self.accounts[event].was_discarded);
            (self.accounts[event].done_at, self.accounts[event].succeeded_at) = (Some(now), Some(now));
            self.accounts[event].last_key = Some(key.text().to_owned());
            self.accounts[event].deduplicated = Some((now, self.route.rule));
        }
    }

    pub(super) fn has_succeeded(&self, key: &str) -> bool {
        self.successes.contains_key(key)
    }

    /// Like a success, without a run.
    fn note_cancel(&mut self, key: &str) {
        self.cancelled.insert(key.to_owned());
        let now = self.now();
        self.successes.entry(key.to_owned()).or_default().push(now);
        for account in self.accounts.iter_mut().filter(|account| account.keys.contains(key)) {
            account.recorded.clear();
            account.resumable.clear();
            (account.settled_at, account.waits.retry_at) = (Some(now), None);
            // Its stored events get tombstones, which ack their copies even after the ttl.
            account.was_discarded = true;
        }
    }

    /// Equal events under one key are one piece of work. So a skipped event is done once an equal one has succeeded, unless
    /// it has arrived more than a ttl after that success. Returns whether it is done.
    pub(super) fn close_if_equal_is_done(&mut self, event: usize) -> bool {
        let own = &self.accounts[event];
        let is_equal = |other: &&Account| {
            let ignores_path = self.route.region_in == RegionIn::Query || self.route.shares_consumer;
            let has_same_path = ignores_path || other.event.region == own.event.region;
            // Equal events restart under one key, whether or not they were skipped on arrival.
            let is_apart = own.was_skipped || other.last_key.as_deref().is_some_and(is_restart_key);
            other.event.number != event
                && other.event.payload == own.event.payload
                && has_same_path
                && is_apart
                && !other.keys.is_disjoint(&own.keys)
        };
        let succeeded_at = self.accounts.iter().filter(is_equal).filter_map(|other| other.succeeded_at).max();
        let is_done =
            succeeded_at.is_some_and(|at| own.owed.iter().all(|arrival| *arrival < at + self.route.ttl));
        if self.excused.note(Excuse::SharedKey, is_done) {
            self.accounts[event].owed.clear();
        }
        is_done
    }

    /// Whether an arrival of the event is neither done nor past its retention.
    pub(super) fn is_open(&mut self, event: usize) -> bool {
        let (now, ttl) = (self.now(), self.route.ttl + SLACK);
        // A stale event may be dropped, unless it has steps that have neither expired nor been discarded.
        let Account { resumable, settled_at, has_effect, event: own, .. } = &self.accounts[event];
        // Under a new rule, the steps that it has inherited stay with the event that ran them.
        let is_own = |key: &String| *has_effect || self.route.key(own).as_ref() == Some(key);
        let is_half_done = (resumable.values())
            .any(|(key, at)| is_own(key) && now + SLACK < *at + RETENTION && Some(*at) > *settled_at);
        if self.is_outdated(event) && (!is_half_done || self.route.supersedes()) {
            self.accounts[event].owed.clear();
        }
        let account = &mut self.accounts[event];
        if !account.keys.is_empty() || !account.owed.is_empty() {
            account.keys.extend(self.route.key(&account.event));
        }
        let successes: Vec<_> =
            account.keys.iter().filter_map(|key| self.successes.get(key)).flatten().collect();
        let is_covered = |arrival: &Duration| {
            account.done_at.is_some_and(|at| *arrival < at + ttl)
                || successes.iter().any(|at| at.abs_diff(*arrival) < ttl)
                || (self.waited.iter()).any(|(key, from, to)| {
                    account.keys.contains(key) && *from < *arrival + ttl && arrival < to
                })
        };
        // A request has only its first and its last arrival. Once both are covered, no copy in between is new work.
        let is_first_covered = account.is_first_covered || account.owed.first().is_some_and(is_covered);
        let is_done = is_first_covered && account.owed.last().is_some_and(is_covered);
        self.excused.note(
            Excuse::SharedKey,
            is_done && account.succeeded_at.is_none() && account.settled_at.is_none(),
        );
        account.owed.retain(|arrival| {
            let kept_from = account.renewed_at.unwrap_or_default().max(*arrival);
            let is_kept = Some(*arrival) > account.settled_at && now + SLACK < kept_from + RETENTION;
            is_kept && !is_done && !is_covered(arrival)
        });
        account.is_first_covered = is_first_covered && !account.owed.is_empty();
        !account.owed.is_empty()
    }
}
