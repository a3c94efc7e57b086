//! Compares settings for the lease and the wait, to justify the defaults of 30 s and 5 s.
//!
//! `PUSHONCE_TEST_LONG=1 cargo test --all-features --test it simulator::defaults -- --nocapture` prints the table of `DECISIONS.md`.

use pushonce::Store;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use http::Request;
use pushonce::IdempotentLayer;
use pushonce_testing::chaos::{Chaos, Fault, On};
use pushonce_testing::{PushFault, PushSimulator};
use tower::{ServiceExt as _, service_fn};

use crate::fixture::{World, app, by_suite, secs};
use crate::simulator::fixture::order;

struct Choice {
    lease: Duration,
    wait: Duration,
}

impl Choice {
    fn layer(&self, store: Store) -> IdempotentLayer {
        IdempotentLayer::new("orders", store).lease(self.lease).wait(self.wait)
    }

    /// The holder of the first delivery crashes. Returns when the message ran again, and how many attempts that cost.
    /// `None` if the sender gave up.
    async fn crash(&self, pauses: Option<[u64; 4]>) -> Option<(Duration, usize)> {
        let world = World::paused();
        // A crashed instance renews and completes nothing.
        let cut_off = Chaos::new(world.store.clone());
        for call in [On::Renew, On::Complete, On::Release] {
            cut_off.always(call, Fault::LoseBefore);
        }
        let crashes = app(post(std::future::pending::<()>), self.layer(world.behind(&cut_off)));
        let well = app(post(async || ()), self.layer(world.store.clone()));
        let first = Arc::new(AtomicU32::new(0));
        let service = service_fn(move |push: Request<Body>| {
            let is_first = first.fetch_add(1, Ordering::SeqCst) == 0;
            let router: Router = if is_first { crashes.clone() } else { well.clone() };
            async move { Ok::<_, Infallible>(router.oneshot(push).await.unwrap()) }
        });
        if let Some(pauses) = pauses {
            return eventarc(service, pauses).await;
        }
        let mut simulator = PushSimulator::new(service)
            .retry_policy(secs(10), secs(600))
            .ack_deadline(secs(600))
            .faults(|_, attempt| (attempt == 1).then_some(PushFault::HangUp(Duration::ZERO)));
        let report = simulator.publish(order("m", "po")).run().await;
        Some((report.elapsed, report.deliveries.len() - 2))
    }

    /// Returns how many of twenty runs, of two to ten minutes, were repeated after an outage of the store.
    async fn repeated(&self, outage: Duration) -> u32 {
        let world = World::paused();
        let chaos = Chaos::new(world.store.clone());
        let runs = Arc::new(AtomicU32::new(0));
        let counted = runs.clone();
        let handler = post(async move |delivery: pushonce::Delivery| {
            counted.fetch_add(1, Ordering::SeqCst);
            let number: u64 = delivery.message_id().unwrap().parse().unwrap();
            tokio::time::sleep(secs(120 + number * 24)).await;
        });
        // Pub/Sub hangs up after ten seconds, so copies keep coming.
        let mut simulator = PushSimulator::new(app(handler, self.layer(chaos.clone().into())))
            .retry_policy(secs(10), secs(600));
        for number in 0..20 {
            simulator.publish(order(&number.to_string(), "po"));
        }
        simulator.run_for(secs(60)).await;
        chaos.always(On::Any, Fault::LoseBefore);
        simulator.run_for(outage).await;
        chaos.heal();
        simulator.run().await;
        runs.load(Ordering::SeqCst) - 20
    }
}

/// Eventarc Advanced drops an event after the fifth failure.
async fn eventarc<S>(service: S, pauses: [u64; 4]) -> Option<(Duration, usize)>
where
    S: tower::Service<Request<Body>, Response = axum::response::Response, Error = Infallible> + Clone,
{
    let began = tokio::time::Instant::now();
    let first = service.clone().oneshot(order("m", "po").request());
    assert!(tokio::time::timeout(Duration::from_millis(1), first).await.is_err());
    for (burned, pause) in pauses.into_iter().enumerate() {
        tokio::time::sleep(secs(pause)).await;
        if service.clone().oneshot(order("m", "po").request()).await.unwrap().status().is_success() {
            return Some((began.elapsed(), burned));
        }
    }
    None
}

#[tokio::test(start_paused = true)]
async fn the_defaults_lose_no_event_and_few_attempts() {
    println!(
        "lease | wait | Pub/Sub: runs again after, burned | Eventarc Advanced | trips of ten minutes of work | repeated after 1 and 5 minutes of outage"
    );
    let choices = [(30, 5), (15, 0), (15, 5), (30, 0), (30, 9), (60, 5), (60, 9)];
    for (lease, wait) in choices.into_iter().take(by_suite(1, choices.len())) {
        let choice = Choice { lease: secs(lease), wait: secs(wait) };
        let (again, burned) = choice.crash(None).await.unwrap();
        let event = choice.crash(Some([1, 2, 4, 8])).await;
        let outages = (choice.repeated(secs(60)).await, choice.repeated(secs(300)).await);
        let renewals = 600 / (lease / 3);
        println!("{lease} | {wait} | {again:.0?}, {burned} | {event:.0?} | {} | {outages:?}", renewals + 2);
        if (lease, wait) == (30, 5) {
            assert!(again <= secs(60) && burned <= 2, "{again:?}, {burned}");
            assert!(event.is_some(), "the event is lost");
            assert_eq!(outages, (0, 0), "effects were repeated");
        }
    }
}
