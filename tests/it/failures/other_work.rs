//! Other work under a used key: a second route, a reused id, a copied event id, and another event.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use http::Request;
use pushonce::inbox::{ReplayOutcome, Signalled};
use pushonce::layer::PayloadCheck;
use pushonce::publish::Topic;
use pushonce::store::Backend as _;
use pushonce::store::Force;
use pushonce::{Ack, DeadLetter, Delivery, IdempotentLayer, Lease, Outcome};
use pushonce_testing::chaos::Trips;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::{ManualTimer, Push};
use serde_json::{Value, json};
use tokio::time::sleep;
use tower::ServiceExt as _;

use crate::fixture::{DAY, Diary, TOPIC, World, app, key, message};

type Options = fn(IdempotentLayer) -> IdempotentLayer;

const KINDS: [Options; 2] = [|layer| layer, IdempotentLayer::keep_requests];

/// Routes whose steps have the same names. The second step fails while its route is broken.
#[derive(Clone, Default)]
struct Shop {
    effects: Diary,
    ids: Diary,
    broken: [Arc<AtomicBool>; 2],
}

impl Shop {
    fn app(&self, layer: IdempotentLayer) -> Router {
        let routes =
            [("/a", 0), ("/b", 1), ("/moved", 1)].into_iter().fold(Router::new(), |all, (path, route)| {
                let shop = self.clone();
                let handler = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
                    let name = delivery.json::<Value>()?["name"].as_str().unwrap_or_default().to_owned();
                    for step in ["charge", "ship"] {
                        let work = async |id: String| {
                            if step == "ship" && shop.broken[route].load(Ordering::SeqCst) {
                                return Err("down");
                            }
                            assert_eq!(shop.ids.count(&id), 0, "an effect id is used twice");
                            shop.ids.note(id);
                            shop.effects.note(format!("{} {step} {name}", ["a", "b"][route]));
                            Ok(())
                        };
                        lease.run_step(step, work).await?;
                    }
                    Ok(Ack)
                };
                all.route(path, post(handler))
            });
        routes.layer(layer)
    }

    fn set_broken(&self, route: usize, is_broken: bool) {
        self.broken[route].store(is_broken, Ordering::SeqCst);
    }

    fn take(&self) -> String {
        self.effects.take().join(", ")
    }
}

fn order(id: &str, name: &str) -> Push {
    to("a", Push::json(&json!({ "id": 1001, "name": name })).id(id))
}

fn to(route: &str, push: Push) -> Push {
    push.path(format!("/{route}")).subscription(format!("projects/p/subscriptions/{route}"))
}

async fn statuses<const N: usize>(app: &Router, pushes: [&Push; N]) -> [u16; N] {
    let mut statuses = [0; N];
    for (status, push) in statuses.iter_mut().zip(pushes) {
        *status = push.send(app).await.status.as_u16();
    }
    statuses
}

#[tokio::test]
async fn under_the_default_key_each_route_runs_its_own_steps() {
    for options in KINDS {
        let (world, shop, a) = (World::new(), Shop::default(), order("1", "x"));
        let (app, b) = (shop.app(options(world.layer())), to("b", a.clone()));
        shop.set_broken(0, true);
        assert_eq!(statuses(&app, [&a, &b, &b]).await, [500, 200, 204]);
        shop.set_broken(0, false);
        assert_eq!(statuses(&app, [&a, &a, &b]).await, [200, 204, 204]);
        assert_eq!(shop.take(), "a charge x, b charge x, b ship x, a ship x");
        assert_eq!((world.listed().await, world.letters().await.len()), (0, 0));
        assert_eq!(world.inbox().other_runs(&key("1")).await.unwrap().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn deferred_routes_each_run() {
    let (world, shop, a) = (World::paused(), Shop::default(), order("1", "x"));
    let (app, b) = (shop.app(world.layer().deferred()), to("b", a.clone()));
    let timer = ManualTimer::new(&app);
    for expected in ["a charge x, a ship x, b charge x, b ship x", ""] {
        for push in [&a, &b] {
            assert_eq!(push.send(&app).await.status, 202);
            assert_eq!(world.listed().await, 0);
            timer.skip().await;
        }
        assert_eq!((shop.take().as_str(), world.letters().await.len()), (expected, 0));
    }
}

#[tokio::test]
async fn a_first_route_makes_two_writes_and_a_second_one_three() {
    let (world, routes) =
        (World::new(), Router::new().route("/a", post(async || ())).route("/b", post(async || ())));
    let app = routes.layer(world.layer());
    statuses(&app, [&order("0", "x"), &to("b", order("0", "x"))]).await;
    world.chaos.take();
    for (route, swaps) in [("a", 2), ("b", 3)] {
        assert_eq!(to(route, order("1", "x")).send(&app).await.status, 200);
        assert_eq!(world.chaos.take(), Trips { reads: 0, swaps });
    }
}

#[tokio::test(start_paused = true)]
async fn the_second_route_keeps_its_steps_through_a_move_a_reset_and_ten_days() {
    for options in KINDS {
        let (world, shop, a) = (World::paused(), Shop::default(), order("1", "x"));
        let (app, b) = (shop.app(options(world.layer())), to("b", a.clone()));
        shop.set_broken(1, true);
        assert_eq!(statuses(&app, [&a, &b]).await, [200, 500]);
        let _ = world.inbox().reset(&key("1"), Force::No).await.unwrap();
        let moved = b.path("/moved");
        for _ in 0..10 {
            sleep(DAY).await;
            world.memory.purge_expired(usize::MAX).await.unwrap();
            assert_eq!(moved.send(&app).await.status, 500);
        }
        shop.set_broken(1, false);
        assert_eq!(statuses(&app, [&moved, &moved]).await, [200, 204]);
        assert_eq!(shop.take(), "a charge x, a ship x, b charge x, b ship x");
    }
}

#[tokio::test]
async fn a_reused_message_id_runs_only_if_both_its_time_and_its_data_differ() {
    let (world, runs) = (World::new(), Diary::default());
    let app = app(runs.noting(std::time::Duration::ZERO), world.layer());
    for (second, data, status) in [
        (0, "YQ==", 200),
        (5, "YQ==", 204),
        (0, "Yg==", 204),
        (5, "Yg==", 200),
        (5, "Yg==", 204),
        (0, "YQ==", 204),
    ] {
        let sent =
            json!({ "messageId": "1", "data": data, "publishTime": format!("2026-01-01T00:00:0{second}Z") });
        assert_eq!(message(&app, &sent).await.status, status, "{second} {data}");
    }
    assert_eq!(world.listed().await, 0);
}

#[tokio::test]
async fn a_copied_event_id_merges_no_messages_and_a_republished_one_is_a_duplicate() {
    let (world, fake) = (World::new(), FakeTopic::new());
    let topic = Topic::new(fake.publisher(), TOPIC).unwrap();
    let publish = post(async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
        lease.publish("announce", &topic, &delivery.json::<Value>()?).await?;
        Ok(Ack)
    });
    // One step publishes twice, with other data, as after a crash.
    for time in [1, 2] {
        Push::json(&json!({ "at": time })).id("1").send(&app(publish.clone(), World::new().layer())).await;
    }
    let (published, next) = (fake.take_messages(), app(post(async || ()), world.layer()));
    let copy = |number: usize, push: Push| {
        published[number].attributes.iter().fold(push, |push, (name, value)| push.attribute(name, value))
    };
    let [first, again] = [0, 1].map(|number| copy(number, Push::bytes(published[number].data.clone())));
    let [one, two, two_again] = [1, 2, 2].map(|line| copy(0, Push::json(&json!({ "line": line }))));
    assert_eq!(statuses(&next, [&first, &again, &one, &two, &two_again]).await, [200, 204, 200, 200, 204]);
    assert_eq!(world.listed().await, 0);
}

#[tokio::test]
async fn a_copy_in_any_formatting_is_a_quiet_duplicate() {
    let world = World::new();
    let app = app(post(async || ()), world.layer().key("/id"));
    for (data, outcome) in [
        (r#"{"id":1001,"cents":5}"#, Outcome::Ran),
        ("\u{feff}{ \"cents\": 5.0,\r\n \"id\": 1001 }", Outcome::Duplicate),
        (r#"{"id":1001.0,"cents":5}"#, Outcome::Duplicate),
        (r#"{"id":1.001e3,"cents":5}"#, Outcome::Duplicate),
        (r#"{"id":1001.5,"cents":5}"#, Outcome::Ran),
    ] {
        let push = Push::bytes(data).attribute("googclient_traceparent", data.len().to_string());
        assert_eq!(push.send(&app).await.outcome, Some(outcome), "{data}");
    }
    assert_eq!(world.listed().await, 0);
}

#[tokio::test]
async fn the_former_key_of_a_whole_number_still_counts() {
    let (world, push) = (World::new(), |id: &str| Push::bytes(format!(r#"{{"id":{id}}}"#)));
    let app = app(post(async || ()), world.layer().key("/id"));
    pushonce::guard::lock(key("1.0"), &world.store).run(async { Ok(()) }).await.unwrap();
    assert_eq!(statuses(&app, [&push("1.0"), &push("2.0"), &push("2.0")]).await, [204, 200, 204]);
    assert!(pushonce::guard::lock(key("2.0"), &world.store).run(async { Ok(()) }).await.is_err());
}

#[tokio::test]
async fn another_event_is_listed_once_and_runs_with_ids_of_its_own() {
    for (options, is_failing) in KINDS.into_iter().flat_map(|options| [(options, false), (options, true)]) {
        let (world, shop) = (World::new(), Shop::default());
        let app = shop.app(options(world.layer().key("/id")));
        let [acme, bolt, copy] = [order("1", "acme"), order("2", "bolt"), order("3", "bolt")];
        shop.set_broken(0, is_failing);
        acme.send(&app).await;
        shop.set_broken(0, false);
        assert_eq!(statuses(&app, [&bolt, &bolt, &copy]).await, [204; 3]);
        assert!(acme.send(&app).await.acked());
        assert_eq!(shop.take(), "a charge acme, a ship acme");

        let failure = world.failure().await;
        let replay = || world.inbox().replay(&failure.request.as_ref().unwrap().id);
        assert!(failure.is_other_event && !failure.can_correct);
        assert_eq!(replay().send(app.clone()).await.unwrap().outcome, ReplayOutcome::Refused);
        assert_eq!(replay().from_start().send(app.clone()).await.unwrap().outcome, ReplayOutcome::Succeeded);
        assert_eq!(statuses(&app, [&acme, &bolt, &copy]).await, [204; 3]);
        assert_eq!((shop.take().as_str(), world.listed().await), ("a charge bolt, a ship bolt", 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_finds_the_key_free_repeats_nothing_of_its_restart() {
    let cases = [(false, false), (false, true), (true, false), (true, true)];
    for (options, (resets, is_failing)) in
        KINDS.into_iter().flat_map(|options| cases.map(|case| (options, case)))
    {
        let (world, shop) = (World::paused(), Shop::default());
        let (app, bolt) = (shop.app(options(world.layer().key("/id"))), order("2", "bolt"));
        assert_eq!(statuses(&app, [&order("1", "acme"), &bolt]).await, [200, 204]);
        shop.take();
        sleep(6 * DAY).await;
        let replay = world.inbox().replay(world.failure().await.request.unwrap().id);
        shop.set_broken(0, is_failing);
        replay.clone().from_start().send(app.clone()).await.unwrap();
        shop.set_broken(0, false);
        match resets {
            true => drop(world.inbox().reset(&key("1001"), Force::No).await.unwrap()),
            false => sleep(2 * DAY).await,
        }
        assert_eq!(statuses(&app, [&bolt, &order("3", "bolt")]).await, [204; 2]);
        assert_eq!(world.listed().await, usize::from(is_failing));
        replay.send(app.clone()).await.unwrap();
        assert_eq!((shop.take().as_str(), world.listed().await), ("a charge bolt, a ship bolt", 0));
        shop.ids.take();
        assert_eq!(order("4", "cove").send(&app).await.status, 200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_of_a_discarded_correction_does_not_run() {
    for (options, is_reused) in KINDS.into_iter().flat_map(|options| [(options, false), (options, true)]) {
        let (world, shop) = (World::paused(), Shop::default());
        let app = shop.app(options(world.layer().key("/id")));
        let right = order("2", "right");
        shop.set_broken(0, true);
        assert_eq!(statuses(&app, [&order("1", "wrong"), &right]).await, [500, 204]);
        let listed = world.failures().await.into_iter().find(|failure| failure.can_correct).unwrap();
        let id = listed.request.unwrap().id;
        let replayed = world.inbox().replay(&id).as_correction().send(app.clone()).await.unwrap();
        assert_eq!(replayed.outcome, ReplayOutcome::Failed);
        let _ = world.inbox().discard(&id).await.unwrap();
        shop.set_broken(0, false);
        shop.ids.take();
        if is_reused {
            sleep(8 * DAY).await;
            assert_eq!(order("3", "later").send(&app).await.status, 200);
        }
        shop.take();
        sleep(8 * DAY).await;
        assert_eq!(statuses(&app, [&right]).await, [204]);
        assert_eq!(shop.take(), "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancel_stops_a_deferred_copy_of_a_restarted_event() {
    let (world, shop) = (World::paused(), Shop::default());
    let app = shop.app(world.layer().key("/id").deferred());
    let timer = ManualTimer::new(&app);
    let bolt = order("2", "bolt");
    assert_eq!(order("1", "acme").send(&app).await.status, 202);
    timer.skip().await;
    assert_eq!(bolt.send(&app).await.status, 202);
    timer.skip().await;
    let replay = world.inbox().replay(world.failure().await.request.unwrap().id);
    assert_eq!(replay.from_start().send(app.clone()).await.unwrap().outcome, ReplayOutcome::Succeeded);
    assert_eq!(shop.take(), "a charge acme, a ship acme, a charge bolt, a ship bolt");

    sleep(8 * DAY).await;
    let _ = world.inbox().cancel(&key("1001")).await.unwrap();
    shop.ids.take();
    assert_eq!(bolt.send(&app).await.status, 202);
    timer.skip().await;
    assert_eq!((shop.take().as_str(), world.listed().await), ("", 0));
}

#[tokio::test]
async fn a_retry_that_is_listed_under_its_earlier_key_keeps_its_steps() {
    let (world, shop) = (World::new(), Shop::default());
    let layer = || world.layer().keep_requests().payload_check(PayloadCheck::Off);
    let acme = order("1", "acme").publish_time("2026-01-01T00:00:01Z");
    let bolt = order("2", "bolt").publish_time("2026-01-01T00:00:02Z");
    shop.set_broken(0, true);
    assert_eq!(statuses(&shop.app(layer().key("/id")), [&acme, &bolt]).await, [500, 500]);
    shop.set_broken(0, false);

    let app = shop.app(layer());
    assert_eq!(statuses(&app, [&acme, &acme]).await, [204, 204]);
    let mut listed = world.letters().await.into_iter();
    let held = listed.find(|letter| letter.source_message_id.as_deref() == Some("1")).unwrap();
    assert_eq!(world.inbox().replay(held.id).send(app).await.unwrap().outcome, ReplayOutcome::Succeeded);
    assert_eq!(shop.take(), "a charge acme, a ship acme");
}

#[tokio::test]
async fn a_correction_resumes_only_on_request_and_closes_its_original() {
    for options in KINDS {
        let (world, shop) = (World::new(), Shop::default());
        let (app, wrong) = (shop.app(options(world.layer().key("/id"))), order("1", "wrong"));
        shop.set_broken(0, true);
        assert_eq!(statuses(&app, [&wrong, &order("2", "right")]).await, [500, 204]);
        shop.set_broken(0, false);
        let listed = world.failures().await.into_iter().find(|failure| failure.can_correct).unwrap();
        let replay = world.inbox().replay(listed.request.unwrap().id);
        assert_eq!(replay.clone().send(app.clone()).await.unwrap().outcome, ReplayOutcome::Refused);
        assert_eq!(replay.as_correction().send(app.clone()).await.unwrap().outcome, ReplayOutcome::Succeeded);
        assert_eq!(wrong.send(&app).await.outcome, Some(Outcome::Duplicate));
        assert_eq!((shop.take().as_str(), world.listed().await), ("a charge wrong, a ship right", 0));
    }
}

#[tokio::test]
async fn the_type_and_the_named_members_count() {
    let world = World::new();
    let app = app(post(async || ()), world.layer().key("/id").compare(["/lines"]));
    for (kind, at, line, outcome) in [
        ("created", 1, "tea", Outcome::Ran),
        ("created", 2, "tea", Outcome::Duplicate),
        ("created", 1, "rum", Outcome::Conflict),
        ("deleted", 1, "tea", Outcome::Conflict),
    ] {
        let push = Push::json(&json!({ "id": 1, "at": at, "lines": [line] })).attribute("eventType", kind);
        assert_eq!(push.send(&app).await.outcome, Some(outcome), "{kind} {at} {line}");
    }
    assert_eq!(world.listed().await, 2);
    assert!(world.layer().compare(["lines"]).check().is_err());
}

#[tokio::test]
async fn under_a_business_key_the_second_route_is_listed_and_the_remedy_repeats_nothing() {
    for (options, is_failing) in KINDS.into_iter().flat_map(|options| [(options, false), (options, true)]) {
        let (world, shop, a) = (World::new(), Shop::default(), order("1", "x"));
        let (layer, b) = (options(world.layer().key("/id")), to("b", a.clone()));
        shop.set_broken(0, is_failing);
        statuses(&shop.app(layer.clone()), [&a, &b]).await;
        shop.set_broken(0, false);

        let fixed = shop.app(layer.keys_per_route());
        assert!(a.send(&fixed).await.acked());
        let replay = world.inbox().replay(world.failure().await.request.unwrap().id).from_start();
        assert_eq!(replay.send(fixed.clone()).await.unwrap().outcome, ReplayOutcome::Succeeded);
        assert_eq!(statuses(&fixed, [&a, &b, &order("2", "x"), &to("b", order("2", "x"))]).await, [204; 4]);
        assert_eq!(
            (shop.take().as_str(), world.listed().await),
            ("a charge x, a ship x, b charge x, b ship x", 0)
        );
    }
}

#[tokio::test]
async fn a_route_that_stores_nothing_nacks_what_it_would_keep() {
    let handler = post(async |delivery: Delivery| -> pushonce::Result {
        if delivery.message_id() == Some("3") { Err(DeadLetter::new("no").into()) } else { Ok(Ack) }
    });
    let world = World::new();
    let app = Router::new().route("/a", handler).layer(world.layer().key("/id").deny_replay());
    let rejected = to("a", Push::json(&json!({ "id": 2 })).id("3"));
    assert_eq!(statuses(&app, [&order("1", "acme"), &order("2", "bolt"), &rejected]).await, [200, 409, 500]);
    assert!(world.letters().await.is_empty());
    assert!(world.layer().deny_replay().timers().check().is_err());
}

#[tokio::test]
async fn a_retry_of_the_original_does_not_finish_in_place_of_its_failed_correction() {
    for (options, resets) in KINDS.into_iter().flat_map(|options| [(options, false), (options, true)]) {
        let (world, shop) = (World::new(), Shop::default());
        let (app, wrong) = (shop.app(options(world.layer().key("/id"))), order("1", "wrong"));
        shop.set_broken(0, true);
        assert_eq!(statuses(&app, [&wrong, &order("2", "right")]).await, [500, 204]);
        let listed = world.failures().await.into_iter().find(|failure| failure.can_correct).unwrap();
        let replay = world.inbox().replay(listed.request.unwrap().id).as_correction();
        assert_eq!(replay.clone().send(app.clone()).await.unwrap().outcome, ReplayOutcome::Failed);
        shop.set_broken(0, false);
        if resets {
            let _ = world.inbox().reset(&key("1001"), Force::No).await.unwrap();
        }
        assert_eq!(wrong.send(&app).await.outcome, Some(Outcome::Conflict));
        let corrected = world.failures().await.into_iter().filter(|failure| failure.is_corrected);
        assert_eq!(Vec::from_iter(corrected.map(|it| it.request.unwrap().source_message_id.unwrap())), ["1"]);
        assert_eq!(replay.send(app.clone()).await.unwrap().outcome, ReplayOutcome::Succeeded);
        assert_eq!((shop.take().as_str(), world.listed().await), ("a charge wrong, a ship right", 0));
    }
}

#[tokio::test]
async fn a_correction_of_a_done_event_runs_after_a_reset() {
    let (world, names) = (World::new(), Diary::default());
    let noted = names.clone();
    let note = async move |delivery: Delivery| noted.note(delivery.message_id().unwrap());
    let app = Router::new().route("/a", post(note)).layer(world.layer().key("/id"));
    assert_eq!(statuses(&app, [&order("1", "wrong"), &order("2", "right")]).await, [200, 204]);
    let id = world.failures().await.remove(0).request.unwrap().id;
    let _ = world.inbox().reset(&key("1001"), Force::No).await.unwrap();
    let replayed = world.inbox().replay(id).as_correction().send(app).await.unwrap();
    assert_eq!(
        (replayed.outcome, names.take().join(" "), world.listed().await),
        (ReplayOutcome::Succeeded, "1 2".to_owned(), 0)
    );
}

#[tokio::test]
async fn work_without_an_origin_is_not_repeated_once_a_second_route_has_claimed_it() {
    let (world, shop, a) = (World::new(), Shop::default(), order("1", "x"));
    let app = shop.app(world.layer());
    (0..2).for_each(|route| shop.set_broken(route, true));
    // A push without a subscription leaves the same record as 0.1.6 does.
    let message = json!({ "messageId": "1", "data": "eyJpZCI6MTAwMSwibmFtZSI6IngifQ==" });
    let old = Request::post("/a").body(Body::from(json!({ "message": message }).to_string()));
    assert_eq!(app.clone().oneshot(old.unwrap()).await.unwrap().status(), 500);
    let b = to("b", a.clone());
    assert_eq!(statuses(&app, [&b, &b, &a]).await, [500; 3]);
    assert_eq!(shop.take(), "a charge x");
}

#[tokio::test(start_paused = true)]
async fn another_event_that_runs_under_its_own_key_gets_the_signal_of_the_done_one() {
    for resets in [false, true] {
        pay_for_a_second_hold(resets).await;
    }
}

async fn pay_for_a_second_hold(resets: bool) {
    let (world, paid) = (World::paused(), Diary::default());
    let noted = paid.clone();
    let hold = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
        if delivery.json::<Value>()?["name"] == "free" {
            noted.note(format!("{:?}", lease.wait_for::<u32>("paid", DAY).await?));
        }
        Ok(Ack)
    };
    let app = Router::new().route("/a", post(hold)).layer(world.layer().key("/id").timers());
    let timer = ManualTimer::new(&app);
    assert_eq!(statuses(&app, [&order("1", "taken"), &order("2", "free")]).await, [200, 204]);
    let id = world.failures().await.remove(0).request.unwrap().id;
    world.inbox().replay(id).from_start().send(app.clone()).await.unwrap();
    if resets {
        let _ = world.inbox().reset(&key("1001"), Force::Yes).await.unwrap();
    }
    assert_eq!(world.inbox().signal(&key("1001"), "paid", &7).await.unwrap(), Signalled::Sent);
    timer.skip().await;
    assert_eq!(paid.take(), ["Some(7)"]);
}
