//! Notes in an event's request what it waits for, and creates its timer.
//!
//! The request is written before the timer is created, because a wake that finds no request is acked without a run.

use std::time::Duration;

use super::RequestWriter;
use crate::inbox::storage::request::{Source, StoredRequest};
use crate::inbox::storage::wait::{Awaited, OVERDUE_LEASES, Wait, WaitReason};
use crate::layer::read::key::Event;
use crate::timer::queue::{self, CREATE_TIMEOUT};
use crate::timer::wake::Token;
use pushonce_core::__private::Parked;
use pushonce_core::key::spaces::hash;
use pushonce_core::lease::Lease;
use pushonce_core::random::{self, Id};
use pushonce_core::store::StoreError;
use pushonce_core::time::duration_micros;

/// The longest delay of one timer. A longer wait uses several timers in a row, because Cloud Tasks keeps a task for at most
/// 31 days, and because each wake renews the stored request before it expires.
const MAX_TIMER: Duration = Duration::from_secs(14 * 24 * 60 * 60);
/// A wake comes early if the queue's clock is ahead of ours. Up to this limit, it sleeps instead of setting a new timer.
const MAX_SKEW: Duration = Duration::from_secs(1);

const NO_TIMERS: &str = "`retry_after` needs a route with timers: add `.timers()` to its layer, or \
    `timers` in the proxy. `at_most_once`, `Idempotency-Key` and `PUSHONCE_DISABLED` rule that out, and a function must become a service first";

#[derive(Debug, Clone)]
pub(in crate::layer) struct NextWake {
    pub(in crate::layer) reason: WaitReason,
    pub(in crate::layer) step: Option<String>,
    pub(in crate::layer) due_us: u64,
}

impl NextWake {
    pub(in crate::layer) fn after(writer: &RequestWriter, reason: WaitReason, delay: Duration) -> Self {
        Self { reason, step: None, due_us: writer.now_us().saturating_add(duration_micros(delay)) }
    }
}

/// A timer that isn't created yet. `wait` must first be saved in the stored request, or the timer's wake isn't accepted.
pub(in crate::layer) struct PreparedTimer {
    pub(in crate::layer) wait: Wait,
    at_us: u64,
    secret: String,
    timer: Id,
}

/// Checks that a timer could run the event later with the same request. The error gives the cause and the remedy.
pub(in crate::layer) fn check_can_wait(writer: &RequestWriter, event: &Event) -> Result<(), String> {
    writer.config.queue().ok_or(NO_TIMERS)?.check()?;
    if event.job.is_none() {
        return Err("a message without a key can't wait: check the route's key rule".to_owned());
    }
    let stored = writer.open_record().map_or_else(|| writer.arrived(event), |record| &record.request);
    let http = stored.http.as_ref().ok_or("its request is not stored")?;
    match http.omitted.iter().find(|field| writer.config.field_policy.is_lost_silently(field)) {
        Some(field) if field.starts_with("path:") => {
            Err(format!("the request can't wait, because `{field}` is not stored: add it to `store_fields`"))
        }
        Some(field) => Err(format!(
            "the request can't wait, because `{field}` looks like a credential and is not stored: add it to \
             `store_fields`, or to `omit_fields` if the handler doesn't need it"
        )),
        None => Ok(()),
    }
}

/// Warns of each header that isn't stored, and so will be missing in a wake. Headers omitted on purpose get no warning.
pub(super) fn warn_of_omitted_headers(writer: &RequestWriter, event: &Event) {
    let config = &writer.config;
    let has_token = config.sender.as_ref().is_none_or(|sender| sender.profile().has_google_token);
    let omitted = writer.arrived(event).http.iter().flat_map(|http| &http.omitted);
    for field in
        omitted.filter(|field| field.starts_with("header:") && !config.field_policy.is_omitted(field))
    {
        if !(writer.head.is_senders_credential(field) || (has_token && field.ends_with("authorization"))) {
            config.warn_once(&format!(
                "`{field:.80}` looks like a credential and is not stored, so the handler doesn't get it in a wake: add it \
                 to `store_fields`, or to `omit_fields` if the handler doesn't need it"
            ));
        }
    }
}

/// Sets a timer for an event whose key is parked by another event. The timer fires soon after the parked event's wake.
pub(in crate::layer) async fn wait_behind(
    writer: &mut RequestWriter,
    event: &Event,
    parked: &Parked,
    is_rehearsed: bool,
) -> Result<(), StoreError> {
    let most = writer.config.settings.lease;
    let pause = duration_micros(if is_rehearsed { most } else { random::jitter(most) });
    let due_us = parked.wake_us.max(writer.now_us()).saturating_add(pause);
    schedule(writer, event, NextWake { reason: WaitReason::Duplicate, step: None, due_us }, None, None)
        .await
        .map(drop)
}

pub(super) async fn wait_out_skew(writer: &RequestWriter, request: &StoredRequest) {
    let early = request.meta.wait.as_ref().map_or(0, |wait| wait.due_us.saturating_sub(writer.now_us()));
    if (1..duration_micros(MAX_SKEW)).contains(&early) {
        tokio::time::sleep(Duration::from_micros(early)).await;
    }
}

/// Notes the wait and the last run's `error` in the request, and creates the timer. Returns the data for parking the key.
pub(in crate::layer) async fn schedule(
    writer: &mut RequestWriter,
    event: &Event,
    next: NextWake,
    error: Option<String>,
    lease: Option<&Lease>,
) -> Result<Parked, StoreError> {
    let signal = next.step.clone().filter(|_| next.reason == WaitReason::Signal);
    let (has_run, mut prepared) = (next.reason.parks(), prepare(writer, next));
    let service = || writer.config.queue().and_then(|queue| queue.service());
    let awaited = signal.map(|name| Box::new(Awaited { name, timer: prepared.timer, service: service() }));
    let (arrival, moved_to) = ((!writer.is_restored).then(|| writer.arrival()), writer.moved_to.clone());
    if !writer.is_restored {
        warn_of_omitted_headers(writer, event);
    }
    let change = |stored: &mut StoredRequest| {
        stored.entity = event.entity_tag();
        stored.signal = awaited.clone().or(stored.signal.take());
        stored.meta.wait = Some(prepared.wait.after(stored.meta.wait.take()));
        if let Some((http, path)) = stored.http.as_mut().zip(moved_to.as_deref()) {
            path.clone_into(&mut http.path);
        }
        stored.meta.busy_until_age_ms = None;
        if has_run {
            // If a replay has resumed a dead letter, the event is now an ordinary waiting one again.
            (stored.source, stored.reason) = (Source::Unfinished, None);
            stored.meta.error.clone_from(&error);
            stored.note_run(arrival);
        }
    };
    writer.write_after_run(event, &change).await?;
    // Whoever sends a signal looks for the wait in the stored request, and wakes the event. A signal sent after the handler
    // checked for it, but before the wait was written above, woke nothing. So check for the signal again.
    if let Some((awaited, lease)) = awaited.zip(lease)
        && lease.holder().is_signalled(&awaited.name).await?
    {
        let now_us = writer.now_us();
        let overdue_us = now_us.saturating_add(prepared.wait.overdue_us - prepared.at_us);
        (prepared.at_us, prepared.wait.due_us, prepared.wait.overdue_us) = (now_us, now_us, overdue_us);
        let make_due = |stored: &mut StoredRequest| {
            if let Some(wait) = &mut stored.meta.wait {
                (wait.due_us, wait.overdue_us) = (now_us, overdue_us);
            }
        };
        writer.update_open(&make_due).await?;
    }
    create_timer(writer, prepared, CREATE_TIMEOUT).await
}

pub(super) fn prepare(writer: &RequestWriter, NextWake { reason, step, due_us }: NextWake) -> PreparedTimer {
    let at_us = due_us.min(writer.now_us().saturating_add(duration_micros(MAX_TIMER)));
    let margin = duration_micros(writer.config.settings.lease.saturating_mul(OVERDUE_LEASES));
    let secret = match &writer.wake {
        _ if writer.config.queue().is_none_or(|queue| !queue.needs_secret()) => String::new(),
        // Reuse this wake's secret. A request stores only a few secrets, so adding one could evict that of a pending timer.
        Some(token) if !token.secret.is_empty() => token.secret.clone(),
        _ => random::id().to_string(),
    };
    let secrets = (!secret.is_empty()).then(|| hash(&secret)).into_iter().collect();
    let reason = if reason == WaitReason::Signal { WaitReason::Sleep } else { reason };
    PreparedTimer {
        timer: random::id(),
        wait: Wait { reason, step, due_us, overdue_us: at_us.saturating_add(margin), secrets },
        at_us,
        secret,
    }
}

pub(super) async fn create_timer(
    writer: &RequestWriter,
    prepared: PreparedTimer,
    limit: Duration,
) -> Result<Parked, StoreError> {
    let PreparedTimer { wait: Wait { due_us, overdue_us, .. }, at_us, secret, timer } = prepared;
    let gone = || StoreError::unavailable("an operator has closed the event during its run");
    let record = writer.open_record().ok_or_else(gone)?;
    let waiter = record.waiter();
    let token = Token { request: waiter.request.clone(), received_us: waiter.received_us, timer, secret };
    let queue = writer.config.queue().ok_or_else(|| StoreError::unavailable(NO_TIMERS))?;
    queue::create_timer(queue, record, token, at_us, writer.config.wake_time_limit(), limit).await?;
    Ok(Parked { waiter, timer, due_us, wake_us: at_us, overdue_us })
}
