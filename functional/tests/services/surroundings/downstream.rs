//! Tests handlers whose vendor hangs or answers too late, that block their thread, or that use up the memory.

use functional::temp_dir::TempDir;
use functional::wait::{self, DEADLINE};
use pushonce::Store;
use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::key::IntoKey as _;
use pushonce::store::{self, Memory};
use pushonce::{Delivery, History, IdempotentLayer, Lease, Outcome};
use pushonce_core::execution::{DEFAULT_LEASE, DEFAULT_TIME_LIMIT};
use pushonce_testing::{Ending, Push, PushSimulator, TokioClock};
use tokio::process::Command;

use crate::leases::{LONG_LEASE, expire};
use crate::surroundings::fleet::push;
use crate::surroundings::process::{Instance, Process, listen};
use crate::surroundings::supplier::AtWork;
use functional::sql::TestDb;

const POLL: Duration = Duration::from_millis(100);

fn app<H, T>(handler: H, layer: IdempotentLayer) -> Router
where
    H: axum::handler::Handler<T, ()>,
    T: 'static,
{
    Router::new().route("/", post(handler).layer(layer))
}

/// A message whose attribute `asks` selects the handler's behaviour.
fn message(id: &str, asks: &str) -> Push {
    Push::empty().id(id).attribute("asks", asks)
}

#[tokio::test(start_paused = true)]
async fn a_hanging_vendor_delays_no_other_message() {
    let clock = Arc::new(TokioClock::new());
    let layer =
        IdempotentLayer::new("charge", Store::new(Memory::with_clock(clock.clone())).with_clock(clock));
    let (at_work, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (count, peak) = (at_work.clone(), most.clone());
    let handler = async move |delivery: Delivery| {
        let (others, _at_work) = AtWork::begin(&count);
        peak.fetch_max(others + 1, Ordering::SeqCst);
        if delivery.attribute("asks") == Some("the vendor") {
            pending::<()>().await;
        }
    };
    let seconds = Duration::from_secs;
    let mut simulator = PushSimulator::new(app(handler, layer))
        .ack_deadline(seconds(10))
        .retry_policy(seconds(10), seconds(600))
        .dead_letter_after(5)
        .reordering(seconds(20 * 60));
    // Forty at a time, because Pub/Sub waits ten seconds for each.
    for number in 0..4800 {
        simulator.publish(message(&format!("hangs-{number}"), "the vendor"));
    }
    for number in 0..200 {
        simulator.publish(message(&format!("healthy-{number}"), "nothing"));
    }
    let report = simulator.run().await;
    let healthy = report.deliveries.iter().filter(|attempt| attempt.message_id.starts_with("healthy"));
    for attempt in healthy {
        assert_eq!((&attempt.ending, attempt.ended), (&Ending::Acked, Some(attempt.sent)), "{attempt}");
    }
    assert_eq!((report.acked.len(), report.dead_letters.len()), (200, 4800));
    // Handlers hang for the time limit of 15 minutes, out of 20 minutes of messages.
    let most = most.load(Ordering::SeqCst);
    assert!((3400..3800).contains(&most), "{most} handlers were at work");
    tokio::time::sleep(DEFAULT_TIME_LIMIT).await;
    assert_eq!(at_work.load(Ordering::SeqCst), 0, "handlers are still at work");
}

#[tokio::test(start_paused = true)]
async fn after_a_timeout_the_message_runs_again() {
    let clock = Arc::new(TokioClock::new());
    let store = Store::new(Memory::with_clock(clock.clone())).with_clock(clock);
    let fences = Arc::<Mutex<Vec<u64>>>::default();
    let seen = fences.clone();
    let handler = async move |lease: Lease| {
        seen.lock().unwrap().push(lease.fence());
        if lease.history() == History::Fresh {
            pending::<()>().await;
        }
    };
    // The copy waits for at most one lease.
    let app =
        app(handler, IdempotentLayer::new("charge", store).time_limit(DEFAULT_LEASE).wait(DEFAULT_LEASE));
    let first = message("m-1", "the vendor").send(&app).await;
    assert_eq!((first.status.as_u16(), first.outcome), (504, Some(Outcome::Failed)));
    let second = message("m-1", "the vendor").send(&app).await;
    assert_eq!((second.status.as_u16(), second.outcome), (200, Some(Outcome::Ran)));
    let fences = fences.lock().unwrap();
    assert!(fences.len() == 2 && fences[1] > fences[0], "{fences:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_work_keeps_its_key_and_delays_no_other() {
    block_a_thread(Store::memory()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_work_keeps_its_key_and_delays_no_other_on_postgres() {
    let db = TestDb::<sqlx::Postgres>::ready().await;
    block_a_thread(store::connect(&db.url).unwrap()).await;
}

// The store has only one connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_work_keeps_its_key_and_delays_no_other_on_sqlite() {
    let db = TestDb::<sqlx::Sqlite>::ready().await;
    block_a_thread(store::connect(&db.url).unwrap()).await;
}

/// The handler blocks its thread until its lease has been renewed, which takes a third of the default lease.
async fn block_a_thread(store: Store) {
    let (runs, (unblock, unblocked)) = (Arc::new(AtomicUsize::new(0)), mpsc::channel::<()>());
    let (count, unblocked) = (runs.clone(), Arc::new(Mutex::new(unblocked)));
    let handler = async move |delivery: Delivery| {
        if delivery.attribute("asks") == Some("a thread") {
            count.fetch_add(1, Ordering::SeqCst);
            let _ = unblocked.lock().unwrap().recv();
        }
    };
    let app = app(handler, IdempotentLayer::new("charge", &store).wait(Duration::ZERO));
    let blocking = message("m-1", "a thread");
    let blocked = tokio::spawn(blocking.send(&app));
    let has_begun = async || runs.load(Ordering::SeqCst) > 0;
    assert!(wait::until(DEADLINE, POLL, has_begun).await, "the handler does not begin");
    let key = ("charge", "m-1").into_key().unwrap();
    let version = async || store.read(&key).await.unwrap().unwrap().version;
    let claimed = version().await;
    assert!(
        wait::until(DEADLINE, POLL, async || version().await != claimed).await,
        "the lease is not renewed"
    );
    assert_eq!(blocking.send(&app).await.outcome, Some(Outcome::InProgress));
    assert_eq!(message("m-2", "nothing").send(&app).await.outcome, Some(Outcome::Ran));
    drop(unblock);
    assert_eq!(blocked.await.unwrap().outcome, Some(Outcome::Ran));
    assert_eq!(runs.load(Ordering::SeqCst), 1);
}

/// If this variable is set, this test program runs as a service on the store that it names.
const STORE: &str = "PUSHONCE_TEST_STORE";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_out_of_memory_delays_the_message_by_a_lease() {
    if let Ok(store) = std::env::var(STORE) {
        return serve_greedily(&store).await;
    }
    let directory = TempDir::new("memory");
    let store = directory.sqlite_url();
    let (mut first, next) = (greedy(&store).await, greedy(&store).await);
    let (deadly, healthy) = (message("m-1", "all memory"), message("m-2", "nothing"));
    assert_eq!(push(&first, &deadly).await, None);
    first.process.ended(DEADLINE).await;
    assert_eq!(push(&next, &healthy).await.unwrap(), "ran");
    assert_eq!(push(&next, &deadly).await.unwrap(), "in-progress");
    expire(&store::connect(&store).unwrap(), "charge:m-1").await;
    assert_eq!(push(&next, &deadly).await.unwrap(), "ran");
}

/// This test program as a service with a memory limit of one gigabyte.
async fn greedy(store: &str) -> Instance {
    let mut command = Command::new("/bin/sh");
    let test = "surroundings::downstream::running_out_of_memory_delays_the_message_by_a_lease";
    command.args(["-c", "ulimit -v 1000000 && exec \"$0\" \"$@\""]).arg(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]).env(STORE, store);
    Instance::listening(Process::start("greedy", command)).await
}

async fn serve_greedily(store: &str) {
    let handler = async |lease: Lease, delivery: Delivery| {
        let mut taken = Vec::new();
        while delivery.attribute("asks") == Some("all memory") && lease.history() == History::Fresh {
            taken.push(vec![1_u8; 1 << 20]);
        }
    };
    let layer =
        IdempotentLayer::new("charge", store::connect(store).unwrap()).lease(LONG_LEASE).wait(Duration::ZERO);
    pushonce::serve(app(handler, layer)).listener(listen().await).await.unwrap();
}
