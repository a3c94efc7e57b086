//! Notes in an event's request what it waits for, and creates its timer.
//!
//! The request comes first, because a wake that finds none is acked.

use std::time::Duration;

use super::keeper::Keeper;
use crate::inbox::storage::letter::Source;
use crate::inbox::storage::records::RequestRecord;
use crate::inbox::storage::request::StoredRequest;
use crate::inbox::storage::wait::{Awaited, OVERDUE_LEASES, Wait, WaitReason};
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::timer::queue;
use crate::timer::wake::Token;
use pushonce_core::__private::Parked;
use pushonce_core::key::spaces::hash;
use pushonce_core::lease::Lease;
use pushonce_core::random::{self, Id};
use pushonce_core::store::StoreError;
use pushonce_core::time::{duration_micros, micros};

/// A longer wait takes several timers. Each wake renews the request and the chunks, and Cloud Tasks keeps a task for 31
/// days at most.
const MAX_TIMER: Duration = Duration::from_secs(14 * 24 * 60 * 60);
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a wake that has found no slot stays away.
const POSTPONEMENT: Duration = Duration::from_secs(1);
/// A wake that is early by less than this waits in the process, because clocks differ.
const MAX_SKEW: Duration = Duration::from_secs(1);

pub(in crate::layer) const NO_TIMERS: &str = "`retry_after` needs a route with timers: add `.timers()` to its layer, or \
    `timers` in the proxy. `at_most_once`, `Idempotency-Key` and `PUSHONCE_DISABLED` rule that out";

/// What an event is about to wait for.
#[derive(Debug, Clone)]
pub(in crate::layer) struct Plan {
    pub(in crate::layer) reason: WaitReason,
    pub(in crate::layer) step: Option<String>,
    pub(in crate::layer) due_us: u64,
}

impl Plan {
    pub(in crate::layer) fn after(keeper: &Keeper, reason: WaitReason, delay: Duration) -> Self {
        Self { reason, step: None, due_us: keeper.now_us().saturating_add(duration_micros(delay)) }
    }
}

/// The timer of a plan, and the wait that lets its wake in.
pub(super) struct Prepared {
    pub(super) wait: Wait,
    at_us: u64,
    secret: String,
    timer: Id,
}

/// Why the event must not be acked for a timer, with the remedy.
pub(in crate::layer) fn check_can_wait(keeper: &Keeper, event: &Event) -> Result<(), String> {
    keeper.config.queue().ok_or(NO_TIMERS)?.check()?;
    if event.job.is_none() {
        return Err("a message without a key can't wait: check the route's key rule".to_owned());
    }
    let stored = keeper.open_record().map_or_else(|| keeper.arrived(event), |record| &record.request);
    let http = stored.http.as_ref().ok_or("its request is not stored")?;
    match http.omitted.iter().find(|field| keeper.config.field_policy.is_lost_silently(field)) {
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

/// Names each header that the handler has now and would lack in a wake, unless the route expects that.
pub(super) fn warn_of_omitted_headers(keeper: &Keeper, event: &Event) {
    let config = &keeper.config;
    let has_token = config.sender.as_ref().is_none_or(|sender| sender.has_google_token());
    let omitted = keeper.arrived(event).http.iter().flat_map(|http| &http.omitted);
    for field in
        omitted.filter(|field| field.starts_with("header:") && !config.field_policy.is_omitted(field))
    {
        if !(keeper.is_senders_credential(field) || (has_token && field.ends_with("authorization"))) {
            config.warn_once(&format!(
                "`{field:.80}` looks like a credential and is not stored, so the handler doesn't get it in a wake: add it \
                 to `store_fields`, or to `omit_fields` if the handler doesn't need it"
            ));
        }
    }
}

/// Wakes the event soon after the one that has parked its key.
pub(super) async fn wait_behind(
    keeper: &mut Keeper,
    event: &Event,
    parked: &Parked,
) -> Result<(), StoreError> {
    let pause = duration_micros(random::jitter(keeper.config.settings.lease));
    let due_us = parked.wake_us.max(keeper.now_us()).saturating_add(pause);
    schedule(keeper, event, Plan { reason: WaitReason::Duplicate, step: None, due_us }, None, None)
        .await
        .map(drop)
}

pub(super) async fn wait_out_skew(keeper: &Keeper, request: &StoredRequest) {
    let early = request.meta.wait.as_ref().map_or(0, |wait| wait.due_us.saturating_sub(keeper.now_us()));
    if (1..duration_micros(MAX_SKEW)).contains(&early) {
        tokio::time::sleep(Duration::from_micros(early)).await;
    }
}

/// Returns what the key can be parked with. `error` is that of the run which has just ended.
pub(in crate::layer) async fn schedule(
    keeper: &mut Keeper,
    event: &Event,
    plan: Plan,
    error: Option<String>,
    lease: Option<&Lease>,
) -> Result<Parked, StoreError> {
    let signal = plan.step.clone().filter(|_| plan.reason == WaitReason::Signal);
    let (has_run, mut prepared) = (plan.reason.parks(), prepare(keeper, plan));
    let service = || keeper.config.queue().and_then(|queue| queue.service());
    let awaited = signal.map(|name| Box::new(Awaited { name, timer: prepared.timer, service: service() }));
    let (arrival, moved_to) = ((!keeper.is_restored).then(|| keeper.arrival()), keeper.moved_to.clone());
    if !keeper.is_restored {
        warn_of_omitted_headers(keeper, event);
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
            // A dead letter that a replay has resumed is none any more.
            (stored.source, stored.reason) = (Source::Unfinished, None);
            stored.meta.error.clone_from(&error);
            stored.note_run(arrival);
        }
    };
    keeper.write_after_run(event, &change).await?;
    // The handler reads the mailbox, a sender writes it and finds no wait in the request, and only then is the wait
    // written. So the mailbox is read again.
    if let Some((awaited, lease)) = awaited.zip(lease)
        && lease.is_signalled(&awaited.name).await?
    {
        let now_us = keeper.now_us();
        let overdue_us = now_us.saturating_add(prepared.wait.overdue_us - prepared.at_us);
        (prepared.at_us, prepared.wait.due_us, prepared.wait.overdue_us) = (now_us, now_us, overdue_us);
        let make_due = |stored: &mut StoredRequest| {
            if let Some(wait) = &mut stored.meta.wait {
                (wait.due_us, wait.overdue_us) = (now_us, overdue_us);
            }
        };
        keeper.update_open(&make_due).await?;
    }
    create_timer(keeper, prepared, CREATE_TIMEOUT).await
}

pub(super) fn prepare(keeper: &Keeper, Plan { reason, step, due_us }: Plan) -> Prepared {
    let at_us = due_us.min(keeper.now_us().saturating_add(duration_micros(MAX_TIMER)));
    let margin = duration_micros(keeper.config.settings.lease.saturating_mul(OVERDUE_LEASES));
    let secret = match &keeper.wake {
        _ if keeper.config.queue().is_none_or(|queue| !queue.needs_secret()) => String::new(),
        // So a wake never pushes the secret of a live timer out of the request.
        Some(token) if !token.secret.is_empty() => token.secret.clone(),
        _ => random::id().to_string(),
    };
    let secrets = (!secret.is_empty()).then(|| hash(&secret)).into_iter().collect();
    let reason = if reason == WaitReason::Signal { WaitReason::Sleep } else { reason };
    Prepared {
        timer: random::id(),
        wait: Wait { reason, step, due_us, overdue_us: at_us.saturating_add(margin), secrets },
        at_us,
        secret,
    }
}

pub(super) async fn create_timer(
    keeper: &Keeper,
    prepared: Prepared,
    limit: Duration,
) -> Result<Parked, StoreError> {
    let Prepared { wait: Wait { due_us, overdue_us, .. }, at_us, secret, timer } = prepared;
    let gone = || StoreError::unavailable("an operator has closed the event during its run");
    let record = keeper.open_record().ok_or_else(gone)?;
    let waiter = record.waiter();
    let token = Token { request: waiter.request.clone(), received_us: waiter.received_us, timer, secret };
    send_to_queue(&keeper.config, record, token, at_us, limit).await?;
    Ok(Parked { waiter, timer, due_us, wake_us: at_us, overdue_us })
}

/// Replaces a task with a later one that has the same token. A nack would slow down its whole queue, and look like a
/// failure there.
pub(in crate::layer) async fn postpone(
    config: &Config,
    record: &RequestRecord,
    token: Token,
) -> Result<(), StoreError> {
    let at_us = micros(config.store.clock().wall() + POSTPONEMENT);
    send_to_queue(config, record, token, at_us, CREATE_TIMEOUT).await
}

async fn send_to_queue(
    config: &Config,
    record: &RequestRecord,
    token: Token,
    at_us: u64,
    limit: Duration,
) -> Result<(), StoreError> {
    let queue = config.queue().ok_or_else(|| StoreError::unavailable(NO_TIMERS))?;
    let time_limit = config.settings.time_limit.saturating_add(config.settings.lease);
    queue::create_timer(queue, record, token, at_us, time_limit, limit).await
}
