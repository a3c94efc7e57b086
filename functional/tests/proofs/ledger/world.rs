//! One history: draws deliveries, deploys and operator commands, and checks the book after each.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use pushonce::Clock;
use pushonce::publish::{Message, PublishError, Publisher};
use pushonce::store::{Backend as _, BoxFuture, Memory};
use pushonce_testing::TokioClock;
use serde_json::json;
use tower::ServiceExt as _;

use super::book::{Book, Invariant};
use super::erasure::FIRST_ERASING_SEED;
use super::operator::{self, Options, Row};
use super::plant::Plant;
use super::process::{Fault, Process};
use super::route::{Bug, Event, Fields, LEASE, RegionIn, Route, Rule, Sender, TOKEN};
use super::signals::FIRST_SIGNALLING_SEED;
use super::timers::{FIRST_SEED, Task, Timers, Trouble};
use crate::simulation::rng::Rng;

const ROUNDS: usize = 16;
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

/// A fake topic.
#[derive(Debug, Default)]
struct Topic(Mutex<Vec<Message>>);

impl Publisher for Topic {
    fn publish<'a>(
        &'a self,
        _: &'a str,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        self.0.lock().unwrap().push(message.clone());
        Box::pin(async { Ok("1".into()) })
    }
}

#[derive(Debug)]
pub(super) enum Action {
    Deliver { event: usize, bug: Bug },
    Replay { row: Row, bug: Bug, options: Options },
    Redrive { row: Row },
    Discard { row: Row },
    Reset { key: String, drops_steps: bool },
    List,
    Wake { task: Task, bug: Bug, is_repeated: bool, trouble: Option<Trouble> },
    Lose { task: Task },
    Cancel { key: String },
    Erase { key: String },
    Signal { key: String },
}

pub(super) struct World {
    rng: Mutex<Rng>,
    pub(super) clock: Arc<JumpingClock>,
    pub(super) memory: Arc<Memory>,
    pub(super) book: Arc<Mutex<Book>>,
    plant: Option<Plant>,
    pub(super) erases: bool,
}

impl World {
    pub(super) fn new(seed: u64, plant: Option<Plant>) -> Self {
        let (mut rng, clock) = (Rng::new(seed), Arc::new(JumpingClock::default()));
        // Not drawn, so that the seeds of `rare_histories_hold` keep their histories.
        let mut route = Route { has_versions: seed % 7 < 2, ..Route::draw(&mut rng) };
        let (erases, has_signals) =
            ((FIRST_ERASING_SEED..FIRST_SIGNALLING_SEED).contains(&seed), seed >= FIRST_SIGNALLING_SEED);
        if seed >= FIRST_SEED && (!erases || seed.is_multiple_of(2)) {
            let fields =
                rng.pick(&[Fields::StoreToken, Fields::StoreToken, Fields::StoreToken, route.fields]);
            let is_under_load = seed.is_multiple_of(10) || (!erases && matches!(seed % 10, 4 | 6));
            route = Route {
                timers: Some(Timers::draw(&mut rng, is_under_load, has_signals)),
                keeps: true,
                at_most_once: false,
                fields,
                ..route
            };
        }
        // Only a replay can finish a step that a success has left out, and the audit knows a request by a header.
        let lacks_headers = route.sender == Sender::PubSub && route.region_in == RegionIn::Query;
        route.allows_replay = !route.is_strict || lacks_headers || seed.is_multiple_of(3);
        let book = Arc::new(Mutex::new(Book::new(clock.clone(), route)));
        Self {
            rng: Mutex::new(rng),
            memory: Arc::new(Memory::with_clock(clock.clone())),
            clock,
            book,
            plant,
            erases,
        }
    }

    pub(super) fn book(&self) -> std::sync::MutexGuard<'_, Book> {
        self.book.lock().unwrap()
    }

    pub(super) fn draw<T>(&self, draw: impl FnOnce(&mut Rng) -> T) -> T {
        draw(&mut self.rng.lock().unwrap())
    }

    pub(super) fn process(&self, fault: Option<Fault>) -> Process {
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
            rng: Mutex::new(Rng::new(self.draw(Rng::next))),
            calls: Default::default(),
            died: Default::default(),
        }
    }

    pub(super) async fn play(&self) {
        let mut rows = Vec::new();
        for _ in 0..ROUNDS {
            match self.draw(|rng| rng.below(12)) {
                0 | 1 => self.pass_time().await,
                2 => self.deploy(),
                _ => {}
            }
            let count = self.draw(|rng| rng.pick(&[1, 1, 1, 2, 3]));
            let actions: Vec<_> = (0..count).map(|_| self.draw_action(&rows)).collect();
            join_all(actions.into_iter().map(|action| self.act(action, self.draw(Fault::draw)))).await;
            // Until the lease of each crashed process has expired.
            tokio::time::sleep(LEASE + LEASE / 4).await;
            // A listing deletes what is done, so that must not be all that keeps it from running.
            rows = self.audit(self.draw(|rng| rng.chance(0.7))).await;
            if !self.book().violations.is_empty() {
                return;
            }
        }
        self.drain_queue().await;
    }

    async fn pass_time(&self) {
        let time = self.draw(|rng| rng.pick(&[2, 2, 3 * 24 + 2, 9 * 24 + 2, 9 * 24 + 2, 20 * 24 + 2])) * HOUR;
        self.clock.jump(time);
        self.memory.purge_expired(usize::MAX).await.unwrap();
        self.book().log("time has passed");
    }

    fn deploy(&self) {
        let (rule, mut book) = (self.draw(Route::draw_rule), self.book());
        // A signal names a key, so it doesn't follow its event to another rule's.
        if book.route.timers.is_some_and(|timers| timers.has_signals) {
            return;
        }
        // These rules would make two tenants' events one.
        if matches!(rule, Rule::EventId | Rule::Order)
            && book.accounts.iter().any(|account| account.event.tenant != "acme")
        {
            return;
        }
        let (old, keeps) = (std::mem::replace(&mut book.route.rule, rule), book.route.keeps);
        let changes_ids = old != rule && !keeps;
        let shared: Vec<_> = book
            .accounts
            .iter()
            .filter(|account| account.event.tenant != "acme")
            .map(|account| account.event.id.clone())
            .collect();
        for account in &mut book.accounts {
            account.may_miss_request |= changes_ids || (old != rule && shared.contains(&account.event.id));
            account.discarded_at.take_if(|_| account.may_miss_request);
            // Only a stored request leads to the steps under an earlier key.
            if !account.was_stored && old != rule {
                account.recorded.clear();
            }
            if account.may_miss_request {
                account.resumable.clear();
            }
        }
        book.log(format!("deploy with the rule {rule:?}"));
        if self.draw(|rng| rng.chance(0.3)) {
            book.url_version += 1;
            book.log("deploy with another query");
        }
    }

    fn draw_action(&self, rows: &[Row]) -> Action {
        let bugs = [Bug::None, Bug::FailsIn("mail"), Bug::FailsIn("charge"), Bug::Rejects, Bug::Panics];
        let bug = self.draw(|rng| match rng.chance(0.15) {
            true => rng.pick(&[Bug::IgnoresError, Bug::DropsStep, Bug::PostponesStep]),
            false => bugs[rng.pick(&[0, 0, 0, 0, 1, 1, 1, 2, 3, 3, 4])],
        });
        let (events, sender, discarded) = {
            let book = self.book();
            let discarded = book.accounts.iter().rposition(|account| account.discarded_at.is_some());
            (book.accounts.len(), book.route.sender, discarded)
        };
        let row = (!rows.is_empty()).then(|| rows[self.draw(|rng| rng.below(rows.len()))].clone());
        let has_timers = self.book().route.timers.is_some();
        let (asks_for_retry, is_now) =
            if has_timers { self.draw(|rng| (rng.chance(0.15), rng.chance(0.3))) } else { (false, false) };
        let bug = if asks_for_retry { Bug::RetriesAfter } else { bug };
        if let Some(action) = self
            .draw_erasure(row.as_ref())
            .or_else(|| self.draw_signal())
            .or_else(|| self.draw_timer_action(row.as_ref(), bug))
        {
            return action;
        }
        let (seldom, often) = self.draw(|rng| (rng.chance(0.25), rng.chance(0.5)));
        match (self.draw(|rng| rng.below(20)), row) {
            (0..5, Some(row)) => Action::Replay {
                row,
                bug,
                options: Options { from_start: seldom, supplies_token: often, is_now },
            },
            (5..7, Some(row)) => Action::Discard { row },
            (7, Some(row)) if sender == Sender::PubSub => Action::Redrive { row },
            (8, Some(Row { key: Some(key), .. })) => Action::Reset { key, drops_steps: seldom },
            (9, _) => Action::List,
            // GitHub repeats an event only if somebody asks it to.
            (10..16, _) if events > 0 && (sender != Sender::GitHub || often) => {
                // Chance alone would seldom bring a late copy of a discarded event.
                let (any, is_late_copy) = self.draw(|rng| (rng.below(events), rng.chance(0.5)));
                Action::Deliver { event: discarded.filter(|_| is_late_copy).unwrap_or(any), bug }
            }
            _ => Action::Deliver { event: self.new_event(), bug },
        }
    }

    fn new_event(&self) -> usize {
        let (mut book, mut rng) = (self.book(), self.rng.lock().unwrap());
        let number = book.accounts.len();
        let mut event = Event {
            number,
            id: format!("e{number}"),
            tenant: "acme",
            region: "eu",
            order: rng.pick(&[Some("o1"), Some("o1"), Some("o1"), Some("o2"), None]),
            payload: number,
            is_large: rng.chance(0.04),
            attributes: json!({}),
        };
        // Another tenant has an event with the same id.
        let has_tenants = matches!(book.route.rule, Rule::TenantHeaderAndId | Rule::TenantAndOrder);
        if let Some(last) = book.accounts.last().filter(|last| last.event.tenant == "acme")
            && has_tenants
            && rng.chance(0.4)
        {
            (event.id, event.tenant) = (last.event.id.clone(), "zeta");
        } else if let Some(last) = book.accounts.last().filter(|last| last.event.region == "eu")
            && rng.chance(0.15)
        {
            // Only its id and its URL tell it from the last one.
            event = Event { number, id: event.id, region: "us", attributes: json!({}), ..last.event.clone() };
        }
        book.open_account(event);
        number
    }

    async fn act(&self, action: Action, fault: Option<Fault>) {
        self.book().log(format!("{action:?}, {fault:?}"));
        let process = Arc::new(self.process(fault));
        let store = process.store();
        if let Action::Deliver { event, .. }
        | Action::Replay { row: Row { event, .. }, .. }
        | Action::Wake { task: Task { event, .. }, .. } = &action
            && fault.is_some()
        {
            self.book().accounts[*event].waits.faulted_at = Some(process.started);
        }
        match action {
            Action::Deliver { event, bug } => self.deliver(event, bug, fault).await,
            Action::Replay { row, bug, options } => self.replay(&row, bug, fault, options).await,
            Action::Redrive { row } => self.redrive(&row, &process).await,
            Action::Discard { row } => {
                let result = process.run(operator::discard(&store, &row.id)).await;
                self.book().log(format!("    discarded {}: {result:?}", row.id));
                self.note_discard(&row).await;
                if let Some(plant) = self.plant.filter(|_| result == Some(true)) {
                    plant.after_discard(&process, &row.id);
                }
            }
            Action::Reset { key, drops_steps } => {
                self.book().note_reset(&key, drops_steps);
                process.run(operator::reset(&store, &key, drops_steps)).await;
                tokio::time::sleep(Duration::from_secs(1)).await;
                self.book().note_reset(&key, drops_steps);
            }
            Action::List => drop(process.run(operator::list(&store, false)).await),
            Action::Wake { task, bug, is_repeated, trouble } => {
                self.wake(&task, (bug, is_repeated), fault, trouble).await;
            }
            Action::Lose { task } => self.lose(&task),
            Action::Cancel { key } => self.cancel(&key, &process).await,
            Action::Signal { key } => self.signal(key, &process).await,
            Action::Erase { key } => self.erase(&key, &process).await,
        }
    }

    async fn deliver(&self, number: usize, bug: Bug, fault: Option<Fault>) {
        let process =
            Arc::new(Process { delivers: Some(number), serves: Some(number), ..self.process(fault) });
        let (route, event, version, copies) = {
            let mut book = self.book();
            book.note_arrival(number);
            (book.route, book.accounts[number].event.clone(), book.url_version, book.accounts[number].copies)
        };
        let is_reformatted = (copies + number).is_multiple_of(3);
        if is_reformatted {
            self.book().log("    in another formatting");
        }
        let request = route.request(&event, version, is_reformatted);
        let response = process.run(route.app(&process, &self.book, bug).oneshot(request)).await;
        let response = response.map(|response| {
            let response = response.unwrap();
            (response.status().as_u16(), response.headers()["pushonce-outcome"].to_str().unwrap().to_owned())
        });
        let mut book = self.book();
        book.log(format!("    event {number}: {response:?}"));
        let (status, outcome) = response.unwrap_or((503, "crash".to_owned()));
        // The store may not have taken a request that got 503 or no response.
        let is_excused = status == 503 && fault.is_some();
        let is_owed = match &*outcome {
            _ if route.keeps => !is_excused,
            "dead-lettered" => status == 200,
            // A run may have left a step unfinished. A duplicate is done, or listed behind a dead letter.
            "ran" | "uncertain" | "duplicate" => true,
            "unkeyed" => route.max_failures.is_some() && fault.is_none(),
            _ => false,
        };
        let has_lost_task = book.lost_tasks.iter().any(|task| task.event == number);
        let shares_id = book.accounts.iter().filter(|other| other.event.id == event.id).count() > 1;
        let account = &mut book.accounts[number];
        account.waits.is_owned |= outcome == "waiting" && !has_lost_task;
        account.may_have_unchecked_copy |= fault.is_some() && shares_id;
        if outcome == "dead-lettered" && status == 200 {
            // Like a run, it stands for the earlier arrivals.
            account.owed.retain(|arrival| *arrival >= process.started);
        }
        account.may_have_orphans |= fault.is_some() && event.is_large;
        let is_discarded = account.discarded_at.is_some_and(|at| at < process.started);
        // Without kept requests, a copy neither renews a dead letter nor overrides a discard.
        let is_copy = outcome == "duplicate" || (!route.keeps && route.key(&event).is_none());
        let is_known = account.was_discarded || (!route.keeps && account.was_stored);
        if is_owed && !is_discarded && !(is_copy && is_known) {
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
    }

    async fn replay(&self, row: &Row, bug: Bug, fault: Option<Fault>, options: Options) {
        let Options { from_start, supplies_token, is_now } = options;
        self.book().accounts[row.event].waits.is_hurried |= is_now;
        // The fault is in either process.
        let in_service = self.draw(|rng| rng.chance(0.8));
        let service = Process {
            is_replay: true,
            serves: Some(row.event),
            from_start,
            ..self.process(fault.filter(|_| in_service))
        };
        let (service, cli) = (Arc::new(service), Arc::new(self.process(fault.filter(|_| !in_service))));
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

    /// Each published copy is an event of its own, with the same payload.
    async fn redrive(&self, row: &Row, process: &Arc<Process>) {
        let topic = Arc::new(Topic::default());
        let result = process.run(operator::redrive(&process.store(), &row.id, topic.clone())).await;
        self.book().log(format!("    redrove {}: {result:?}", row.id));
        let Some(message) = topic.0.lock().unwrap().pop() else { return };
        let copy = {
            let mut book = self.book();
            book.seen.insert("redrive".to_owned());
            let (number, now) = (book.accounts.len(), book.now());
            let original = &mut book.accounts[row.event];
            original.settled_at = Some(now);
            let attributes = json!(message.attributes);
            let copy = Event { number, id: format!("e{number}"), attributes, ..original.event.clone() };
            let keys = original.keys.clone();
            book.open_account(copy);
            book.accounts[number].keys = keys;
            number
        };
        self.deliver(copy, Bug::None, None).await;
    }
}
