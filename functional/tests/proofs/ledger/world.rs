//! Plays the entries of a history against the real layer, and tells the book what happens.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::future::{FutureExt as _, LocalBoxFuture, join_all};
use pushonce::store::{Backend as _, Clock, Memory};
use pushonce_testing::TokioClock;
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::json;
use tower::ServiceExt as _;

use super::book::{Book, Invariant, is_restart_key};
use super::excuses::Excuse;
use super::history::{Act, Action, Entry, Trouble};
use super::operator::{self, Options, Row};
use super::plant::Plant;
use super::process::{Fault, Process};
use super::route::{Attempt, Bug, Event, Fields, LEASE, Route, Rule, TOKEN};
use crate::simulation::rng::Rng;

const HOUR: Duration = Duration::from_secs(3600);

/// Tokio's paused time, which can also jump while nothing runs.
#[derive(Debug, Default)]
pub(super) struct JumpingClock(TokioClock, Mutex<Duration>);

impl JumpingClock {
    pub(super) fn jump(&self, time: Duration) {
        *self.1.lock().unwrap() += time;
    }
}

impl Clock for JumpingClock {
    fn wall(&self) -> SystemTime {
        self.0.wall() + *self.1.lock().unwrap()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic() + *self.1.lock().unwrap()
    }
}

pub(super) struct World {
    pub(super) clock: Arc<JumpingClock>,
    pub(super) memory: Arc<Memory>,
    pub(super) book: Arc<Mutex<Book>>,
    plant: Option<Plant>,
}

impl World {
    pub(super) fn new(route: Route, plant: Option<Plant>) -> Self {
        let clock = Arc::new(JumpingClock::default());
        let book = Arc::new(Mutex::new(Book::new(clock.clone(), route)));
        Self { memory: Arc::new(Memory::with_clock(clock.clone())), clock, book, plant }
    }

    pub(super) fn book(&self) -> std::sync::MutexGuard<'_, Book> {
        self.book.lock().unwrap()
    }

    pub(super) fn process(&self, fault: Option<Fault>, latency: u64) -> Process {
        Process {
            memory: self.memory.clone(),
            clock: self.clock.clone(),
            book: self.book.clone(),
            plant: self.plant,
            started: self.clock.monotonic(),
            delivers: None,
            serves: None,
            is_replay: false,
            is_wake: false,
            trouble: None,
            from_start: false,
            fault: Mutex::new(fault),
            rng: Mutex::new(Rng::new(latency)),
            act: 0,
            calls: Default::default(),
            fired_at: Default::default(),
            died: Default::default(),
        }
    }

    /// Returns false if the entry names an event, a request or a timer that doesn't exist.
    pub(super) async fn apply(&self, entry: Entry) -> bool {
        self.book().entries.push(entry.clone());
        match entry {
            Entry::PassHours(hours) => {
                self.clock.jump(hours * HOUR);
                self.memory.purge_expired(usize::MAX).await.unwrap();
                self.book().log("time has passed");
            }
            Entry::Deploy { rule, changes_query } => self.book().note_deploy(rule, changes_query),
            Entry::Create(event) if event.number != self.book().accounts.len() => return false,
            Entry::Create(event) => self.book().open_account(event),
            Entry::Round { acts, lists } => {
                let Some(acts) =
                    acts.iter().enumerate().map(|act| self.prepare(act)).collect::<Option<Vec<_>>>()
                else {
                    return false;
                };
                join_all(acts).await;
                self.book().end_round();
                // Until the lease of each crashed process has expired.
                tokio::time::sleep(LEASE + LEASE / 4).await;
                self.audit(lists).await;
            }
        }
        true
    }

    /// Finds the action's request or timer before any action of the round has begun.
    fn prepare<'a>(&'a self, (index, act): (usize, &'a Act)) -> Option<LocalBoxFuture<'a, ()>> {
        let (Act { action, fault, latency }, book) = (act, self.book());
        let service = move |fault| Process { act: index, ..self.process(fault, latency[0]) };
        let operator = move |fault| Arc::new(Process { act: index, ..self.process(fault, latency[1]) });
        let (fault, cli) = (*fault, operator(*fault));
        let work: LocalBoxFuture<'a, ()> = match *action {
            Action::Deliver { event, bug, is_reformatted } => {
                book.accounts.get(event)?;
                let attempt = if is_reformatted { Attempt::Reformatted } else { Attempt::Plain };
                Box::pin(self.deliver(event, bug, attempt, service(fault)).map(drop))
            }
            Action::Forward { event, bug } => {
                book.accounts.get(event)?;
                Box::pin(self.forward(event, bug, service(fault), operator(None)))
            }
            Action::RedriveForwarded { event } => Box::pin(self.redrive_forwarded(
                event,
                book.forwarded.get(&event)?.id.clone(),
                cli,
                latency[0],
            )),
            Action::Replay { request, bug, options, is_fault_in_service } => {
                let (service, cli) =
                    if is_fault_in_service { (service(fault), operator(None)) } else { (service(None), cli) };
                Box::pin(self.replay(book.row(request)?.clone(), bug, options, service, cli))
            }
            Action::Redrive { request } => {
                let Row { id, event, .. } = book.row(request)?.clone();
                Box::pin(self.redrive(event, id, cli, latency[0]).map(drop))
            }
            Action::Discard { request } => Box::pin(self.discard(book.row(request)?.clone(), cli)),
            Action::Reset { ref key, drops_steps } => Box::pin(self.reset(key, drops_steps, cli)),
            Action::List => Box::pin(async move { drop(cli.run(operator::list(&cli.store(), false)).await) }),
            Action::Wake { timer, bug, is_repeated, trouble } => {
                let trouble = match trouble {
                    Some(Trouble::Rival(rival)) => Some(Trouble::Rival(book.task(rival)?)),
                    Some(Trouble::Down) => Some(Trouble::Down),
                    Some(Trouble::Unreachable) => Some(Trouble::Unreachable),
                    None => None,
                };
                Box::pin(self.wake(
                    book.task(timer)?,
                    bug,
                    is_repeated,
                    Process { trouble, ..service(fault) },
                ))
            }
            Action::Lose { timer } => {
                let task = book.task(timer)?;
                Box::pin(async move { self.lose(&task) })
            }
            Action::Cancel { ref key } => Box::pin(self.cancel(key, cli)),
            Action::Signal { ref key } => Box::pin(self.signal(key.clone(), false, cli)),
            Action::SignalExisting { ref key } => Box::pin(self.signal(key.clone(), true, cli)),
            Action::Erase { ref key } => Box::pin(self.erase(key, cli)),
        };
        Some(Box::pin(async move {
            self.book().log(format!("{action:?}"));
            if let Some(event) = action.event().filter(|_| fault.is_some()) {
                self.book().accounts[event].waits.faulted_at = Some(self.clock.monotonic());
            }
            work.await;
        }))
    }

    async fn discard(&self, row: Row, cli: Arc<Process>) {
        let result = cli.run(operator::discard(&cli.store(), &row.id)).await;
        self.book().log(format!("    discarded {}: {result:?}", row.id));
        self.note_discard(&row, cli.started).await;
        if let Some(plant) = self.plant.filter(|_| result == Some(true)) {
            plant.after_discard(&cli, &row.id);
        }
    }

    async fn reset(&self, key: &str, drops_steps: bool, cli: Arc<Process>) {
        self.book().note_reset(key, drops_steps);
        cli.run(operator::reset(&cli.store(), key, drops_steps)).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.book().note_reset(key, drops_steps);
    }

    /// Returns whether the delivery was acked.
    pub(super) async fn deliver(&self, number: usize, bug: Bug, attempt: Attempt, service: Process) -> bool {
        let fault = *service.fault.lock().unwrap();
        let process = Arc::new(Process { delivers: Some(number), serves: Some(number), ..service });
        let (route, event, version) = {
            let mut book = self.book();
            book.note_arrival(number);
            (book.route, book.accounts[number].event.clone(), book.url_version)
        };
        let request = route.request(&event, version, attempt);
        let response = process.run(route.app(&process, &self.book, bug).oneshot(request)).await;
        let response = response.map(|response| {
            let response = response.unwrap();
            (response.status().as_u16(), response.headers()["pushonce-outcome"].to_str().unwrap().to_owned())
        });
        let mut book = self.book();
        book.log(format!("    event {number}: {response:?}"));
        let (status, outcome) = response.unwrap_or((503, "crash".to_owned()));
        let is_owed = match &*outcome {
            _ if route.keeps => !book.excused.note(Excuse::StoreWasDown, status == 503 && fault.is_some()),
            // Whatever the outcome says, an acked event must be done or listed.
            _ if status < 300 => {
                !book.excused.note(Excuse::AtMostOnceIsLost, route.at_most_once && outcome == "lost")
            }
            // A failure or a rejection stores the request.
            "unkeyed" | "failed" => !book.excused.note(Excuse::StoreWasDown, fault.is_some()),
            _ => false,
        };
        let has_lost_task = book.lost_tasks.iter().any(|task| task.event == number);
        let shares_id = book.accounts.iter().filter(|other| other.event.id == event.id).count() > 1;
        let account = &mut book.accounts[number];
        account.waits.is_owned |= outcome == "waiting" && !has_lost_task;
        let has_second_id = shares_id || (account.was_skipped && account.discarded_at.is_some());
        account.may_have_unchecked_copy |= fault.is_some() && has_second_id;
        if outcome == "dead-lettered" && status == 200 {
            // Like a run, it stands for the earlier arrivals.
            account.owed.retain(|arrival| *arrival >= process.started);
        }
        account.was_skipped |= outcome == "conflict" && status == 204;
        account.may_have_orphans |= fault.is_some() && event.is_large;
        let is_discarded = account.discarded_at.is_some_and(|at| at < process.started);
        // Without kept requests, a copy neither renews a dead letter nor overrides a discard.
        // Under a shared id, a copy that gets a timer finds its discard only in its wake.
        let is_copy = outcome == "duplicate"
            || (outcome == "conflict" && status == 204 && account.was_discarded)
            || (outcome == "waiting" && shares_id)
            || (!route.keeps && route.key(&event).is_none());
        let is_known = account.was_discarded || (!route.keeps && account.was_stored);
        // While other work has its usual key, the copy of a restarted event is recognized even after the ttl.
        let has_restarted =
            account.succeeded_at.is_some() && account.last_key.as_deref().is_some_and(is_restart_key);
        let is_done_copy = has_restarted && outcome == "conflict" && status == 204;
        if is_owed && !is_discarded && !(is_copy && is_known) && !is_done_copy {
            account.owed.push(process.started);
        }
        if is_discarded && route.keeps && fault.is_none() && status >= 300 {
            book.violate(Invariant::DecisionStays, number, "is nacked after its discard");
        }
        if outcome == "waiting" && route.key(&event).is_none() && book.accounts[number].keys.is_empty() {
            book.violate(Invariant::HasTimer, number, "waits without a key");
        }
        if outcome == "stale" && !book.is_outdated(number) {
            book.violate(Invariant::Accounted, number, "is acked as stale, and no newer event has begun");
        }
        book.seen.insert(format!("delivery {outcome}"));
        book.seen.extend((route.rule == Rule::Day).then(|| format!("day {outcome}")));
        status < 300
    }

    async fn replay(&self, row: Row, bug: Bug, options: Options, service: Process, cli: Arc<Process>) {
        let Options { from_start, supplies_token, is_now } = options;
        self.book().accounts[row.event].waits.is_hurried |= is_now;
        let service = Arc::new(Process { is_replay: true, serves: Some(row.event), from_start, ..service });
        self.book().note_replay(row.event, row.key.as_deref(), from_start);
        let route = self.book().route;
        let (app, store) = (route.app(&service, &self.book, bug), cli.store());
        let replay = operator::replay(&store, app, &row.id, options);
        let told = service.run(cli.run(replay)).await.flatten().flatten();
        let mut book = self.book();
        book.log(format!("    replayed {}: {told:?}", row.id));
        let Some((outcome, omitted)) = told else { return };
        book.seen.insert(format!("replay {outcome}"));
        let queries: Vec<_> = book.replayed.extract_if(.., |(event, _)| *event == row.event).collect();
        // Concurrent replays of one event may have supplied different values.
        let lacks = |name: &str| queries.iter().all(|(_, query)| !query.contains(&format!("{name}=")));
        for name in ["page", TOKEN].into_iter().filter(|name| outcome == "succeeded" && lacks(name)) {
            let must_have = name == TOKEN && (supplies_token || route.fields == Fields::StoreToken);
            if !queries.is_empty() && (must_have || !omitted.contains(&format!("query:{name}"))) {
                book.violate(Invariant::Faithful, row.event, &format!("is replayed without `{name}`"));
            }
        }
    }

    /// Each published copy is an event of its own, with the same payload. Returns its number.
    pub(super) async fn redrive(
        &self,
        event: usize,
        id: String,
        process: Arc<Process>,
        latency: u64,
    ) -> Option<usize> {
        let topic = FakeTopic::new();
        let result = process.run(operator::redrive(&process.store(), &id, topic.clone())).await;
        self.book().log(format!("    redrove {id}: {result:?}"));
        let message = topic.messages().pop()?;
        let copy = {
            let mut book = self.book();
            book.seen.insert("redrive".to_owned());
            let (number, now) = (book.accounts.len(), book.now());
            let original = &mut book.accounts[event];
            original.settled_at = Some(now);
            let attributes = json!(message.attributes);
            let copy = Event { number, id: format!("e{number}"), attributes, ..original.event.clone() };
            let keys = original.keys.clone();
            book.open_account(copy);
            (book.accounts[number].keys, book.accounts[number].original) = (keys, Some(event));
            number
        };
        self.deliver(copy, Bug::None, Attempt::Plain, self.process(None, latency)).await;
        Some(copy)
    }
}
