//! Counts and logs rejected requests, and reports which forms of token `platform` accepts.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::HeaderMap;
use tracing::Span;

use super::refusal::Refusal;
use super::token::{Claims, Expected, Token};
use crate::delivery::Trace;
use pushonce_core::chain::chain;
use pushonce_core::meter;
use pushonce_core::outcome::Outcome;
use pushonce_core::time::{Clock, Stopwatch};

/// Each reason is logged once in this time, so that an unauthenticated caller can't fill the log.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The most characters of a received text in the log.
const MAX_LOGGED_CHARS: usize = 200;

/// The event on which the Terraform module alerts.
const MIXED_TOKENS: &str = "mixed-tokens";

#[derive(Debug, Default)]
pub(super) struct Reports {
    /// When each reason was last logged.
    logged: Mutex<HashMap<&'static str, Reported>>,
    saw_signed: AtomicBool,
    saw_stripped: AtomicBool,
}

#[derive(Debug)]
struct Reported {
    at: Stopwatch,
    /// How many rejections were not logged since then.
    unlogged: u64,
}

impl Reports {
    /// Counts a rejection. Logs it if its reason was not logged recently. Never logs the token.
    pub(super) fn report(
        &self,
        why: &Refusal,
        headers: &HeaderMap,
        claims: Option<&Claims>,
        expected: &Expected,
        clock: &Arc<dyn Clock>,
    ) {
        meter::unauthorized(why.reason());
        let Some(unlogged) = self.due(why.reason(), clock) else { return };
        let audience = claims.and_then(Claims::audience).map(|text| shown(&text));
        let email = claims.and_then(Claims::email).map(shown);
        let _joined = joined(headers).entered();
        tracing::error!(
            event = Outcome::Unauthorized.name(),
            status = why.status().as_u16(),
            reason = why.reason(),
            expected_audience = expected.audiences.join(", "),
            audience,
            expected_email = expected.callers.join(", "),
            email,
            unlogged,
            error = chain(why),
        );
    }

    /// Notes the form of a token that `platform` accepted. Google treats all pushes alike, so a second form suggests
    /// forged tokens on a public service.
    pub(super) fn note_accepted(&self, token: &Token<'_>, clock: &Arc<dyn Clock>) {
        let is_mixed = if token.is_stripped() {
            self.saw_stripped.store(true, Ordering::SeqCst);
            self.saw_signed.load(Ordering::SeqCst)
        } else if self.saw_signed.swap(true, Ordering::SeqCst) {
            return;
        } else {
            tracing::info!(
                "push tokens arrive signed, so `PUSHONCE_PUSH_AUTH=verify` works here and is safer than `platform`, which \
                 also accepts stripped tokens: anybody can forge those if the service is ever made public. With the \
                 Terraform module, set `auth = \"verify\"` instead"
            );
            self.saw_stripped.load(Ordering::SeqCst)
        };
        if is_mixed && let Some(unlogged) = self.due(MIXED_TOKENS, clock) {
            tracing::error!(
                event = MIXED_TOKENS,
                unlogged,
                "this instance accepted both signed and stripped push tokens, so the stripped ones may be forged: \
                 check that the service requires authentication, and set `PUSHONCE_PUSH_AUTH=verify`, or \
                 `auth = \"verify\"` in the Terraform module"
            );
        }
    }

    /// How many rejections were not logged since the last line. `None` if the next line is not due yet.
    fn due(&self, reason: &'static str, clock: &Arc<dyn Clock>) -> Option<u64> {
        let mut reported = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = reported.get_mut(reason).filter(|last| last.at.elapsed() < LOG_INTERVAL) {
            last.unlogged += 1;
            return None;
        }
        let now = Reported { at: Stopwatch::start(clock), unlogged: 0 };
        Some(reported.insert(reason, now).map_or(0, |last| last.unlogged))
    }
}

/// A span that joins the line to the request's trace, because the delivery's span is not open yet.
fn joined(headers: &HeaderMap) -> Span {
    let trace = Trace::of(headers);
    tracing::error_span!(
        target: "pushonce::delivery",
        "push",
        trace_id = trace.map(|trace| trace.id()),
        span_id = trace.and_then(|trace| trace.span_id()),
        trace_sampled = trace.and_then(|trace| trace.sampled()),
    )
}

/// A received text, cut and escaped, so that it can't fake a log line.
fn shown(text: &str) -> String {
    let mut shown: String = text.chars().take(MAX_LOGGED_CHARS).flat_map(char::escape_default).collect();
    if text.chars().nth(MAX_LOGGED_CHARS).is_some() {
        shown.push_str("...");
    }
    shown
}
