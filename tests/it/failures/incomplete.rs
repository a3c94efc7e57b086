//! A handler that succeeds although a step has not finished.

use std::sync::atomic::Ordering;

use axum::response::Html;
use axum::routing::{MethodRouter, post};
use pushonce::inbox::{EventStatus, ReplayOutcome};
use pushonce::key::IntoKey as _;
use pushonce::sender::IdempotencyKey;
use pushonce::store::Force;
use pushonce::{Ack, Lease};
use pushonce_testing::replay_all;
use pushonce_testing::support::log::Log;
use tokio::time::{sleep, timeout};

use super::Shop;
use crate::fixture::{Runs, SECOND, World, app, http, mentions, push, send};

#[derive(Debug, Clone, Copy)]
enum Mistake {
    Ignores,
    Drops,
    Spawns,
}

const MISTAKES: [Mistake; 3] = [Mistake::Ignores, Mistake::Drops, Mistake::Spawns];

impl Shop {
    /// Like `route`, but the handler succeeds although its email has not been sent.
    fn route_with(&self, mistake: Mistake) -> MethodRouter {
        let shop = self.clone();
        post(async move |lease: Lease| -> pushonce::Result {
            lease.run_step("charge", async |_| Ok::<_, String>(shop.charges.add())).await?;
            let (is_fixed, mails) = (shop.is_fixed.load(Ordering::SeqCst), shop.mails.clone());
            let mail = async move {
                let work = async |_| {
                    sleep(5 * SECOND).await;
                    if is_fixed { Ok(mails.add()) } else { Err("no such template") }
                };
                lease.run_step("mail", work).await.is_ok()
            };
            match mistake {
                Mistake::Drops if !is_fixed => drop(timeout(SECOND, mail).await),
                Mistake::Spawns if !is_fixed => drop(timeout(SECOND, tokio::spawn(mail)).await),
                _ => drop(mail.await),
            }
            Ok(Ack::with(7))
        })
    }

    fn counts(&self) -> [u32; 2] {
        [self.charges.count(), self.mails.count()]
    }
}

#[tokio::test(start_paused = true)]
async fn it_fails_and_the_retry_does_the_rest() {
    for mistake in MISTAKES {
        let (world, shop) = (World::new(), Shop::default());
        let app = app(shop.route_with(mistake), world.layer().lenient());
        assert_eq!(push(&app, "m").await.result(), (500, "failed"));
        assert_eq!(world.failure().await.step.as_deref(), Some("mail"));
        shop.fix();
        assert_eq!(push(&app, "m").await.result(), (200, "ran"));
        assert_eq!((shop.counts(), world.listed().await), ([1, 1], 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_api_does_not_store_such_a_success() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route_with(Mistake::Ignores), world.layer().sender(IdempotencyKey::of_anyone()));
    for status in [500, 200] {
        assert_eq!(send(&app, http("POST /", &[("idempotency-key", "k")], "{}")).await.status, status);
        shop.fix();
    }
    assert_eq!((shop.mails.count(), world.listed().await), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn an_at_most_once_run_is_replayed_only_after_a_reset() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route_with(Mistake::Ignores), world.layer().at_most_once().keep_requests());
    assert_eq!(push(&app, "m").await.result(), (500, "lost"));
    assert_eq!(world.failure().await.status, EventStatus::Lost);
    shop.fix();
    assert_eq!(replay_all(&app, &world.store).await[0].outcome, ReplayOutcome::Refused);
    let _ = world.inbox().reset(&("orders", "m").into_key().unwrap(), Force::No).await.unwrap();
    assert_eq!(
        (replay_all(&app, &world.store).await[0].outcome, shop.counts()),
        (ReplayOutcome::Succeeded, [1, 1])
    );
}

#[tokio::test]
async fn an_accepted_a_permanent_and_a_retried_failure_are_successes() {
    let handler = async |lease: Lease| -> pushonce::Result {
        let fail = async |_| Err::<(), _>("down");
        lease.accept_failure("before");
        let _ = (lease.run_step("before", fail).await, lease.run_step("after", fail).await);
        lease.accept_failure("after");
        assert!(lease.fallible_step("ship", fail, |_| true).await?.is_err());
        let _ = lease.run_step("flaky", fail).await;
        lease.run_step("flaky", async |_| Ok::<_, String>(())).await?;
        Ok(Ack)
    };
    let world = World::new();
    assert_eq!(push(&app(post(handler), world.layer()), "m").await.result(), (200, "ran"));
    assert_eq!(world.listed().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_name_fails_a_run_even_if_its_error_is_ignored() {
    for side_by_side in [false, true] {
        let handler = async move |lease: Lease| {
            let ship = || lease.run_step("ship", async |_| timeout(2 * SECOND, sleep(SECOND)).await);
            if side_by_side { drop(tokio::join!(ship(), ship())) } else { drop((ship().await, ship().await)) }
        };
        let world = World::new();
        assert_eq!(push(&app(post(handler), world.layer()), "m").await.status, 500);
        assert!(world.failure().await.detail.contains("already used its name"));
    }
}

#[tokio::test]
async fn a_step_after_the_response_is_logged_with_its_key() {
    let ((log, _guard), (sender, mut leases)) = (Log::capture(), tokio::sync::mpsc::unbounded_channel());
    let handler = async move |lease: Lease| sender.send(lease).unwrap();
    push(&app(post(handler), World::new().layer()), "po-77").await;
    let lease = leases.recv().await.unwrap();
    assert!(lease.run_step("mail", async |_| Ok::<_, String>(())).await.is_err());
    let line = log.lines().pop().unwrap();
    assert_eq!(["event", "key", "step"].map(|name| line.field(name)), ["late-step", "orders:po-77", "mail"]);
}

#[tokio::test]
async fn only_a_whole_page_is_in_doubt() {
    for (body, is_page) in
        [("OK", false), ("<p>thanks</p>", false), ("\n<!DOCTYPE html><title>Shop</title>", true)]
    {
        let (world, route) = (World::new(), || post(async move || Html(body)));
        assert_eq!(push(&app(route(), world.layer().lenient()), "1").await.status, 200);
        assert_eq!(push(&app(route(), world.layer()), "2").await.status, if is_page { 500 } else { 200 });
    }
}

#[tokio::test]
async fn an_operator_reruns_one_step_and_accepts_one_without_a_value() {
    for size in [1, 100_000] {
        let (world, shop) = (World::new(), Shop::default());
        let seen = shop.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            lease
                .run_step("charge", async |_| Ok::<_, String>((seen.charges.add(), "x".repeat(size))))
                .await?;
            let large = async |_| Ok::<_, String>(Some((seen.mails.add(), "x".repeat(2 << 20))));
            lease.run_step("mail", large).await?;
            Ok(Ack)
        };
        let (app, key) = (app(post(handler), world.layer()), ("orders", "m").into_key().unwrap());
        let inbox = world.inbox();
        assert_eq!(push(&app, "m").await.status, 500);
        assert!(inbox.rerun_step(&key, "typo", Force::No).await.is_err());
        assert!(inbox.skip_step(&key, "charge", Force::No).await.is_err());
        let _ = inbox.rerun_step(&key, "charge", Force::No).await.unwrap();
        assert_eq!((push(&app, "m").await.status, shop.counts()), (500, [2, 1]));
        let _ = inbox.skip_step(&key, "mail", Force::No).await.unwrap();
        assert_eq!((push(&app, "m").await.status, shop.counts()), (200, [2, 1]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_run_records_the_steps_that_it_has_spawned() {
    let (world, mails) = (World::new(), Runs::default());
    let sent = mails.clone();
    let route = post(async move |lease: Lease| {
        let mail = async move |_| Ok::<_, String>((sleep(SECOND).await, sent.add()));
        let _ = timeout(SECOND / 2, tokio::spawn(async move { lease.run_step("mail", mail).await })).await;
        ::http::StatusCode::BAD_GATEWAY
    });
    let app = app(route, world.layer());
    for _ in 0..2 {
        assert_eq!(push(&app, "m").await.status, 502);
        sleep(2 * SECOND).await;
    }
    assert_eq!(mails.count(), 1);
}

#[tokio::test]
async fn an_outer_step_is_not_recorded_over_a_failed_inner_one() {
    let (world, mails) = (World::new(), Runs::default());
    let tries = mails.clone();
    let nested = post(async move |lease: Lease| {
        let send = async |_| if tries.add() == 0 { Err("down") } else { Ok(()) };
        let _ = lease
            .run_step("fulfil", async |_| Ok::<_, String>(lease.run_step("mail", send).await.is_ok()))
            .await;
    });
    let nested = app(nested, world.layer());
    assert_eq!([push(&nested, "m").await.status, push(&nested, "m").await.status], [500, 200]);
    assert_eq!((mails.count(), world.listed().await), (2, 0));
}

#[tokio::test]
async fn a_name_that_has_failed_may_be_tried_again() {
    let (world, (log, _guard)) = (World::new(), Log::capture());
    let looped = post(async |lease: Lease| {
        for result in [Err("bounced"), Ok(())] {
            let _ = lease.run_step("mail", async |_| result).await;
        }
    });
    assert_eq!(push(&app(looped, world.layer()), "n").await.status, 200);
    assert_eq!(mentions(&log, "name each step by its item's id"), 1);
}

#[tokio::test]
async fn a_retry_notices_a_name_that_inner_steps_share() {
    let (world, lookups) = (World::new(), Runs::default());
    let route = post(async move |lease: Lease| -> pushonce::Result {
        let label = async |_, _| -> Result<(), pushonce::store::BoxError> {
            lookups.add();
            if lookups.count() == 2 {
                return Err("the lookup is down".into());
            }
            Ok(lease.run_step("label", async |_| Ok::<_, String>(())).await?)
        };
        lease.step_batch("parcel", ["a", "b"], |parcel| *parcel, 1, label, |_| false).await?;
        Ok(pushonce::Ack)
    });
    let app = app(route, world.layer());
    for _ in 0..3 {
        assert_eq!(push(&app, "m").await.status, 500);
    }
}

#[tokio::test]
async fn an_accepted_failure_never_stands_for_a_list_with_a_repeated_id() {
    let route = post(async |lease: Lease| {
        lease.accept_failure("mail");
        let mail = async |_, _| Ok::<_, String>(());
        lease.step_batch("mail", [1, 2, 1], |user| *user, 1, mail, |_| false).await.unwrap_err();
    });
    assert_eq!(push(&app(route, World::new().layer()), "m").await.status, 500);
}
