//! Events with a step, a sleep and a step, on two proxies that are killed again and again.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::response::Response;
use bytes::Bytes;
use functional::client;
use functional::process::free_port;
use functional::site::Site;
use functional::wait::{self, DEADLINE};
use futures_util::{StreamExt as _, stream};
use http::Request;
use pushonce::inbox::Inbox;
use tokio::sync::RwLock;

use super::{Pair, call, header, request, status};

const SLEEP: Duration = Duration::from_secs(2);
/// The lease of the routes. It is short, because the test can't tell which records a killed instance has left.
const LEASE: Duration = Duration::from_secs(3);
const ROUTES: &str =
    "[[route]]\nconsumer = 'trials'\nsender = 'header:x-id'\nlease = 3\nwait = 0\ntimers = true";

#[derive(Default)]
struct Journal {
    /// By event and step: the instance of each run, and whether a checkpoint was confirmed.
    steps: HashMap<(String, &'static str), (Vec<usize>, bool)>,
    /// The steps, with their instances, whose checkpoint failed so late in the lease that a slow machine explains it.
    starved: HashSet<((String, &'static str), usize)>,
    slept_at: HashMap<String, SystemTime>,
    violations: Vec<String>,
}

async fn step(
    journal: &Mutex<Journal>,
    instance: usize,
    run: &Request<Bytes>,
    name: &'static str,
) -> Option<()> {
    match call(run, "POST", name, "").await? {
        201 => {}
        status => return (status == 200).then_some(()),
    }
    let key = (header(run, "x-id").to_owned(), name);
    {
        let journal = &mut *journal.lock().unwrap();
        let (runs, is_recorded) = journal.steps.entry(key.clone()).or_default();
        runs.push(instance);
        journal.violations.extend(is_recorded.then(|| format!("{key:?} is repeated")));
    }
    let is_recorded = call(run, "PUT", name, "null").await == Some(204);
    let journal = &mut *journal.lock().unwrap();
    journal.steps.get_mut(&key).unwrap().1 |= is_recorded;
    // A fence is the time of its claim.
    let claimed = UNIX_EPOCH + Duration::from_micros(header(run, "pushonce-fence").parse().unwrap());
    if !is_recorded && SystemTime::now() > claimed + LEASE / 2 {
        journal.starved.insert((key, instance));
    }
    is_recorded.then_some(())
}

async fn handle(journal: &Mutex<Journal>, instance: usize, run: &Request<Bytes>) -> Option<()> {
    let id = header(run, "x-id");
    step(journal, instance, run, "welcome").await?;
    let began = *journal.lock().unwrap().slept_at.entry(id.to_owned()).or_insert_with(SystemTime::now);
    let sleep = format!(r#"{{"seconds":{}}}"#, SLEEP.as_secs());
    call(run, "POST", "trial?sleep", &sleep).await.filter(|status| *status == 204)?;
    if SystemTime::now() < began + SLEEP {
        journal.lock().unwrap().violations.push(format!("{id} is early"));
    }
    step(journal, instance, run, "remind").await
}

/// Two proxies on one store.
pub(super) struct Fleet<'a> {
    site: &'a Site,
    routes: &'a str,
    /// The public and the local port of each.
    ports: [[AtomicU16; 2]; 2],
}

impl<'a> Fleet<'a> {
    pub(super) fn new(site: &'a Site, routes: &'a str) -> Self {
        Self { site, routes, ports: Default::default() }
    }

    pub(super) fn local_port(&self, attempt: usize) -> u16 {
        self.ports[attempt % 2][1].load(Relaxed)
    }

    /// Like a sender, it stops at the first ack.
    pub(super) async fn deliver(&self, id: usize, event: impl Fn() -> Request<Bytes>) {
        for attempt in id.. {
            let to = client::local(self.ports[attempt % 2][0].load(Relaxed));
            if client::send(to, event()).await.is_ok_and(|answer| answer.status().is_success()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Kills an instance whenever `progress` has grown by `interval`, until it reaches `total` and the inbox is empty.
    /// Instances are numbered, and killed, in the order of their start. Returns the number of kills.
    pub(super) async fn storm<S, A>(
        &self,
        senders: impl Future<Output = ()>,
        service: impl Fn(usize) -> S,
        progress: impl Fn() -> usize,
        (total, interval): (usize, usize),
    ) -> usize
    where
        S: Fn(Request<Bytes>) -> A + Clone + Send + Sync + 'static,
        A: Future<Output = Response> + Send + 'static,
    {
        // No run begins during a restart. Otherwise a slow restart would leave too few events for the other kills.
        let restart = Arc::new(RwLock::new(()));
        let start = async |instance: usize| {
            let (restart, service) = (restart.clone(), service(instance));
            let service = move |run| {
                let (restart, handled) = (restart.clone(), service(run));
                async move {
                    drop(restart.read().await);
                    handled.await
                }
            };
            let (store, local) = (self.site.variables(), free_port());
            let variables = [
                ("PUSHONCE_STORE", &*store[0].1),
                ("PUSHONCE_ROUTES", self.routes),
                ("PUSHONCE_LOCAL", &format!("127.0.0.1:{local}")),
                ("RUST_LOG", "error"),
            ];
            let pair = Pair::start(&variables, service).await;
            self.ports[instance % 2][0].store(pair.proxy.port, Relaxed);
            self.ports[instance % 2][1].store(local, Relaxed);
            pair
        };
        let mut pairs = [start(0).await, start(1).await];
        let killer = async {
            let (mut kills, mut retired) = (0, Vec::new());
            while progress() < total {
                if progress() > (kills + 1) * interval {
                    let _restarting = restart.write().await;
                    pairs[kills % 2].proxy.process.kill_9().await;
                    retired.push(std::mem::replace(&mut pairs[kills % 2], start(kills + 2).await));
                    kills += 1;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            kills
        };
        let inbox = Inbox::new(self.site.store());
        let ((), kills) = tokio::join!(senders, killer);
        let is_empty = async || {
            inbox.waiting().await.unwrap().is_empty() && inbox.failures().await.unwrap().found.is_empty()
        };
        assert!(wait::until(DEADLINE, Duration::from_millis(500), is_empty).await, "not every event is done");
        kills
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_event_is_done_once_despite_kills() {
    let (events, steps_per_kill) = functional::by_suite((600, 90), (2000, 300));
    let (site, journal) = (Site::postgres().await, Arc::<Mutex<Journal>>::default());
    let fleet = Fleet::new(&site, ROUTES);
    let service = |instance| {
        let journal = journal.clone();
        move |run| {
            let journal = journal.clone();
            async move { status(handle(&journal, instance, &run).await.map_or(500, |()| 200)) }
        }
    };
    let senders = stream::iter(0..events).for_each_concurrent(24, |id| {
        fleet.deliver(id, move || request("POST", "/", &[("x-id", &id.to_string())], "{}"))
    });
    let steps = || journal.lock().unwrap().steps.len();
    let kills = fleet.storm(senders, service, steps, (2 * events, steps_per_kill)).await;

    let journal = journal.lock().unwrap();
    let mut repeats = 0;
    for (step, (runs, _)) in &journal.steps {
        for [earlier, later] in runs.array_windows() {
            let was_killed = *earlier < kills && earlier != later;
            let was_starved = journal.starved.contains(&(step.clone(), *earlier));
            assert!(was_killed || was_starved, "{step:?} ran on the instances {runs:?}, with {kills} kills");
            repeats += 1;
        }
    }
    println!("{kills} kills have cut off {repeats} steps between their work and their checkpoint");
    assert_eq!(journal.violations, [] as [String; 0]);
    assert!(kills >= 10, "{kills} kills");
    functional::report::test(site.name, "the storm of timers");
}
