//! `Reply`: what a layer's response says about its delivery.

use http::response::Parts;
use pushonce::Outcome;
use pushonce_core::__private::LossyStep;
use pushonce_core::chain::chain;
use pushonce_core::lease::{Cause, Reason};
use pushonce_core::outcome::HEADER;

use crate::Failed;

#[derive(Debug)]
pub struct Reply {
    pub status: http::StatusCode,
    /// `None` if no layer responded.
    pub outcome: Option<Outcome>,
    /// Why the message failed or was rejected, as the log has it.
    pub error: Option<String>,
}

impl Reply {
    /// Fails if the value of a step doesn't survive JSON.
    pub fn read(parts: &Parts) -> Result<Self, Failed> {
        if let Some(LossyStep(why)) = parts.extensions.get() {
            return Err(why.to_string());
        }
        let outcome = Self::outcome_of(&parts.headers);
        let reason = parts.extensions.get().map(|Reason(text)| text.clone());
        let error = reason.or_else(|| parts.extensions.get().map(|Cause(error)| chain(&***error)));
        let error = error.map(|error| match outcome {
            Some(Outcome::Unavailable) if has_timed_out(&error) && is_clock_paused() => {
                format!("{error} (tokio's clock is paused, so a real database gets no time to respond)")
            }
            _ => error,
        });
        Ok(Self { status: parts.status, outcome, error })
    }

    pub(crate) fn outcome_of(headers: &http::HeaderMap) -> Option<Outcome> {
        Outcome::from_name(headers.get(HEADER)?.to_str().ok()?)
    }

    pub fn is_acked(&self) -> bool {
        matches!(self.status.as_u16(), 102 | 200 | 201 | 202 | 204)
    }
}

fn has_timed_out(error: &str) -> bool {
    ["in time", "within", "timed out"].iter().any(|words| error.contains(words))
}

pub fn is_clock_paused() -> bool {
    let before = tokio::time::Instant::now();
    std::thread::sleep(std::time::Duration::from_micros(1));
    before.elapsed().is_zero()
}
