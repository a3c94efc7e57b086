//! Tests handlers whose vendor hangs or answers too late, that block their thread, or that use up the memory.

use functional::temp_dir::TempDir;
use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use http::Request;
use pushonce::store::{self, Memory};
use pushonce::{Ack, Delivery, Failure, History, IdempotentLayer, Lease, Outcome};
use pushonce_testing::{Ending, Push, PushSimulator, TokioClock};
use tokio::process::Command;

use crate::surroundings::client;
use crate::surroundings::fleet::{PATIENCE, push, push_until_acked};
use crate::surroundings::process::{Instance, Process, listen};
use crate::surroundings::supplier::{AtWork, Supplier};
use functional::sql::TestDb;

const LEASE: Duration = Duration::from_secs(2);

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
    tokio::time::sleep(pushonce_core::execution::DEFAULT_TIME_LIMIT).await;
    assert_eq!(at_work.load(Ordering::SeqCst), 0, "handlers are still at work");
}

#[tokio::test]
async fn after_a_timeout_the_message_runs_again() {
    let vendor = Supplier::start().await;
    let at = vendor.address();
    let handler = async move |lease: Lease| {
        let request = Request::post("/charge").header("pushonce-fence", lease.fence());
        client::send(at, request.body(Bytes::new())?).await?;
        Ok::<_, Failure>(Ack)
    };
    let layer = IdempotentLayer::new("charge", Arc::new(Memory::new())).lease(LEASE).time_limit(LEASE);
    // The copy waits for at most one lease.
    let app = app(handler, layer.wait(LEASE));
    vendor.hold();
    let first = message("m-1", "the vendor").send(&app).await;
    assert_eq!((first.status.as_u16(), first.outcome), (504, Some(Outcome::Failed)));
    vendor.release();
    let second = message("m-1", "the vendor").send(&app).await;
    assert_eq!((second.status.as_u16(), second.outcome), (200, Some(Outcome::Ran)));
    let effects = vendor.effects();
    assert_eq!(effects.len(), 2);
    assert!(effects[1].fence() > effects[0].fence());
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

async fn block_a_thread(store: Store) {
    let runs = Arc::new(AtomicUsize::new(0));
    let count = runs.clone();
    let handler = async move |delivery: Delivery| {
        if delivery.attribute("asks") == Some("a thread") {
            count.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(2 * LEASE);
        }
    };
    let layer = IdempotentLayer::new("charge", store).lease(LEASE).wait(Duration::ZERO);
    let app = app(handler, layer);
    let blocking = app.clone();
    let blocked = tokio::spawn(async move { decided(&blocking, &message("m-1", "a thread")).await });
    let deadline = Deadline::until("the handler has begun");
    while runs.load(Ordering::SeqCst) == 0 {
        deadline.check();
        tokio::task::yield_now().await;
    }
    let mut served = 0;
    while !blocked.is_finished() {
        let copy = decided(&app, &message("m-1", "a thread")).await;
        assert!(matches!(copy, Outcome::InProgress | Outcome::Duplicate), "{copy:?}");
        assert_eq!(decided(&app, &message(&format!("healthy-{served}"), "nothing")).await, Outcome::Ran);
        served += 1;
        tokio::time::sleep(LEASE / 10).await;
    }
    assert_eq!(blocked.await.unwrap(), Outcome::Ran);
    assert_eq!(runs.load(Ordering::SeqCst), 1);
    assert!(served > 1, "the blocked thread delayed other messages");
}

/// Sends a message until the store answers in time: within a third of the lease, which a busy disk may exceed.
async fn decided(app: &Router, message: &Push) -> Outcome {
    let decided = async {
        loop {
            match message.send(app).await.outcome {
                Some(Outcome::Unavailable) => {}
                outcome => return outcome.unwrap(),
            }
        }
    };
    tokio::time::timeout(PATIENCE, decided).await.expect("the store answers in time")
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
    let deadline = Deadline::until("the handler ends its process");
    // On a busy machine a claim can run out of time.
    while push(&first, &deadly).await.is_some() {
        deadline.check();
    }
    first.process.ended(PATIENCE).await;
    assert_eq!(push_until_acked(&next, &healthy).await, "ran");
    assert_eq!(push_until_acked(&next, &deadly).await, "ran");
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
    let layer = IdempotentLayer::new("charge", store::connect(store).unwrap()).lease(LEASE);
    pushonce::serve(app(handler, layer)).listener(listen().await).await.unwrap();
}
