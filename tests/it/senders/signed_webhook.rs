//! Declared webhooks. `examples/webhooks/README.md` names the SDK that accepts each recorded request.

use pushonce::sender::{Algorithm, Encoding, Sender as _, SignedWebhook};
use pushonce_testing::support::hmac::signed;
use pushonce_testing::support::log::Log;

use super::fixture::{SLACK, STRIPE, changed, counted, forge, sent, world};
use crate::fixture::{Runs, World, http, mentions, send};

const SECRET: &str = "kestrel-webhook-secret";

fn declare(vendor: &str, secret: &str) -> SignedWebhook {
    let at = |place| SignedWebhook::secret(secret).signature(place);
    match vendor {
        "paddle" => at("header:paddle-signature:h1")
            .time("header:paddle-signature:ts")
            .signed("{time}:{body}")
            .id("/event_id"),
        "square" => at("header:x-square-hmacsha256-signature")
            .encoding(Encoding::Base64)
            .signed("https://shop.example/square{body}")
            .id("/event_id"),
        "razorpay" => at("header:x-razorpay-signature").id("header:x-razorpay-event-id"),
        "linear" => {
            at("header:linear-signature").time_millis("/webhookTimestamp").id("header:linear-delivery")
        }
        "telegram" => {
            at("header:x-telegram-bot-api-secret-token").algorithm(Algorithm::Equal).id("/update_id")
        }
        "stripe" => at("header:stripe-signature:v1")
            .time("header:stripe-signature:t")
            .signed("{time}.{body}")
            .id("/id"),
        "slack" => at("header:x-slack-signature")
            .signature_prefix("v0=")
            .time("header:x-slack-request-timestamp")
            .signed("v0:{time}:{body}")
            .id("/team_id")
            .id("/event_id"),
        other => panic!("no declaration for {other}"),
    }
}

#[tokio::test]
async fn a_declared_vendor_is_verified_and_runs_once() {
    for (vendor, secret, expires) in [
        ("paddle", SECRET, true),
        ("square", SECRET, false),
        ("razorpay", SECRET, false),
        ("linear", SECRET, true),
        ("telegram", SECRET, false),
        ("stripe", STRIPE, true),
        ("slack", SLACK, true),
    ] {
        let (runs, request) = (Runs::default(), format!("{vendor}-1"));
        let app = |age, secret| counted(&runs, world(age).0.layer().sender(declare(vendor, secret)));
        assert_eq!(sent(&app(0, "wrong"), &request).await.status, 401, "{vendor}");
        let ours = app(300, secret);
        assert_eq!(send(&ours, changed(&request, |push| push.headers.clear())).await.status, 401, "{vendor}");
        assert_eq!(sent(&ours, &request).await.result(), (200, "ran"), "{vendor}");
        assert_eq!(sent(&ours, &request).await.result(), (200, "duplicate"), "{vendor}");
        assert_eq!(
            send(&ours, changed(&request, forge)).await.status == 401,
            vendor != "telegram",
            "{vendor}"
        );
        assert_eq!(runs.count(), 1, "{vendor}");
        assert_eq!(
            sent(&app(301, secret), &request).await.status,
            if expires { 401 } else { 200 },
            "{vendor}"
        );
        assert!(!format!("{:?}", declare(vendor, secret)).contains(secret));
    }
}

#[tokio::test]
async fn any_of_several_signatures_is_enough() {
    // RFC 2202, test case 2.
    let (body, tag) = ("what do ya want for nothing?", "EFFCDF6AE5EB2FA2D27416D5F184DF9C259A7C79");
    let sender = SignedWebhook::secret(["new", "Jefe"]).algorithm(Algorithm::HmacSha1).id("body-hash");
    let app = counted(
        &Runs::default(),
        World::new().layer().sender(sender.signature("header:a:h1").signature("header:b")),
    );
    for (header, value, outcome) in [
        ("a", "h1=00;h1=@;h1=11", "ran"),
        ("b", "00, @", "duplicate"),
        ("a", "h2=@", "unauthorized"),
        ("b", "", "unauthorized"),
    ] {
        let request = http("POST /", &[(header, &value.replace('@', tag))], body);
        assert_eq!(send(&app, request).await.outcome(), outcome, "{value}");
    }
}

#[tokio::test]
async fn a_signed_request_without_an_id_reaches_the_handler() {
    let (runs, (log, _guard)) = (Runs::default(), Log::capture());
    let sender = SignedWebhook::secret(SECRET).signature("/signature").signed("{/token}").id("/id");
    let app = counted(&runs, World::new().layer().sender(sender));
    for (token, outcome) in [("t", "unguarded"), ("t", "unguarded"), ("other", "unauthorized")] {
        let body = format!(r#"{{"token":"{token}","signature":"{}"}}"#, signed(SECRET, "t"));
        assert_eq!(send(&app, http("POST /", &[], &body)).await.outcome(), outcome);
    }
    assert_eq!((runs.count(), mentions(&log, "has no id")), (2, 1));
}

#[test]
fn a_declaration_that_cannot_work_fails_startup() {
    let valid = || declare("razorpay", SECRET);
    for (sender, cause) in [
        (declare("telegram", "\n"), "secret is empty"),
        (SignedWebhook::secret(SECRET).id("/id"), "needs `signature`"),
        (SignedWebhook::secret(SECRET).signature("header:a"), "needs `id`"),
        (valid().signature("x-signature"), "`signature` is invalid"),
        (valid().signature("/signature"), "the signature itself"),
        (valid().id("event_id"), "`id` is invalid"),
        (valid().id("header:X-Razorpay-Signature"), "can't be the signature"),
        (valid().id("header:authorization"), "or a credential"),
        (declare("paddle", SECRET).id("header:paddle-signature"), "can't be the signature"),
        (valid().time("header:a:"), "`time` is invalid"),
        (valid().time("header:a"), "doesn't cover `time`"),
        (valid().signed("{time}{body}"), "`time` must say"),
        (valid().signed("{url}{body}"), "write the public URL"),
        (valid().signed("{payload}"), "unknown placeholder"),
        (valid().signed("{body"), "unmatched brace"),
        (valid().signed("{{body}}"), "same for every request"),
        (valid().algorithm(Algorithm::Equal).signed("{body}"), "signs nothing"),
    ] {
        assert!(sender.check().is_err_and(|error| error.contains(cause)), "{cause}: {:?}", sender.check());
    }
}

#[tokio::test]
async fn a_missing_header_or_entity_is_rejected() {
    let layer =
        |id| World::new().layer().sender(SignedWebhook::secret(SECRET).signature("header:sig").id(id));
    for layer in [layer("header:id"), layer("/id").serialize("/customer")] {
        let request = http("POST /", &[("sig", &signed(SECRET, "{}"))], "{}");
        assert_eq!(send(&counted(&Runs::default(), layer), request).await.result(), (422, "unkeyed"));
    }
}
