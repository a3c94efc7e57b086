//! A service that responds with a success although its work is not done.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::response::{IntoResponse as _, Redirect};
use bytes::Bytes;
use http::Request;
use serde_json::json;

use super::{ORDERS, PASS_THROUGH, Pair, call, call_steps, get, header, outcome, post, request, status};
use crate::command::fixture::{Asked, assert_fields};

/// Its mail step fails until it is fixed, and it returns 200 in any case.
async fn shop(asked: &Asked, options: &str, reported: Option<&'static str>) -> (Pair, Arc<AtomicBool>) {
    let is_fixed = Arc::<AtomicBool>::default();
    let fixed = is_fixed.clone();
    let service = move |run: Request<Bytes>| {
        let is_fixed = fixed.load(Ordering::SeqCst);
        async move {
            assert_eq!(call(&run, "POST", "mail", "").await, Some(201));
            let (method, body) = if is_fixed { ("PUT", "1") } else { ("DELETE", "no such template") };
            assert_eq!(call(&run, method, "mail", body).await, Some(204));
            if let Some(body) = reported {
                assert_eq!(call_steps(&run, "POST", "", body).await.unwrap().0, 204);
            }
            status(200)
        }
    };
    let routes = format!("[[route]]\nconsumer = 'orders'\nkey = '/id'\n{options}");
    (Pair::start(&asked.env(&[("PUSHONCE_ROUTES", &routes)]), service).await, is_fixed)
}

#[tokio::test]
async fn an_ignored_step_is_retried_on_every_route() {
    for options in ["", "strict = false"] {
        let asked = Asked::sqlite().await;
        let (pair, is_fixed) = shop(&asked, options, None).await;
        let order = || post("/", &json!({ "id": "po-1" }));
        assert_eq!(outcome(&pair.send(order()).await), (500, "failed"));
        asked.await_failures(1).await;
        assert_fields(&asked.lines(&["failures"]).await[0], &json!({ "kind": "failing", "step": "mail" }));
        is_fixed.store(true, Ordering::SeqCst);
        assert_eq!(outcome(&pair.send(order()).await), (200, "ran"));
    }
}

#[tokio::test]
async fn what_the_service_reports_decides_with_and_without_a_key() {
    let asked = Asked::sqlite().await;
    for (id, options, reported, expected) in [
        (0, "", None, 500),
        (1, "", Some(r#"{"step":"mail","accepted":true}"#), 200),
        (2, "", Some(r#"{"error":"KeyError"}"#), 500),
    ] {
        let (pair, _) = shop(&asked, &format!("allow-unguarded = true\n{options}"), reported).await;
        for body in [json!({ "id": id }), json!({})] {
            assert_eq!(pair.send(post("/", &body)).await.status(), expected, "{options} {reported:?} {body}");
        }
    }
}

#[tokio::test]
async fn a_cloud_event_gets_the_headers_as_extensions_and_a_late_step_is_logged_with_its_key() {
    let routes = ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'orders'\nkey = '/id'");
    let pair = Pair::responding(200, &[routes]).await;
    let event = [
        ("ce-id", "1"),
        ("ce-source", "s"),
        ("ce-type", "t"),
        ("ce-specversion", "1.0"),
        ("ce-pushoncereplay", "true"),
    ];
    assert_eq!(pair.send(request("POST", "/", &event, r#"{"id":"po-1"}"#)).await.status(), 200);
    let run = &pair.seen()[0];
    assert_eq!(header(run, "ce-pushonceeffectid"), header(run, "pushonce-effect-id"));
    assert!(!run.headers().contains_key("ce-pushoncereplay"));
    assert_eq!(call(run, "POST", "mail", "").await, Some(410));
    pair.await_log("late-step").await;
    let log = pair.proxy.process.log();
    assert!(log.lines().any(|line| line.contains("late-step") && line.contains("orders:po-1")), "{log}");
}

#[tokio::test]
async fn only_a_redirect_to_the_services_own_port_is_made_relative() {
    let redirect = async |uri: http::Uri| Redirect::temporary(uri.query().unwrap_or("/")).into_response();
    let pair = Pair::with_router(&[ORDERS, PASS_THROUGH], Router::new().fallback(redirect)).await;
    let port = pair.service.address.port();
    for (target, expected) in [
        (format!("http://localhost:{port}/account?a=1"), Some("/account?a=1")),
        (format!("https://127.0.0.1:{port}//example.com"), Some("/example.com")),
        (format!("http://example.com:{port}/"), None),
        ("http://localhost:1/".to_owned(), None),
    ] {
        let response = pair.send(get(&format!("/login?{target}"))).await;
        assert_eq!(response.headers()["location"], expected.unwrap_or(&target));
    }
}
