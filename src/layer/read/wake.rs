//! Authenticates a timer's wake, and rebuilds the stored request.

use http::request::Parts;

use super::replay::{Restored, find_request, rebuild};
use crate::body::{self, Buffered};
use crate::delivery::Delivery;
use crate::inbox::storage::http::Supplied;
use crate::inbox::storage::records::Space;
use crate::inbox::storage::request::Overrides;
use crate::layer::config::Config;
use crate::layer::rejection::{Rejection, ReplayRefusal, WakeRefusal};
use crate::timer::dispatch::LocalWake;
use crate::timer::wake::Token;

/// `None` if the wake has nothing to do: its event is closed or listed, or another instance sends it.
pub(in crate::layer) async fn read_wake(
    config: &Config,
    head: &mut Parts,
) -> Result<Option<(Delivery, Restored, Buffered)>, Rejection> {
    if config.queue().is_none() {
        return Err(WakeRefusal::NoTimers.into());
    }
    let token = Token::parse(&head.headers).ok_or(WakeRefusal::Unknown)?;
    let local = head.extensions.remove::<LocalWake>();
    match &local {
        Some(local) if !local.is_for(&config.store, &config.consumer) => {
            return Err(ReplayRefusal::OtherRoute.into());
        }
        Some(local) if !local.claim(config.settings.lease).await? => return Ok(None),
        None if !config.wake_lookups.try_take() => return Err(ReplayRefusal::RateLimited.into()),
        _ => {}
    }
    let _permit = config.store.admit().await?;
    let record = Space::Requests.read(&config.store, &token.request).await?;
    let Some(record) = record.filter(|record| record.is_pending()) else {
        return Ok(None);
    };
    if local.is_none() {
        // Its own request is gone, and would be asked for until the task expires.
        if record.waiter().received_us != token.received_us {
            return Ok(None);
        }
        if record.meta.wait.as_ref().is_none_or(|wait| !wait.accepts(&token.secret)) {
            return Err(WakeRefusal::Unknown.into());
        }
        config.wake_lookups.refund();
    }
    let buffered = body::reserve(record.data_len, config.limits)?;
    let Some(record) = record.with_payload().await?.filter(|record| record.is_open()) else {
        return Ok(None);
    };
    let request = find_request(config, &record, head, false)?;
    let delivery = rebuild(config, &record, request, &Supplied::default(), head)?;
    let overrides =
        Overrides { skips_wait: local.is_some_and(|local| local.skips_wait()), ..Overrides::default() };
    Ok(Some((delivery, Restored { record, overrides, wake: Some(token) }, buffered)))
}
