//! Keeps callers and tenants apart where the route's key rule alone would give them the same key.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sha2::{Digest as _, Sha256};

use crate::delivery::{Delivery, Origin};
use crate::key_rule::TENANT;
use crate::layer::config::Config;
use crate::layer::read::per_route::OWNED;
use crate::layer::rejection::{Rejection, UnownedKey};
use crate::sender::CloudScheduler;
use pushonce_core::key::spaces::Space;
use pushonce_core::key::spaces::hash;
use pushonce_core::key::{Key, KeyInLogs, join, split};
use pushonce_core::lease::{Amend, Entry, First, Inspected, RunError, Skip, Status};
use pushonce_core::store::record::{Record, RunMode, State};

/// The minimum time between renewals of a tenant's reservation of a key. The reservation can't expire in between, because
/// stores keep a record for a day past its TTL.
const REFRESH_AFTER: Duration = Duration::from_secs(60 * 60);

/// How far Pub/Sub's clock may be ahead of an instance's.
const CLOCK_SKEW: Duration = Duration::from_secs(10);

pub(super) fn applies_to(delivery: &Delivery) -> bool {
    (delivery.origin().is_some() && !delivery.is_restored()) || tenant(delivery).is_some()
}

/// The hash of the message's tenant: from the `tenant@` prefix of `task-scope`, or else from the `TENANT` attribute.
fn tenant(delivery: &Delivery) -> Option<String> {
    let in_scope = || Some(hash(delivery.attribute("task-scope")?.split_once('@')?.0));
    in_scope().or_else(|| delivery.attribute(TENANT).map(str::to_owned))
}

/// Returns the key to claim: `key` itself, or a variant if another caller, tenant or scheduled run could derive `key` too.
pub(super) async fn isolate(
    config: &Config,
    delivery: &Delivery,
    task: Option<&str>,
    key: Key,
) -> Result<Key, Rejection> {
    let rule = &config.key;
    let uses = |attribute| rule.uses_attribute(delivery, task, attribute);
    // A message id or a task id is unique already, so a key made from one needs no caller or tenant prefix.
    let is_unique = rule.uses_message_id(delivery, task) || task == Some(key.text());
    match (delivery.origin(), tenant(delivery).as_deref()) {
        (Some(Origin::Client { caller, former_id, .. }), _) => {
            // `former` is another key under which this request may be stored. If it has a record, running under the new key
            // could repeat the work. Requests with the `guard_methods` have no such records.
            let is_added = |parts: Vec<&str>| config.methods.iter().any(|method| method == parts[0]);
            let former_text = match former_id {
                Some(id) if !split(key.text()).is_some_and(is_added) => {
                    rule.resolve(&Delivery::new(Some(&**id), delivery.body().clone()))?
                }
                _ => None,
            };
            let former = former_text.map_or_else(|| Ok(key.clone()), |text| with_text(config, text))?;
            let own = match caller {
                Some(caller) if !is_unique => with_prefix(config, caller, &key)?,
                _ => key,
            };
            // No former key has the `OWNED` prefix. If `former` has it, the caller chose an id that imitates
            // another caller's key. Skip the lookup then, so that the response doesn't reveal whether that key exists.
            let is_owned = split(former.text()).is_some_and(|parts| parts[0] == OWNED);
            if own != former
                && !is_owned
                && blocks(inspect(config, &former).await?, delivery.digest()?)
                && inspect(config, &own).await?.is_none()
            {
                return Err(Rejection::Unowned(UnownedKey(former)));
            }
            Ok(own)
        }
        _ if is_unique => Ok(key),
        (Some(Origin::ForcedRun), _) if uses(CloudScheduler::SCHEDULE_TIME) => {
            with_text(config, CloudScheduler::forced_key(key.text().to_owned()))
        }
        (_, Some(tenant)) if ![TENANT, "task-id", "task-scope"].into_iter().any(uses) => {
            // The first tenant to use a key gets it without a prefix, and shares it with messages that have no tenant.
            let mut key = key;
            while !may_use(config, delivery, &key, tenant).await? {
                key = with_prefix(config, tenant, &key)?;
            }
            Ok(key)
        }
        _ => Ok(key),
    }
}

/// The request's key, or else `with_credentials` if the request has a record only there. That one is hashed in logs.
pub(super) async fn choose_stored(
    config: &Config,
    key: Key,
    with_credentials: Key,
) -> Result<Key, Rejection> {
    let other = with_credentials.in_logs(KeyInLogs::Hashed);
    let is_stored =
        other != key && inspect(config, &other).await?.is_some() && inspect(config, &key).await?.is_none();
    Ok(if is_stored { other } else { key })
}

/// Whether the record under the request's former key shows work or steps that a run under the new key would repeat.
fn blocks(former: Option<Inspected>, digest: [u8; 32]) -> bool {
    former.is_some_and(|Inspected { record, status, .. }| {
        // `holder` tells a failed run from an operator's reset: a failure leaves it in the record, and a reset removes it.
        let has_failed = record.holder.is_some() && record.runs > 0 && record.digest == Some(digest);
        status != Status::Released || has_failed || !record.data.is_empty()
    })
}

/// Whether this tenant may use the key. Reserves it if nobody has used it yet.
async fn may_use(config: &Config, delivery: &Delivery, key: &Key, tenant: &str) -> Result<bool, Rejection> {
    let live = inspect(config, key).await?;
    match (reserve(config, key, tenant, live.is_none()).await?, live) {
        (None, Some(unowned)) => check_unowned(delivery, key, &unowned).map(|()| true),
        (is_ours, _) => Ok(is_ours == Some(true)),
    }
}

/// Checks whether a tenant's message may use a key that is in use but not reserved for any tenant. Normally it may, because
/// the record could be this tenant's work, which a prefixed key would repeat. Returns an error if the message would inherit
/// another message's result or steps.
fn check_unowned(delivery: &Delivery, key: &Key, found: &Inspected) -> Result<(), Rejection> {
    let Inspected { record, status, .. } = found;
    let is_foreign = match (status, &record.receipt) {
        (Status::Held { left }, _) => return Err(RunError::Skipped(Skip::InProgress { left: *left }).into()),
        (Status::Done { .. } | Status::Started { .. }, Some(receipt)) => {
            if receipt.message == delivery.receipt_fields().message {
                return Ok(());
            }
            receipt.result.is_some()
        }
        _ => {
            let written = UNIX_EPOCH + Duration::from_micros(record.written) + CLOCK_SKEW;
            !record.data.is_empty()
                && delivery.publish_time().is_some_and(|time| written < SystemTime::from(time))
        }
    };
    if is_foreign {
        return Err(Rejection::Unowned(UnownedKey(key.clone())));
    }
    tracing::warn!(target: "pushonce::layer::isolation", %key, "a tenant's message shares a record that names no tenant: if that was other work, reset the key and send the message again");
    Ok(())
}

/// Reserves an unused key for `tenant`. Returns whether the reservation is this tenant's, or `None` if the key is already in
/// use without a reservation.
async fn reserve(
    config: &Config,
    key: &Key,
    tenant: &str,
    is_unused: bool,
) -> Result<Option<bool>, Rejection> {
    let name = Space::Tenants.key(key.in_full()).map_err(RunError::Key)?;
    let entry = Entry { store: config.store.clone(), key: name.in_logs(config.key_in_logs) };
    let ttl = config.settings.ttl.saturating_add(config.settings.time_limit);
    let reserved = entry.amend(if is_unused { First::Nothing } else { First::Unread }, |current, stamp| {
        let owner = match current {
            Some(stored) => stored.record.digest,
            None if !is_unused => return Ok(Amend::Leave(None)),
            None => Some(fingerprint(tenant)),
        };
        let is_ours = Some(owner == Some(fingerprint(tenant)));
        if current.is_some_and(|stored| stored.age < REFRESH_AFTER && stored.record.ttl >= ttl) {
            return Ok(Amend::Leave(is_ours));
        }
        // Renew the reservation even if it is another tenant's. If it expired, this tenant could take the unprefixed key,
        // and repeat the work that it has already done under its prefixed key.
        let record =
            Record { state: State::Done, digest: owner, ..Record::blank(RunMode::Lock, Duration::ZERO, ttl) };
        Ok(Amend::Write(Box::new(record.stamped(stamp)), is_ours))
    });
    Ok(reserved.await.map_err(RunError::Store)?.value)
}

fn fingerprint(tenant: &str) -> [u8; 32] {
    Sha256::digest(tenant).into()
}

async fn inspect(config: &Config, key: &Key) -> Result<Option<Inspected>, Rejection> {
    let found = config.store.inspect(key).await.map_err(RunError::Store)?;
    Ok(found.filter(|found| {
        found.status != Status::Expired && found.age < found.record.ttl.saturating_add(found.record.lease)
    }))
}

fn with_prefix(config: &Config, owner: &str, key: &Key) -> Result<Key, Rejection> {
    with_text(config, join(&[OWNED.to_owned(), owner.to_owned(), key.text().to_owned()]))
}

fn with_text(config: &Config, text: String) -> Result<Key, Rejection> {
    Ok(Key::new(config.consumer.clone(), text).map_err(RunError::Key)?.in_logs(config.key_in_logs))
}
