//! `PushAuthLayer` as a tower layer: invalid settings, clones and HTTP methods.

use std::panic::AssertUnwindSafe;

use axum::Router;
use axum::body::Body;
use axum::routing::any;
use http::{Method, Request};
use pushonce::oidc::PushAuthLayer;
use pushonce_testing::{Claims, KeyServer};
use tower::ServiceExt as _;

use crate::fixture::secs;
use crate::oidc::fixture::{AUDIENCE, CALLER, Mode, World};

fn invalid(audiences: &[&str], callers: &[&str]) -> [String; 2] {
    let layers = [
        PushAuthLayer::verify(audiences.iter().copied(), callers.iter().copied()),
        PushAuthLayer::platform(audiences.iter().copied(), callers.iter().copied()),
    ];
    layers.map(|layer| {
        let error = layer.check().unwrap_err();
        let router = AssertUnwindSafe(|| Router::<()>::new().route("/", any(|| async {})).layer(layer));
        let panic = std::panic::catch_unwind(router).unwrap_err();
        let said = panic.downcast_ref::<String>().unwrap();
        assert_eq!(*said, format!("invalid `PushAuthLayer`: {error}"));
        error.to_string()
    })
}

#[test]
fn a_layer_needs_an_audience_and_a_caller() {
    let no_audience = "there is no audience: expected the audience of the push subscription";
    let no_caller = "there is no caller: expected the e-mail of the push subscription's service account";
    assert_eq!(invalid(&[], &[CALLER]), [no_audience; 2]);
    assert_eq!(invalid(&[AUDIENCE], &[]), [no_caller; 2]);
    assert_eq!(invalid(&[], &[]), [no_audience; 2]);
    for audience in ["", " ", " https://a.example.com", "https://a.example.com\n"] {
        let expected = format!("the audience {audience:?} is blank or has whitespace around it");
        assert_eq!(invalid(&[AUDIENCE, audience], &[CALLER]), [expected.as_str(); 2]);
    }
    for caller in ["", "pusher", "@example.com", "pusher@", "a@b, c@d", " pusher@example.com", "*"] {
        let expected = format!("the caller {caller:?} is not the e-mail of a service account");
        assert_eq!(invalid(&[AUDIENCE], &[CALLER, caller]), [expected.as_str(); 2]);
    }
}

#[test]
fn an_unsafe_keys_url_is_refused() {
    for url in ["http://keys.example.com/", "keys", "https://u:pa55w0rd@keys.example.com/"] {
        let layer = PushAuthLayer::verify([AUDIENCE], [CALLER]).keys_url(url);
        let error = layer.check().unwrap_err();
        assert!(error.to_string().starts_with("the URL of the keys is invalid or not safe"), "{error}");
        assert!(!error.to_string().contains("pa55w0rd") && !format!("{layer:?}").contains("pa55w0rd"));
        // A later setting replaces the invalid URL, and `platform` ignores it.
        layer.keys_url("https://keys.example.com/").check().unwrap();
        PushAuthLayer::platform([AUDIENCE], [CALLER]).keys_url(url).check().unwrap();
    }
}

#[tokio::test]
async fn every_method_is_checked() {
    let keys = KeyServer::start().await;
    let auth = PushAuthLayer::verify([AUDIENCE], [CALLER]).keys_url(keys.url());
    let app: Router = Router::new().route("/", any(|| async { "in" }).layer(auth));
    let token = format!("Bearer {}", keys.token(&Claims::new(AUDIENCE, CALLER)));
    for method in ["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH", "TRACE", "PURGE"] {
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        let request = || Request::builder().method(method.clone()).uri("/");
        let answer = app.clone().oneshot(request().body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(answer.status(), 401, "{method}");
        let with = request().header("authorization", &token).body(Body::empty()).unwrap();
        assert_eq!(app.clone().oneshot(with).await.unwrap().status(), 200, "{method}");
    }
}

#[tokio::test]
async fn clones_share_their_keys() {
    let world = World::new(Mode::Verify).await;
    let handler = || async { "in" };
    let app: Router = Router::new()
        .route("/a", any(handler).layer(world.auth.clone()))
        .route("/b", any(handler).layer(world.auth.clone()));
    assert_eq!(world.push(&world.token()).await.status, 200);
    for path in ["/a", "/b"] {
        let request = Request::get(path).header("authorization", format!("Bearer {}", world.token()));
        let answer = app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(answer.status(), 200);
    }
    assert_eq!(world.keys.fetches(), 1);
}

#[tokio::test]
async fn a_token_is_checked_at_each_request() {
    let world = World::new(Mode::Verify).await;
    let token = world.token();
    for (after, status) in [(0, 200), (3600 + 29, 200), (1, 401)] {
        world.clock.advance(secs(after));
        assert_eq!(world.push(&token).await.status, status);
    }
    // If the wall clock is set back, the token is not valid yet.
    world.clock.behind(secs(2 * 3600));
    assert_eq!(world.push(&token).await.status, 401);
}

/// The inner service allows one request at a time, and is not called for a refused one.
#[tokio::test]
async fn a_refused_request_frees_the_inner_service() {
    let world = World::new(Mode::Verify).await;
    let inner = tower::service_fn(|_: Request<Body>| async {
        Ok::<_, std::convert::Infallible>(http::Response::new(Body::empty()))
    });
    let limited = tower::limit::ConcurrencyLimit::new(inner, 1);
    let service = tower::Layer::layer(&world.auth, limited);
    for (token, status) in
        [("x".to_owned(), 401), (world.token(), 200), ("y".to_owned(), 401), (world.token(), 200)]
    {
        let request =
            Request::post("/").header("authorization", format!("Bearer {token}")).body(Body::empty());
        let answer = tokio::time::timeout(secs(60), service.clone().oneshot(request.unwrap()));
        assert_eq!(answer.await.expect("a place").unwrap().status(), status);
    }
}
