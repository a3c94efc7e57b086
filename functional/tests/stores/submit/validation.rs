//! Invalid submissions are refused before anything is recorded or published.

use std::sync::Arc;
use std::time::Duration;

use pushonce::store::Memory;
use pushonce_submit::{Scope, Submission, SubmitError, Submitter};
use pushonce_testing::support::fake_topic::FakeTopic;

use crate::submit::fixture::{World, tasks_of};

const YEAR: Duration = Duration::from_secs(366 * 24 * 60 * 60);

#[tokio::test]
async fn an_invalid_submission_leaves_no_record_and_no_message() {
    let world = World::in_memory();
    let long = |length: usize| "x".repeat(length);
    let refused: Vec<(&str, Submission)> = vec![
        ("key", world.charge("")),
        ("key", world.charge(" \u{a0}")),
        ("key", world.charge("a\nb")),
        ("key", world.charge(&long(256))),
        ("name", world.submitter.submit_json("", "1")),
        ("name", world.charge("k").queue("a\0b")),
        ("name", world.charge("k").tenant(long(129))),
        ("name", world.charge("k").scope(Scope::Custom(" ".to_owned()))),
        ("name", world.charge("k").scope(Scope::Queue(String::new()))),
        ("time", world.charge("k").idempotency_ttl(Duration::ZERO)),
        ("time", world.charge("k").idempotency_ttl(Duration::MAX)),
        ("time", world.charge("k").run_within(Duration::ZERO)),
        ("time", world.charge("k").run_within(Duration::MAX)),
        ("attribute", world.charge("k").attribute("pushonce-key", "charge:theirs")),
        ("attribute", world.charge("k").attribute("task-id", "mine")),
        ("attribute", world.charge("k").attribute("googclient_x", "mine")),
        ("message", world.charge("k").attribute("", "mine")),
        ("message", world.charge("k").attribute("name", long(1025))),
        ("message", (0..97).fold(world.charge("k"), |made, n| made.attribute(format!("a{n}"), ""))),
        ("message", world.charge("k").ordering_key(long(1025))),
        ("message", world.submitter.submit_bytes("charge", long(10_000_000)).idempotency_key("k")),
        ("input", world.submitter.submit_json("charge", "{").idempotency_key("k")),
        ("input", world.submitter.submit_json("charge", "")),
    ];
    for (what, submission) in refused {
        let shown = format!("{submission:?}");
        let Err(SubmitError::Invalid(error)) = submission.send().await else { panic!("sent: {shown}") };
        let expected = match what {
            "key" => "expected 1 to 255 bytes",
            "name" => "expected 1 to 128 bytes",
            "time" => "expected more than zero and at most a year",
            "attribute" => "is reserved",
            "message" => "the message can't be published",
            "input" => "the input is not valid JSON",
            other => panic!("{other}"),
        };
        assert!(error.to_string().contains(expected), "{error}: {shown}");
    }
    assert_eq!((world.store.spaces().len(), world.tasks().len()), (0, 0));
    // A corrected submission can use the same key.
    world.submitted("k").await;
    // Values at the limits are valid.
    let most = world.charge(&long(255)).tenant(long(128)).idempotency_ttl(YEAR).run_within(YEAR);
    let most = (0..96).fold(most, |made, n| made.attribute(format!("a{n}"), long(1024)));
    most.scope(Scope::Custom("%".repeat(128))).send().await.unwrap();
}

#[tokio::test]
async fn an_invalid_submitter_submits_nothing() {
    let publisher = FakeTopic::new();
    let new = || Submitter::new(Arc::new(Memory::new()), publisher.clone(), "tasks");
    for time in [Duration::ZERO, Duration::from_micros(999), YEAR + Duration::from_secs(1), Duration::MAX] {
        for (name, wrong) in [
            ("creating_lease", new().creating_lease(time)),
            ("idempotency_ttl", new().idempotency_ttl(time)),
            ("task_ttl", new().task_ttl(time)),
            ("publish_timeout", new().publish_timeout(time)),
        ] {
            let error = wrong.clone().checked().unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
            let sent = wrong.submit_json("charge", "1").idempotency_key("k").send().await;
            assert!(matches!(sent, Err(SubmitError::Submitter(ref found)) if *found == error), "{sent:?}");
        }
    }
    let blank = Submitter::new(Arc::new(Memory::new()), publisher.clone(), " ");
    for (wrong, expected) in [
        (blank, "the topic is \" \""),
        (new().queue("mail", ""), "the topic is \"\""),
        (new().queue("", "mails"), "queue name `"),
        (new().queue("a\0b", "mails"), "queue name `a"),
    ] {
        let error = wrong.clone().checked().unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(
            matches!(wrong.submit_json("charge", "1").send().await, Err(SubmitError::Submitter(found)) if found == error)
        );
    }
    assert_eq!(tasks_of(&publisher), []);
    let (least, most) = (Duration::from_millis(1), YEAR);
    for time in [least, most] {
        let submitter = new().creating_lease(time).idempotency_ttl(time).task_ttl(time).publish_timeout(time);
        assert!(submitter.checked().is_ok());
    }
}

#[tokio::test]
async fn inputs_and_attribute_values_are_never_shown() {
    let world = World::in_memory();
    let submission = world.submitter.submit_json("charge", r#""secret-1""#).attribute("name", "secret-2");
    assert!(!format!("{submission:?}").contains("secret"), "{submission:?}");
    let wrong = world.submitter.submit_json("charge", r#"{"secret-3": secret-4}"#).send().await.unwrap_err();
    assert!(!format!("{wrong} {wrong:?}").contains("secret"), "{wrong:?}");
}
