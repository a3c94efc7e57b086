//! Chooses the key that an event claims. That is the key which its rule has derived, unless the store shows that its work
//! is under another spelling, belongs to another caller or tenant, or is that of a redriven message's original.

mod former;
mod isolation;
mod redriven;

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;

use self::redriven::find_original_key;
use crate::delivery::Origin;
use crate::inbox::change::reopen::reopen_for_redriven;
use crate::inbox::storage::address::{self, Role};
use crate::layer::config::Config;
use crate::layer::read::key::{Event, Spellings, continued_key, find_key, job_under};
use crate::layer::rejection::Rejection;
use crate::pubsub::dead_letter::REDRIVEN_FROM;
use pushonce_core::__private::NoWait;
use pushonce_core::lease::Entry;

/// Sets the event's job. Most events need no call of the store here.
pub(in crate::layer) async fn choose(
    config: &Config,
    event: &mut Event,
    head: &Parts,
    spellings: Spellings,
) -> Result<(), Rejection> {
    let (delivery, id) = (&event.delivery, event.task_id.as_deref());
    let mut former = None;
    if spellings.has_former() {
        let _permit = Box::pin(config.store.admit()).await?;
        event.is_admitted = true;
        former = Box::pin(spellings.find_former(config, event, head)).await?;
        // During a rollout, another instance may still derive the spelling of the sender.
        if let Some(key) = spellings
            .as_written
            .filter(|_| former.is_none() && !config.is_deferred && !delivery.is_restored())
        {
            event.alias_job = Some(Box::new(job_under(config, delivery, key)?));
        }
    }
    let mut job = job_under(config, delivery, former.unwrap_or(spellings.key))?;
    if let Some(entity) = job.entity.as_mut().filter(|_| head.extensions.get::<NoWait>().is_some()) {
        entity.settings.wait = Duration::ZERO;
    }
    let is_isolated = isolation::applies_to(delivery) && continued_key(config, delivery).is_none();
    let is_by_id = || id.is_none() && config.key.uses_message_id(delivery, None);
    // A copy may have been stored without a key, so its replay must derive the key that its delivery would.
    let is_redriven = delivery.attribute(REDRIVEN_FROM).is_some()
        && (!delivery.is_restored() || (delivery.is_stored_replay() && is_by_id()))
        && address::role_of_push(delivery) != Some(Role::PassedOn);
    if is_isolated || is_redriven || id.is_some() {
        let _permit = Box::pin(config.store.admit()).await?;
        event.is_admitted = true;
        if is_isolated {
            let mut key = Box::pin(isolation::isolate(config, delivery, id, job.entry.key.clone())).await?;
            if let Some(Origin::Client { id_with_credentials: Some(whole), .. }) = delivery.origin()
                && is_by_id()
                && let Ok(Some(other)) =
                    find_key(config, &head.method, &delivery.clone().with_message_id(whole.clone()), id)
            {
                key = Box::pin(isolation::choose_stored(config, key, other.key)).await?;
            }
            job.entry = Arc::new(Entry { store: config.store.clone(), key });
        }
        if is_redriven {
            let is_by_id = is_by_id();
            let original = match id {
                None => Box::pin(find_original_key(config, delivery, &job.entry.key)).await?,
                Some(_) => None,
            };
            match original {
                Some(key) => {
                    let current = std::mem::replace(&mut job, job_under(config, delivery, key)?);
                    event.alias_job = (!is_by_id).then(|| Box::new(current));
                }
                None if !is_by_id => Box::pin(reopen_for_redriven(&job.entry)).await?,
                None => {}
            }
        }
    }
    event.job = Some(job);
    Ok(())
}
