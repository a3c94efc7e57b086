//! Starts a process to be killed: this test program again, with its role and its point in the environment.

use functional::wait::DEADLINE;
use pushonce::Store;
use std::sync::Arc;

use pushonce::publish::Publisher;
use pushonce::store;
use pushonce_submit::publish::CloudPubSub;

use crate::submit_crashes::point::{Point, publisher_up_to, store_up_to};
use crate::submit_crashes::process::{Instance, Process, listen, rerun};
use crate::submit_crashes::site::Site;
use crate::submit_crashes::supplier::Supplier;
use crate::submit_crashes::work;

/// The test that takes the role if the environment names one.
const TEST: &str = "submit_crashes::storm::no_kill_makes_a_second_task";
const ROLE: &str = "PUSHONCE_TEST_CRASH_ROLE";
const POINT: &str = "PUSHONCE_TEST_CRASH_POINT";
const KEY: &str = "PUSHONCE_TEST_CRASH_KEY";
const TOPIC: &str = "PUSHONCE_TEST_CRASH_TOPIC";
const SUPPLIER: &str = "PUSHONCE_TEST_CRASH_SUPPLIER";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Role<'a> {
    /// Submits this key, and publishes to the supplier.
    Submitter { key: &'a str },
    /// The same, but publishes to Pub/Sub.
    Producer { key: &'a str, topic: &'a str },
    /// Handles pushes.
    Worker,
}

impl Role<'_> {
    /// Starts a process that stops at this point.
    pub(crate) fn start(self, site: &Site, supplier: &Supplier, point: Option<Point>) -> Process {
        let mut command = rerun(TEST);
        command.envs(site.variables()).env(SUPPLIER, supplier.address().to_string());
        if let Some(point) = point {
            command.env(POINT, point.name());
        }
        let (name, submission) = match self {
            Self::Submitter { key } => ("submitter", vec![(KEY, key), (TOPIC, work::TOPIC)]),
            Self::Producer { key, topic } => ("producer", vec![(KEY, key), (TOPIC, topic)]),
            Self::Worker => ("worker", Vec::new()),
        };
        command.env(ROLE, name).envs(submission);
        Process::start(&point.map_or_else(|| name.to_owned(), |point| format!("{name} {point}")), command)
    }
}

/// Starts a worker that stops at this point, and waits until it listens.
pub(crate) async fn start_worker(site: &Site, supplier: &Supplier, point: Option<Point>) -> Instance {
    Instance::listening(Role::Worker.start(site, supplier, point)).await
}

/// Waits until the process has stopped at this point, and kills it.
pub(crate) async fn kill_at(point: Point, process: &mut Process) {
    process.await_log(DEADLINE, &point.announcement()).await;
    process.kill_9().await;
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
    let supplier = variable(SUPPLIER).parse().unwrap();
    if role == "worker" {
        let serving = pushonce::serve(work::worker(store, supplier)).listener(listen().await);
        return serving.until(std::future::pending()).await.unwrap();
    }
    let publisher: Arc<dyn Publisher> =
        if role == "producer" { Arc::new(CloudPubSub::from_env().unwrap()) } else { work::topic(supplier) };
    let publisher = publisher_up_to(point, publisher);
    work::submit(store, publisher, &variable(TOPIC), &variable(KEY)).await.unwrap();
}
