//! Property tests. Their seed is fixed, and `PUSHONCE_SEED` chooses other cases.

mod decoder;
mod digest;
mod key_grammar;
mod template;

use proptest::test_runner::{Config, RngSeed};

fn seeded() -> Config {
    let seed = crate::fuzzed::number("PUSHONCE_SEED").unwrap_or(0);
    Config { rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Config::default() }
}
