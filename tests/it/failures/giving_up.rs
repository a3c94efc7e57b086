//! Dead letters without a topic, and `max_failures`.

use std::time::Duration;

use axum::routing::{any, post};
use pushonce::Ack;
use pushonce::guard::mutex;
use pushonce::inbox::{Inbox, Source};
use pushonce::key::IntoKey as _;
use pushonce::sender::IdempotencyKey;
use pushonce::store::{BoxError, Force};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::fake_topic::FakeTopic;

use super::Shop;
use crate::fixture::{Runs, World, app, http, message, panics, posted, push, rejects, send, with_data};
use crate::senders::fixture::{layer, senders, sent, world};

#[tokio::test]
async fn a_rejected_message_is_stored_and_acked() {
    let world = World::new();
    let app = app(post(rejects), world.layer());
    assert_eq!(message(&app, &with_data("m", b"\xffdata")).await.result(), (200, "dead-lettered"));
    let letter = world.letter().await;
    assert_eq!((letter.source, letter.reason.as_deref()), (Source::Handler, Some("no such order")));
    assert_eq!((letter.consumer.as_deref(), letter.key.as_deref()), (Some("orders"), Some("m")));
    assert_eq!((letter.data.as_deref(), letter.route()), (Some(&b"\xffdata"[..]), Some(("POST", "/"))));
    assert_eq!(world.listed().await, 1);
    assert_eq!(push(&app, "m").await.result(), (204, "duplicate"));
}

#[tokio::test]
async fn every_sender_but_an_api_client_gets_dead_letters() {
    for (name, sender) in senders().await {
        let (world, _) = world(0);
        let answer = sent(&app(any(rejects), layer(&world, "orders", &sender)), &format!("{name}-1")).await;
        let is_stored = !world.letters().await.is_empty();
        let expected = if name == "idempotency-key" { ("misuse", false) } else { ("dead-lettered", true) };
        assert_eq!((answer.outcome(), is_stored), expected, "{name}");
        assert_eq!(answer.status == 200, is_stored, "{name}");
    }
}

#[tokio::test]
async fn a_dead_letter_that_is_not_stored_is_not_acked() {
    let world = World::new();
    let chaos = world.chaos.clone();
    let breaks_the_store = async move || {
        // The renewal passes, and the dead letter doesn't.
        chaos.next(On::Swap, Fault::Stall(Duration::ZERO));
        chaos.next(On::Swap, Fault::Refuse);
        rejects().await
    };
    assert_eq!(push(&app(post(breaks_the_store), world.layer()), "m").await.result(), (500, "dead-lettered"));
    assert_eq!(world.letter().await.source, Source::Unfinished);
    assert_eq!(push(&app(post(rejects), world.layer()), "m").await.result(), (200, "dead-lettered"));
}

#[tokio::test]
async fn chunks_hold_a_large_message_until_it_is_discarded() {
    let world = World::new();
    let data: Vec<u8> = (0..3_000_000_u32).map(|index| (index % 251) as u8).collect();
    let mut large = with_data("m", &data);
    large["attributes"] = (0..100).map(|index| (format!("a{index}"), "x".repeat(1024))).collect();
    assert_eq!(message(&app(post(rejects), world.layer()), &large).await.result(), (200, "dead-lettered"));
    let (letters, id) = (Inbox::new(&world.store), world.letter().await.id);
    let shown = letters.show(&id).await.unwrap().unwrap();
    assert!(shown.data.as_deref() == Some(&data[..]));
    assert_eq!((shown.attributes.len(), shown.route()), (100, Some(("POST", "/"))));
    let _ = letters.discard(&id).await.unwrap();
    assert!(world.stored_bytes().await < 1000);
    assert_eq!(world.markers().await, 0);
}

#[tokio::test]
async fn a_message_without_a_key_is_stored_once() {
    let world = World::new();
    let app = app(post(rejects), world.layer().allow_unguarded());
    for _ in 0..2 {
        assert_eq!(send(&app, posted("{}")).await.result(), (200, "dead-lettered"));
    }
    assert_eq!((world.letter().await.key, world.listed().await), (None, 1));
}

#[tokio::test]
async fn a_route_gives_up_after_its_maximum_and_a_reset_starts_again() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route(), world.layer().max_failures(3));
    for _ in 0..2 {
        for expected in [(500, "failed"), (500, "failed"), (200, "dead-lettered"), (204, "duplicate")] {
            assert_eq!(push(&app, "m").await.result(), expected);
        }
        let letter = world.letter().await;
        assert_eq!(
            (letter.source, letter.reason.as_deref()),
            (Source::Failures, Some("gave up after 3 failed runs"))
        );
        assert_eq!(world.attempts("m").await.pop().unwrap().error.as_deref(), Some("no such template"));
        let _ = world.store.reset(&("orders", "m").into_key().unwrap(), Force::No).await.unwrap();
    }
    assert_eq!((shop.runs(), shop.charges.count()), (6, 1));
}

#[tokio::test]
async fn with_a_topic_it_gives_up_by_publishing() {
    let (world, outbox) = (World::new(), FakeTopic::new());
    let layer = world.layer().max_failures(1).dead_letters(outbox.clone(), "projects/p/topics/dead");
    assert_eq!(push(&app(Shop::default().route(), layer), "m").await.result(), (200, "dead-lettered"));
    assert_eq!(outbox.take().len(), 1);
}

#[tokio::test]
async fn a_poison_message_is_not_run_after_its_last_panic() {
    let (world, runs) = (World::new(), Runs::default());
    let app = app(runs.before(panics), world.layer().max_failures(2));
    for expected in [(500, "failed"), (500, "failed"), (200, "dead-lettered")] {
        assert_eq!(push(&app, "m").await.result(), expected);
    }
    assert_eq!((runs.count(), world.letter().await.source), (2, Source::Failures));
}

#[tokio::test(start_paused = true)]
async fn contention_is_no_failure() {
    let world = World::paused();
    let store = world.store.clone();
    let needs_the_ledger = async move || -> pushonce::Result {
        mutex("ledger", &store).run(async { Ok(()) }).await?;
        Ok(Ack)
    };
    let app = app(post(needs_the_ledger), world.layer().max_failures(1));
    let holds = mutex("ledger", &world.store).run(async {
        tokio::time::sleep(Duration::from_secs(60)).await;
        Ok::<_, BoxError>(())
    });
    let deliveries = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        for _ in 0..3 {
            assert_eq!(push(&app, "m").await.result(), (503, "in-progress"));
        }
    };
    tokio::join!(holds, deliveries).0.unwrap();
    assert_eq!(push(&app, "m").await.result(), (200, "ran"));
}

#[tokio::test]
async fn contradicting_options_fail_startup() {
    let world = World::new();
    let api = || world.layer().sender(IdempotencyKey::of_anyone());
    for (layer, expected) in [
        (world.layer().max_failures(0), "at least 1"),
        (world.layer().max_failures(2).at_most_once(), "remove `max_failures`"),
        (api().keep_requests(), "neither kept nor replayed"),
        (api().allow_replay(), "neither kept nor replayed"),
    ] {
        assert!(layer.check().unwrap_err().to_string().contains(expected), "{expected}");
    }
    let failed = send(&app(post(rejects), api()), http("POST /", &[("idempotency-key", "k")], "{}")).await;
    assert_eq!((failed.status, world.letters().await.len()), (500, 0));
}
