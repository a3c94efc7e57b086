//! How effect ids, and the names of items and of repeated waits, are derived. None of them may ever change.

use sha2::{Digest as _, Sha256};

use crate::key::{Key, hex};

/// The id that the work of this key's step gets.
pub fn effect_id(key: &Key, name: &str) -> String {
    let parts = [key.consumer().as_str(), key.text(), name].map(|part| format!("{}.{part}|", part.len()));
    hex(&Sha256::digest(parts.concat()))
}

/// Whether `name` is this step, or one of its items.
pub fn is_step_or_item(name: &str, step: &str) -> bool {
    name.strip_prefix(step).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// `round` counts the earlier waits for this signal, which have timed out.
pub(super) fn step_name(signal: &str, round: u32) -> String {
    if round == 0 { signal.to_owned() } else { format!("{signal}#{}", round + 1) }
}

/// The reverse of `step_name`.
pub fn signal_name(step: &str) -> &str {
    step.rsplit_once('#').filter(|(_, round)| round.parse::<u32>().is_ok()).map_or(step, |(name, _)| name)
}
