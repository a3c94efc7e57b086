//! What a deferred route does with requests whose sender waits for a reply: Slack's forms, and signed handshakes.

use std::time::SystemTime;

use axum::Router;
use pushonce::IdempotentLayer;
use pushonce::key::form_field;
use pushonce::sender::{SignedWebhook, Slack};
use pushonce_testing::ManualTimer;
use pushonce_testing::support::hmac::signed;
use pushonce_testing::support::log::Log;

use super::fixture::SLACK;
use crate::fixture::{Answer, Runs, World, app, http, mentions, send};

const COMMANDS: [&str; 4] = [
    "command=%2Fbuild&trigger_id=1",
    r#"payload={"type":"block_actions","trigger_id":"2"}&trigger_id=2"#,
    r#"payload={"type":"message_action","trigger_id":"3"}&trigger_id=3"#,
    r#"payload={"type":"interactive_message","actions":[],"trigger_id":"4"}&trigger_id=4"#,
];
const DIALOGS: [&str; 3] = [
    r#"payload={"type":"view_submission"}&trigger_id=5"#,
    r#"payload={"type":"block_suggestion"}&trigger_id=6"#,
    r#"payload={"type":"interactive_message","name":"menu"}&trigger_id=7"#,
];

fn replying(layer: IdempotentLayer) -> (Router, ManualTimer, Runs) {
    let runs = Runs::default();
    let app = app(runs.before(async || "reply"), layer.deferred());
    let timer = ManualTimer::new(&app);
    (app, timer, runs)
}

async fn post_form(app: &Router, body: &str) -> Answer {
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().to_string();
    let signature = format!("v0={}", signed(SLACK, &format!("v0:{time}:{body}")));
    let headers = [
        ("content-type", "application/x-www-form-urlencoded"),
        ("x-slack-request-timestamp", &time),
        ("x-slack-signature", &signature),
    ];
    send(app, http("POST /", &headers, body)).await
}

#[tokio::test]
async fn deferred_commands_get_an_empty_200_and_run_once_whatever_the_key_rule() {
    for rule in [pushonce::key::message_id(), "/event_id".into(), form_field("trigger_id").into()] {
        let (log, _guard) = Log::capture();
        let (app, timer, runs) =
            replying(World::new().layer().sender(Slack::secret(SLACK).defer_commands()).key(rule));
        for body in COMMANDS.iter().chain(&COMMANDS) {
            let answer = post_form(&app, body).await;
            assert_eq!((answer.result(), answer.text(), runs.count()), ((200, "waiting"), "", 0), "{body}");
        }
        timer.skip().await;
        assert_eq!((runs.count(), mentions(&log, "looks like a credential")), (4, 0));
        for body in DIALOGS {
            let answer = post_form(&app, body).await;
            assert_eq!((answer.status, answer.text()), (200, "reply"), "{body}");
        }
    }
}

#[tokio::test]
async fn only_what_has_a_response_url_is_deferred_as_a_reply() {
    let (app, timer, runs) = replying(World::new().layer().sender(Slack::secret(SLACK).defer_replies()));
    for (body, reply) in [
        (COMMANDS[0], ""),
        (r#"payload={"type":"block_actions","response_url":"https://example.com","trigger_id":"2"}"#, ""),
        (r#"payload={"type":"block_actions","response_url":null,"trigger_id":"3"}"#, "reply"),
        (r#"payload={"type":"shortcut","trigger_id":"4"}"#, "reply"),
        (DIALOGS[0], "reply"),
    ] {
        let answer = post_form(&app, body).await;
        assert_eq!((answer.status, answer.text()), (200, reply), "{body}");
    }
    timer.skip().await;
    assert_eq!(runs.count(), 5);
}

#[tokio::test]
async fn other_commands_get_their_reply_and_the_option_is_logged_once() {
    let (log, _guard) = Log::capture();
    let (app, ..) = replying(World::new().layer().sender(Slack::secret(SLACK)));
    for body in COMMANDS.iter().chain(&DIALOGS) {
        let answer = post_form(&app, body).await;
        assert_eq!((answer.status, answer.text()), (200, "reply"), "{body}");
    }
    assert_eq!(mentions(&log, "defer-replies"), 1);

    let (app, ..) = replying(World::new().layer().sender(Slack::secret(SLACK)).key(form_field("trigger_id")));
    assert_eq!(post_form(&app, COMMANDS[0]).await.result(), (200, "waiting"), "a key defers it too");

    let undeferred = World::new().layer().sender(Slack::secret(SLACK).defer_commands());
    assert!(undeferred.check().unwrap_err().to_string().contains("`deferred`"));
}

#[tokio::test]
async fn a_signed_handshake_runs_before_its_response_whatever_the_rules() {
    let zoom = || {
        SignedWebhook::secret("s")
            .signature("header:x-signature")
            .id("body-hash")
            .handshake("/payload/plainToken")
    };
    let layer = || World::new().layer().sender(zoom());
    for layer in [layer(), layer().key("/payload/id"), layer().serialize("/payload/id").newest("/event_ts")] {
        let (app, ..) = replying(layer);
        for (body, expected) in
            [(r#"{"payload":{"plainToken":"q"}}"#, "reply"), (r#"{"payload":{"id":1},"event_ts":5}"#, "")]
        {
            let answer = send(&app, http("POST /", &[("x-signature", &signed("s", body))], body)).await;
            assert_eq!((answer.status, answer.text()), (200, expected), "{body}");
        }
    }
}
