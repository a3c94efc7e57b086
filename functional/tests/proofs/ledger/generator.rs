//! Draws a random history, one entry at a time, because an action needs a request or a timer that exists by then.

use serde_json::json;

use super::book::Book;
use super::history::{Act, Action, Entry, Target, Trouble};
use super::operator::Options;
use super::process::Fault;
use super::route::{Bug, Event, Fields, Route, Rule, Sender};
use super::timers::Timers;
use super::world::World;
use crate::simulation::rng::Rng;

const ROUNDS: usize = 16;

/// Each kind of history has a million seeds, in this order.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Plain,
    Timers,
    /// Half of these have timers.
    Erasure,
    /// The handler waits for a signal instead of sleeping, and a route with versions has `supersede`.
    Signals,
    /// Pub/Sub sends publish times, from which a key rule may take the day, and forwards messages to a dead-letter topic.
    Topic,
}

impl Kind {
    pub(super) fn first_seed(self) -> u64 {
        self as u64 * 1_000_000
    }

    fn of(seed: u64) -> Self {
        let kinds = [Self::Topic, Self::Signals, Self::Erasure, Self::Timers];
        kinds.into_iter().find(|kind| seed >= kind.first_seed()).unwrap_or(Self::Plain)
    }
}

pub(super) struct Generator {
    rng: Rng,
    kind: Kind,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), kind: Kind::of(seed) }
    }

    pub(super) fn draw_route(&mut self) -> Route {
        let (rng, kind) = (&mut self.rng, self.kind);
        let mut route = Route::draw(rng);
        if kind == Kind::Topic {
            (route.sender, route.has_topic, route.keeps) = (Sender::PubSub, true, rng.chance(0.3));
            route.max_failures = route.max_failures.filter(|_| rng.chance(0.3));
            route.rule = route.draw_day(rng).unwrap_or(route.rule);
        } else if kind != Kind::Plain && (kind != Kind::Erasure || rng.chance(0.5)) {
            let (is_under_load, stores_token) = (rng.chance(0.3), rng.chance(0.75));
            route.timers = Some(Timers::draw(rng, is_under_load, kind == Kind::Signals));
            (route.keeps, route.at_most_once) = (true, false);
            route.fields = if stores_token { Fields::StoreToken } else { route.fields };
        }
        route
    }

    /// Stops at the first violation.
    pub(super) async fn play(&mut self, world: &World) {
        for _ in 0..ROUNDS {
            let change = match self.rng.below(12) {
                0 | 1 => Some(Entry::PassHours(self.rng.pick(&[0, 0, 3, 9, 9, 20]) * 24 + 2)),
                2 => self.draw_deploy(&world.book()),
                _ => None,
            };
            if let Some(change) = change {
                world.apply(change).await;
            }
            let mut acts = Vec::new();
            for _ in 0..self.rng.pick(&[1, 1, 1, 2, 3]) {
                let action = self.draw_action(&world.book());
                if matches!(action, Action::Deliver { event, .. } if event == world.book().accounts.len()) {
                    let event = self.draw_event(&world.book());
                    world.apply(Entry::Create(event)).await;
                }
                let latency = [self.rng.next(), self.rng.next()];
                acts.push(Act { action, fault: Fault::draw(&mut self.rng), latency });
            }
            // A listing deletes what is done, so that must not be all that keeps it from running.
            world.apply(Entry::Round { acts, lists: self.rng.chance(0.7) }).await;
            if !world.book().violations.is_empty() {
                return;
            }
        }
    }

    fn draw_deploy(&mut self, book: &Book) -> Option<Entry> {
        let rule = book.route.draw_day(&mut self.rng).unwrap_or_else(|| Route::draw_rule(&mut self.rng));
        let merges_tenants = matches!(rule, Rule::EventId | Rule::Order | Rule::Day)
            && book.accounts.iter().any(|account| account.event.tenant != "acme");
        // A signal names a key, so it doesn't follow its event to another rule's.
        (!merges_tenants && self.kind != Kind::Signals)
            .then(|| Entry::Deploy { rule, changes_query: self.rng.chance(0.3) })
    }

    fn draw_bug(&mut self, book: &Book) -> Bug {
        let bugs = [Bug::None, Bug::FailsIn("mail"), Bug::FailsIn("charge"), Bug::Rejects, Bug::Panics];
        if book.route.timers.is_some() && self.rng.chance(0.15) {
            Bug::RetriesAfter
        } else if self.rng.chance(0.15) {
            self.rng.pick(&[Bug::IgnoresError, Bug::DropsStep, Bug::PostponesStep])
        } else {
            bugs[self.rng.pick(&[0, 0, 0, 0, 1, 1, 1, 2, 3, 3, 4])]
        }
    }

    /// A delivery of the next number is that of a new event.
    fn draw_action(&mut self, book: &Book) -> Action {
        let bug = self.draw_bug(book);
        let request = self.draw_target(book.rows.iter().map(|row| (row.event, true)));
        let key = request.and_then(|request| book.row(request)?.key.clone());
        if let Some(key) = key.clone().filter(|_| self.kind == Kind::Erasure && self.rng.chance(0.15)) {
            return Action::Erase { key };
        }
        if self.kind == Kind::Signals && self.rng.chance(0.2) {
            let known = book.accounts.iter().flat_map(|account| account.keys.iter().cloned());
            // The next event may have either of these.
            let keys: Vec<_> = known.chain(["o1".to_owned(), format!("e{}", book.accounts.len())]).collect();
            let key = keys[self.rng.below(keys.len())].clone();
            return if self.rng.chance(0.3) {
                Action::SignalExisting { key }
            } else {
                Action::Signal { key }
            };
        }
        if let Some(action) = self.draw_topic_action(book, bug) {
            return action;
        }
        if let Some(action) = self.draw_timer_action(book, key.as_deref(), bug) {
            return action;
        }
        let (rng, events, sender) = (&mut self.rng, book.accounts.len(), book.route.sender);
        // Pub/Sub delivers the bytes that it forwards.
        let is_reformatted = rng.chance(0.33) && !book.route.has_topic;
        match (rng.below(20), request, key) {
            (0..5, Some(request), _) => {
                let is_now = book.route.timers.is_some() && rng.chance(0.3);
                let options =
                    Options { from_start: rng.chance(0.25), supplies_token: rng.chance(0.5), is_now };
                Action::Replay { request, bug, options, is_fault_in_service: rng.chance(0.8) }
            }
            (5..7, Some(request), _) => Action::Discard { request },
            (7, Some(request), _) if sender == Sender::PubSub => Action::Redrive { request },
            (8, _, Some(key)) => Action::Reset { key, drops_steps: rng.chance(0.25) },
            (9, ..) => Action::List,
            // GitHub repeats an event only if somebody asks it to.
            (10..16, ..) if events > 0 && (sender != Sender::GitHub || rng.chance(0.5)) => {
                // Chance alone would seldom bring a late copy of a discarded event.
                let discarded = book.accounts.iter().rposition(|account| account.discarded_at.is_some());
                let event = discarded.filter(|_| rng.chance(0.5)).unwrap_or_else(|| rng.below(events));
                Action::Deliver { event, bug, is_reformatted }
            }
            _ => Action::Deliver { event: events, bug, is_reformatted },
        }
    }

    /// A forward or the redrive of one, about a third of the time.
    fn draw_topic_action(&mut self, book: &Book, bug: Bug) -> Option<Action> {
        let events = Some(book.accounts.len()).filter(|events| book.route.has_topic && *events > 0)?;
        let received: Vec<_> = book.forwarded.keys().copied().collect();
        match self.rng.below(6) {
            0 => Some(Action::Forward { event: self.rng.below(events), bug }),
            1 if received.is_empty() => {
                Some(Action::Forward { event: events - 1, bug: Bug::FailsIn("mail") })
            }
            1 => Some(Action::RedriveForwarded { event: self.rng.pick(&received) }),
            _ => None,
        }
    }

    /// An action of the queue or of an operator, about half of the time.
    fn draw_timer_action(&mut self, book: &Book, key: Option<&str>, bug: Bug) -> Option<Action> {
        let (timers, now) = (book.route.timers?, book.now());
        let any = self.draw_target(book.tasks.iter().map(|task| (task.event, true)));
        let [due, rival] =
            [(); 2].map(|()| self.draw_target(book.tasks.iter().map(|task| (task.event, task.at <= now))));
        let is_repeated = self.rng.chance(0.2);
        let trouble = match timers.is_under_load.then(|| self.rng.below(6)) {
            Some(0 | 1) => rival.map(Trouble::Rival),
            Some(2) => Some(Trouble::Down),
            Some(3) => Some(Trouble::Unreachable),
            _ => None,
        };
        match self.rng.below(20) {
            0..8 => Some(Action::Wake { timer: due?, bug, is_repeated, trouble }),
            8..11 => Some(Action::Wake { timer: any?, bug, is_repeated, trouble }),
            11 => Some(Action::Lose { timer: any? }),
            12 => Some(Action::Cancel { key: key?.to_owned() }),
            _ => None,
        }
    }

    /// Takes the event of each request or timer, and whether that may be drawn.
    fn draw_target(&mut self, all: impl Iterator<Item = (usize, bool)>) -> Option<Target> {
        let all: Vec<_> = all.collect();
        let eligible: Vec<_> = (0..all.len()).filter(|index| all[*index].1).collect();
        let index = (!eligible.is_empty()).then(|| self.rng.pick(&eligible))?;
        let event = all[index].0;
        Some((event, all[..index].iter().filter(|(other, _)| *other == event).count()))
    }

    fn draw_event(&mut self, book: &Book) -> Event {
        let (rng, number) = (&mut self.rng, book.accounts.len());
        let event = Event {
            number,
            id: format!("e{number}"),
            tenant: "acme",
            region: "eu",
            order: rng.pick(&[Some("o1"), Some("o1"), Some("o1"), Some("o2"), None]),
            payload: number,
            is_large: rng.chance(0.04),
            attributes: json!({}),
        };
        let has_tenants = matches!(book.route.rule, Rule::TenantHeaderAndId | Rule::TenantAndOrder);
        match book.accounts.last().map(|last| &last.event) {
            // Another tenant has an event with the same id.
            Some(last) if last.tenant == "acme" && has_tenants && rng.chance(0.4) => {
                Event { id: last.id.clone(), tenant: "zeta", ..event }
            }
            // Only its id and its URL tell it from the last one.
            Some(last) if last.region == "eu" && rng.chance(0.15) => {
                Event { number, id: event.id, region: "us", attributes: json!({}), ..last.clone() }
            }
            _ => event,
        }
    }
}
