//! The steps, as a service asks for them over HTTP.

use functional::wait::DEADLINE;
use pushonce_testing::Push;

use super::outcome;
use super::steered::{NO_GRACE, Steered};

#[tokio::test]
async fn a_retry_gets_the_value_of_a_finished_step() {
    let mut service = Steered::start(&[NO_GRACE]).await;
    let push = Push::json(&1);
    let mut run = service.deliver(&push).await;
    let (code, id) = run.ask("POST", "charge%2Feu", "").await;
    assert!(code == 201 && id.starts_with(r#"{"id":""#), "{code} {id}");
    assert_eq!(run.ask("PUT", "charge%2Feu", r#"{"receipt": 7}"#).await.0, 204);
    assert_eq!(run.ask("POST", "mail", "").await.0, 201);
    assert_eq!(outcome(&run.finish(500).await), (500, "failed"));

    let mut run = service.deliver(&push.again()).await;
    assert_eq!(run.ask("POST", "charge%2Feu", "").await, (200, r#"{"receipt": 7}"#.to_owned()));
    let (code, _) = run.ask("POST", "mail", "").await;
    assert_eq!(code, 201);
    assert_eq!(run.ask("PUT", "mail", "null").await.0, 204);
    assert_eq!(outcome(&run.finish(200).await), (200, "ran"));
}

#[tokio::test]
async fn a_run_that_has_ended_keeps_nothing() {
    let mut service = Steered::start(&[NO_GRACE]).await;
    let mut run = service.deliver(&Push::json(&1)).await;
    assert_eq!(run.ask("POST", "charge", "").await.0, 201);
    run.finish(500).await;
    for (method, step) in [("PUT", "charge"), ("POST", "charge"), ("POST", "mail"), ("DELETE", "charge")] {
        let (code, why) = run.ask(method, step, "1").await;
        assert_eq!((code, &*why), (410, "this run has ended, so it has no more steps\n"), "{method}");
    }
}

#[tokio::test]
async fn a_step_that_failed_may_begin_again() {
    let mut service = Steered::start(&[]).await;
    let run = service.deliver(&Push::json(&1)).await;
    assert_eq!(run.ask("POST", "charge", "").await.0, 201);
    let (code, why) = run.ask("POST", "charge", "").await;
    assert!(code == 409 && why.contains("it already runs"), "{code} {why}");
    assert_eq!(run.ask("DELETE", "charge", "").await.0, 204);
    assert_eq!(run.ask("POST", "charge", "").await.0, 201);
}

#[tokio::test]
async fn a_step_at_most_once_is_not_repeated() {
    let mut service = Steered::start(&[NO_GRACE]).await;
    let push = Push::json(&1);
    let mut run = service.deliver(&push).await;
    assert_eq!(run.ask("POST", "mail?at-most-once", "").await.0, 201);
    run.finish(500).await;
    let run = service.deliver(&push.again()).await;
    assert_eq!(run.ask("POST", "mail?at-most-once", "").await, (204, String::new()));
}

#[tokio::test]
async fn a_wrong_request_is_explained() {
    let mut service = Steered::start(&[]).await;
    let run = service.deliver(&Push::json(&1)).await;
    assert_eq!(run.ask("POST", "charge", "").await.0, 201);
    let large = format!("{:?}", "x".repeat(1_100_000));
    for (method, step, body, expected, because) in [
        ("PUT", "mail", "1", 409, "POST comes before PUT"),
        ("PUT", "charge", "no JSON", 400, "the value is not JSON"),
        ("POST", "mail?once", "", 400, "the options"),
        ("PUT", "charge", &*large, 413, "the limit is 1048576"),
        ("POST", "", "", 400, "must not be empty"),
    ] {
        let (code, why) = run.ask(method, step, body).await;
        assert!(code == expected && why.contains(because), "{method} {step}: {code} {why}");
    }
}

#[tokio::test]
async fn a_running_message_ends_after_sigterm() {
    let mut service = Steered::start(&[]).await;
    let mut run = service.deliver(&Push::json(&1)).await;
    service.pair.proxy.process.term();
    service.pair.await_log("stopping").await;
    assert_eq!(run.ask("POST", "charge", "").await.0, 201);
    assert_eq!(run.ask("PUT", "charge", "1").await.0, 204);
    assert_eq!(outcome(&run.finish(200).await), (200, "ran"));
    assert!(service.pair.proxy.process.ended(DEADLINE).await.success());
}

#[tokio::test]
async fn an_answer_before_the_end_of_a_step_is_a_failure() {
    let mut service = Steered::start(&[NO_GRACE]).await;
    let mut run = service.deliver(&Push::json(&1)).await;
    assert_eq!(run.ask("POST", "charge", "").await.0, 201);
    assert_eq!(outcome(&run.finish(200).await), (500, "failed"));
    service.pair.await_log("before its step `charge` had ended").await;
}

#[tokio::test]
async fn steps_run_each_time_for_a_message_without_a_key() {
    let routes = "[[route]]\nconsumer = 'orders'\nkey = '/id'\nallow-unguarded = true";
    let mut service = Steered::start(&[("PUSHONCE_ROUTES", routes)]).await;
    for _ in 0..2 {
        let mut run = service.deliver(&Push::json(&1)).await;
        assert_eq!(run.ask("POST", "charge", "").await.0, 201);
        assert_eq!(run.ask("PUT", "charge", "1").await.0, 204);
        assert_eq!(outcome(&run.finish(200).await), (200, "unguarded"));
    }
}

#[tokio::test]
async fn a_put_without_a_body_records_null() {
    let (mut service, push) = (Steered::start(&[]).await, Push::json(&1));
    let mut run = service.deliver(&push).await;
    assert_eq!(run.ask("POST", "mail", "").await.0, 201);
    assert_eq!(run.ask("PUT", "mail", "").await.0, 204);
    run.finish(500).await;
    assert_eq!(service.deliver(&push).await.ask("POST", "mail", "").await, (200, "null".to_owned()));
}

#[tokio::test]
async fn no_value_repeats_its_step() {
    let (mut service, push) = (Steered::start(&[]).await, Push::json(&1));
    let text = |bytes| format!("{:?}", "x".repeat(bytes));
    let steps = [
        ("large", text(70_000), 204, 200),
        ("larger", text(1_100_000), 413, 413),
        ("huge", text(2_097_152), 413, 409),
        ("nan", "NaN".to_owned(), 400, 409),
    ];
    let mut run = service.deliver(&push).await;
    for (name, value, status, _) in &steps {
        assert_eq!(run.ask("POST", name, "").await.0, 201);
        assert_eq!(run.ask("PUT", name, value).await.0, *status, "{name}");
    }
    assert_eq!(outcome(&run.finish(500).await), (500, "failed"));
    let run = service.deliver(&push).await;
    for (name, value, _, status) in &steps {
        let (found, body) = run.ask("POST", name, "").await;
        assert!(found == *status && (body == *value || body.contains(name)), "{name}: {found}");
    }
}
