//! A simulated subscription with push tokens, `PushAuthLayer`, and a key server that can fail.

use pushonce_testing::Chaos;
use pushonce_testing::chaos::Trips;
use std::sync::Arc;

use axum::Router;
use pushonce::Outcome;
use pushonce::key::attribute;
use pushonce::oidc::PushAuthLayer;
use pushonce::sizing::Sizing;
use pushonce_testing::{Attempt, Claims, KeyServer, PushSimulator};

use crate::fixture::{Diary, World, app, secs};
use crate::simulator::fixture::{order, outcomes};

const AUDIENCE: &str = "https://orders.example.run.app";
const PUSHER: &str = "pusher@project.iam.gserviceaccount.com";
const STRANGER: &str = "stranger@elsewhere.iam.gserviceaccount.com";

/// A service that accepts only the caller `PUSHER`.
struct Service {
    keys: KeyServer,
    store: Arc<Chaos>,
    diary: Diary,
    app: Router,
}

impl Service {
    async fn start() -> Self {
        let world = World::paused();
        let clock = world.store.clock().clone();
        let keys = KeyServer::start().await.clock(clock.clone());
        let diary = Diary::default();
        let once = world.layer().key(attribute("po_id"));
        let auth = PushAuthLayer::verify([AUDIENCE], [PUSHER]).keys_url(keys.url()).clock(clock);
        let app = app(diary.noting(secs(0)), once).layer(auth);
        Self { keys, store: world.chaos, diary, app }
    }

    /// A subscription with this service account and twelve attempts.
    fn subscription(&self, email: &str) -> PushSimulator<Router> {
        let (keys, claims) = (self.keys.clone(), Claims::new(AUDIENCE, email));
        PushSimulator::new(self.app.clone())
            .sizing(&Sizing { max_delivery_attempts: 12, ..Sizing::default() })
            .token(move |_| keys.token(&claims))
            .real_io()
    }
}

#[tokio::test]
async fn pushes_are_acked_across_key_rotations() {
    let service = Service::start().await;
    let mut simulator = service.subscription(PUSHER);
    for day in 1..=3 {
        for number in 0..5 {
            simulator.publish(order(&format!("m-{day}-{number}"), &format!("po-{day}-{number}")));
        }
        simulator.run().await;
        assert_eq!(service.keys.fetches(), day, "one fetch a day");
        service.keys.rotate();
        simulator.run_for(secs(24 * 60 * 60)).await;
    }
    let report = simulator.report();
    assert!(report.all_acked(), "{report}");
    assert_eq!((report.deliveries.len(), service.diary.read().len()), (15, 15), "{report}");
}

#[tokio::test]
async fn pushes_of_another_account_are_refused_without_a_claim() {
    let service = Service::start().await;
    let mut stranger = service.subscription(STRANGER);
    let report = stranger.publish(order("m-1", "po-1")).publish(order("m-2", "po-2")).run().await;
    assert_eq!(report.dead_letters.len(), 2, "{report}");
    for id in ["m-1", "m-2"] {
        assert_eq!(outcomes(&report, id), [Some(Outcome::Unauthorized); 12], "{report}");
        assert!(report.of(id).all(|attempt| attempt.answer.as_ref().unwrap().status == 403), "{report}");
    }
    assert_eq!(service.store.trips(), Trips::default(), "no refused push touches the store");
    assert!(service.diary.read().is_empty());

    // The refused pushes have claimed no keys.
    let mut pusher = service.subscription(PUSHER);
    let report = pusher.publish(order("m-3", "po-1")).publish(order("m-4", "po-2")).run().await;
    assert!(report.all_acked(), "{report}");
    assert_eq!(service.diary.read(), ["m-3", "m-4"]);
}

#[tokio::test]
async fn pushes_without_a_token_are_refused() {
    let service = Service::start().await;
    let mut simulator = PushSimulator::new(service.app.clone()).dead_letter_after(5).real_io();
    let report = simulator.publish(order("m-1", "po-1")).run().await;
    assert!(report.of("m-1").all(|attempt| attempt.answer.as_ref().unwrap().status == 401), "{report}");
    assert_eq!((report.dead_letters.len(), service.store.trips()), (1, Trips::default()), "{report}");
    assert_eq!(service.keys.fetches(), 0);
}

#[tokio::test]
async fn an_outage_of_the_key_server_loses_no_message() {
    let service = Service::start().await;
    service.keys.down();
    let mut simulator = service.subscription(PUSHER);
    for number in 0..20 {
        simulator.publish(order(&format!("m-{number}"), &format!("po-{number}")));
    }
    // In two and a half minutes each message has eight of its twelve attempts.
    let report = simulator.run_for(secs(150)).await;
    assert_eq!(report.open.len(), 20, "{report}");
    let refused = |attempt: &Attempt| {
        attempt
            .answer
            .as_ref()
            .is_some_and(|answer| answer.status == 503 && answer.outcome == Some(Outcome::Unauthorized))
    };
    assert!(report.deliveries.iter().all(refused), "{report}");
    assert_eq!(service.store.trips(), Trips::default());

    service.keys.up();
    let report = simulator.run().await;
    assert!(report.all_acked(), "{report}");
    assert_eq!(service.diary.read().len(), 20, "{report}");
    let most = report.deliveries.iter().map(|attempt| attempt.number).max();
    assert_eq!(most, Some(9), "{report}");

    // Once the keys are fetched, an outage of the key server does no harm.
    service.keys.down();
    let report = simulator.publish(order("late", "po-late")).run().await;
    assert_eq!(outcomes(&report, "late"), [Some(Outcome::Ran)], "{report}");
}
