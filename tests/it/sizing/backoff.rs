//! Pub/Sub's real backoff, against what production has been seen to do.

use std::time::Duration;

use pushonce::sizing::Sizing;

use crate::fixture::secs;
use crate::sizing::cases::cases;

fn with_attempts(max_delivery_attempts: u32) -> Sizing {
    Sizing { max_delivery_attempts, ..Sizing::default() }
}

/// From the log of one failing push with a backoff of 10 to 60 s. Its times are whole seconds, and include the request.
#[test]
fn production_pauses_are_within_two_seconds_of_their_range() {
    let sizing = Sizing { max_backoff: secs(60), ..Sizing::default() };
    for (attempt, observed) in (1..).zip([13, 18, 19, 27, 31, 30, 41, 49, 47].map(secs)) {
        let (least, most) = sizing.backoff_after(attempt).into_inner();
        assert!((least..=most + secs(2)).contains(&observed), "{attempt}: {least:?} to {most:?}");
    }
}

/// With 10 to 600 s, seven messages were forwarded after five attempts. That fits if a fifth pause precedes the forwarding.
#[test]
fn production_forwards_five_attempts_after_five_pauses() {
    let window = with_attempts(6).retry_window();
    assert!(window.contains(&secs(96)) && secs(113) <= *window.end() + secs(5), "{window:?}");
}

/// With 98 % of the pushes failing, 20 attempts took 105 minutes.
#[test]
fn push_backoff_has_only_lengthened_the_retries() {
    let window = with_attempts(20).retry_window();
    assert_eq!([window.start(), window.end()].map(|time| (time.as_secs() + 30) / 60), [41, 67]);
}

#[test]
fn the_cases_have_the_expected_advice() {
    for case in cases() {
        let sizing = case.sizing();
        assert_eq!(sizing.backoff_warning().is_some(), case.backoff_warns, "{}", case.name);
    }
}

#[test]
fn the_defaults_outlast_eight_hours_without_a_warning() {
    let sizing = Sizing::default();
    assert_eq!((sizing.backoff_warning(), sizing.findings()), (None, Vec::new()));
    assert!(*sizing.retry_window().start() > secs(8 * 3600));
}

#[test]
fn the_default_attempts_fit_the_retention() {
    for retention in [7200, 86_400, 119_999, 120_000, 604_800] {
        let lookup =
            |name: &str| (name == "PUSHONCE_RETENTION_SECONDS").then(|| retention.to_string().into());
        let sizing = Sizing::from_variables(lookup).unwrap();
        assert_eq!(
            (sizing.findings(), sizing.max_delivery_attempts == 100),
            (Vec::new(), retention >= 120_000)
        );
    }
}

#[test]
fn extreme_backoffs_have_a_range() {
    for min_backoff in [Duration::ZERO, secs(600), Duration::MAX] {
        for max_backoff in [Duration::ZERO, secs(600), Duration::MAX] {
            for attempts in [0, 1, u32::MAX] {
                let sizing = Sizing { min_backoff, max_backoff, ..with_attempts(attempts) };
                assert!(!sizing.backoff_after(attempts).is_empty() && !sizing.retry_window().is_empty());
            }
        }
    }
}
