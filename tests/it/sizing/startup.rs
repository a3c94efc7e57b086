//! The warnings about delivery attempts that a layer logs at startup.

use axum::routing::post;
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
fn twelve_attempts_start_with_one_warning() {
    let variables = [("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "12")];
    alone("sizing::startup::twelve_attempts_start_with_one_warning", &variables, async {
        let [warning] = &warnings(|layer| layer.max_failures(10))[..] else { panic!("expected one warning") };
        assert!(
            warning.contains("is 12: expected at least 17") && warning.contains("raise it to 100"),
            "{warning}"
        );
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
