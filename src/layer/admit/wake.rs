//! Lets a timer's wake in: authenticates it, waits until the `concurrency` limit lets it run, and loads its stored request.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use tokio::time::sleep;

use super::replay::Restored;
use crate::body::{self, Buffered};
use crate::delivery::Delivery;
use crate::inbox::storage::grant::Overrides;
use crate::inbox::storage::http::Supplied;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::timer::is_replaced;
use crate::layer::config::Config;
use crate::layer::read::stored::{find_request, rebuild};
use crate::layer::rejection::{Rejection, ReplayRefusal, ServiceDown, WakeRefusal};
use crate::timer::dispatch::LocalWake;
use crate::timer::queue::{CREATE_TIMEOUT, create_timer};
use crate::timer::route::RouteTimers;
use crate::timer::screen::Verified;
use crate::timer::slots::Slot;
use crate::timer::wake::{Token, Wake};
use pushonce_core::key::spaces::Space;
use pushonce_core::task;
use pushonce_core::time::micros;

/// How long a wake is postponed if the route stays at its `concurrency` limit.
const POSTPONEMENT: Duration = Duration::from_secs(1);

pub(in crate::layer) struct Woken {
    pub(in crate::layer) delivery: Delivery,
    pub(in crate::layer) restored: Restored,
    pub(in crate::layer) buffered: Buffered,
    pub(in crate::layer) slot: Option<Arc<Slot>>,
}

/// Returns the event that a wake should run. `None` means to ack the wake without a run: the event is closed or a dead
/// letter, another instance is handling the wake, or the wake was postponed.
pub(in crate::layer) async fn accept_wake(
    config: &Config,
    head: &mut Parts,
) -> Result<Option<Woken>, Rejection> {
    let token = Token::parse(&head.headers);
    let Some(timers) = config.route_timers() else {
        return match token {
            Some(token) if has_ended(config, &token).await => Ok(None),
            _ => Err(WakeRefusal::NoTimers.into()),
        };
    };
    let token = token.ok_or(WakeRefusal::Unknown)?;
    let (local, is_down) =
        (head.extensions.remove::<LocalWake>(), head.extensions.get::<ServiceDown>().is_some());
    let (record, slot) = match &local {
        Some(local) if !local.is_for(&config.store, &config.consumer) => {
            return Err(ReplayRefusal::OtherRoute.into());
        }
        Some(local) if is_down => {
            local.decline();
            return Ok(None);
        }
        Some(local) if !local.claim(config.settings.lease).await? => return Ok(None),
        Some(local) => (read_request(config, &token).await?, local.slot()),
        None => {
            let Some(record) = authenticate(config, timers, head, &token).await? else { return Ok(None) };
            find_request(config, &record, head, false)?;
            if is_down {
                return Err(Rejection::ServiceDown);
            }
            match timers.slots.try_acquire(record.entity.as_ref()) {
                Some(slot) => (Some(record), Some(Arc::new(slot))),
                None => {
                    let Some(slot) = wait_for_slot(config, timers, record, &token).await? else {
                        return Ok(None);
                    };
                    let record = read_request(config, &token).await?;
                    (record.filter(|record| token.is_of(record)), Some(Arc::new(slot)))
                }
            }
        }
    };
    let Some(record) = record.filter(|record| record.is_pending()) else { return Ok(None) };
    let buffered = body::reserve(record.data_len, config.limits)?;
    let permit = config.store.admit().await?;
    let Some(record) = record.with_payload().await?.filter(|record| record.is_open()) else {
        return Ok(None);
    };
    drop(permit);
    let request = find_request(config, &record, head, false)?;
    let delivery = rebuild(config, &record, request, &Supplied::default(), head)?;
    head.extensions.insert(Wake);
    let overrides =
        Overrides { skips_wait: local.is_some_and(|local| local.skips_wait()), ..Overrides::default() };
    Ok(Some(Woken { delivery, restored: Restored { record, overrides, wake: Some(token) }, buffered, slot }))
}

async fn read_request(config: &Config, token: &Token) -> Result<Option<RequestRecord>, Rejection> {
    let _permit = config.store.admit().await?;
    Ok(records::read(&config.store, Space::Requests, &token.request).await?)
}

/// True if the event no longer needs this wake, as after a discard. Even a route without timers acks such a wake.
async fn has_ended(config: &Config, token: &Token) -> bool {
    !config.is_disabled
        && config.replay_lookups.try_take()
        && read_request(config, token).await.is_ok_and(|found| found.is_none_or(|found| !token.is_of(&found)))
}

/// Checks the secret of a wake that came over HTTP, and returns its stored request. `None` if the wake is no longer needed.
async fn authenticate(
    config: &Config,
    timers: &RouteTimers,
    head: &mut Parts,
    token: &Token,
) -> Result<Option<RequestRecord>, Rejection> {
    if let Some(Verified(record)) = head.extensions.remove()
        && record.at.store.is(&config.store)
    {
        return Ok(Some(Arc::unwrap_or_clone(record)));
    }
    if !timers.lookups.try_take() {
        return Err(ReplayRefusal::RateLimited.into());
    }
    let Some(record) = read_request(config, token).await?.filter(|record| token.is_of(record)) else {
        return Ok(None);
    };
    if !token.has_secret_of(&record) {
        // A stored request keeps only a few timer secrets, and each signal adds one, so a genuine wake's secret may have
        // been evicted. If a newer timer has replaced this wake's timer, ack the wake instead of rejecting it.
        let has_ended = is_replaced(&record, token.timer).await?;
        return if has_ended { Ok(None) } else { Err(WakeRefusal::Unknown.into()) };
    }
    timers.lookups.refund();
    Ok(Some(record))
}

/// Waits up to half a lease for a `concurrency` slot. If none becomes free, postpones the wake and returns `None`. The wait
/// can't make Cloud Tasks time out, because a wake's deadline is the handler's time limit plus one lease.
async fn wait_for_slot(
    config: &Config,
    timers: &RouteTimers,
    record: RequestRecord,
    token: &Token,
) -> Result<Option<Slot>, Rejection> {
    let record = record.without_data();
    tokio::select! {
        biased;
        () = task::stopping() => {}
        slot = timers.slots.acquire(record.place()) => return Ok(Some(slot)),
        () = sleep(config.settings.lease / 2) => {}
    }
    config.report_backlog(record.place().due_us).await;
    // Cloud Tasks would count a nack as a failure and slow down the whole queue, so ack this wake and create a later one.
    let (queue, at_us) =
        (config.queue().ok_or(WakeRefusal::NoTimers)?, micros(config.store.clock().wall() + POSTPONEMENT));
    create_timer(queue, &record, token.clone(), at_us, config.wake_time_limit(), CREATE_TIMEOUT).await?;
    Ok(None)
}
