//! Which name of a variable wins, what is logged about it, and what an invalid value fails.

use pushonce::sizing::Sizing;
use pushonce::{IdempotentLayer, Store};
use pushonce_core::__private::env::{Env, PREFIX};
use pushonce_testing::own::alone::alone;
use pushonce_testing::own::log::Log;
use tower_layer::Layer as _;

use crate::fixture::{app, send};

fn with_variables(test: &str, variables: &[(&str, &str)], body: impl Future<Output = ()>) {
    alone(&format!("configuration::variables::{test}"), variables, body);
}

fn messages(log: &Log) -> Vec<String> {
    log.lines().iter().map(|line| line.field("message").to_owned()).collect()
}

#[test]
fn each_prefixed_name_wins_unless_it_is_blank() {
    for (new, old, expected) in [("7", "9", 7), ("7", "invalid", 7), (" ", "9", 9), ("''", "9", 9)] {
        let env = Env::from_lookup(|name| Some(if name.starts_with(PREFIX) { new } else { old }.into()));
        assert_eq!(env.sizing.map(|variable| variable.value.unwrap().unwrap().get()), [expected; 8]);
        for variable in env.push_auth {
            assert_eq!(variable.value.unwrap(), expected.to_string());
        }
    }
}

#[test]
fn an_invalid_prefixed_value_does_not_fall_back() {
    let sizing =
        Sizing::from_variables(|name| Some(if name == "PUSHONCE_TTL_SECONDS" { "7d" } else { "9" }.into()));
    assert!(sizing.unwrap_err().to_string().starts_with("`PUSHONCE_TTL_SECONDS` is \"7d\""));
}

#[test]
fn an_unprefixed_name_is_logged_once_when_logging_has_started() {
    let variables = [("TTL_SECONDS", "700000"), ("LEASE_SECONDS", "5"), ("PUSHONCE_LEASE_SECONDS", "45")];
    with_variables("an_unprefixed_name_is_logged_once_when_logging_has_started", &variables, async {
        let layer = IdempotentLayer::new("early", Store::memory());
        let settings = format!("{layer:?}");
        assert!(settings.contains("lease: 45s") && settings.contains("ttl: 700000s"), "{settings}");
        let (log, _guard) = Log::capture();
        let expected = ["`TTL_SECONDS` configures pushonce: set `PUSHONCE_TTL_SECONDS`, which overrides it"];
        layer.layer(());
        assert_eq!(messages(&log), expected);
        IdempotentLayer::new("late", Store::memory()).layer(());
        assert_eq!(messages(&log), expected);
    });
}

#[test]
fn an_overridden_auth_variable_is_logged() {
    let variables = [("PUSHONCE_PUSH_AUTH", "none"), ("PUSH_AUTH", "verify")];
    with_variables("an_overridden_auth_variable_is_logged", &variables, async {
        let (log, _guard) = Log::capture();
        IdempotentLayer::new("orders", Store::memory()).check().unwrap();
        assert_eq!(
            messages(&log),
            ["`PUSH_AUTH` is ignored, because `PUSHONCE_PUSH_AUTH` has a different value"]
        );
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
    let variables = ["TTL_SECONDS", "PUSHONCE_PUSH_AUTH", "PUSHONCE_DISABLED"].map(|name| (name, "?"));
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

#[test]
fn a_rejected_sizing_names_the_unprefixed_variable() {
    with_variables("a_rejected_sizing_names_the_unprefixed_variable", &[("LEASE_SECONDS", "86400")], async {
        let error = IdempotentLayer::new("orders", Store::memory()).check().unwrap_err().to_string();
        assert!(error.contains("`LEASE_SECONDS`") && error.contains("`PUSHONCE_LEASE_SECONDS`"), "{error}");
    });
}
