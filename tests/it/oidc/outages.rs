//! The key server is down, is slow or sends garbage.

use bytes::Bytes;
use futures_util::future::join_all;
use http::header::{CACHE_CONTROL, LOCATION};
use http::{HeaderValue, StatusCode};
use pushonce_testing::KeyServer;

use crate::fixture::{DAY, HOUR, secs};
use crate::oidc::fixture::World;
use crate::oidc::keys::{good, good_after, pushed, unknown, world};

/// A way to spoil an answer.
type Spoil = fn(&KeyServer);

#[tokio::test]
async fn without_keys_the_answer_is_503() {
    let world = world().await;
    world.keys.down();
    let token = world.token();
    let answers = join_all((0..20).map(|_| world.push(&token))).await;
    for answer in &answers {
        assert_eq!((answer.status, answer.header("pushonce-outcome")), (503, "unauthorized"));
        assert_eq!((answer.header("retry-after"), answer.header("www-authenticate")), ("6", ""));
    }
    assert_eq!(world.keys.fetches(), 1);
    world.clock.advance(secs(4));
    assert_eq!(world.push(&token).await.header("retry-after"), "2");
    assert_eq!(world.keys.fetches(), 1);
    world.clock.advance(secs(1));
    assert_eq!((world.push(&token).await.status, world.keys.fetches()), (503, 2));
    world.keys.up();
    assert_eq!((world.push(&token).await.status, world.keys.fetches()), (503, 2));
    good_after(&world, secs(5)).await;
    assert_eq!((world.keys.fetches(), world.callers().len()), (3, 1));
    assert_eq!(world.trips().swaps, 2);
}

#[tokio::test]
async fn the_last_keys_are_used_while_the_server_is_down() {
    let world = world().await;
    good(&world).await;
    world.keys.down();
    good_after(&world, HOUR).await;
    let warned = |world: &World| {
        let lines = world.log.lines().into_iter();
        lines.filter(|line| line.field("message").contains("could not be fetched")).collect::<Vec<_>>()
    };
    let lines = warned(&world);
    assert_eq!((lines.len(), lines[0].field("age_seconds")), (1, "3600"), "{lines:?}");
    assert_eq!(lines[0].level, tracing::Level::WARN);
    // The server is asked again only after a pause.
    good(&world).await;
    assert_eq!(world.keys.fetches(), 2);
    good_after(&world, secs(5)).await;
    assert_eq!((world.keys.fetches(), warned(&world).len()), (3, 2));
    // An unknown key may be new, so the answer is 503.
    world.keys.rotate();
    assert_eq!(world.push(&world.token()).await.status, 503);
    world.keys.up();
    good_after(&world, secs(5)).await;
}

#[tokio::test]
async fn old_keys_are_used_for_at_most_a_day() {
    for life in ["max-age=60", "max-age=3600", "max-age=86399", "max-age=99999999"] {
        let world = world().await;
        world.keys.header(CACHE_CONTROL, HeaderValue::from_static(life));
        good(&world).await;
        world.keys.down();
        good_after(&world, DAY - secs(1)).await;
        world.clock.advance(secs(1));
        assert_eq!(pushed(&world, &world.token()).await, (503, "keys-unavailable".to_owned()), "{life}");
    }
}

#[tokio::test]
async fn a_failed_fetch_does_not_discard_fresh_keys() {
    let world = world().await;
    good(&world).await;
    world.keys.down();
    world.clock.advance(secs(30));
    assert_eq!(pushed(&world, &unknown(&world, "new")).await, (503, "keys-unavailable".to_owned()));
    good(&world).await;
    assert_eq!(world.keys.fetches(), 2);
}

#[tokio::test]
async fn an_invalid_key_set_keeps_the_old_keys() {
    let garbage: [(&str, Spoil); 10] = [
        ("500", |keys| keys.status(StatusCode::INTERNAL_SERVER_ERROR)),
        ("404", |keys| keys.status(StatusCode::NOT_FOUND)),
        ("204", |keys| keys.status(StatusCode::NO_CONTENT)),
        ("a redirect", redirect),
        ("a page", |keys| keys.body(Some("<html></html>".into()))),
        ("nothing", |keys| keys.body(Some(Bytes::new()))),
        ("no keys", |keys| keys.body(Some(r#"{"keys":[]}"#.into()))),
        ("another set", |keys| keys.body(Some(r#"{"kid1":"-----BEGIN CERTIFICATE-----"}"#.into()))),
        ("no RSA key", |keys| keys.body(Some(r#"{"keys":[{"kid":"1","kty":"oct","k":"AA"}]}"#.into()))),
        ("too much", too_much),
    ];
    for (name, spoil) in garbage {
        let cold = world().await;
        spoil(&cold.keys);
        assert_eq!(pushed(&cold, &cold.token()).await, (503, "keys-unavailable".to_owned()), "{name}");
        let warm = world().await;
        good(&warm).await;
        spoil(&warm.keys);
        good_after(&warm, HOUR).await;
        assert_eq!(warm.keys.fetches(), 2, "{name}");
    }
}

/// Valid keys and too many blanks.
fn too_much(keys: &KeyServer) {
    keys.body(Some(format!("{}{}", keys.keys(), " ".repeat(256 * 1024)).into()));
}

fn redirect(keys: &KeyServer) {
    keys.status(StatusCode::FOUND);
    keys.header(LOCATION, HeaderValue::from_str(&keys.url()).unwrap());
}

/// On paused time the timeout fires at once.
#[tokio::test(start_paused = true)]
async fn a_fetch_times_out_after_five_seconds() {
    let world = world().await;
    world.keys.delay(DAY);
    let began = tokio::time::Instant::now();
    assert_eq!(pushed(&world, &world.token()).await, (503, "keys-unavailable".to_owned()));
    assert_eq!(began.elapsed().as_secs(), 5);
}
