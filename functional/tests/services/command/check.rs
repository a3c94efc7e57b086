//! Tests `pushonce check`: its output, exit codes and invalid arguments.

use serde_json::Value;

use crate::command::program::run;

#[test]
fn the_program_agrees_with_every_case_of_the_table() {
    let cases: Vec<Value> =
        serde_json::from_str(include_str!("../../../../tests/it/sizing/cases.json")).unwrap();
    let first = cases[0]["sizing"].as_object().unwrap().clone();
    for case in cases {
        let flag = |name: &str| name.trim_end_matches("_seconds").replace('_', "-");
        let mut sizing = first.clone();
        sizing.extend(case["sizing"].as_object().unwrap().clone());
        let flags = sizing.iter();
        let flags: Vec<_> = flags.map(|(name, value)| format!("--{}={value}", flag(name))).collect();
        let arguments: Vec<_> =
            ["check", "--json"].into_iter().chain(flags.iter().map(String::as_str)).collect();
        let ran = run(&arguments, b"");
        let report: Value = serde_json::from_str(&ran.out).unwrap_or_else(|_| panic!("{case}: {}", ran.err));
        let found: Vec<_> = report["findings"].as_array().unwrap().iter().map(|found| &found["id"]).collect();
        assert_eq!(report["attempts_needed"], case["needed"], "{case}");
        assert_eq!(found, case["findings"].as_array().unwrap().iter().collect::<Vec<_>>(), "{case}");
        assert_eq!(report["backoff_warning"].is_object(), case["backoff_warns"], "{case}");
        let refused =
            report["findings"].as_array().unwrap().iter().any(|found| found["severity"] == "refused");
        assert_eq!((ran.code, &report["refused"]), (i32::from(refused), &Value::Bool(refused)), "{case}");
    }
}

#[test]
fn the_defaults_pass_the_strict_check() {
    let ran = run(&["check", "--strict"], b"");
    assert_eq!((ran.code, &*ran.err), (0, ""));
    let page = "A key can be held for 570 s. That takes at least 15 delivery attempts, and 100 are set.\n\
        Pub/Sub retries a failing message for 523 to 867 minutes.\n\nIt fits.\n";
    assert_eq!(ran.out, page);
}

#[test]
fn the_manual_shows_the_warning_about_the_backoff() {
    let ran = run(&["check", "--max-delivery-attempts", "12"], b"");
    let page = include_str!("../../../../docs/cloud-run.md");
    assert!(
        page.contains(&format!("$ pushonce check --max-delivery-attempts 12\n{}```", ran.out)),
        "{}",
        ran.out
    );
    assert_eq!(ran.code, 0);
}

#[test]
fn refused_settings_are_explained_with_code_1() {
    let ran = run(&["check", "--retention", "2h", "--ttl", "1h", "--max-delivery-attempts=12"], b"");
    assert_eq!((ran.code, &*ran.err), (1, ""));
    let first = ran.out.find("\nrefused  retention: retention is 7200s: expected more than 7808");
    let second = ran.out.find("\nwarned   ttl: ttl is 3600s: expected at least the retention, 7200s");
    assert!(first.is_some() && second.is_some(), "{}", ran.out);
    assert!(ran.out.ends_with("\n\nRefused.\n"), "{}", ran.out);
}

#[test]
fn a_warning_fails_only_in_strict_mode() {
    for flags in [["--ttl=1h", "--max-delivery-attempts=26"], ["--ttl=7d", "--max-delivery-attempts=12"]] {
        assert_eq!(run(&["check", flags[0], flags[1]], b"").code, 0, "{flags:?}");
        assert_eq!(run(&["check", flags[0], flags[1], "--strict"], b"").code, 1, "{flags:?}");
    }
}

#[test]
fn times_have_units() {
    let plain = run(&["check", "--lease=120", "--time-limit=3600", "--ttl=86400"], b"").out;
    assert!(plain.contains(" 3720 s. ") && plain.contains("ttl is 86400s"), "{plain}");
    for [lease, limit, ttl] in [["120s", "1h", "1d"], ["2m", "60m", "24h"]] {
        let args = ["check", "--lease", lease, "--time-limit", limit, "--ttl", ttl];
        assert_eq!(run(&args, b"").out, plain, "{args:?}");
    }
}

#[test]
fn invalid_arguments_are_code_2_with_an_empty_stdout() {
    for bad in [
        &["check", "--lease", "15 minutes"][..],
        &["check", "--lease", ""],
        &["check", "--lease=-1"],
        &["check", "--lease", "1.5"],
        &["check", "--lease", "1y"],
        &["check", "--lease", "18446744073709551616"],
        &["check", "--ttl", "18446744073709551615d"],
        &["check", "--max-delivery-attempts", "-1"],
        &["check", "p.json"],
        &["chekc"],
        &[],
    ] {
        let ran = run(bad, b"");
        assert_eq!((ran.code, &*ran.out), (2, ""), "{bad:?}: {}", ran.err);
        assert!(!ran.err.is_empty(), "{bad:?}");
    }
}

#[test]
fn extreme_numbers_fail_a_strict_check() {
    for wild in [["--lease", "18446744073709551615"], ["--min-backoff", "0"], ["--max-backoff", "0"]] {
        let ran = run(&["check", "--strict", wild[0], wild[1]], b"");
        assert_eq!((ran.code, &*ran.err), (1, ""), "{wild:?}: {}", ran.out);
    }
}

#[test]
fn help_and_version_are_on_stdout() {
    for (asked, word) in [("--help", "check"), ("--version", concat!("pushonce ", env!("CARGO_PKG_VERSION")))]
    {
        let ran = run(&[asked], b"");
        assert!(ran.code == 0 && ran.out.contains(word) && ran.err.is_empty(), "{}", ran.out);
    }
    let help = run(&["check", "--help"], b"").out;
    for flag in ["--strict", "[default: 540]", "Exit codes: 0"] {
        assert!(help.contains(flag), "{flag} is not in\n{help}");
    }
}
