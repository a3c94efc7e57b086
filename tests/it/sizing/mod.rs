//! Tests of `Sizing`.

mod backoff;
pub(crate) mod cases;
mod startup;

use std::time::Duration;

use pushonce::sizing::Sizing;

use crate::sizing::cases::cases;

#[test]
fn the_cases_have_the_expected_findings() {
    for case in cases() {
        let sizing = case.sizing();
        let findings = sizing.findings();
        assert_eq!(sizing.attempts_needed(), case.needed, "{}", case.name);
        assert_eq!(findings.iter().map(|found| found.id).collect::<Vec<_>>(), case.findings, "{}", case.name);
        let refused = findings.iter().any(|found| found.id != "ttl");
        assert_eq!(findings.iter().any(|found| found.refused), refused, "{}", case.name);
    }
}

#[test]
fn each_variable_sets_its_own_time() {
    let (time, default) = (Duration::from_secs(7), Sizing::default());
    for (name, expected) in [
        ("PUSHONCE_LEASE_SECONDS", Sizing { lease: time, ..default }),
        ("PUSHONCE_TIME_LIMIT_SECONDS", Sizing { time_limit: time, ..default }),
        ("PUSHONCE_TTL_SECONDS", Sizing { ttl: time, ..default }),
        ("PUSHONCE_ACK_DEADLINE_SECONDS", Sizing { ack_deadline: time, ..default }),
        ("PUSHONCE_MIN_BACKOFF_SECONDS", Sizing { min_backoff: time, ..default }),
        ("PUSHONCE_MAX_BACKOFF_SECONDS", Sizing { max_backoff: time, ..default }),
        ("PUSHONCE_MAX_DELIVERY_ATTEMPTS", Sizing { max_delivery_attempts: 7, ..default }),
        ("PUSHONCE_RETENTION_SECONDS", Sizing { retention: time, max_delivery_attempts: 5, ..default }),
    ] {
        let read = |value: &str| Sizing::from_variables(|asked| (asked == name).then(|| value.into()));
        assert_eq!((read(" 7\n"), read(" ")), (Ok(expected), Ok(default)), "{name}");
        for bad in ["0", "-1", "1.5", "15m", "4294967296", "1\n2"] {
            let error = format!("`{name}` is {bad:?}: expected a whole number above zero");
            assert_eq!(read(bad).unwrap_err().to_string(), error);
        }
    }
}

#[test]
fn extreme_times_are_refused() {
    let (none, most, default) = (Duration::ZERO, Duration::MAX, Sizing::default());
    for (wild, id) in [
        (Sizing { min_backoff: most, max_backoff: most, ..default }, "retention"),
        (Sizing { ack_deadline: most, max_delivery_attempts: u32::MAX, ..default }, "retention"),
    ] {
        assert_eq!(wild.findings()[0].id, id, "{wild:?}");
    }
    for wild in [Sizing { min_backoff: none, ..default }, Sizing { lease: most, time_limit: most, ..default }]
    {
        assert_eq!((wild.attempts_needed(), wild.backoff_warning().is_some()), (102, true), "{wild:?}");
    }
}
