//! The warnings about delivery attempts that a layer logs at startup.

use axum::routing::post;
use pushonce::sender::GitHub;
use pushonce::{IdempotentLayer, Store};
use pushonce_testing::support::alone::alone;
use pushonce_testing::support::log::Log;

use crate::fixture::app;

fn warnings(configure: impl FnOnce(IdempotentLayer) -> IdempotentLayer) -> Vec<String> {
    let (log, _guard) = Log::capture();
    let _app = app(post(async || ()), configure(IdempotentLayer::new("orders", Store::memory())));
    log.lines().iter().map(|line| line.field("message").to_owned()).collect()
}

#[test]
fn the_default_attempts_start_with_one_warning() {
    let variables = [("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "12")];
    alone("sizing::startup::the_default_attempts_start_with_one_warning", &variables, async {
        let [warning] = &warnings(|layer| layer.max_failures(10))[..] else { panic!("expected one warning") };
        assert!(
            warning.contains("is 12: expected at least 17") && warning.contains("raise it to 26"),
            "{warning}"
        );
    });
}

#[test]
fn max_failures_must_be_below_the_attempts() {
    let variables = [("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "26")];
    alone("sizing::startup::max_failures_must_be_below_the_attempts", &variables, async {
        assert_eq!(warnings(|layer| layer.max_failures(25)), [""; 0]);
        let [warning] = &warnings(|layer| layer.max_failures(26))[..] else { panic!("expected one warning") };
        assert!(warning.starts_with("`max_failures` is 26, but Pub/Sub gives up after 26"), "{warning}");
        // Pub/Sub retries neither of these.
        assert_eq!(
            warnings(|layer| layer.max_failures(26).sender(GitHub::secret("s")).keep_requests()),
            [""; 0]
        );
        assert!(warnings(|layer| layer.max_failures(26).deferred()).iter().all(|it| !it.contains("Pub/Sub")));
    });
}

#[test]
fn unknown_attempts_cause_no_warning() {
    alone(
        "sizing::startup::unknown_attempts_cause_no_warning",
        &[("PUSHONCE_TIME_LIMIT_SECONDS", "540")],
        async {
            assert_eq!(warnings(|layer| layer.max_failures(24)), [""; 0]);
        },
    );
}
