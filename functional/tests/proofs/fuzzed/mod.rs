//! Runs the targets of `make fuzz` over their seeds and over random changes of them, so that `make test` finds
//! most faults before a fuzzer runs. `PUSHONCE_SEED` is the first seed, `PUSHONCE_CASES` the number of cases.

use crate::simulation::rng;
mod mutate;
pub(crate) mod targets;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use rng::Rng;
use targets::{TARGETS, Target};

/// Runs a target over its inputs, and counts how often each result occurred.
fn fuzz(target: &Target, cases: usize) -> BTreeMap<&'static str, usize> {
    let mut ends = BTreeMap::new();
    let mut run = |name: &str, input: &[u8]| match catch_unwind(AssertUnwindSafe(|| (target.run)(input))) {
        Ok(end) => *ends.entry(end).or_default() += 1,
        Err(_) => {
            panic!(
                "{}, {name}: keep this input in functional/tests/proofs/fuzzed/found: {}",
                target.name,
                input.escape_ascii()
            )
        }
    };
    let seeds = target.seeds();
    for (path, seed) in &seeds {
        run(&path.display().to_string(), seed);
    }
    let seeds: Vec<_> = seeds.into_iter().map(|(_, seed)| seed).collect();
    let first = number("PUSHONCE_SEED").unwrap_or(0);
    for seed in first..first + number("PUSHONCE_CASES").unwrap_or(cases as u64) {
        run(&format!("PUSHONCE_SEED={seed}"), &mutate::mutated(&mut Rng::new(seed), &seeds));
    }
    ends
}

pub(crate) fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}

/// Fails if an input breaks a property, or if a possible result never occurs, which would prove nothing.
fn holds(name: &str, cases: usize) {
    let target = TARGETS.iter().find(|target| target.name == name).unwrap();
    let ends = fuzz(target, functional::by_suite(cases / 10, cases));
    println!("{name}: {ends:?}");
    let missing: Vec<_> = target.ends.iter().filter(|end| !ends.contains_key(*end)).collect();
    assert!(missing.is_empty(), "{name}: no input had the result {missing:?}");
    assert_eq!(ends.len(), target.ends.len(), "a result is not listed in the target: {ends:?}");
}

#[test]
fn the_decoder_reads_every_push_the_same_way() {
    holds("delivery", 20_000);
}

#[test]
fn different_inputs_never_share_a_key() {
    holds("keys", 20_000);
}

#[test]
fn no_request_breaks_the_submit_routes() {
    holds("routes", 5_000);
}

#[test]
fn no_push_passes_without_the_right_token() {
    holds("token", 2_000);
}

#[test]
fn a_canonical_form_keeps_the_content() {
    holds("digest", 5_000);
}

#[test]
fn a_request_with_a_key_runs_once() {
    holds("request", 2_000);
}

#[test]
fn no_declaration_accepts_an_unsigned_request() {
    holds("webhook", 2_000);
}

/// Proves with a broken target that the others can fail.
#[test]
fn a_broken_property_is_found() {
    let planted = |input: &[u8]| {
        assert!(!input.windows(8).any(|part| part == b"[[[[[[[["), "an input that only mutation produces");
        "fine"
    };
    let target = Target { name: "planted", run: planted, ends: &["fine"], ..TARGETS[0] };
    let failed = catch_unwind(|| fuzz(&target, 20_000)).unwrap_err();
    let message = failed.downcast_ref::<String>().unwrap();
    assert!(message.starts_with("planted, PUSHONCE_SEED=") && message.contains("[[[[[[[["), "{message}");
}
