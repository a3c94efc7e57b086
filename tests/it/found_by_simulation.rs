//! Bugs that the simulation and the model of the protocol found.

use pushonce::Store;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use pushonce::store::Memory;
use pushonce_testing::chaos::{Fault, On};

use pushonce::guard::{RunError, at_most_once};
use pushonce::key::attribute;
use pushonce::store::Clock;
use pushonce::{IdempotentLayer, lock};
use tokio::time::{Instant, sleep};
use tower::{Layer as _, ServiceExt as _, service_fn};

use crate::execution::fixture::slow;
use crate::fixture::{World, secs};

/// A clock whose wall time can jump forward by an hour while its monotonic time goes on.
#[derive(Debug)]
struct Stepped {
    start: Instant,
    set_forward: AtomicBool,
}

impl Stepped {
    fn new() -> Arc<Self> {
        Arc::new(Self { start: Instant::now(), set_forward: false.into() })
    }

    fn step(&self) {
        self.set_forward.store(true, Ordering::SeqCst);
    }
}

impl Clock for Stepped {
    fn wall(&self) -> SystemTime {
        let off = if self.set_forward.load(Ordering::SeqCst) { 3_600 } else { 0 };
        SystemTime::UNIX_EPOCH + secs(1_700_000_000 + off) + self.start.elapsed()
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_step_does_not_repeat_at_most_once() {
    let clock = Stepped::new();
    let store = Store::new(Memory::with_clock(clock.clone())).with_clock(clock.clone());
    let mails = || at_most_once("mail-7", &store).ttl(secs(600));
    let steps = clock.clone();
    let first = mails()
        .run(async move {
            steps.step();
            Ok(())
        })
        .await;
    assert_eq!(first.unwrap(), Some(()));
    assert_eq!(mails().run(async { Ok(()) }).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_clock_step_does_not_stop_an_undo() {
    let clock = Stepped::new();
    let World { chaos, store, .. } = World::on(clock.clone());
    let mails = || at_most_once("mail-7", &store).lease(secs(120));
    chaos.always(On::Claim, Fault::Late(secs(20)));
    chaos.always(On::Release, Fault::Fail);
    let unanswered = mails().run(async { Ok(()) }).await;
    assert!(matches!(unanswered, Err(RunError::Store(_))), "{unanswered:?}");
    clock.step();
    sleep(secs(30)).await;
    chaos.heal();
    sleep(secs(40)).await;
    assert_eq!(mails().run(async { Ok(()) }).await.unwrap(), Some(()), "lost, although it never ran");
}

#[tokio::test(start_paused = true)]
async fn a_key_does_not_rerun_while_its_completion_is_pending() {
    let clock = Stepped::new();
    let World { chaos, store, .. } = World::on(clock.clone());
    let charge = || lock("po-7", &store).lease(secs(10));
    let first = tokio::spawn(charge().run(slow(secs(12))));
    sleep(secs(11)).await;
    chaos.always(On::Complete, Fault::LoseBefore);
    chaos.always(On::Read, Fault::Fail);
    sleep(Duration::from_millis(1_100)).await;
    let second = charge().run(async { Ok(()) }).await;
    assert!(matches!(second, Err(RunError::Store(_))), "{second:?}");
    chaos.heal();
    first.await.unwrap().unwrap();
    let third = charge().run(async { Ok(()) }).await;
    assert!(matches!(third, Err(RunError::Skipped(_))), "{third:?}");
}

#[tokio::test(start_paused = true)]
async fn a_message_starts_with_a_fresh_lease_after_waiting() {
    let left = Arc::new(std::sync::Mutex::new(Vec::new()));
    let seen = left.clone();
    let handler = service_fn(move |request: Request<Full<Bytes>>| {
        let lease = request.extensions().get::<pushonce::Lease>().unwrap().clone();
        seen.lock().unwrap().push(lease.left());
        async {
            sleep(secs(60)).await;
            Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
        }
    });
    let clock = Stepped::new();
    let store = Store::new(Memory::with_clock(clock.clone())).with_clock(clock);
    let layer = IdempotentLayer::new("status", store).lease(secs(10)).serialize(attribute("order"));
    let service = layer.layer(handler);
    let push = async |id: &str| {
        let body = format!(r#"{{"message":{{"messageId":"{id}","attributes":{{"order":"7"}}}}}}"#);
        let answer = service.clone().oneshot(Request::post("/").body(Full::from(body)).unwrap()).await;
        answer.unwrap().headers()["pushonce-outcome"].to_str().unwrap().to_owned()
    };
    let (first, second) = tokio::join!(push("1"), push("2"));
    assert_eq!([first, second, push("2").await], ["ran", "ran", "duplicate"]);
    assert!(left.lock().unwrap().iter().all(|left| *left > secs(5)), "{left:?}");
}
