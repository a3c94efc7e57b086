//! Who may push without a setting, and what must not reach a key or get lost on its way.

use axum::body::{Body, Bytes};
use axum::extract::DefaultBodyLimit;
use axum::routing::{any, post};
use axum::{Router, http::HeaderValue};
use http::{Method, Request};
use pushonce::sender::IdempotencyKey;
use pushonce::{PubSub, Store};
use pushonce_core::key::join;
use pushonce_testing::Push;
use pushonce_testing::support::log::Log;
use serde_json::Value;
use tower::ServiceExt as _;

use crate::fixture::{Runs, World, app, send};

#[tokio::test]
async fn without_a_setting_only_this_machine_may_push() {
    let runs = Runs::default();
    let counted = runs.clone();
    let app = app(any(async move || counted.add().to_string()), World::new().layer());
    let push = |method: Method, (name, value): (&str, &str)| {
        let request = Request::builder().method(method).uri("/").header(name, value);
        request.body(Body::from(Push::json("order").body())).unwrap()
    };
    for header in [
        ("x-forwarded-for", "203.0.113.7"),
        ("x-forwarded-proto", "https"),
        ("forwarded", "for=203.0.113.7"),
        ("x-real-ip", "203.0.113.7"),
        ("via", "1.1 google"),
        ("host", "shop.example.com"),
        ("host", "10.0.0.7:8080"),
    ] {
        for method in [Method::POST, Method::PUT] {
            assert_eq!(send(&app, push(method, header)).await.result(), (403, "unauthorized"), "{header:?}");
        }
    }
    assert_eq!(runs.count(), 0);
    for host in ["localhost:8080", "127.0.0.1", "[::1]:8080"] {
        assert_eq!(send(&app, push(Method::POST, ("host", host))).await.result(), (200, "ran"), "{host}");
    }
}

fn api(world: &World, runs: &Runs) -> Router {
    let runs = runs.clone();
    let handler = post(async move || {
        runs.add();
        [("content-disposition", HeaderValue::from_bytes("Müller.pdf".as_bytes()).unwrap())]
    });
    app(handler, world.layer().sender(IdempotencyKey::of_anyone()))
}

async fn call(api: &Router, uri: &str) -> http::HeaderMap {
    let request = Request::post(uri).header("idempotency-key", "k").body(Body::empty()).unwrap();
    api.clone().oneshot(request).await.unwrap().headers().clone()
}

#[tokio::test]
async fn a_credential_in_the_query_is_no_part_of_the_key() {
    let (world, runs, (log, _guard)) = (World::new(), Runs::default(), Log::capture());
    let api = api(&world, &runs);
    for uri in ["/?access_token=hunter2&page=1", "/?page=1&access_token=renewed", "/?page=2"] {
        call(&api, uri).await;
    }
    assert_eq!(runs.count(), 2);
    let record = world.record(("orders", join(&["", "POST /?page=1", "k"].map(String::from)))).await.unwrap();
    assert!(!format!("{record:?}{log:?}").contains("hunter2"));
}

#[tokio::test]
async fn a_key_that_is_stored_with_its_credential_still_matches() {
    let (world, runs) = (World::new(), Runs::default());
    let stored = join(&["", "POST /?access_token=hunter2", "k"].map(String::from));
    pushonce::lock(("orders", stored), &world.store).run(async { Ok(()) }).await.unwrap();
    let (log, _guard) = Log::capture();
    assert_eq!(call(&api(&world, &runs), "/?access_token=hunter2").await["idempotent-replayed"], "true");
    assert_eq!(runs.count(), 0);
    assert!(!format!("{log:?}").contains("hunter2"), "{log:?}");
}

#[tokio::test]
async fn a_retry_gets_a_header_that_is_not_ascii() {
    let api = api(&World::new(), &Runs::default());
    for _ in 0..2 {
        assert_eq!(call(&api, "/").await["content-disposition"].as_bytes(), "Müller.pdf".as_bytes());
    }
}

#[tokio::test]
async fn the_apps_body_limit_holds_at_every_size() {
    for (limit, size, status) in
        [(65_536, 100_000, 413), (65_536, 3_000_000, 413), (4_000_000, 3_000_000, 200)]
    {
        let app = app(post(async |_: Bytes| ()), World::new().layer()).layer(DefaultBodyLimit::max(limit));
        assert_eq!(
            Push::bytes(vec![b'x'; size]).unwrapped().send(&app).await.status,
            status,
            "{limit} {size}"
        );
    }
}

#[tokio::test]
async fn json_is_utf_8_with_or_without_a_byte_order_mark() {
    let once = pushonce::IdempotentLayer::new("orders", Store::memory()).key("/id");
    let app = app(post(async |PubSub(order): PubSub<Value>| assert_eq!(order["id"], "Zoë")), once);
    let order = r#"{"id":"Zoë"}"#;
    assert_eq!(Push::bytes(format!("\u{feff}{order}")).send(&app).await.status, 200);
    assert_eq!(Push::bytes(order).send(&app).await.status, 204);
    let utf_16: Vec<_> = format!("\u{feff}{order}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let error = Push::bytes(utf_16).send(&app).await.error.unwrap();
    assert!(error.contains("not UTF-8"), "{error}");
}

#[test]
fn a_time_may_have_any_offset_that_iso_8601_allows() {
    let read = |text| pushonce_core::time::parse_with_offset(text).map(|time| time.timestamp());
    for text in ["2026-03-02T10:00:00Z", "2026-03-02T11:00:00.000+0100", "2026-03-02 11:00:00+01"] {
        assert_eq!(read(text), Some(1_772_445_600), "{text}");
    }
    assert_eq!(["2026-03-02T10:00:00", "26-03-02T10:00:00Z"].map(read), [None; 2]);
}

#[test]
fn only_a_host_on_the_internet_is_public() {
    use pushonce_core::store::address::is_public_host;
    for host in
        ["localhost", "db", "127.0.0.1", "[::1]", "10.1.2.3", "100.64.0.1", "fd00::1", "db.c.shop.internal"]
    {
        assert!(!is_public_host(host), "{host}");
    }
    for host in ["203.0.113.7", "[2001:db8::1]", "100.128.0.1", "db.invalid"] {
        assert!(is_public_host(host), "{host}");
    }
}
