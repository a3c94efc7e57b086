//! Google's keys: when they are fetched, and how long they are used.

use std::time::Duration;

use futures_util::future::join_all;
use http::HeaderValue;
use http::header::{AGE, CACHE_CONTROL};
use serde_json::json;

use crate::fixture::{DAY, HOUR, secs, yield_until};
use crate::oidc::fixture::{Mode, World};

pub(crate) async fn world() -> World {
    World::new(Mode::Verify).await
}

/// The status and reason of a push with this token.
pub(crate) async fn pushed(world: &World, token: &str) -> (u16, String) {
    let before = world.refusals().len();
    let answer = world.push(token).await;
    let [line] = &world.refusals()[before..] else { panic!("a reason is logged once in ten seconds") };
    (answer.status, line.field("reason").to_owned())
}

/// A token with an unknown key id.
pub(crate) fn unknown(world: &World, kid: &str) -> String {
    let claims = json!({ "aud": "orders", "exp": world.now() + 60 });
    world.keys.sign(&json!({ "alg": "RS256", "kid": kid }), &claims)
}

pub(crate) async fn good(world: &World) {
    let answer = world.push(&world.token()).await;
    assert_eq!(answer.status, 200, "{:?}", world.log.lines().last());
}

/// Advances the clock, and checks that a valid token is then accepted.
pub(crate) async fn good_after(world: &World, time: Duration) {
    world.clock.advance(time);
    good(world).await;
}

#[tokio::test]
async fn simultaneous_first_requests_share_one_fetch() {
    let world = world().await;
    world.keys.delay(Duration::from_millis(50));
    let token = world.token();
    let answers = join_all((0..20).map(|_| world.push(&token))).await;
    assert!(answers.iter().all(|answer| answer.status == 200));
    assert_eq!((world.keys.fetches(), world.callers().len()), (1, 20));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn requests_on_four_threads_share_one_fetch() {
    let world = world().await;
    let token = world.token();
    let pushes: Vec<_> = (0..200).map(|_| tokio::spawn(world.push(&token))).collect();
    for answer in join_all(pushes).await {
        assert_eq!(answer.unwrap().status, 200);
    }
    assert_eq!((world.keys.fetches(), world.callers().len()), (1, 200));
}

#[tokio::test]
async fn keys_are_fetched_again_when_they_are_stale() {
    let world = world().await;
    world.keys.header(CACHE_CONTROL, HeaderValue::from_static("public, max-age=3600"));
    world.keys.header(AGE, HeaderValue::from_static("600"));
    for (after, fetches) in [(0, 1), (2999, 1), (1, 2), (2999, 2), (1, 3)] {
        good_after(&world, secs(after)).await;
        assert_eq!(world.keys.fetches(), fetches);
    }
}

#[tokio::test]
async fn keys_are_fresh_for_a_minute_to_a_day() {
    let world = world().await;
    world.keys.header(CACHE_CONTROL, HeaderValue::from_static("no-store, max-age=0"));
    for (after, fetches) in [(0, 1), (59, 1), (1, 2)] {
        good_after(&world, secs(after)).await;
        assert_eq!(world.keys.fetches(), fetches);
    }
    world.keys.header(CACHE_CONTROL, HeaderValue::from_static("max-age=99999999"));
    good_after(&world, secs(60)).await;
    good_after(&world, DAY - secs(1)).await;
    assert_eq!(world.keys.fetches(), 3);
    good_after(&world, secs(1)).await;
    assert_eq!(world.keys.fetches(), 4);
}

#[tokio::test]
async fn a_token_with_a_new_key_causes_a_fetch() {
    let world = world().await;
    let old = world.token();
    assert_eq!(world.push(&old).await.status, 200);
    world.keys.rotate();
    good_after(&world, secs(30)).await;
    assert_eq!((world.push(&old).await.status, world.keys.fetches()), (200, 2));
}

/// Google avoids this case: it publishes a new key days before it signs with it.
#[tokio::test]
async fn an_unknown_key_is_looked_up_after_thirty_seconds() {
    let world = world().await;
    good(&world).await;
    world.keys.rotate();
    world.clock.advance(secs(29));
    assert_eq!(pushed(&world, &world.token()).await, (401, "unknown-key".to_owned()));
    good_after(&world, secs(1)).await;
}

#[tokio::test]
async fn a_withdrawn_key_is_refused_after_the_next_fetch() {
    let world = world().await;
    let old = world.claims().issued(pushonce::store::Clock::wall(&world.clock) + HOUR - secs(1));
    let old = world.keys.token(&old);
    good(&world).await;
    world.keys.rotate();
    world.keys.retire();
    world.clock.advance(HOUR);
    assert_eq!(pushed(&world, &old).await, (401, "unknown-key".to_owned()));
    good(&world).await;
    assert_eq!(world.keys.fetches(), 2);
}

#[tokio::test]
async fn unknown_key_ids_cause_one_fetch_in_thirty_seconds() {
    let world = world().await;
    good(&world).await;
    for round in 0..3 {
        let tokens: Vec<_> = (0..50).map(|n| unknown(&world, &format!("{round}-{n}"))).collect();
        for answer in join_all(tokens.iter().map(|token| world.push(token))).await {
            assert_eq!(answer.status, 401);
        }
        assert_eq!(world.keys.fetches(), 1 + round);
        // Good tokens still pass.
        good(&world).await;
        world.clock.advance(secs(29));
        assert_eq!(world.push(&tokens[0]).await.status, 401);
        assert_eq!(world.keys.fetches(), 1 + round);
        world.clock.advance(secs(1));
    }
}

#[tokio::test]
async fn a_known_key_does_not_wait_for_a_fetch() {
    let world = world().await;
    good(&world).await;
    world.clock.advance(HOUR);
    world.keys.delay(DAY);
    let slow = tokio::spawn(world.push(&world.token()));
    yield_until("the keys are fetched again", || world.keys.fetches() >= 2).await;
    good(&world).await;
    assert!(!slow.is_finished());
    slow.abort();
}

#[tokio::test]
async fn a_hang_up_does_not_cancel_the_fetch() {
    let world = world().await;
    world.keys.delay(Duration::from_millis(200));
    for _ in 0..5 {
        let push = tokio::spawn(world.push(&world.token()));
        yield_until("the keys are fetched", || world.keys.fetches() > 0).await;
        push.abort();
        assert!(push.await.unwrap_err().is_cancelled());
    }
    good(&world).await;
    assert_eq!((world.keys.fetches(), world.callers().len()), (1, 1));
}

/// On paused time the timeout of the fetch could fire at once.
#[tokio::test(start_paused = true)]
async fn keys_can_be_fetched_on_paused_time() {
    for _ in 0..20 {
        let world = world().await;
        good(&world).await;
        assert_eq!(world.keys.fetches(), 1);
    }
}
