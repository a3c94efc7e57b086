//! Bounds the store reads that replays and wakes without a valid grant can cause, since anybody can send one.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(1);

/// The start of the current window, and its lookups that haven't found a grant.
#[derive(Debug, Default)]
pub(crate) struct LookupLimit<const MAX: u32>(Mutex<Option<(Instant, u32)>>);

impl<const MAX: u32> LookupLimit<MAX> {
    pub(crate) fn try_take(&self) -> bool {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        window.take_if(|(since, _)| since.elapsed() >= WINDOW);
        let (_, lookups) = window.get_or_insert_with(|| (Instant::now(), 0));
        let has_room = *lookups < MAX;
        *lookups += u32::from(has_room);
        has_room
    }

    /// For a lookup that has found its grant.
    pub(crate) fn refund(&self) {
        if let Some((_, lookups)) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            *lookups = lookups.saturating_sub(1);
        }
    }
}
