//! The delays before a message is sent again.

use std::time::Duration;

use super::settings::Settings;
use pushonce::sizing::Sizing;
use pushonce_core::random::share;

/// "Immediately", but long enough for time to pass, because tokio's timers count milliseconds.
const MIN_DELAY: Duration = Duration::from_millis(1);
const MIN_PUSH_BACKOFF: Duration = Duration::from_millis(100);
const MAX_PUSH_BACKOFF: Duration = Duration::from_secs(60);

/// The delay after the `nacks`-th nack of a message.
pub(super) fn delay(settings: &Settings, nacks: u32, rng: &mut u64) -> Duration {
    let Some((minimum, maximum)) = settings.retry else { return MIN_DELAY };
    let (least, most) = (*settings.factor.start(), *settings.factor.end());
    let factor = least + share(rng) * (most - least);
    let delay = *Sizing { min_backoff: minimum, max_backoff: maximum, ..Sizing::default() }
        .backoff_after(nacks)
        .start();
    delay.mul_f64(factor).max(MIN_DELAY)
}

/// Starts with `first`, and doubles with each further `count` up to `most`.
fn doubled(first: Duration, count: u32, most: Duration) -> Duration {
    let factor = 2u32.saturating_pow(count.saturating_sub(1));
    first.saturating_mul(factor).min(most)
}

/// The push backoff, which stops the whole subscription for a while.
#[derive(Debug, Default)]
pub(super) struct Pause {
    steps: u32,
    until: Duration,
}

impl Pause {
    pub(super) fn until(&self) -> Duration {
        self.until
    }

    pub(super) fn nacked(&mut self, now: Duration) {
        self.steps = self.steps.saturating_add(1);
        self.until = now.saturating_add(doubled(MIN_PUSH_BACKOFF, self.steps, MAX_PUSH_BACKOFF));
    }

    pub(super) fn acked(&mut self) {
        self.steps = self.steps.saturating_sub(1);
    }
}
