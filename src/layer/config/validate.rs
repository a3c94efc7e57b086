//! Checks a layer's options at startup.

use std::fmt::Display;

use super::{Config, Mode};
use crate::body::Limits;
use crate::delivery::pointer;
use crate::inbox::storage::credentials::FieldPolicy;
use crate::key_rule::KeyRule;
use crate::layer::options::Options;
use crate::push_auth::PushAuth;
use crate::sizing::{Finding, InvalidSizing, Sizing};
use pushonce_core::__private::env::Env;
use pushonce_core::disabled::disabled;
use pushonce_core::execution::Settings;
use pushonce_core::key::Consumer;
use pushonce_core::outcome::Outcome;
use pushonce_core::store::record::RunMode;

impl Config {
    pub(in crate::layer) fn validate(options: Options) -> Result<Self, InvalidLayer> {
        let is_disabled = options.reads_env && disabled().map_err(InvalidLayer::new)?;
        let consumer = Consumer::new(&options.consumer_name).map_err(InvalidLayer::new)?;
        options.settings.checked().map_err(InvalidLayer::new)?;
        let sizing_warnings = check_sizing(&options).map_err(InvalidLayer::new)?;
        let auth = match &options.sender {
            _ if !options.reads_env => None,
            Some(sender) if !sender.profile().has_google_token => None,
            sender => PushAuth::from_env(sender.clone()).map_err(InvalidLayer::new)?,
        };
        if auth.is_none() {
            crate::push_auth::note_public_route();
        }
        options.rules().try_for_each(KeyRule::check).map_err(InvalidLayer::new)?;
        let fields: Vec<_> = options.rules().flat_map(KeyRule::fields).collect();
        let field_policy = FieldPolicy::new(&options.stored_fields, &options.omitted_fields, &fields)
            .map_err(InvalidLayer::new)?;
        let mode = if options.sender.as_ref().is_some_and(|sender| sender.wants_answers()) {
            Mode::Api
        } else {
            Mode::Events
        };
        let (period, length) = options.key.period().unzip();
        if let Some(needed) = length.map(|length| 2 * length).filter(|needed| options.settings.ttl < *needed)
        {
            let hours = needed.as_secs() / 3600;
            let ttl = if hours % 24 == 0 { format!("{} days", hours / 24) } else { format!("{hours} hours") };
            return Err(InvalidLayer(format!(
                "`ttl` must cover two of the key's periods, or a forced run could repeat the last job: set it to at least {ttl}"
            )));
        }
        let has_fallback = options.rules().any(KeyRule::has_fallback);
        let compared_paths =
            options.compared.iter().map(|member| pointer::parse(member.trim())).collect::<Result<_, _>>();
        let compared_paths = compared_paths.map_err(|why| InvalidLayer::unusable("compare", why))?;
        if options.explicit.check && !options.compared.is_empty() {
            return Err(InvalidLayer::unusable(
                "compare",
                "`payload_check` compares the whole data, or nothing: remove one of them",
            ));
        }
        let [.., attempts, _retention] = Env::read().sizing;
        let max_attempts =
            attempts.ok().flatten().filter(|_| options.reads_env && options.sender.is_none()).map(Into::into);
        let config = Self {
            options,
            max_attempts,
            consumer,
            auth,
            is_disabled,
            fields,
            field_policy,
            period,
            has_fallback,
            compared_paths,
            mode,
            sizing_warnings,
        };
        config.check_options()?;
        config.check_newest().map_err(|why| InvalidLayer::unusable("newest", why))?;
        config
            .check_timers()
            .map_err(|why| InvalidLayer(format!("`timers` and `deferred` can't work: {why}")))?;
        config.check_concurrency().map_err(|why| InvalidLayer(format!("`concurrency` {why}")))?;
        config.check_dead_letters().map_err(InvalidLayer::new)?;
        Ok(config)
    }

    fn check_newest(&self) -> Result<(), &'static str> {
        match &self.newest {
            None if self.supersedes => Err("`supersede` needs it, to know which event is the newer one"),
            Some(_) if self.serialize.is_none() => {
                Err("it needs `serialize`, which says whose version it is")
            }
            Some(_) if self.serialize.as_ref().is_some_and(|entity| entity.is_same(&self.key)) => Err(
                "the key is the entity, so every update would be a duplicate: remove `key`, or add the version to it",
            ),
            Some(rule) if !rule.is_single() => {
                Err("a version is one value, so its rule can't have parts or a scope")
            }
            Some(_) if self.mode == Mode::Api => Err("this sender's clients need the handler's response"),
            _ => Ok(()),
        }
    }

    fn check_timers(&self) -> Result<(), String> {
        match &self.timers {
            None => Ok(()),
            Some(_) if self.settings.mode == RunMode::AtMostOnce => {
                Err("`at_most_once` never runs a handler again: use `run_step_at_most_once` instead"
                    .to_owned())
            }
            Some(_) if self.mode == Mode::Api => {
                Err("`Idempotency-Key` clients need the handler's response: submit a task from it instead"
                    .to_owned())
            }
            Some(queue) => queue.as_ref().map(drop).map_err(Clone::clone),
        }
    }

    fn check_concurrency(&self) -> Result<(), &'static str> {
        match self.concurrency {
            Some(0) => Err("is zero: expected at least 1"),
            Some(_) if self.timers.is_none() => Err("limits only wakes: add `deferred`, or `timers`"),
            _ => Ok(()),
        }
    }

    fn check_dead_letters(&self) -> Result<(), &'static str> {
        let needs_requests = self.keeps_requests || self.newest.is_some();
        match self.max_failures {
            _ if !self.allows_replay
                && (needs_requests || (self.max_failures.is_some() && self.dead_letters.is_none())) =>
            {
                Err(
                    "`keep_requests`, `timers`, `deferred`, `newest` and `max_failures` store requests, which `deny_replay` \
                 (`allow-replay = false` in the proxy) forbids: remove one of them",
                )
            }
            _ if self.mode == Mode::Api
                && (self.explicit.replay || self.keeps_requests || self.max_failures.is_some()) =>
            {
                Err(
                    "this sender's clients retry by themselves, so its requests are neither kept nor replayed: remove \
                 `keep_requests`, `max_failures` and `allow_replay`",
                )
            }
            Some(0) => Err("`max_failures` is zero: expected at least 1"),
            Some(_) if self.settings.mode == RunMode::AtMostOnce => {
                Err("`at_most_once` never runs a handler again: remove `max_failures`")
            }
            _ => Ok(()),
        }
    }

    fn check_options(&self) -> Result<(), InvalidLayer> {
        if self.has_keys_per_route && self.shares_consumer {
            return Err(InvalidLayer::new(
                "`keys_per_route` keeps paths apart, and `shared_consumer` lets them share their keys: remove one",
            ));
        }
        if !self.is_deferred && self.sender.as_ref().is_some_and(|sender| sender.profile().defers_commands) {
            return Err(InvalidLayer::new("commands can be deferred only on a route with `deferred`"));
        }
        if let Some(Err(why)) = self.sender.as_ref().map(|sender| sender.check()) {
            return Err(InvalidLayer::new(why));
        }
        let Limits { body, budget, .. } = self.limits;
        if body == 0 || budget < body {
            return Err(InvalidLayer(format!(
                "`body_limit` is {body} bytes: expected more than zero, and at most the {budget} that the process may buffer"
            )));
        }
        for (publisher, topic) in self.dead_letters.iter().chain(&self.next_slices) {
            publisher.check(topic).map_err(InvalidLayer::new)?;
        }
        if self.next_slices.is_some() && self.settings.mode == RunMode::AtMostOnce {
            return Err(InvalidLayer::unusable("slices", "`at_most_once` never runs a handler again"));
        }
        if self.next_slices.is_some()
            && self.sender.as_ref().is_some_and(|sender| !sender.profile().takes_slices)
        {
            return Err(InvalidLayer::unusable(
                "slices",
                "this sender can't deliver them: put its events into a queue with `sender::enqueue`",
            ));
        }
        if self.next_slices.is_some()
            && (!self.fields.is_empty() || self.methods.iter().any(|method| self.adds_method(method)))
        {
            return Err(InvalidLayer::unusable(
                "slices",
                "the next slice is another request, without this one's method, path, headers, query or form: take the key \
                 from the data or an attribute, and remove `guard_methods`",
            ));
        }
        if let Some(status) = self.duplicate_status {
            if self.mode == Mode::Api {
                return Err(InvalidLayer::new(
                    "this sender's duplicates get the first response: remove the duplicate status",
                ));
            }
            if !matches!(status.as_u16(), 200..=202 | 204) {
                return Err(InvalidLayer::new(
                    "the duplicate status must be 200, 201, 202 or 204, or the sender would retry",
                ));
            }
        }
        match self.hooks.iter().find(|(outcome, _)| *outcome == Outcome::Unauthorized) {
            Some((outcome, _))
                if self.sender.as_ref().is_none_or(|sender| sender.profile().has_google_token) =>
            {
                Err(InvalidLayer(format!(
                    "the hook on `{outcome}` would never be called, because a wrong push token is refused before the message is read; \
                     use the metric `pushonce_unauthorized_total` or the log"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Checks the route's timeouts against its push subscription, and returns the warnings.
fn check_sizing(options: &Options) -> Result<Vec<Finding>, InvalidSizing> {
    let Some(subscription) = options.subscription.clone()?.filter(|_| options.sender.is_none()) else {
        return Ok(Vec::new());
    };
    let Settings { lease, time_limit, ttl, .. } = options.settings;
    let findings = Sizing { lease, time_limit, ttl, ..subscription }.findings();
    let errors: Vec<_> = findings.iter().filter(|found| found.refused).map(|found| &*found.text).collect();
    if errors.is_empty() || Env::read().sizing_only_warns {
        return Ok(findings);
    }
    let errors = errors.join(" | ");
    Err(InvalidSizing(format!("the push subscription doesn't fit the handler (docs/cloud-run.md): {errors}")))
}

/// The settings of a layer are invalid. Correct what the message names, then start the service.
#[derive(thiserror::Error)]
#[error("{0}")]
pub struct InvalidLayer(String);

pushonce_core::debug_as_text!(InvalidLayer);

impl InvalidLayer {
    fn new(message: impl Display) -> Self {
        Self(message.to_string())
    }

    fn unusable(option: &str, why: &str) -> Self {
        Self(format!("`{option}` can't work: {why}"))
    }
}
