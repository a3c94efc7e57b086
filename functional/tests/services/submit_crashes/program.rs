//! Starts a process to be killed: this test program again, with its role and its point in the environment.

use pushonce::Store;
use std::sync::Arc;

use pushonce::publish::Publisher;
use pushonce::store;
use pushonce_submit::SubmitError;
use pushonce_submit::publish::CloudPubSub;
use tokio::process::Command;

use crate::submit_crashes::point::{Point, publisher_up_to, store_up_to};
use crate::submit_crashes::process::Process;
use crate::submit_crashes::site::Site;
use crate::submit_crashes::work;
use crate::submit_crashes::{client, pause};

/// The test that takes the role if the environment names one.
const TEST: &str = "submit_crashes::storm::no_kill_makes_a_second_task";
const ROLE: &str = "PUSHONCE_TEST_CRASH_ROLE";
const POINT: &str = "PUSHONCE_TEST_CRASH_POINT";
const KEY: &str = "PUSHONCE_TEST_CRASH_KEY";
const TOPIC: &str = "PUSHONCE_TEST_CRASH_TOPIC";
const SUPPLIER: &str = "PUSHONCE_TEST_CRASH_SUPPLIER";
const LISTENING: &str = "it listens on ";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Role<'a> {
    /// Submits this key until it is accepted, and publishes to the supplier.
    Submitter { key: &'a str },
    /// The same, but publishes to Pub/Sub.
    Producer { key: &'a str, topic: &'a str },
    /// Handles pushes.
    Worker,
}

impl Role<'_> {
    /// Starts a process that stops at this point.
    pub(crate) fn start(self, site: &Site, supplier: &str, point: Option<Point>) -> Process {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", TEST, "--nocapture"]).envs(site.variables()).env(SUPPLIER, supplier);
        for unwanted in ["PUSHONCE_DISABLED", "K_SERVICE", "PUSHONCE_TEST_REPORT"] {
            command.env_remove(unwanted);
        }
        if let Some(point) = point {
            command.env(POINT, point.name());
        }
        let name = match self {
            Self::Submitter { key } => {
                command.env(ROLE, "submitter").env(KEY, key).env(TOPIC, work::TOPIC);
                "submitter"
            }
            Self::Producer { key, topic } => {
                command.env(ROLE, "producer").env(KEY, key).env(TOPIC, topic);
                "producer"
            }
            Self::Worker => {
                command.env(ROLE, "worker");
                "worker"
            }
        };
        Process::start(&point.map_or_else(|| name.to_owned(), |point| format!("{name} {point}")), command)
    }
}

/// Waits for the port of a worker.
pub(crate) async fn port(worker: &Process) -> u16 {
    worker.await_log(crate::submit_crashes::PATIENCE, LISTENING).await;
    let log = worker.log();
    let (_, rest) = log.split_once(LISTENING).unwrap();
    rest.lines().next().unwrap().parse().unwrap()
}

/// Runs the role that the environment names. Returns `false` if it names none.
pub(crate) fn played() -> bool {
    let Ok(role) = std::env::var(ROLE) else { return false };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(play(&role));
    true
}

async fn play(role: &str) {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let point = Point::named(&variable(POINT));
    let store: Store = store::connect(&variable("PUSHONCE_STORE")).unwrap();
    let store = store_up_to(point, store);
    let supplier = work::address(&variable(SUPPLIER));
    if role == "worker" {
        let listener = tokio::net::TcpListener::bind(client::local(0)).await.unwrap();
        println!("{LISTENING}{}", listener.local_addr().unwrap().port());
        let serving = pushonce::serve(work::worker(store, supplier)).listener(listener);
        return serving.until(std::future::pending()).await.unwrap();
    }
    let publisher: Arc<dyn Publisher> =
        if role == "producer" { Arc::new(CloudPubSub::from_env().unwrap()) } else { work::topic(supplier) };
    let publisher = publisher_up_to(point, publisher);
    loop {
        match work::submit(store.clone(), publisher.clone(), &variable(TOPIC), &variable(KEY)).await {
            Ok(_) => return,
            Err(SubmitError::InProgress { .. }) => pause().await,
            Err(error) => panic!("{error:?}"),
        }
    }
}
