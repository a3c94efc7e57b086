//! Tests of `init`: a second log and an invalid filter are errors.

use std::fmt;

use pushonce::telemetry::{CloudLogging, InvalidTelemetry, init, init_logs};
use tracing_subscriber::layer::SubscriberExt as _;

use crate::logs::lines::Lines;
use crate::logs::process::alone;

#[test]
fn a_second_log_is_an_error_and_changes_nothing() {
    alone("logs::setup::a_second_log_is_an_error_and_changes_nothing", &[("RUST_LOG", "off")], async {
        init().unwrap();
        let error = init().unwrap_err();
        assert!(matches!(error, InvalidTelemetry::Taken(_)), "{error:?}");
        assert_eq!(error.to_string(), "this process has a log already");
    });
}

#[test]
fn an_existing_log_is_kept() {
    alone("logs::setup::an_existing_log_is_kept", &[], async {
        let lines = Lines::default();
        let writer = lines.clone();
        let layer = CloudLogging::new().writer(move || writer.clone());
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer)).unwrap();
        assert!(matches!(init(), Err(InvalidTelemetry::Taken(_))));
        tracing::info!("still here");
        assert_eq!(lines.entry().text("message"), "still here");
    });
}

#[test]
fn an_invalid_filter_is_an_error_with_an_example() {
    alone("logs::setup::an_invalid_filter_is_an_error_with_an_example", &[], async {
        for filter in ["pushonce=loud", "a=b=c", "info,[span]=debug", "info,[{key=1}]=debug"] {
            let error = init_logs(Some(filter)).unwrap_err();
            assert!(matches!(error, InvalidTelemetry::Filter { .. }), "{filter}: {error:?}");
            let text = error.to_string();
            assert!(text.contains(filter) && text.contains("`info,pushonce=debug`"), "{text}");
        }
        // None of them has set anything.
        init_logs(Some("off")).unwrap();
    });
}

/// Logs while it is formatted.
#[derive(Clone, Copy)]
struct Talkative;

impl fmt::Debug for Talkative {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        tracing::info!("from inside");
        f.write_str("shown")
    }
}

// The subscriber is global, because a subscriber of one thread is not called again from inside itself.
#[test]
fn a_value_may_log_while_it_is_formatted() {
    alone("logs::setup::a_value_may_log_while_it_is_formatted", &[], async {
        let lines = Lines::default();
        let writer = lines.clone();
        let layer = CloudLogging::new().writer(move || writer.clone());
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer)).unwrap();
        let span = tracing::info_span!("a", first = ?Talkative, later = tracing::field::Empty);
        let _span = span.enter();
        span.record("later", tracing::field::debug(Talkative));
        tracing::info!(value = ?Talkative, "outside");
        let entries = lines.entries();
        assert_eq!(entries.len(), 4, "{entries:#?}");
        let outside = entries.last().unwrap();
        let shown = ["first", "later", "value"].map(|name| outside.text(name));
        assert_eq!((outside.text("message"), shown), ("outside", ["shown"; 3]));
    });
}

#[tokio::test]
async fn serve_logs_the_warnings_from_before_it_started_the_log() {
    const CHILD: &str = "PUSHONCE_TEST_SERVES";
    if std::env::var_os(CHILD).is_some() {
        let layer = pushonce::IdempotentLayer::new("orders", pushonce::Store::memory()).key("/a").key("/b");
        let app = crate::fixture::app(axum::routing::post(async || ()), layer);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let serving = pushonce::serve(app).listener(listener).into_future();
        return assert!(futures_util::FutureExt::now_or_never(serving).is_none());
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    let output = child
        .args(["serve_logs_the_warnings", "--nocapture"])
        .env(CHILD, "1")
        .env_remove("RUST_LOG")
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches("was called twice").count(), 1, "{output:?}");
}
