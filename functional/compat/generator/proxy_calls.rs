//! The requests to a proxy with `routes.toml`, and the calls of the step protocol.

use std::path::Path;

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use pushonce_core::key::hex;
use pushonce_testing::support::hmac::{signature, signed};
use pushonce_testing::support::payload::Push;
use serde_json::{Value, json};

use crate::proxied::{self, Proxied, SECRET};
use crate::recording::Request;
use crate::requests::{event, order, post};

const BODY: &str = r#"{"id":"po-1"}"#;

const FIRST_RUN: &[[&str; 3]] = &[
    ["POST", "charge", ""],
    ["POST", "charge", ""],
    ["PUT", "charge", r#"{"cents":700}"#],
    ["POST", "decline", ""],
    ["PUT", "decline?failed", r#"{"message":"no funds"}"#],
    ["POST", "render", ""],
    ["PUT", "render?unserializable", "NaN"],
    ["POST", "parse", ""],
    ["PUT", "parse", "not JSON"],
    ["PUT", "parse", "null"],
    ["PUT", "never-begun", "1"],
    ["POST", "notify?at-most-once", ""],
    ["DELETE", "notify", ""],
    ["POST", "a%2Fb%20%C3%A9", ""],
    ["DELETE", "a%2Fb%20%C3%A9", "the mail server is down"],
];
const SECOND_RUN: &[[&str; 3]] = &[
    ["POST", "charge", ""],
    ["POST", "decline", ""],
    ["POST", "render", ""],
    ["POST", "parse", ""],
    ["POST", "notify?at-most-once", ""],
    ["POST", "a%2Fb%20%C3%A9", ""],
    ["PUT", "a%2Fb%20%C3%A9", "[]"],
];
const PUBLISH: &str = r#"{"id":"e-1","topic":"paid","data":{"cents":700},"ordering_key":"north"}"#;
const SIGNAL: &str = r#"{"consumer":"timers","key":"signalled","name":"paid","value":{"cents":700}}"#;
const WAIT: [&str; 3] = ["POST", "paid?wait", r#"{"seconds":3600}"#];
const CHARGE: [&str; 3] = ["POST", "charge", ""];
const FAIL_CHARGE: [&str; 3] = ["DELETE", "charge", "declined"];

/// The name of an order, its path, and its calls. The service then returns 200.
const RUNS: &[(&str, &str, &[[&str; 3]])] = &[
    ("data", "/steps", &[["GET", "", ""]]),
    ("held", "/steps", &[["GET", "?hold", ""], ["POST", "", r#"{"ended":true}"#]]),
    ("error", "/steps", &[["POST", "", r#"{"error":"no funds"}"#], ["POST", "", "{}"]]),
    ("dead letter", "/limited", &[["POST", "", r#"{"dead_letter":"no such item"}"#]]),
    ("dead letter", "/limited", &[]),
    ("incomplete", "/steps", &[CHARGE, FAIL_CHARGE]),
    ("failed step", "/strict", &[CHARGE, FAIL_CHARGE]),
    ("accepted", "/strict", &[CHARGE, FAIL_CHARGE, ["POST", "", r#"{"step":"charge","accepted":true}"#]]),
    ("failed in the client", "/strict", &[["POST", "", r#"{"step":"charge","error":"no JSON"}"#]]),
    ("reused name", "/strict", &[CHARGE, ["PUT", "charge", "1"], CHARGE]),
    (
        "nested",
        "/strict",
        &[CHARGE, ["POST", "tax", r#"{"outer":"charge"}"#], ["PUT", "tax", "1"], ["PUT", "charge", "2"]],
    ),
    (
        "published",
        "/strict",
        &[["POST", "?publish", PUBLISH], ["POST", "?publish", r#"{"id":"e-2","topic":"other","data":1}"#]],
    ),
    ("asleep", "/timers", &[["POST", "trial?sleep", r#"{"seconds":3600}"#], CHARGE]),
    ("asleep", "/timers", &[]),
    ("awake", "/timers", &[["POST", "trial?sleep", r#"{"until":"2001-01-01T00:00:00Z"}"#]]),
    ("invalid sleep", "/timers", &[["POST", "trial?sleep", r#"{"days":3}"#]]),
    ("no timers", "/strict", &[["POST", "trial?sleep", r#"{"seconds":3600}"#]]),
    (
        "retry",
        "/timers",
        &[CHARGE, ["POST", "", r#"{"retry_after":3600,"outer":"charge"}"#], ["PUT", "charge", "1"]],
    ),
    ("waiting", "/timers", &[WAIT, CHARGE]),
    ("timed out", "/timers", &[["POST", "paid?wait", r#"{"seconds":0}"#]]),
    ("sender", "/strict", &[["POST", "?signal", SIGNAL]]),
    ("second sender", "/strict", &[["POST", "?signal", SIGNAL]]),
    ("signalled", "/timers", &[WAIT]),
    (
        "unknown consumer",
        "/steps",
        &[["POST", "?signal", r#"{"consumer":"none","key":["a",1],"name":"paid"}"#]],
    ),
    ("canceller", "/strict", &[["POST", "?cancel", r#"{"consumer":"timers","key":"waiting"}"#]]),
    ("waiting", "/timers", &[]),
    (
        "interim",
        "/timers",
        &[
            ["POST", "paid?wait", r#"{"seconds":0,"interim":true}"#],
            ["POST", "?signal", r#"{"consumer":"timers","existing_key":"interim","name":"paid","value":7}"#],
            WAIT,
        ],
    ),
    (
        "no event",
        "/strict",
        &[["POST", "?signal", r#"{"consumer":"timers","existing_key":"no","name":"paid"}"#]],
    ),
    (
        "skipped",
        "/strict",
        &[["POST", "", r#"{"step":"alert","may_skip":true}"#], CHARGE, ["PUT", "charge", ""]],
    ),
    ("deferred", "/deferred?pageToken=2&email=ada", &[CHARGE, ["PUT", "charge", "1"]]),
];

pub(crate) async fn record(folder: &Path) -> Vec<Proxied> {
    std::fs::write(folder.join("routes.toml"), include_str!("routes.toml")).unwrap();
    let mut calls = Vec::new();
    let mut add = |name: &str, request: Request, steps: &[[&str; 3]], status| {
        let steps = steps.iter().map(|step| step.map(str::to_owned).into()).collect();
        let (name, is_deferred) = (name.to_owned(), request.path.starts_with("/deferred"));
        calls.push(Proxied { name, observed: Value::Null, request, steps, status, is_deferred });
    };
    let push = |path| order(path, &json!({ "id": "po-1" }));
    add("steps", push("/steps"), FIRST_RUN, 500);
    add("resumed steps", push("/steps"), SECOND_RUN, 500);
    add("an open step", push("/steps"), &[["POST", "open", ""]], 200);
    add("finished steps", push("/steps"), &[["POST", "charge", ""]], 200);
    for (name, path, steps) in RUNS {
        add(name, event(path, name, &json!({ "id": name })), steps, 200);
    }
    for (name, request, status) in requests() {
        add(name, request, &[], status);
    }
    let proxy = proxied::start(folder).await;
    for call in &mut calls {
        call.observed = call.observe(&proxy).await;
    }
    calls
}

/// Each with the status of the service.
fn requests() -> Vec<(&'static str, Request, u16)> {
    let push = |path| order(path, &json!({ "id": "po-1" }));
    let of_tenant = |path| {
        let mut request = push(path);
        request.headers.insert("x-region".to_owned(), "eu".to_owned());
        request
    };
    let with_id = |method: &str, path| Request {
        method: method.to_owned(),
        ..post(path, Push::json(BODY).header("x-event-id", "e-1"))
    };
    let with_signature = |path, value: &str| post(path, Push::json(BODY).header("x-signature", value));
    let valid = BASE64_STANDARD.encode(signature(SECRET.as_bytes(), &format!("POST:{BODY}")));
    let expired = format!("ts=1000;h1={}", signed(SECRET, &format!("1000:{BODY}")));
    let form = |token: &str| {
        let mut request = post(&format!("/form?token={token}"), Push::json("sid=SM1&text=a+b"));
        request.headers.insert("content-type".to_owned(), "application/x-www-form-urlencoded".to_owned());
        request
    };
    let sha512 =
        hex(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, SECRET.as_bytes()), BODY.as_bytes()).as_ref());
    let version = |id, version: u32| event("/newest", id, &json!({ "id": "po-1", "version": version }));
    let published = |id, time| {
        let mut request = event("/newest-published", id, &json!({ "id": "po-1" }));
        request.body = request.body.replace("2026-12-17", time);
        request
    };
    let tick = |time| {
        post(
            "/daily",
            Push::file("senders/cloud-scheduler-1.http").replace("x-cloudscheduler-scheduletime", time),
        )
    };
    let priced = |path, id, cents: u32| event(path, id, &json!({ "id": "po-1", "cents": cents, "sent": id }));
    let mut later = push("/timers");
    later.headers.insert("x-retry-after".to_owned(), "3600".to_owned());
    vec![
        ("a tenant", of_tenant("/tenants/a?shop=1"), 200),
        ("the same tenant", of_tenant("/tenants/a?shop=1"), 200),
        ("another tenant", of_tenant("/tenants/b?shop=1"), 200),
        ("a part of the key is missing", of_tenant("/tenants/b"), 200),
        ("a failure", push("/limited"), 500),
        ("the last failure", push("/limited"), 500),
        ("a copy of a dead letter", push("/limited"), 200),
        ("a kept failure", push("/kept"), 500),
        ("its retry", push("/kept"), 200),
        ("the status of a duplicate", push("/kept"), 200),
        ("a guarded POST", with_id("POST", "/methods"), 200),
        ("a guarded PUT", with_id("PUT", "/methods"), 200),
        ("the same PUT", with_id("PUT", "/methods"), 200),
        ("an allowed method", with_id("GET", "/methods"), 200),
        ("another path", with_id("POST", "/login"), 200),
        ("a signature", with_signature("/signed", &format!("v1={valid}")), 200),
        ("a wrong signature", with_signature("/signed", "v1=AAAA"), 200),
        ("an expired signature", with_signature("/timed", &expired), 200),
        ("a form with its token", form(SECRET), 200),
        ("a form with a wrong token", form("wrong"), 200),
        ("an event to enqueue", with_id("POST", "/enqueue"), 200),
        ("a retry by header", later, 503),
        ("a version", version("1", 2), 200),
        ("an older version", version("2", 1), 200),
        ("the same version", version("3", 2), 200),
        ("a booking", event("/bookings", "1", &json!({ "id": "b-1", "version": 2 })), 500),
        ("its successor", event("/bookings", "2", &json!({ "booking": "b-1", "revision": 3 })), 200),
        ("the replaced booking", event("/bookings", "1", &json!({ "id": "b-1", "version": 2 })), 200),
        ("a publish time", published("1", "2001-01-02"), 200),
        ("an earlier publish time", published("2", "2001-01-01"), 200),
        ("the first path", push("/first"), 200),
        ("the second path", event("/second", "2", &json!({ "id": "po-1", "cents": 1 })), 200),
        ("a fallback key", event("/first", "3", &json!({})), 200),
        ("the same fallback key", event("/first", "3", &json!({})), 200),
        ("a SHA-512 signature", with_signature("/sha512", &sha512), 200),
        ("a handshake", post("/sha512?challenge=c", Push::json("{}")), 200),
        ("a tick", tick("2001-01-01T23:30:00Z"), 200),
        ("a tick of the same day", tick("2001-01-02T12:00:00Z"), 200),
        ("a monthly message", push("/monthly"), 200),
        ("a compared member", priced("/compared", "1", 5), 200),
        ("the same compared member", priced("/compared", "2", 5), 200),
        ("another compared member", priced("/compared", "3", 6), 200),
        ("a key of a route", push("/charge"), 200),
        ("a key of another route", push("/mail"), 200),
        ("an event that is not stored", priced("/unstored", "1", 5), 200),
        ("another event that is not stored", priced("/unstored", "2", 6), 200),
        ("a forwarded dead letter", post("/dead-letters", Push::file("19-dead-letter-forwarded.json")), 200),
    ]
}
