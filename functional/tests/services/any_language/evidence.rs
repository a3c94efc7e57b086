//! A service that responds with a success although its work is not done.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::{IntoResponse as _, Redirect};
use bytes::Bytes;
use functional::client;
use functional::site::Site;
use http::Request;

use super::replay::call_step;
use super::{LIMIT, PASS_THROUGH, Pair, get, header, outcome, request, status};
use crate::command::fixture::Asked;

fn order(body: &str) -> Request<Bytes> {
    request("POST", "/", &[], body)
}

async fn report(run: &Request<Bytes>, body: &str) {
    let url: http::Uri = header(run, "pushonce-steps").parse().unwrap();
    let sent = client::send(client::local(url.port_u16().unwrap()), request("POST", url.path(), &[], body));
    assert_eq!(sent.await.unwrap().status(), 204);
}

/// Its mail step fails until it is fixed, and it returns 200 in any case.
async fn shop(asked: &Asked, options: &str, reported: Option<&'static str>) -> (Pair, Arc<AtomicBool>) {
    let is_fixed = Arc::<AtomicBool>::default();
    let fixed = is_fixed.clone();
    let service = move |run: Request<Bytes>| {
        let is_fixed = fixed.load(Ordering::SeqCst);
        async move {
            assert_eq!(call_step(&run, "POST", "mail", "").await, 201);
            let (method, body) = if is_fixed { ("PUT", "1") } else { ("DELETE", "no such template") };
            assert_eq!(call_step(&run, method, "mail", body).await, 204);
            if let Some(body) = reported {
                report(&run, body).await;
            }
            status(200)
        }
    };
    let routes = format!("[[route]]\nconsumer = 'orders'\nkey = '/id'\n{options}");
    let variables = [("PUSHONCE_ROUTES", &*routes), ("PUSHONCE_STORE", &asked.variables[0].1)];
    (Pair::start(&variables, service).await, is_fixed)
}

#[tokio::test]
async fn only_a_replay_that_names_an_incomplete_run_finishes_it() {
    let site = Site::sqlite().await;
    let asked = Asked::of(&site);
    let (pair, is_fixed) = shop(&asked, "allow-replay = true", None).await;
    assert_eq!(outcome(&pair.send(order(r#"{"id":"po-1"}"#)).await), (200, "ran"));
    let listed = &asked.lines(&["failures"]).await[0];
    assert_eq!(
        [&listed["kind"], &listed["step"], &listed["pattern"]],
        ["incomplete", "mail", "no such template"]
    );
    is_fixed.store(true, Ordering::SeqCst);
    let url = pair.proxy.url("");
    let all = asked.run(&["replay", "--all", "--url", &url, "--json"]).await;
    assert!(all.code == 0 && all.out.is_empty() && all.err.contains("1 more are incomplete"), "{}", all.err);
    assert_eq!(asked.lines(&["replay", "orders:po-1", "--url", &url]).await[0]["outcome"], "succeeded");
    assert_eq!((pair.seen().len(), asked.lines(&["failures"]).await.len()), (2, 0));
}

#[tokio::test]
async fn what_the_service_reports_decides_with_and_without_a_key() {
    let site = Site::sqlite().await;
    for (index, (options, reported, expected)) in [
        ("strict = true", None, 500),
        ("strict = true", Some(r#"{"step":"mail","accepted":true}"#), 200),
        ("", Some(r#"{"error":"KeyError"}"#), 500),
    ]
    .into_iter()
    .enumerate()
    {
        let (pair, _) =
            shop(&Asked::of(&site), &format!("allow-unguarded = true\n{options}"), reported).await;
        for body in [format!(r#"{{"id":{index}}}"#), "{}".to_owned()] {
            assert_eq!(pair.send(order(&body)).await.status(), expected, "{options} {reported:?} {body}");
        }
    }
}

#[tokio::test]
async fn a_cloud_event_gets_the_headers_as_extensions_and_a_late_step_is_logged_with_its_key() {
    let routes = ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'orders'\nkey = '/id'");
    let pair = Pair::start(&[routes], async |_| status(200)).await;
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
    assert_eq!(call_step(run, "POST", "mail", "").await, 410);
    pair.proxy.process.await_log(LIMIT, "late-step").await;
    assert!(
        pair.proxy
            .process
            .log()
            .lines()
            .any(|line| line.contains("late-step") && line.contains("orders:po-1"))
    );
}

#[tokio::test]
async fn only_a_redirect_to_the_services_own_port_is_made_relative() {
    let listener = tokio::net::TcpListener::bind(client::local(0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let redirect = async |uri: http::Uri| Redirect::temporary(uri.query().unwrap_or("/")).into_response();
    let service =
        tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(redirect)).await });
    let to = format!("http://127.0.0.1:{port}");
    let variables = [super::ORDERS, PASS_THROUGH, ("PUSHONCE_TO", &*to)];
    let pair = Pair::with_router(&variables, axum::Router::new()).await;
    for (target, expected) in [
        (format!("http://localhost:{port}/account?a=1"), Some("/account?a=1")),
        (format!("https://127.0.0.1:{port}//example.com"), Some("/example.com")),
        (format!("http://example.com:{port}/"), None),
        ("http://localhost:1/".to_owned(), None),
    ] {
        let response = pair.send(get(&format!("/login?{target}"))).await;
        assert_eq!(response.headers()["location"], expected.unwrap_or(&target));
    }
    service.abort();
}
