//! Notices a rule whose first choice never finds anything, as after a typo, which its fallback would hide.

use std::sync::atomic::Ordering::Relaxed;

use super::{KeyRule, Part};
use crate::delivery::Delivery;

/// The number of events after which a rule that has never matched is reported.
const MAX_MISSES: u32 = 10;

impl KeyRule {
    pub(crate) fn has_fallback(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Either(_)))
    }

    /// Counts this event for each `or` whose first rule has never matched. Returns a warning once.
    pub(crate) fn watch_fallback(&self, delivery: &Delivery) -> Option<String> {
        self.parts.iter().find_map(|part| {
            let Part::Either(rules) = part else { return None };
            let (first, _, misses) = &**rules;
            // Stops watching a rule that has matched or was reported. A custom closure, which names no attributes, is
            // never watched, because calling it a second time could have side effects.
            if misses.load(Relaxed) >= MAX_MISSES
                || first.attributes().is_none()
                || !matches!(first.find(delivery, None), Ok(None))
            {
                misses.store(MAX_MISSES, Relaxed);
                return None;
            }
            (misses.fetch_add(1, Relaxed) + 1 == MAX_MISSES).then(|| {
                format!(
                    "{} has found nothing in the first {MAX_MISSES} events, so each has used its fallback: check that rule \
                     for a typo. The last event has {}",
                    first.missing_part(delivery).shown(),
                    delivery.names()
                )
            })
        })
    }
}
