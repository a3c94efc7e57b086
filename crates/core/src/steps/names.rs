//! How effect ids, and the names of items and of repeated waits, are derived. None of them may ever change.

use std::collections::BTreeSet;
use std::ops::Range;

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

/// Whether `name` is one of these steps, or an item of one.
pub fn is_covered(name: &str, steps: &BTreeSet<String>) -> bool {
    steps.contains(name) || name.match_indices('/').any(|(end, _)| steps.contains(&name[..end]))
}

/// The names of a step's items in a sorted set. `0` is the character after `/`.
pub(super) fn item_range(step: &str) -> Range<String> {
    format!("{step}/")..format!("{step}0")
}

/// `round` counts the earlier waits for this signal, which have timed out.
pub(super) fn step_name(signal: &str, round: u32) -> String {
    if round == 0 { signal.to_owned() } else { format!("{signal}#{}", round + 1) }
}

/// The reverse of `step_name`.
pub fn signal_name(step: &str) -> &str {
    step.rsplit_once('#').filter(|(_, round)| round.parse::<u32>().is_ok()).map_or(step, |(name, _)| name)
}
