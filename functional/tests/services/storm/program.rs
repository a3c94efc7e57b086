//! Starts an instance: this test program again, with its role and its end in the environment.

use std::collections::HashSet;

use functional::wait::DEADLINE;
use pushonce::store;
use rustix::process::{Signal, set_parent_process_death_signal};

use crate::storm::crash_plan::{Fate, Own};
use crate::storm::journal::{self, Line, Name};
use crate::storm::ledger::{self, Database};
use crate::storm::process::{self, Process};
use crate::storm::proxied;
use crate::storm::rng::Dice;
use crate::storm::transaction;
use crate::storm::work::{self, Mode};

/// The test that becomes an instance if the environment says so.
const TEST: &str = "storm::no_message_is_lost_and_no_effect_is_made_twice";
const MODE: &str = "PUSHONCE_STORM_MODE";
const FATE: &str = "PUSHONCE_STORM_FATE";
const SEED: &str = "PUSHONCE_STORM_SEED_OF_INSTANCE";
const SUPPLIER: &str = "PUSHONCE_STORM_SUPPLIER";

/// The settings of all instances of one storm.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) mode: Mode,
    pub(crate) variables: Vec<(&'static str, String)>,
    /// The URL of the supplier without a path.
    pub(crate) supplier: String,
}

/// One instance: the service and, with [`Mode::Proxy`], the proxy in front of it.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) service: Process,
    proxy: Option<Process>,
    pub(crate) port: u16,
}

impl Settings {
    /// Starts an instance that ends in this way, and waits until it listens.
    pub(crate) async fn start(&self, name: &str, fate: Fate, seed: u64) -> Instance {
        let mut command = process::rerun(TEST);
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        command.env(MODE, format!("{:?}", self.mode)).env(FATE, fate.text());
        command.env(SEED, seed.to_string()).env(SUPPLIER, &self.supplier);
        let process::Instance { process: service, port } =
            process::Instance::listening(Process::start(name, command)).await;
        if self.mode != Mode::Proxy {
            return Instance { service, proxy: None, port };
        }
        let (to, route) = (format!("http://127.0.0.1:{port}"), proxied::route());
        let own = [("PUSHONCE_TO", &*to), ("PUSHONCE_ROUTES", &route)];
        let given = self.variables.iter().map(|(name, value)| (*name, &**value));
        let variables: Vec<_> = given.chain(own).collect();
        let proxy = process::Instance::start("pushonce proxy", name, &variables).await;
        Instance { service, proxy: Some(proxy.process), port: proxy.port }
    }
}

impl Instance {
    /// Takes the CPU from the whole instance, as Cloud Run does.
    pub(crate) async fn stop(&self) {
        for part in self.parts() {
            part.stop().await;
        }
    }

    pub(crate) fn cont(&self) {
        self.parts().for_each(Process::cont);
    }

    /// Kills one part, and a moment later the other one. A part may have killed itself before.
    pub(crate) async fn kill(&mut self, dice: &Dice) {
        let mut parts = vec![&mut self.service];
        parts.extend(&mut self.proxy);
        if dice.roll(2) == 0 {
            parts.reverse();
        }
        for (at, part) in parts.into_iter().enumerate() {
            if at > 0 {
                tokio::time::sleep(dice.millis(0, 1000)).await;
            }
            part.kill_9_if_running().await;
        }
    }

    /// Ends it as at the end of a revision. The service ends last, because the proxy lets its requests finish.
    pub(crate) async fn end(&mut self) {
        for part in self.proxy.iter_mut().chain([&mut self.service]) {
            part.term();
            part.ended(DEADLINE).await;
        }
    }

    /// The journal of the service, and what the proxy has logged.
    pub(crate) async fn lines(&self) -> Vec<Line> {
        let mut lines = journal::read(&self.service.last_words().await);
        if let Some(proxy) = &self.proxy {
            let begun: HashSet<Name> = lines.iter().map(|line| line.name.clone()).collect();
            let logged = journal::logged(&proxy.last_words().await);
            // A message that came when the service was dead never began there.
            lines.extend(logged.into_iter().filter(|line| begun.contains(&line.name)));
        }
        lines
    }

    fn parts(&self) -> impl Iterator<Item = &Process> {
        [&self.service].into_iter().chain(&self.proxy)
    }
}

/// Runs the instance that the environment describes. Returns `false` if it describes none.
pub(crate) async fn played() -> bool {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let mode = variable(MODE);
    if mode.is_empty() {
        return false;
    }
    // The process ends together with the test.
    set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
    let (own, dice) = (Own::parse(&variable(FATE)), Dice::of(variable(SEED).parse().unwrap()));
    let url = variable("PUSHONCE_STORE");
    let supplier = || variable(SUPPLIER).trim_start_matches("http://").parse().unwrap();
    let app = match &*mode {
        "Supplier" => work::service(store::connect(&url).unwrap(), supplier(), own, dice),
        "Proxy" => proxied::service(supplier(), own, dice),
        _ => match ledger::firestore(&url) {
            Some(native) => transaction::service(native, own, dice),
            None => transaction::service(Database::at(&url), own, dice),
        },
    };
    pushonce::serve(app).listener(process::listen().await).await.unwrap();
    true
}
