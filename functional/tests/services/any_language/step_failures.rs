//! Steps that end without a value: permanent failures, and values that can't be serialized.

use pushonce_testing::Push;

use super::outcome;
use super::steered::Steered;

/// Ends a step with this PUT, and returns what its POST gets in the retry.
async fn repeat(step: &str, option: &str, body: &str) -> (u16, String) {
    let (mut service, push) = (Steered::start(&[]).await, Push::json(&1));
    let mut run = service.deliver(&push).await;
    assert_eq!(run.ask("POST", step, "").await.0, 201);
    assert_eq!(run.ask("PUT", &format!("ship?{option}"), body).await.0, 204, "{step}");
    assert_eq!(outcome(&run.finish(500).await), (500, "failed"));
    let retry = service.deliver(&push).await;
    retry.ask("POST", step, "").await
}

#[tokio::test]
async fn a_permanent_failure_is_replayed() {
    let failure = r#"{"message":"no such address"}"#;
    for step in ["ship", "ship?at-most-once"] {
        assert_eq!(repeat(step, "failed", failure).await, (422, failure.to_owned()), "{step}");
    }
}

#[tokio::test]
async fn an_unserializable_value_never_repeats_its_step() {
    let (code, why) = repeat("ship", "unserializable", "a socket is not JSON").await;
    assert!(code == 409 && why.contains("ship"), "{code} {why}");
    let (code, why) = repeat("ship?at-most-once", "unserializable", "a socket is not JSON").await;
    assert!(matches!(code, 204 | 409), "{code} {why}");
}

#[tokio::test]
async fn a_malformed_failure_leaves_the_step_open() {
    let mut service = Steered::start(&[]).await;
    let run = service.deliver(&Push::json(&1)).await;
    assert_eq!(run.ask("POST", "ship", "").await.0, 201);
    let (code, why) = run.ask("PUT", "ship?failed", "no such address").await;
    assert!(code == 400 && why.contains("message"), "{code} {why}");
    assert_eq!(run.ask("PUT", "ship?failed", r#"{"message":""}"#).await.0, 204);
}
