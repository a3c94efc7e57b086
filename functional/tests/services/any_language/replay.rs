//! Failures, kept requests and replays behind the proxy, and `pushonce push` as each sender.

use functional::programs;
use pushonce_testing::support::hmac::signed;
use serde_json::json;

use super::{Pair, call, header, outcome, request, status, wait_until};
use crate::command::fixture::{Asked, assert_fields};
use crate::leases::expire;

const GITHUB: &str = "[[route]]\npath = '/github'\nconsumer = 'deploys'\nsender = 'github'\nsecret-from = 'SECRET'\n\
                      keep-requests = true\noriginal-body = true\nlease = 600";
const SECRET: (&str, &str) = ("SECRET", "whsec_c2VjcmV0");

#[tokio::test]
async fn an_event_of_github_survives_a_kill_and_is_replayed_with_its_signed_bytes() {
    const FORM: &str = "payload=%7B%22ref%22%3A%22main%22%7D";
    let (asked, signature) = (Asked::sqlite().await, format!("sha256={}", signed(SECRET.1, FORM)));
    let variables = asked.env(&[("PUSHONCE_ROUTES", GITHUB), SECRET]);
    let mut crashing = Pair::start(&variables, |_| std::future::pending()).await;
    let headers = [
        ("x-github-delivery", "d-1"),
        ("x-hub-signature-256", &signature),
        ("content-type", "application/x-www-form-urlencoded"),
        ("pushonce-replay", "true"),
    ];
    let _sent = crashing.send_in_background(request("POST", "/github", &headers, FORM));
    wait_until("the service has the event", async || !crashing.seen().is_empty()).await;
    assert_eq!(header(&crashing.seen()[0], "pushonce-replay"), "");
    crashing.proxy.process.kill_9().await;

    let stored = asked.lines(&["list", "--status", "running,stuck"]).await.remove(0);
    assert_eq!(
        asked.lines(&["show", stored["id"].as_str().unwrap()]).await[0]["request"]["route"],
        "POST /github"
    );
    expire(&asked.store, "deploys:d-1").await;
    assert_eq!(asked.listed("stuck").await.len(), 1);
    let fixed = Pair::responding(200, &variables).await;
    assert_eq!(asked.replay(&fixed.url(), &["--all", "--scan"]).await[0]["outcome"], "succeeded");
    let [run] = &fixed.seen()[..] else { panic!("one run") };
    assert_eq!((&run.body()[..], header(run, "x-hub-signature-256")), (FORM.as_bytes(), &*signature));
    let names = ["content-type", "pushonce-replay", "pushonce-history", "pushonce-replay-grant"];
    assert_eq!(names.map(|name| header(run, name)), [headers[2].1, "true", "unknown", ""]);
}

#[tokio::test]
async fn the_operator_sees_the_failed_step_and_its_error() {
    let asked = Asked::sqlite().await;
    let routes = "[[route]]\nconsumer = 'orders'\nkey = '/id'\nmax-failures = 2";
    let service = async |run| {
        assert_eq!(call(&run, "POST", "send-receipt", "").await, Some(201));
        assert_eq!(call(&run, "DELETE", "send-receipt", "SMTPError: no ada@example.com").await, Some(204));
        status(500)
    };
    let pair = Pair::start(&asked.env(&[("PUSHONCE_ROUTES", routes)]), service).await;
    for expected in [(500, "failed"), (200, "dead-lettered")] {
        assert_eq!(outcome(&pair.send(super::order_request("POST", "/")).await), expected);
    }
    let key = asked.key("orders:po-1").await;
    let last = &key["attempts"][1];
    assert_fields(last, &json!({ "step": "send-receipt", "error": "SMTPError: no ada@example.com" }));
    pair.await_log("send-receipt").await;
    assert!(!pair.proxy.process.log().contains("ada@example.com"));
}

/// The exit code of `pushonce push`, and all that it has printed.
async fn push(url: &str, arguments: &[&str], secrets: &[(&str, &str)]) -> (Option<i32>, String) {
    let mut command = functional::process::plain(&programs::program("pushonce"));
    command.args(["push", url]).args(arguments).envs(secrets.iter().copied());
    let output = command.output().await.unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[tokio::test]
async fn push_signs_as_each_sender_with_a_shared_secret() {
    let senders = [
        "stripe",
        "github",
        "shopify",
        "slack",
        "standard-webhooks",
        "eventbridge:x-key",
        "event-grid:x-key",
    ];
    let route = |(index, sender)| {
        format!(
            "[[route]]\npath = '/{index}'\nconsumer = 'c{index}'\nsender = '{sender}'\nsecret-from = 'SECRET'\n"
        )
    };
    let routes: String = senders.iter().enumerate().map(route).collect();
    let pair = Pair::responding(200, &[("PUSHONCE_ROUTES", &routes), SECRET]).await;
    for (index, sender) in senders.into_iter().enumerate() {
        let url = pair.proxy.url(&format!("/{index}"));
        let arguments = [r#"{"type":"paid"}"#, "--sender", sender, "--secret-from", "SECRET", "--times", "2"];
        let (code, printed) = push(&url, &arguments, &[SECRET]).await;
        assert_eq!((code, &*printed), (Some(0), "200 ran\n204 duplicate\n"), "{sender}");
        let (code, printed) = push(&url, &arguments, &[(SECRET.0, "whsec_b3RoZXI=")]).await;
        assert!(code == Some(1) && printed.contains("unauthorized"), "{sender}: {printed}");
    }
    let (code, printed) =
        push(&pair.proxy.url("/0"), &["--sender", "eventarc-advanced"], &[(SECRET.0, "")]).await;
    assert!(code == Some(2) && printed.contains("no shared secret"), "{printed}");
}

#[tokio::test]
async fn push_signs_a_declared_webhook_from_its_route() {
    let file = functional::root().join("examples/webhooks/routes.toml");
    let (routes, vendors) =
        (std::fs::read_to_string(&file).unwrap(), ["paddle", "square", "razorpay", "linear", "telegram"]);
    let names = vendors.map(|vendor| format!("{}_SECRET", vendor.to_uppercase()));
    let secrets = names.each_ref().map(|name| (&**name, SECRET.1));
    let variables = [&secrets[..], &[("PUSHONCE_ROUTES", &*routes)]].concat();
    let pair = Pair::responding(200, &variables).await;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let event = format!(r#"{{"event_id":"e","update_id":1,"webhookTimestamp":{now}}}"#);
    let arguments = [&*event, "--routes", file.to_str().unwrap()];
    for vendor in vendors {
        let (_, printed) = push(&pair.proxy.url(&format!("/{vendor}")), &arguments, &secrets).await;
        assert_eq!(printed, "200 ran\n", "{vendor}");
    }
}
