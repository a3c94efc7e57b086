//! Runs four instances, kills and stops them again and again, and replaces each with a new one.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use functional::wait::{self, DEADLINE};
use futures_util::future::join_all;
use pushonce::Store;
use pushonce::key::IntoKey as _;
use pushonce::store::record::State;
use tokio::sync::watch;

use crate::storm::POLL;
use crate::storm::causes::Life;
use crate::storm::crash_plan::{Act, Deck, Fate, Point};
use crate::storm::gate::{ACK_DEADLINE, Gate};
use crate::storm::journal::{self, Line, Said};
use crate::storm::process::Process;
use crate::storm::program::{Instance, Settings};
use crate::storm::site::Site;
use crate::storm::work::{CONSUMER, LEASE};

pub(crate) const INSTANCES: usize = 4;
/// A stopped instance still gets pushes for this long, as on Cloud Run.
const UNNOTICED: Duration = Duration::from_millis(300);
const LONGER_THAN_A_STORM: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Weather {
    Storm,
    /// No more kills and stops.
    Calm,
    /// All instances end.
    Over,
}

/// The shared state of the instances.
#[derive(Debug)]
pub(crate) struct Fleet {
    settings: Settings,
    gate: Arc<Gate>,
    deck: Deck,
    store: Store,
    /// The kills and stops that have happened at a point.
    struck: Mutex<BTreeSet<(Point, Act)>>,
    weather: watch::Sender<Weather>,
    /// How long an instance stays stopped.
    stop_length: Duration,
    /// The ended instances.
    pub(crate) lives: Mutex<Vec<(Fate, Life)>>,
}

impl Fleet {
    pub(crate) fn new(settings: Settings, gate: Arc<Gate>, deck: Deck, site: &Site) -> Self {
        let (weather, lives) = (watch::Sender::new(Weather::Storm), Mutex::default());
        let (store, struck) = (site.store(), Mutex::default());
        Self { settings, gate, deck, store, struck, weather, stop_length: stop_length(site.name), lives }
    }

    /// Whether an instance has been killed, and one stopped, at each point.
    pub(crate) fn has_struck_every_point(&self) -> bool {
        self.struck.lock().unwrap().len() == 2 * self.settings.mode.points().len()
    }

    pub(crate) fn set_weather(&self, weather: Weather) {
        self.weather.send_replace(weather);
    }

    /// Keeps all instances running until the end.
    pub(crate) async fn run(&self) {
        join_all((0..INSTANCES).map(|instance| self.keep(instance))).await;
    }

    async fn keep(&self, instance: usize) {
        loop {
            let storm = *self.weather.borrow() == Weather::Storm;
            let fate = if storm { self.deck.draw() } else { Fate::Spared };
            let name = format!("instance {instance}, {fate:?}");
            let mut process = self.settings.start(&name, fate, self.deck.dice.roll(u64::MAX)).await;
            self.gate.turn(instance, Some(process.port));
            let mut life = Life::default();
            self.run_to_end(instance, fate, &mut process, &mut life).await;
            self.gate.turn(instance, None);
            life.lines = process.lines().await;
            self.lives.lock().unwrap().push((fate, life));
            if matches!(fate, Fate::Spared) {
                return;
            }
        }
    }

    async fn run_to_end(&self, instance: usize, fate: Fate, process: &mut Instance, life: &mut Life) {
        match fate {
            Fate::Spared => {
                self.until(Weather::Over).await;
                process.end().await;
            }
            Fate::Killed { after } => {
                self.in_the_storm(after).await;
                self.kill(process, life).await;
            }
            Fate::Stopped { after } => {
                self.in_the_storm(after).await;
                let from = journal::now();
                process.stop().await;
                self.stay_stopped(instance, from, None, process, life).await;
            }
            Fate::At { point, act, .. } => {
                let reached = tokio::select! {
                    line = reached_point(&process.service) => line,
                    () = self.until(Weather::Calm) => return self.kill(process, life).await,
                };
                match act {
                    Act::Kill => {
                        process.service.ended(DEADLINE).await;
                        life.killed = Some(reached.at);
                        process.kill(&self.deck.dice).await;
                    }
                    Act::Stop => {
                        process.stop().await;
                        // At a later point, the run's transaction may keep others from taking its key.
                        let order = (point == Point::Begun).then_some(&*reached.name.key);
                        self.stay_stopped(instance, reached.at, order, process, life).await;
                    }
                }
                self.struck.lock().unwrap().insert((point, act));
            }
        }
    }

    /// Leaves the instance stopped, at least until another one has completed `order`. Then lets it finish its work, and
    /// kills it.
    async fn stay_stopped(
        &self,
        instance: usize,
        from: u64,
        order: Option<&str>,
        process: &mut Instance,
        life: &mut Life,
    ) {
        tokio::time::sleep(UNNOTICED).await;
        self.gate.turn(instance, None);
        tokio::time::sleep(self.stop_length).await;
        if let Some(order) = order {
            let key = (CONSUMER, order).into_key().unwrap();
            let is_done = async || matches!(self.store.read(&key).await, Ok(Some(stored)) if stored.record.state == State::Done);
            assert!(wait::until(DEADLINE, POLL, is_done).await, "no other instance has completed {order}");
        }
        process.cont();
        life.stopped.push((from, journal::now()));
        tokio::time::sleep(self.deck.dice.millis(300, 1500)).await;
        self.kill(process, life).await;
    }

    async fn kill(&self, process: &mut Instance, life: &mut Life) {
        // Noted before the signal, so that every takeover is later.
        life.killed.get_or_insert(journal::now());
        process.kill(&self.deck.dice).await;
    }

    /// Waits this long, or until the storm is over.
    async fn in_the_storm(&self, time: Duration) {
        let _ = tokio::time::timeout(time, self.until(Weather::Calm)).await;
    }

    async fn until(&self, wanted: Weather) {
        let mut weather = self.weather.subscribe();
        let come = |now: &Weather| *now == wanted || *now == Weather::Over;
        weather.wait_for(come).await.expect("the sender lives as long as the fleet");
    }
}

/// Waits until the process reports that it has reached its point.
async fn reached_point(process: &Process) -> Line {
    process.await_log(LONGER_THAN_A_STORM, journal::REACHED).await;
    let last = journal::read(&process.log()).into_iter().rfind(|line| matches!(line.said, Said::Reached(_)));
    last.expect("lines are whole")
}

/// How long an instance must stay stopped so that another one takes over: until its lease has lapsed, which object
/// stores notice some seconds late, and its message was pushed again.
fn stop_length(store: &str) -> Duration {
    let late = if matches!(store, "s3" | "fake-gcs") { 6 } else { 0 };
    ACK_DEADLINE.max(LEASE + Duration::from_secs(late)) + Duration::from_millis(2500)
}
