//! Declared webhooks, request rules and paths in a file of routes.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use http::Request;
use pushonce_testing::support::hmac::signed;
use pushonce_testing::support::payload::Push;

use super::{Pair, outcome};

const WEBHOOK_ROUTES: &str = include_str!("../../../../examples/webhooks/routes.toml");
const SECRET: &str = "kestrel-webhook-secret";

/// The vendor's recorded request, signed again if it expires.
fn request(vendor: &str) -> Request<Bytes> {
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs().to_string();
    let push = Push::file(&format!("senders/{vendor}-1.http"));
    let body = std::str::from_utf8(&push.body).unwrap().replace("1797498000", &now);
    let push = match vendor {
        "paddle" => push.replace(
            "paddle-signature",
            &format!("ts={now};h1={}", signed(SECRET, &format!("{now}:{body}"))),
        ),
        "linear" => push.replace("linear-signature", &signed(SECRET, &body)),
        _ => push,
    };
    let mut request = Request::post(format!("/{vendor}")).body(body.into()).unwrap();
    *request.headers_mut() = push.headers;
    request
}

#[tokio::test]
async fn the_documented_webhooks_run_once() {
    let vendors = ["paddle", "square", "razorpay", "linear", "telegram"];
    let (names, secret) =
        (vendors.map(|vendor| format!("{}_SECRET", vendor.to_uppercase())), format!("{SECRET}\n"));
    let variables: Vec<_> =
        names.iter().map(|name| (&**name, &*secret)).chain([("PUSHONCE_ROUTES", WEBHOOK_ROUTES)]).collect();
    let pair = Pair::responding(200, &variables).await;
    for vendor in vendors {
        let mut unsigned = request(vendor);
        unsigned.headers_mut().clear();
        assert_eq!(outcome(&pair.send(unsigned).await), (401, "unauthorized"), "{vendor}");
        assert_eq!(outcome(&pair.send(request(vendor)).await), (200, "ran"), "{vendor}");
        assert_eq!(outcome(&pair.send(request(vendor)).await), (200, "duplicate"), "{vendor}");
    }
    assert_eq!(pair.seen().len(), vendors.len());
}

#[tokio::test]
async fn github_may_send_20_mb() {
    let routes = "[[route]]\nconsumer = 'hooks'\nsender = 'github'\nsecret-from = 'SECRET'";
    let pair = Pair::responding(200, &[("PUSHONCE_ROUTES", routes), ("SECRET", SECRET)]).await;
    let body = format!(r#"{{"diff":"{}"}}"#, "x".repeat(20_000_000));
    let signature = format!("sha256={}", signed(SECRET, &body));
    let headers =
        [("x-github-event", "push"), ("x-github-delivery", "1"), ("x-hub-signature-256", &signature)];
    assert_eq!(outcome(&pair.send(super::request("POST", "/", &headers, &body)).await), (200, "ran"));
}

#[tokio::test]
async fn a_route_works_as_a_person_writes_it() {
    let routes = "\u{feff}[[route]]\r\npath = '/aufträge'\r\nconsumer = 'orders'\r\nttl = 3600\r\n\
                  key = ['header: X-Tenant', 'query:shop', 'form:id']\r\nguard-methods = 'put'\r\nduplicate-status = 200";
    let variables = [
        ("PUSHONCE_ROUTES", routes),
        ("PUSHONCE_PUSH_AUTH", "\"none\"\r"),
        ("PUSHONCE_LEASE_SECONDS", "'30'"),
    ];
    let pair = Pair::responding(200, &variables).await;
    for (method, path, tenant, expected) in [
        ("POST", "/auftr%C3%A4ge", "a", "ran"),
        ("POST", "/auftr%c3%a4ge/", "a", "duplicate"),
        ("POST", "/auftra%CC%88ge", "a", "duplicate"),
        ("POST", "/aufträge", "b", "ran"),
        ("PUT", "/auftr%C3%A4ge", "a", "ran"),
        ("PUT", "/auftr%C3%A4ge", "a", "duplicate"),
    ] {
        let event = super::request(method, &format!("{path}?shop=1"), &[("x-tenant", tenant)], "id=7");
        assert_eq!(outcome(&pair.send(event).await), (200, expected), "{method} {path}");
    }
}

#[tokio::test]
async fn a_route_has_several_paths_a_fallback_key_and_a_handshake() {
    // By Python's `hmac`, with SHA-512 and the secret `s`.
    const SIGNATURE: &str = "15721202f12e52d0f2ebb08ef95cf976b91b1b22f2d902fa2c8c135a2a23fde965fdb6aa647263a7a826f1de2ba0c32b5eb31e90e553ef9a3280357b4eb54ebb";
    let routes = "[[route]]\npath = ['/hooks', '/old/hooks']\nconsumer = 'c'\nkey = '/data/id'\nkey-fallback = 'message-id'\n\
        sender = 'signed-webhook'\nsecret-from = 'SECRET'\nsignature = 'header:x-signature'\nalgorithm = 'hmac-sha512'\n\
        id = 'body-hash'\nhandshake = 'form:webhook_id'";
    let pair = Pair::responding(200, &[("PUSHONCE_ROUTES", routes), ("SECRET", "s")]).await;
    for (path, expected) in
        [("/old/hooks", (200, "ran")), ("/hooks/", (200, "duplicate")), ("/Old/hooks", (404, ""))]
    {
        let event = super::request("POST", path, &[("x-signature", SIGNATURE)], r#"{"event":"ping"}"#);
        assert_eq!(super::outcome(&pair.send(event).await), expected, "{path}");
    }
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let ping = pair.send(super::request("POST", "/hooks", &form, "webhook_id=7")).await;
    assert_eq!((ping.status().as_u16(), &ping.body()[..], pair.seen().len()), (200, &b"7"[..], 1));
}

#[tokio::test]
async fn each_path_of_a_route_can_have_its_own_business_keys() {
    let routes = "[[route]]\npath = ['/a', '/b']\nconsumer = 'c'\nkey = '/id'\nkeys-per-route = true";
    let pair = Pair::responding(200, &[("PUSHONCE_ROUTES", routes)]).await;
    let push = r#"{"message":{"messageId":"1","data":"eyJpZCI6InBvLTEifQ=="},"subscription":"projects/p/subscriptions/s"}"#;
    for (path, expected) in [("/a", "ran"), ("/b", "ran"), ("/a", "duplicate"), ("/b", "duplicate")] {
        let response =
            pair.send(super::request("POST", path, &[("content-type", "application/json")], push)).await;
        assert_eq!(outcome(&response).1, expected, "{path}");
    }
}
