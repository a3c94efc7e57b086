//! A newer event replaces an unfinished older one.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::inbox::{Inbox, ReplayOutcome};
use pushonce::key::{IntoKey as _, attribute};
use pushonce::{Ack, Delivery, IdempotentLayer, Lease};
use pushonce_testing::{ManualTimer, Push};
use serde_json::json;
use tokio::time::sleep;

use crate::fixture::{Diary, HOUR, World, app, message, started};

fn versioned(world: &World) -> IdempotentLayer {
    world.layer().serialize(attribute("booking")).newest(attribute("v")).timers()
}

/// An event's id says whether it fails between its steps.
fn bookings(mails: &Diary, layer: IdempotentLayer) -> Router {
    let mails = mails.clone();
    let handler = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
        let id = delivery.message_id().unwrap();
        let mail = async |kind| {
            mails.note(format!("{kind} {id}"));
            Ok::<_, Infallible>(())
        };
        lease.run_step("confirm", |_| mail("confirm")).await?;
        if id.starts_with("failing") {
            return Err("down".into());
        }
        lease.sleep("due", delivery.attribute("v").unwrap().parse::<u32>()? * HOUR).await?;
        lease.run_step("remind", |_| mail("remind")).await?;
        Ok(Ack)
    };
    started(app(post(handler), layer))
}

/// The numbers of waiting and of failed events.
async fn counts(world: &World) -> (usize, usize) {
    (world.inbox().waiting().await.unwrap().len(), world.failures().await.len())
}

async fn book(app: &Router, id: &str, version: u32) -> (u16, String) {
    let attributes = json!({ "booking": "b", "v": version.to_string() });
    let response = message(app, &json!({ "messageId": id, "attributes": attributes })).await;
    sleep(Duration::from_secs(1)).await;
    (response.status, response.outcome().to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_sleeper_is_closed_at_once_by_a_newer_or_an_equal_event() {
    let (world, mails) = (World::paused(), Diary::default());
    let app = bookings(&mails, versioned(&world).supersede());
    for (id, version) in [("a", 1), ("b", 2), ("c", 2)] {
        assert_eq!((book(&app, id, version).await.0, counts(&world).await), (202, (1, 0)), "{id}");
    }
    assert_eq!(book(&app, "a", 1).await, (204, "stale".to_owned()));
    sleep(3 * HOUR).await;
    assert_eq!(
        (&*mails.read().join(", "), counts(&world).await),
        ("confirm a, confirm b, confirm c, remind c", (0, 0))
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_event_is_closed_at_once_even_after_max_failures() {
    for max_failures in [1, 5] {
        let (world, mails) = (World::paused(), Diary::default());
        let app = bookings(&mails, versioned(&world).supersede().max_failures(max_failures));
        for (id, version, expected) in [("failing 1", 1, (0, 1)), ("failing 2", 2, (0, 1)), ("c", 3, (1, 0))]
        {
            book(&app, id, version).await;
            assert_eq!(counts(&world).await, expected, "{id}");
        }
        assert_eq!((book(&app, "failing 1", 1).await.0, counts(&world).await), (204, (1, 0)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_tie_closes_no_dead_letter() {
    let (world, mails) = (World::paused(), Diary::default());
    let app = bookings(&mails, versioned(&world).supersede().max_failures(1));
    book(&app, "failing", 1).await;
    book(&app, "b", 1).await;
    assert_eq!(counts(&world).await, (1, 1));
}

#[tokio::test(start_paused = true)]
async fn without_stored_requests_a_failed_event_is_closed_by_its_retry() {
    let (world, mails) = (World::paused(), Diary::default());
    let app =
        bookings(&mails, world.layer().serialize(attribute("booking")).newest(attribute("v")).supersede());
    book(&app, "failing 1", 1).await;
    book(&app, "failing 2", 2).await;
    assert_eq!((book(&app, "failing 1", 1).await, counts(&world).await), ((204, "stale".to_owned()), (0, 1)));
}

#[tokio::test(start_paused = true)]
async fn a_replay_closes_the_dead_letters_from_before_the_option() {
    let (world, mails) = (World::paused(), Diary::default());
    let before = bookings(&mails, versioned(&world));
    book(&before, "a", 1).await;
    book(&before, "b", 3).await;
    sleep(2 * HOUR).await;
    let id = world.failures().await.remove(0).request.unwrap().id;
    let replayed =
        world.inbox().replay(id).send(bookings(&mails, versioned(&world).supersede())).await.unwrap();
    assert_eq!((replayed.outcome, counts(&world).await), (ReplayOutcome::AlreadyDone, (1, 0)));
}

#[tokio::test(start_paused = true)]
async fn without_the_option_it_is_a_dead_letter_whose_replay_spares_the_newer_event() {
    let (world, mails) = (World::paused(), Diary::default());
    let app = bookings(&mails, versioned(&world));
    book(&app, "a", 1).await;
    book(&app, "b", 3).await;
    sleep(2 * HOUR).await;
    let letter = world.failures().await.remove(0);
    assert!(letter.detail.contains("`supersede`"), "{}", letter.detail);
    world.inbox().replay(letter.request.unwrap().id).allow_stale().send(app).await.unwrap();
    sleep(2 * HOUR).await;
    assert_eq!(
        (&*mails.read().join(", "), counts(&world).await),
        ("confirm a, confirm b, remind a, remind b", (0, 0))
    );
}

#[tokio::test]
async fn it_needs_versions() {
    let error = World::new().layer().serialize(attribute("booking")).supersede().check().unwrap_err();
    assert!(error.to_string().contains("`supersede` needs it"), "{error}");
}

#[tokio::test]
async fn tied_events_that_wait_before_any_step_do_not_wake_each_other() {
    for (sleeps, expected) in [(true, &["b"][..]), (false, &["a", "b"])] {
        let done = Diary::default();
        let noted = done.clone();
        let handler = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
            if sleeps {
                lease.sleep("quiet", HOUR).await?;
            } else if lease.history() == pushonce::guard::History::Fresh {
                return Err(pushonce::RetryAfter::new(HOUR).into());
            }
            noted.note(delivery.message_id().unwrap());
            Ok(Ack)
        };
        let app = app(post(handler), versioned(&World::paused()).supersede());
        let timer = pushonce_testing::ManualTimer::new(&app);
        for id in ["a", "b"] {
            book(&app, id, 1).await;
        }
        assert!(timer.advance(HOUR * 2).await.len() <= 3);
        let mut done = done.read();
        done.sort();
        assert_eq!(done, expected);
    }
}

#[tokio::test]
async fn a_deferred_version_that_is_cancelled_before_its_wake_still_replaces_the_older_one() {
    for lists in [false, true] {
        let (store, mails) = (pushonce::Store::memory(), Diary::default());
        let layer =
            IdempotentLayer::new("bookings", &store).serialize(attribute("booking")).newest(attribute("v"));
        let noted = mails.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            lease.sleep("due", HOUR).await?;
            noted.note(format!("remind {}", lease.key().text()));
            Ok(Ack)
        };
        let app = app(post(handler), layer.supersede().deferred());
        let (timer, inbox) = (ManualTimer::new(&app), Inbox::new(store));
        let book =
            |id, version| Push::empty().id(id).attribute("booking", "b").attribute("v", version).send(&app);
        book("first", "1").await;
        timer.advance(Duration::from_secs(1)).await;
        book("second", "2").await;
        inbox.cancel(&("bookings", "second").into_key().unwrap()).await.unwrap();
        if lists {
            assert_eq!(inbox.failures().await.unwrap().found.len(), 0);
            inbox.waiting().await.unwrap();
        }
        timer.advance(2 * HOUR).await;
        assert_eq!((mails.read(), inbox.waiting().await.unwrap().len()), (vec![], 0), "{lists}");
    }
}
