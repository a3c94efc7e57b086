//! A team shares one console behind a fake of IAP.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use functional::client;
use functional::process::{Process, free_port, plain};
use functional::programs::program;
use functional::wait::DEADLINE;
use serde_json::{Value, json};

use super::browser::Page;
use super::front::{AUDIENCE, Google, HEADER, claims};
use crate::any_language::request;
use crate::command::fixture::Asked;
use crate::command::program::run_with;
use crate::command::webhook_shop::WebhookShop;

const WRITER: &str = "wanda@example.org";
const READER: &str = "rob@example.org";

async fn start(asked: &Asked, google: &Google, service: &str) -> (Process, SocketAddr) {
    let (port, mut command) = (free_port(), plain(&program("pushonce")));
    command.arg("console").envs(asked.variables.clone()).envs([
        ("PORT", &*port.to_string()),
        ("PUSHONCE_BIND", "127.0.0.1"),
        ("PUSHONCE_IAP_AUDIENCE", AUDIENCE),
        ("PUSHONCE_IAP_KEYS_URL", &format!("http://{}/keys", google.address)),
        ("PUSHONCE_CONSOLE_WRITERS", "ada@example.org, user:Wanda@Example.org"),
        ("PUSHONCE_SERVICE_URL", service),
        ("PUSHONCE_SERVICE_AUDIENCE", "shop"),
        // So that no credentials of this machine are found.
        ("HOME", "/nonexistent"),
        ("GCE_METADATA_HOST", &google.address.to_string()),
        ("RUST_LOG", "error"),
    ]);
    command.env_remove("GOOGLE_APPLICATION_CREDENTIALS");
    let process = Process::start("console", command);
    process.await_log(DEADLINE, "listens on").await;
    (process, client::local(port))
}

async fn run(to: SocketAddr, arguments: &[&str], headers: &[(&str, &str)]) -> u16 {
    let host = to.to_string();
    let headers = [&[("content-type", "application/json"), ("host", &*host)], headers].concat();
    let run = request("POST", "/run", &headers, &json!(arguments).to_string());
    client::send(to, run).await.unwrap().status().as_u16()
}

#[tokio::test]
async fn a_reader_investigates_and_a_writer_replays_a_selection() {
    let (asked, mut google) = (Asked::sqlite().await, Google::start().await);
    let mut shop = WebhookShop::stripe(&asked.store);
    for number in 1..=5 {
        let event =
            format!(r#"{{"id":"evt_{number}","error":"no template {number}","amount":9007199254740993}}"#);
        shop.send(&serde_json::from_str(&event).unwrap()).await;
    }
    asked.await_failures(5).await;
    let (console, address) = start(&asked, &google, &shop.url).await;
    let (reader, writer) = (google.sign_in(READER, address).await, google.sign_in(WRITER, address).await);

    let page = Page::blank(&[]).await;
    page.client.goto(&format!("http://{reader}/")).await.unwrap();
    page.click("Events").await;
    page.expect(".row", "no template 1").await;
    assert_eq!(page.texts(".row-link").await, [5, 4, 3, 2, 1].map(|number| format!("payments:evt_{number}")));
    assert_eq!(page.texts("#operator, #mode").await, [READER, "Read-only"]);
    assert_eq!(page.texts("#store").await, [asked.variables[0].1.clone()]);
    page.click("payments:evt_2").await;
    page.expect("pre", "\n  \"amount\": 9007199254740993,\n").await;
    page.expect("dt", "content-type").await;
    page.expect("dt", "source").await;
    assert_eq!(page.texts(".heading button").await, ["Replay…"]);
    page.click("Show step values").await;
    page.expect(".steps pre", "9007199254740993").await;
    let origin = format!("http://{reader}");
    assert_eq!(run(reader, &["erase", "--", "payments:evt_2"], &[("origin", &origin)]).await, 403);

    shop.deploy_fix(&asked.store).await;
    let failures = asked.failed().await;
    let letter = |key: &str| failures.iter().find(|failure| failure["key"] == key).unwrap().clone();
    let (from, to) = (letter("evt_2")["since"].clone(), letter("evt_5")["since"].clone());
    let range = format!("from={}&to={}", from.as_str().unwrap(), to.as_str().unwrap());
    page.client.goto(&format!("http://{writer}/#/events?{range}")).await.unwrap();
    page.expect(".summary", "3 of 5 open events").await;
    page.click_first("#select-all").await;
    page.click_first("[aria-label='Select payments:evt_3']").await;
    page.click_first("#selection .primary").await;
    page.click("Replay").await;
    page.expect("#replay .badge", "2 succeeded").await;
    page.expect(".summary", "1 of 3 open events").await;
    assert_eq!(shop.ledger.receipts.lock().unwrap().keys().collect::<Vec<_>>(), ["evt_2", "evt_4"]);
    assert!(shop.ledger.charges.lock().unwrap().values().all(|count| *count == 1));
    assert_eq!(google.audiences.lock().unwrap()[0], "shop");
    assert_eq!(shop.ledger.with_token.load(Ordering::SeqCst), 2);

    page.click("Events").await;
    page.expect("#selection", "Select all 3").await;
    page.click_first("[aria-label='Select payments:evt_1']").await;
    page.click_first("[aria-label='Select payments:evt_5']").await;
    page.click("Discard 2…").await;
    page.click("Discard").await;
    page.expect("#notices", "2 discarded.").await;
    page.expect(".summary", "1 open event").await;
    page.click("discarded").await;
    page.expect(".summary", "2 discarded events").await;
    page.search("evt_3").await;
    page.click("Erase key…").await;
    page.click("Erase key").await;
    page.expect(".summary", "cancelled").await;

    let log = console.log();
    let entries: Vec<Value> = log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let writes: Vec<_> = entries.iter().filter(|entry| entry["operator"].is_string()).collect();
    let summary =
        |entry: &&Value| ["event", "operator", "command"].map(|name| entry[name].as_str().unwrap()).join(" ");
    let expected = [
        format!("console-denied {READER} erase"),
        format!("console-write {WRITER} replay"),
        format!("console-write {WRITER} discard"),
        format!("console-write {WRITER} erase"),
    ];
    assert_eq!(writes.iter().map(summary).collect::<Vec<_>>(), expected);
    assert!(log.contains(letter("evt_4")["id"].as_str().unwrap()) && !log.contains("evt_"), "{log}");
    page.finish("console for a team").await;
}

#[tokio::test]
async fn a_request_without_iaps_header_gets_nothing() {
    let (asked, google) = (Asked::sqlite().await, Google::start().await);
    asked.done("orders", "po-1").await;
    let (_console, address) = start(&asked, &google, "").await;
    let with = |name: &str, value: Value| {
        let mut claims = claims(WRITER);
        claims[name] = value;
        google.sign(&claims)
    };
    let valid = google.sign(&claims(WRITER));
    let invalid = [
        String::new(),
        with("aud", json!("/projects/1/locations/europe-west1/services/other")),
        with("iss", json!("https://accounts.google.com")),
        with("exp", json!(1)),
        with("email", Value::Null),
        Google::start().await.sign(&claims(WRITER)),
        format!("{}.SIGNATURE_REMOVED_BY_GOOGLE", valid.rsplit_once('.').unwrap().0),
    ];
    let origin = format!("http://{address}");
    for token in &invalid {
        let headers = [("origin", &*origin), ("x-goog-authenticated-user-email", WRITER), (HEADER, token)];
        let headers = &headers[..if token.is_empty() { 2 } else { 3 }];
        assert_eq!(run(address, &["list"], headers).await, 401, "{token}");
        for path in ["/", "/page/main.js", "/healthz"] {
            assert_eq!(client::send(address, request("GET", path, headers, "")).await.unwrap().status(), 401);
        }
    }
    let own = [("origin", &*origin), (HEADER, &valid)];
    assert_eq!(run(address, &["list"], &own).await, 200);
    // IAP signs the requests that another site makes in the operator's browser too.
    assert_eq!(run(address, &["list"], &[("origin", "https://example.com"), (HEADER, &valid)]).await, 403);
    for forbidden in [
        &["show", "dl-1", "--data", "file"][..],
        &["show", "dl-1", "--data=file"],
        &["replay", "--audience=other", "dl-1"],
    ] {
        assert_eq!(run(address, forbidden, &own).await, 403, "{forbidden:?}");
    }
}

#[test]
fn a_shared_console_does_not_start_without_iap() {
    let audience = ("PUSHONCE_IAP_AUDIENCE", AUDIENCE);
    for (variables, remedy) in [
        (&[("K_SERVICE", "console")][..], "set PUSHONCE_IAP_AUDIENCE"),
        (&[("PUSHONCE_CONSOLE_WRITERS", WRITER)], "set PUSHONCE_IAP_AUDIENCE"),
        (&[audience, ("PUSHONCE_CONSOLE_WRITERS", "group:ops@example.org")], "doesn't name groups"),
        (&[audience, ("K_SERVICE", "console"), ("PUSHONCE_IAP_KEYS_URL", "http://127.0.0.1:1")], "KEYS_URL"),
    ] {
        let variables: Vec<_> = variables.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        run_with(&["console"], &variables, b"").assert_err(2, remedy);
    }
}
