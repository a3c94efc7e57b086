//! Which variables are read, and what an invalid value fails.

use pushonce::sizing::Sizing;
use pushonce::{IdempotentLayer, Store};
use pushonce_testing::support::alone::alone;
use pushonce_testing::support::log::Log;

use crate::fixture::{app, send};

fn with_variables(test: &str, variables: &[(&str, &str)], body: impl Future<Output = ()>) {
    alone(&format!("configuration::variables::{test}"), variables, body);
}

fn messages(log: &Log) -> Vec<String> {
    log.lines().iter().map(|line| line.field("message").to_owned()).collect()
}

#[test]
fn an_invalid_value_names_its_variable() {
    let sizing = Sizing::from_variables(|name| (name == "PUSHONCE_TTL_SECONDS").then(|| "7d".into()));
    assert!(sizing.unwrap_err().to_string().starts_with("`PUSHONCE_TTL_SECONDS` is \"7d\""));
}

#[test]
fn an_apps_own_variables_change_nothing() {
    let variables = [("TTL_SECONDS", "300"), ("LEASE_SECONDS", "?"), ("PUSH_AUDIENCE", "mobile")];
    with_variables("an_apps_own_variables_change_nothing", &variables, async {
        let layer = IdempotentLayer::new("orders", Store::memory());
        layer.check().unwrap();
        assert!(format!("{layer:?}").contains("ttl: 604800s"), "{layer:?}");
    });
}

#[test]
fn the_default_ttl_covers_the_retention() {
    for (retention, ttl) in [("600", 604_800), ("2678400", 2_678_400)] {
        let sizing =
            Sizing::from_variables(|name| (name == "PUSHONCE_RETENTION_SECONDS").then(|| retention.into()));
        assert_eq!(sizing.unwrap().ttl.as_secs(), ttl);
    }
}

#[test]
fn push_auth_without_the_prefix_fails_startup() {
    with_variables("push_auth_without_the_prefix_fails_startup", &[("PUSH_AUTH", "verify")], async {
        let error = IdempotentLayer::new("orders", Store::memory()).check().unwrap_err().to_string();
        assert!(error.contains("`PUSHONCE_PUSH_AUTH`"), "{error}");
    });
}

#[test]
fn push_auth_is_ignored_beside_our_variable() {
    let variables = [("PUSHONCE_PUSH_AUTH", "none"), ("PUSH_AUTH", "verify")];
    with_variables("push_auth_is_ignored_beside_our_variable", &variables, async {
        IdempotentLayer::new("orders", Store::memory()).check().unwrap();
    });
}

#[test]
fn a_layer_ignores_invalid_variables_of_other_components() {
    let variables = ["PORT", "PUSHONCE_BIND", "PUSHONCE_METRICS", "PUSHONCE_STORE"].map(|name| (name, "?"));
    with_variables("a_layer_ignores_invalid_variables_of_other_components", &variables, async {
        IdempotentLayer::new("orders", Store::memory()).check().unwrap();
    });
}

#[test]
fn without_env_reads_no_variable() {
    let variables =
        ["PUSHONCE_TTL_SECONDS", "PUSHONCE_PUSH_AUTH", "PUSHONCE_DISABLED"].map(|name| (name, "?"));
    with_variables("without_env_reads_no_variable", &variables, async {
        let (log, _guard) = Log::capture();
        let layer = IdempotentLayer::without_env("orders", Store::memory());
        let app = app(axum::routing::post(async || ()), layer);
        assert!(messages(&log).is_empty(), "{log:?}");
        for expected in [(200, "ran"), (204, "duplicate")] {
            let body = r#"{"message":{"messageId":"1","data":"e30="}}"#;
            let request = http::Request::post("/").body(body.into()).unwrap();
            assert_eq!(send(&app, request).await.result(), expected);
        }
        IdempotentLayer::new("orders", Store::memory()).check().unwrap_err();
    });
}
