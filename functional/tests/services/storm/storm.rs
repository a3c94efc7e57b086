//! Runs one storm on one store.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use functional::wait::{self, DEADLINE};
use futures_util::StreamExt as _;
use pushonce::key::IntoKey as _;
use pushonce::store::record::{Record, State};

use crate::storm::crash_plan::Deck;
use crate::storm::figures::Figures;
use crate::storm::fleet::{Fleet, Weather};
use crate::storm::gate::{ACK_DEADLINE, Gate};
use crate::storm::ledger::{self, Database, Ledger as _};
use crate::storm::load::{self, Published};
use crate::storm::program::Settings;
use crate::storm::pubsub::{PubSub, Push};
use crate::storm::rng::Dice;
use crate::storm::site::Site;
use crate::storm::stalls::Stalls;
use crate::storm::supplier::{Effect, Supplier};
use crate::storm::work::{CONSUMER, Mode};
use crate::storm::{POLL, journal};

/// A response that reaches the emulator after its ack deadline causes a redelivery within this many microseconds.
const REDELIVERY_MICROS: u64 = 15_000_000;

/// Runs a storm over at least this many orders. Returns the figures and the faults.
pub(crate) async fn storm(site: &Site, mode: Mode, orders: usize, seed: u64) -> (Figures, Vec<String>) {
    let began = Instant::now();
    let storm = Storm::set(site, mode, orders).await;
    let (fleet, published, missing) = storm.run(seed).await;
    let (mut figures, mut faults) = storm.look(&fleet, &published).await;
    faults.splice(..0, missing);
    let more = match mode {
        Mode::Supplier => "",
        Mode::Transaction => ", transaction",
        Mode::Proxy => ", proxy",
    };
    figures.store = site.name.to_owned() + more;
    figures.seconds = began.elapsed().as_secs();
    let faults = faults.into_iter().map(|fault| format!("{}: {fault}", figures.store)).collect();
    (figures, faults)
}

struct Storm<'a> {
    site: &'a Site,
    mode: Mode,
    orders: usize,
    supplier: Supplier,
    gate: Arc<Gate>,
    pubsub: PubSub,
    stalls: Stalls,
}

impl<'a> Storm<'a> {
    async fn set(site: &'a Site, mode: Mode, orders: usize) -> Self {
        let (supplier, gate) = (Supplier::start().await, Arc::new(Gate::open().await));
        let pubsub = PubSub::from_env("storm").await;
        let deadline = u32::try_from(ACK_DEADLINE.as_secs()).unwrap();
        for topic in load::topics() {
            pubsub.topic(&topic).await;
            pubsub.push(&topic, &topic, &gate.url(), Push::new().ack_deadline(deadline)).await;
        }
        if mode == Mode::Transaction && site.name == "postgres" {
            Database::created(&url(site)).await;
        }
        Self { site, mode, orders, supplier, gate, pubsub, stalls: Stalls::default() }
    }

    /// Runs until every message is acked. Returns a fault if the acks stop before that.
    async fn run(&self, seed: u64) -> (Fleet, Published, Option<String>) {
        let settings =
            Settings { mode: self.mode, variables: self.site.variables(), supplier: self.supplier.url("") };
        let fleet = Fleet::new(settings, self.gate.clone(), Deck::of(self.mode, seed), self.site);
        let (mut published, dice) = (Published::new(), Dice::of(!seed));
        // On a slow machine, the storm needs more orders to reach every point.
        let all_published = OnceLock::new();
        let is_enough = |orders| {
            orders >= self.orders
                && (fleet.has_struck_every_point()
                    || all_published.get_or_init(Instant::now).elapsed() > DEADLINE)
        };
        let store = self.site.store();
        let load = async {
            let acked = async {
                load::publish(&self.pubsub, &self.gate, is_enough, &dice, &mut published).await;
                fleet.set_weather(Weather::Calm);
                while !self.gate.counted().acked_all(published.keys()) {
                    tokio::time::sleep(POLL).await;
                }
            };
            let is_acked = tokio::select! {
                () = acked => true,
                () = self.await_standstill() => false,
                never = self.stalls.watch(&store) => match never {},
            };
            fleet.set_weather(Weather::Over);
            is_acked
        };
        let ((), is_acked) = tokio::join!(fleet.run(), load);
        let missing = (!is_acked).then(|| self.missing(&published));
        (fleet, published, missing)
    }

    /// Returns when no message has been acked for minutes.
    async fn await_standstill(&self) {
        loop {
            let acked = self.gate.counted().acked.len();
            if !wait::until(DEADLINE, POLL, async || self.gate.counted().acked.len() > acked).await {
                return;
            }
        }
    }

    /// Describes the messages that were not acked.
    fn missing(&self, published: &Published) -> String {
        let counted = self.gate.counted();
        let mut missing: Vec<_> = published.iter().filter(|(id, _)| !counted.acked.contains(*id)).collect();
        missing.sort();
        let (all, many) = (published.len(), missing.len());
        missing.truncate(10);
        format!("{many} of {all} messages were not acked, such as {missing:?}; {counted:?}")
    }

    /// Collects the figures and faults after the storm.
    async fn look(&self, fleet: &Fleet, published: &Published) -> (Figures, Vec<String>) {
        let mut faults = self.not_acked().await;
        let mut attempts = HashMap::new();
        for (order, record) in self.records(published).await {
            match record {
                Some(record) if record.state == State::Done => _ = attempts.insert(order, record.attempts()),
                _ => faults.push(format!("{order} is not done: {record:?}")),
            }
        }
        let effects = self.effects().await;
        let mut lives = fleet.lives.lock().unwrap();
        lives.iter_mut().for_each(|(_, life)| life.add_releases(&attempts));
        let (figures, more) =
            Figures::of(self.mode, published, &self.gate.counted(), &lives, &effects, &self.stalls);
        faults.extend(more);
        (figures, faults)
    }

    /// Finds messages that Pub/Sub would still deliver, and deletes the subscriptions.
    async fn not_acked(&self) -> Vec<String> {
        let mut faults = Vec::new();
        let now = journal::now();
        let has_stalled = self.stalls.any_between(now - REDELIVERY_MICROS, now);
        for subscription in load::topics() {
            let mut left = self.pubsub.left(&subscription).await;
            if has_stalled {
                // The emulator may have got an ack too late.
                let counted = self.gate.counted();
                left.retain(|left| !counted.acked.contains(left["message"]["messageId"].as_str().unwrap()));
            }
            if let Some(first) = left.first() {
                faults.push(format!("{subscription} still has {} messages, such as {first}", left.len()));
            }
            self.pubsub.delete(&subscription).await;
        }
        faults
    }

    /// Each order with its key's record.
    async fn records(&self, published: &Published) -> Vec<(String, Option<Record>)> {
        let store = self.site.store();
        let orders = published.values().collect::<HashSet<_>>().len();
        let read = |number| {
            let (store, key) = (store.clone(), (CONSUMER, load::order(number)).into_key().unwrap());
            async move { (load::order(number), store.read(&key).await.unwrap().map(|stored| stored.record)) }
        };
        futures_util::stream::iter((0..orders).map(read)).buffer_unordered(16).collect().await
    }

    /// The order and the effect id of each effect.
    async fn effects(&self) -> Vec<(String, String)> {
        if self.mode != Mode::Transaction {
            let order =
                |effect: &Effect| (effect.header("order").unwrap().to_owned(), effect.id().to_owned());
            return self.supplier.effects().iter().map(order).collect();
        }
        let url = url(self.site);
        let effects = match ledger::firestore(&url) {
            Some(native) => native.effects().await,
            None => Database::at(&url).effects().await,
        };
        effects.into_iter().map(|order| (order, String::new())).collect()
    }
}

fn url(site: &Site) -> String {
    site.variables().into_iter().find(|(name, _)| *name == "PUSHONCE_STORE").unwrap().1
}
