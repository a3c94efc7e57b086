//! The checks of a Cloud Run service, on a fake.

use serde_json::json;

use super::setup::{SERVICE, Setup};

#[tokio::test]
async fn a_sound_deployment_passes_every_check() {
    Setup::new().await.check_with(&["--strict"]).await.assert_passed_except(&[]);
}

#[tokio::test]
async fn only_verify_is_safe_on_a_public_service() {
    let mut setup = Setup::new().await;
    for (member, check_disabled) in
        [("allUsers", false), ("allAuthenticatedUsers", false), ("user:a@example.com", true)]
    {
        setup.google.bind(&format!("/v2/{SERVICE}"), "roles/run.invoker", member);
        setup.google.service()["invokerIamDisabled"] = check_disabled.into();
        for (mode, status) in [("platform", "failed"), ("none", "warning"), ("verify", "passed")] {
            setup.set_variable("PUSHONCE_PUSH_AUTH", mode);
            setup.check().await.assert("service.auth", status, "verify").assert(
                "service.invoker",
                "passed",
                "",
            );
        }
    }
}

#[tokio::test]
async fn the_push_account_must_be_an_invoker() {
    let mut setup = Setup::new().await;
    *setup.google.policy(&format!("/v2/{SERVICE}")) = json!({});
    setup.check().await.assert(
        "service.invoker",
        "failed",
        "orders --project=pushonce --region=europe-west1",
    );
    setup.subscription["pushConfig"]["oidcToken"].take();
    setup.check().await.assert("service.invoker", "failed", "no token");
}

#[tokio::test]
async fn the_variables_are_checked_against_the_subscription() {
    for (name, value, id, status, words) in [
        ("PUSHONCE_PUSH_AUTH", "verify", "service.auth", "passed", ""),
        ("PUSHONCE_PUSH_AUTH", "on", "service.auth", "failed", "invalid"),
        ("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "20", "service.sizing", "warning", "has 26"),
        ("PUSHONCE_PUSH_AUTH", "on", "service.auth", "failed", "invalid"),
        ("PUSHONCE_PUSH_AUTH", "", "service.auth", "not_checked", "image"),
        ("PUSHONCE_PUSH_AUDIENCE", "other", "service.audience", "failed", "PUSHONCE_PUSH_AUDIENCE"),
        ("PUSHONCE_PUSH_SERVICE_ACCOUNT", "a@example.com", "service.account", "failed", "add orders-push@"),
        ("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "20", "service.sizing", "warning", "has 26"),
        ("PUSHONCE_TIME_LIMIT_SECONDS", "5000", "subscription.attempts", "warning", "at least 29"),
        (
            "PUSHONCE_LEASE_SECONDS",
            "30s",
            "subscription.attempts",
            "failed",
            "PUSHONCE_LEASE_SECONDS is invalid",
        ),
        ("PUSHONCE_TTL_SECONDS", "3600", "subscription.ttl", "warning", "raise the ttl"),
    ] {
        let mut setup = Setup::new().await;
        setup.set_variable(name, value);
        setup.check().await.assert(id, status, words);
    }
}

#[tokio::test]
async fn each_broken_setting_is_reported() {
    let older = json!([{ "revision": "orders-1", "percent": 100 }]);
    for (field, value, id, status, words) in [
        ("error", json!({ "code": 404, "status": "NOT_FOUND" }), "service.state", "failed", "doesn't exist"),
        ("terminalCondition", json!({ "state": "CONDITION_FAILED" }), "service.state", "failed", "deploy"),
        (
            "traffic",
            older.clone(),
            "service.state",
            "warning",
            "orders --project=pushonce --region=europe-west1 --to-latest",
        ),
        ("trafficStatuses", older.clone(), "service.state", "warning", "after the rollout"),
        ("trafficStatuses", older, "service.auth", "not_checked", "service.state"),
        ("uri", json!("https://127.0.0.1:2"), "service.endpoint", "failed", "don't reach"),
        ("customAudiences", json!([]), "service.audience", "failed", "--add-custom-audiences"),
    ] {
        let mut setup = Setup::new().await;
        setup.google.service()[field] = value;
        setup.check().await.assert(id, status, words);
    }
}

#[tokio::test]
async fn the_default_audience_is_the_whole_endpoint() {
    let mut setup = Setup::new().await;
    setup.subscription["pushConfig"]["oidcToken"]["audience"].take();
    setup.check().await.assert("service.audience", "failed", "whole endpoint");
    let endpoint = setup.subscription["pushConfig"]["pushEndpoint"].clone();
    setup.set_variable("PUSHONCE_PUSH_AUDIENCE", endpoint.as_str().unwrap());
    setup.check().await.assert("service.audience", "not_checked", "query");
}

#[tokio::test]
async fn what_cannot_be_read_is_not_checked() {
    let mut setup = Setup::new().await;
    setup.google.deny(&format!("/v2/{SERVICE}:getIamPolicy"));
    setup.set_variable("PUSHONCE_PUSH_AUDIENCE", "")["valueSource"] =
        json!({ "secretKeyRef": { "secret": "audience" } });
    setup
        .check()
        .await
        .assert("service.auth", "not_checked", "run.services.getIamPolicy")
        .assert("service.invoker", "not_checked", "denied")
        .assert("service.audience", "not_checked", "secret");

    setup.google.deny(&format!("/v2/{SERVICE}"));
    setup
        .check_with(&["--ttl", "1h"])
        .await
        .assert("service.state", "not_checked", "run.services.get")
        .assert("subscription.attempts", "not_checked", "service.state")
        .assert("subscription.ttl", "warning", "3600s");
}
