//! Derives the keys of an event.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, Method};

use super::{per_route, version};
use crate::delivery::{Delivery, Origin, Shape};
use crate::follow::Follow;
use crate::inbox::storage::grant::Overrides;
use crate::inbox::storage::progress::Binding;
use crate::inbox::storage::request::StoredRequest;
use crate::key_rule::CONTINUED_KEY;
use crate::layer::config::Config;
use crate::layer::options::PayloadCheck;
use crate::layer::rejection::{Rejection, Unkeyed};
use pushonce_core::__private::{EventVersion, event_name};
use pushonce_core::execution::{Job, SERIALIZE_WAIT, Settings};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{InvalidKey, Key, join, split};
use pushonce_core::lease::{Entry, Lease, ReceiptFields, RunError, Skip};
use pushonce_core::store::record::RunMode;

/// A decoded delivery from any sender, with its keys.
pub(in crate::layer) struct Event {
    pub(in crate::layer) delivery: Delivery,
    /// The event's key, with the settings for claiming it. `None` for an event without a key.
    pub(in crate::layer) job: Option<Job>,
    /// Set if a redriven message runs under the original message's key. This job claims the current rule's key as well.
    pub(in crate::layer) alias_job: Option<Box<Job>>,
    /// The job that locks the entity of `serialize`, for an event that has an entity but no key.
    pub(in crate::layer) keyless_job: Option<Box<Job>>,
    pub(in crate::layer) version: Option<Box<EventVersion>>,
    /// The stored request of an older event that this one has replaced without a run, because its own key was cancelled.
    pub(in crate::layer) replaced: Option<Box<str>>,
    value_digest: OnceLock<Option<Box<[u8; 32]>>>,
    pub(in crate::layer) overrides: Overrides,
    /// The id of the message's task, if the layer has a [`Follow`](crate::layer::Follow).
    pub(in crate::layer) task_id: Option<String>,
    /// True if `store.admit()` (load shedding) has already let the event through, so that the claim needn't call it again.
    pub(in crate::layer) is_admitted: bool,
    /// Whether the event has no key, and may run without one.
    pub(in crate::layer) is_unguarded: bool,
    pub(in crate::layer) is_undecoded: bool,
    /// Whether Google's Pub/Sub emulator has pushed the message, or the stored request that is run again.
    pub(in crate::layer) is_from_emulator: bool,
    /// False if the event doesn't run under the key that the current rule derives, as after a rule change or `--from-start`.
    pub(in crate::layer) has_derived_key: bool,
}

/// An event's key, and the other spellings under which its work may be stored.
pub(in crate::layer) struct Spellings {
    pub(in crate::layer) key: Key,
    /// With a whole number as the sender wrote it, such as `5.0`.
    pub(in crate::layer) as_written: Option<Key>,
    /// Without the path that `keys_per_route` adds.
    pub(in crate::layer) without_route: Vec<Key>,
}

impl Event {
    pub(in crate::layer) fn new(delivery: Delivery) -> Self {
        Self {
            delivery,
            job: None,
            alias_job: None,
            keyless_job: None,
            version: None,
            replaced: None,
            value_digest: OnceLock::new(),
            overrides: Overrides::default(),
            task_id: None,
            is_admitted: false,
            is_unguarded: false,
            is_undecoded: false,
            is_from_emulator: false,
            has_derived_key: true,
        }
    }

    pub(in crate::layer) fn key(&self) -> Option<&Key> {
        self.job.as_ref().map(|job| &job.entry.key)
    }

    pub(in crate::layer) fn is_wake(&self) -> bool {
        self.delivery.is_restored() && !self.delivery.is_stored_replay()
    }

    /// The stored request of the older event that this one has replaced under `newest`, if that is still open.
    pub(in crate::layer) fn replaced_request<'a>(&'a self, lease: Option<&'a Lease>) -> Option<&'a str> {
        lease.map_or(self.replaced.as_deref(), |lease| lease.holder().replaced_request())
    }

    pub(in crate::layer) fn entity(&self) -> Option<&Key> {
        let job = self.job.as_ref().map_or(self.keyless_job.as_deref(), |job| job.entity.as_deref());
        job.map(|job| &job.entry.key)
    }

    /// Whether to nack the event, instead of acking it as a duplicate, because its key was used with a different payload.
    pub(in crate::layer) fn is_nacked_conflict(&self, config: &Config, skip: &Skip) -> bool {
        // A conflict is acked by default, with three exceptions. The other payload's run is unfinished (no receipt). The
        // check is `Refuse`. Or the key is the message id, so two different messages must have the same id.
        matches!(skip, Skip::Duplicate { conflict: true, receipt }
            if receipt.is_none() || config.check == PayloadCheck::Refuse || config.is_keyed_by_id(self.task_id.as_deref()))
    }

    pub(in crate::layer) fn entity_tag(&self) -> Option<String> {
        self.entity().map(|entity| event_name(entity.text()))
    }

    /// A hash of the payload that ignores formatting, such as JSON whitespace. `None` if the route doesn't compare payloads.
    pub(in crate::layer) fn canonical_digest(&self, headers: &HeaderMap) -> Option<[u8; 32]> {
        self.job.as_ref()?.digest?;
        self.value_digest
            .get_or_init(|| self.delivery.canonical_digest(headers).map(Box::new))
            .as_deref()
            .copied()
    }

    /// Prepares a replay or a wake to run under the key in its stored request. `underived` is the error from `derive_keys`,
    /// if any. It is returned only if the stored key isn't enough to run the event.
    pub(in crate::layer) fn fit_to_request(
        &mut self,
        config: &Config,
        request: &StoredRequest,
        underived: Option<Rejection>,
    ) -> Option<Rejection> {
        let lacks_part = request.binding() == Binding::Missing
            || (config.newest.is_some() && self.version.is_none())
            || (request.key.is_none() && config.serialize.is_some() && self.entity().is_none());
        // The stored key may have a caller's or a tenant's prefix, which a replay can't derive. So under an unchanged key
        // rule, a derived key that differs from the stored key is wrong. Drop it.
        let is_same_rule = match &request.meta.rule {
            Some(rule) => config.rule_tag().as_ref() == Some(rule),
            None => (request.key.as_deref().and_then(split).zip(self.key()))
                .is_some_and(|(parts, derived)| parts.contains(&derived.text())),
        };
        if request.key.is_some() && is_same_rule {
            self.job.take_if(|job| request.work_key().as_ref() != Some(&job.entry.key));
        }
        underived.filter(|why| lacks_part || matches!(why, Rejection::Run(RunError::Store(_))))
    }

    /// Runs a dead letter of a topic under the key that has its steps, even if the key rule has changed since.
    pub(in crate::layer) fn resume_under(&mut self, config: &Config, key: Key) -> Result<(), Rejection> {
        let is_by_id = config.key.uses_message_id(&self.delivery, self.task_id.as_deref());
        // An unwrapped push leaves no hash of its attributes, so `key` may be that of a message with other attributes.
        if self.key().is_some_and(|own| *own != key)
            && (is_by_id || self.delivery.shape() != Shape::Unwrapped)
        {
            let current = self.job.replace(job_under(config, &self.delivery, key)?);
            self.alias_job = current.filter(|_| !is_by_id).map(Box::new);
        }
        Ok(())
    }

    /// Derives the event's key, or `None` if it runs without one. Sets `rejection` if only its version is missing or invalid.
    pub(in crate::layer) async fn derive_keys(
        &mut self,
        config: &Config,
        head: &Parts,
        rejection: &mut Option<Rejection>,
    ) -> Result<Option<Spellings>, Rejection> {
        if !config.fields.is_empty() {
            self.delivery = self.delivery.clone().with_fields(&config.fields, head);
        }
        if config.has_keys_per_route {
            self.delivery =
                self.delivery.clone().with_route(per_route::path_of(config, &self.delivery, head));
        }
        if let Some(rule) = &config.period {
            self.delivery = self.delivery.clone().with_period(rule.resolve(&self.delivery)?);
        }
        if config.has_fallback {
            let warnings = config.rules().filter_map(|rule| rule.watch_fallback(&self.delivery));
            warnings.for_each(|warning| config.warn_once(&warning));
        }
        if matches!(self.delivery.origin(), Some(Origin::Handshake)) && lacks_part(config, &self.delivery)? {
            self.is_unguarded = true;
            return Ok(None);
        }
        if let Some(rule) = config.newest.as_ref().filter(|_| !config.is_disabled) {
            // Derive the key even if the version is missing, so that the rejected request is stored with its key.
            match Box::pin(version::read(config, rule, &self.delivery)).await {
                Ok(version) => self.version = Some(Box::new(version)),
                Err(why) => *rejection = Some(why),
            }
        }
        let delivery = &self.delivery;
        let id = config.follow.as_deref().and_then(|follow| task_id(follow, delivery));
        self.task_id = id.map(str::to_owned);
        let spellings = find_key(config, &head.method, delivery, id)?;
        if spellings.is_none() {
            if !config.is_disabled {
                self.keyless_job = entity_job(config, delivery, &delivery.receipt_fields())?;
            }
            self.is_unguarded = true;
        }
        Ok(spellings)
    }
}

/// Whether the rule of `key`, `serialize` or `newest` finds no value in the delivery.
fn lacks_part(config: &Config, delivery: &Delivery) -> Result<bool, Rejection> {
    config.rules().try_fold(false, |lacks, rule| Ok(lacks || rule.find(delivery, None)?.is_none()))
}

pub(in crate::layer) fn task_id<'a>(follow: &dyn Follow, delivery: &'a Delivery) -> Option<&'a str> {
    delivery.attribute(follow.attribute()).filter(|id| !id.trim().is_empty() && follow.is_id(id))
}

/// Returns the message's key, or `None` if it may run without one. Under `serialize`, even a message without a key needs an
/// entity. Otherwise it could run concurrently with other messages of that entity.
pub(in crate::layer) fn find_key(
    config: &Config,
    method: &Method,
    delivery: &Delivery,
    task_id: Option<&str>,
) -> Result<Option<Spellings>, Rejection> {
    if config.is_disabled {
        return Ok(None);
    }
    if delivery.is_unidentified()
        && config.serialize.is_none()
        && config.key.find(delivery, task_id)?.is_none()
    {
        if matches!(delivery.origin(), Some(Origin::Unidentified)) {
            config.warn_once(
                "a signed request has no id, so it runs without deduplication: unless it is a handshake, check the \
                 sender's `id` and the key rule, and that the body is not compressed",
            );
        }
        return Ok(None);
    }
    let continued = continued_key(config, delivery);
    let text = match continued {
        Some(key) => Some(Cow::Borrowed(key)),
        None => config.key.find(delivery, task_id)?.or(task_id.map(Cow::Borrowed)),
    };
    // A Slack command usually lacks the fields that the key rule reads, but can't be deferred without a key. Use its id.
    let text = text.or_else(|| {
        delivery
            .message_id()
            .filter(|_| matches!(delivery.origin(), Some(Origin::Command)))
            .map(Cow::Borrowed)
    });
    let Some(text) = text else {
        entity_job(config, delivery, &delivery.receipt_fields())?;
        return if config.allow_unguarded {
            Ok(None)
        } else {
            Err(Unkeyed::new(delivery, "key", &config.key).into())
        };
    };
    Unkeyed::check_length("key", &text)?;
    let respelled = if continued.is_none() { config.key.respell(&text, delivery, task_id)? } else { None };
    let (text, as_written) = match respelled {
        Some(plain) => (Cow::Owned(plain), Some(text)),
        None => (text, None),
    };
    let mut without_route = Vec::new();
    let mut build = |text: Cow<'_, str>| {
        let key = |text| Key::new(config.consumer.clone(), text).map_err(RunError::Key);
        // A PUT or a DELETE is not a duplicate of the POST with the same id, so the method becomes a part of the key.
        let text = if config.adds_method(method) {
            join(&[method.to_string(), text.into_owned()]).into()
        } else {
            text
        };
        // A continued key has its route already. A task is tracked under its id, so only one route can run it.
        if !config.has_keys_per_route || continued.is_some() || task_id == Some(&*text) {
            return key(text);
        }
        without_route.push(key(text.clone())?);
        key(per_route::scoped(delivery, text))
    };
    let (key, as_written) = (build(text)?, as_written.map(&mut build).transpose()?);
    Ok(Some(Spellings { key, as_written, without_route }))
}

/// Builds the job that claims `key` and, under `serialize`, also locks the message's entity.
pub(in crate::layer) fn job_under(config: &Config, delivery: &Delivery, key: Key) -> Result<Job, Rejection> {
    let fields = delivery.receipt_fields();
    let entity = entity_job(config, delivery, &fields)?;
    let digest = config.compares_payloads().then(|| delivery.digest()).transpose()?;
    Ok(Job { entity, ..new_job(config, key, config.settings, digest, fields) })
}

fn entity_job(
    config: &Config,
    delivery: &Delivery,
    fields: &ReceiptFields,
) -> Result<Option<Box<Job>>, Rejection> {
    let Some(rule) = &config.serialize else { return Ok(None) };
    let text =
        rule.find(delivery, None)?.ok_or_else(|| Unkeyed::new(delivery, "entity for `serialize`", rule))?;
    Unkeyed::check_length("entity for `serialize`", &text)?;
    let (scope, text) = match rule.scope_name() {
        Some(scope) => (scope, text),
        None => (config.consumer.as_str(), per_route::scoped(delivery, text)),
    };
    let key = entity_key(scope, &text).map_err(RunError::Key)?;
    let wait = if config.settings.wait.is_zero() { Duration::ZERO } else { SERIALIZE_WAIT };
    let settings = Settings { mode: RunMode::Mutex, wait, ..config.settings };
    Ok(Some(Box::new(new_job(config, key, settings, None, fields.clone()))))
}

/// Strips the `consumer:` prefix from a full key. `None` if the key belongs to another consumer.
fn text_of<'a>(config: &Config, key: &'a str) -> Option<&'a str> {
    key.strip_prefix(config.consumer.as_str())?.strip_prefix(':').filter(|text| !text.is_empty())
}

/// Under `slices`, returns the key that has the finished steps. The previous slice put it in this message's attributes.
pub(in crate::layer) fn continued_key<'a>(config: &Config, delivery: &'a Delivery) -> Option<&'a str> {
    config.next_slices.as_ref()?;
    text_of(config, delivery.attribute(CONTINUED_KEY)?)
        .filter(|text| !per_route::is_of_other_route(delivery, text))
}

fn new_job(
    config: &Config,
    key: Key,
    settings: Settings,
    digest: Option<[u8; 32]>,
    fields: ReceiptFields,
) -> Job {
    let key = key.in_logs(config.key_in_logs);
    let entry = Arc::new(Entry { store: config.store.clone(), key });
    Job { entry, settings, digest, fields, entity: None }
}

/// Builds the key that locks an entity. It uses a reserved consumer name, so it can't collide with a message's key.
pub fn entity_key(scope: &str, text: &str) -> Result<Key, InvalidKey> {
    Space::Entities.key(join(&[scope.to_owned(), text.to_owned()]))
}
