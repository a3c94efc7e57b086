//! Runs one storm on one store.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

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
use crate::storm::supplier::{Effect, Supplier};
use crate::storm::work::{CONSUMER, Mode};

/// The time between two orders.
const PACE: Duration = Duration::from_millis(15);
/// The time for the remaining messages after the last order; some wait for a lease to lapse.
const REST: Duration = Duration::from_secs(150);
/// The time for the end of the instances and for the final checks.
const LAST: Duration = Duration::from_secs(60);

/// Runs a storm over this many orders. Returns the figures and the faults.
pub(crate) async fn storm(site: &Site, mode: Mode, orders: usize, seed: u64) -> (Figures, Vec<String>) {
    let began = Instant::now();
    let limit = PACE * u32::try_from(orders).unwrap() + REST;
    let stormed = tokio::time::timeout(limit + LAST, async {
        let storm = Storm::set(site, mode, orders).await;
        let (fleet, published, missing) = storm.run(seed, limit).await;
        let (figures, mut faults) = storm.look(&fleet, &published).await;
        faults.splice(..0, missing);
        (figures, faults)
    });
    let (mut figures, faults) =
        stormed.await.unwrap_or_else(|_| panic!("{}: the final checks took longer than {LAST:?}", site.name));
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
        Self { site, mode, orders, supplier, gate, pubsub }
    }

    /// Runs until every message is acked. Returns a fault if that takes longer than the limit.
    async fn run(&self, seed: u64, limit: Duration) -> (Fleet, Published, Option<String>) {
        let settings =
            Settings { mode: self.mode, variables: self.site.variables(), supplier: self.supplier.url("") };
        let fleet = Fleet::new(settings, self.gate.clone(), Deck::of(self.mode, seed), self.site.name);
        let (mut published, dice) = (Published::new(), Dice::of(!seed));
        let load = async {
            let pace = PACE * u32::try_from(self.orders).unwrap();
            let acked = tokio::time::timeout(limit, async {
                load::publish(&self.pubsub, &self.gate, (self.orders, pace), &dice, &mut published).await;
                fleet.set_weather(Weather::Calm);
                while !self.gate.counted().acked_all(published.keys()) {
                    tokio::time::sleep(crate::storm::POLL).await;
                }
            });
            let acked = acked.await;
            fleet.set_weather(Weather::Over);
            acked
        };
        let ((), acked) = tokio::join!(fleet.run(), load);
        let missing = acked.is_err().then(|| self.missing(&published, limit));
        (fleet, published, missing)
    }

    /// Describes the messages that were not acked in time.
    fn missing(&self, published: &Published, limit: Duration) -> String {
        let counted = self.gate.counted();
        let mut missing: Vec<_> = published.iter().filter(|(id, _)| !counted.acked.contains(*id)).collect();
        missing.sort();
        let (orders, all, many) = (self.orders, published.len(), missing.len());
        missing.truncate(10);
        format!(
            "after {limit:?} {all} messages of {orders} orders were published and {many} of them not acked, \
             such as {missing:?}; {counted:?}"
        )
    }

    /// Collects the figures and faults after the storm.
    async fn look(&self, fleet: &Fleet, published: &Published) -> (Figures, Vec<String>) {
        let mut faults = self.not_acked().await;
        let mut attempts = HashMap::new();
        for (order, record) in self.records().await {
            match record {
                Some(record) if record.state == State::Done => _ = attempts.insert(order, record.attempts()),
                _ => faults.push(format!("{order} is not done: {record:?}")),
            }
        }
        let effects = self.effects().await;
        let mut lives = fleet.lives.lock().unwrap();
        lives.iter_mut().for_each(|(_, life)| life.add_releases(&attempts));
        let (figures, more) = Figures::of(self.mode, published, &self.gate.counted(), &lives, &effects);
        faults.extend(more);
        (figures, faults)
    }

    /// Finds messages that Pub/Sub would still deliver, and deletes the subscriptions.
    async fn not_acked(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for subscription in load::topics() {
            let left = self.pubsub.left(&subscription).await;
            if let Some(first) = left.first() {
                faults.push(format!("{subscription} still has {} messages, such as {first}", left.len()));
            }
            self.pubsub.delete(&subscription).await;
        }
        faults
    }

    /// Each order with its key's record.
    async fn records(&self) -> Vec<(String, Option<Record>)> {
        let store = self.site.store();
        let read = |number| {
            let (store, key) = (store.clone(), (CONSUMER, load::order(number)).into_key().unwrap());
            async move { (load::order(number), store.read(&key).await.unwrap().map(|stored| stored.record)) }
        };
        futures_util::stream::iter((0..self.orders).map(read)).buffer_unordered(16).collect().await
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
