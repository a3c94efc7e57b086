//! `Config`: a layer's validated options, which its services share.

mod validate;

use std::sync::Arc;
use std::time::Duration;

use http::{Extensions, Method, StatusCode};

pub use self::validate::InvalidLayer;
use super::options::{Options, PayloadCheck};
use crate::delivery::Field;
use crate::inbox::storage::credentials::FieldPolicy;
use crate::key_rule::KeyRule;
use crate::push_auth::PushAuth;
use crate::sender::RetryPolicy;
use crate::sizing::{Finding, Sizing};
use crate::timer::queue::Queue;
use crate::timer::route::RouteTimers;
use pushonce_core::__private::env::Env;
use pushonce_core::__private::{Holder, event_name};
use pushonce_core::chain::chain;
use pushonce_core::execution::{DEFAULT_LEASE, DEFAULT_TTL, Settings};
use pushonce_core::key::{Consumer, Key};
use pushonce_core::lease::Entry;
use pushonce_core::outcome::{Outcome, Verdict};
use pushonce_core::random;

const MAX_ERROR_CHARS: usize = 500;

/// Whether a route serves events or an API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The sender needs only an ack or a nack, as Pub/Sub and webhooks do. Requests can be stored and replayed.
    Events,
    /// API clients need the handler's response, so it is stored for duplicates. Requests aren't stored: clients retry them.
    Api,
}

/// Validated [`Options`] and what is derived from them. Only [`Config::validate`] creates one.
#[derive(Debug)]
pub(super) struct Config {
    options: Options,
    pub(super) consumer: Consumer,
    /// Checks the Google token of each push. `None` unless the environment asks for that check.
    pub(super) auth: Option<PushAuth>,
    /// True if `PUSHONCE_DISABLED` has turned deduplication off.
    pub(super) is_disabled: bool,
    /// The request fields (headers and path, query or form parameters) that the `key`, `serialize` and `newest` rules read.
    pub(super) fields: Vec<Field>,
    pub(super) field_policy: FieldPolicy,
    /// The part of the key rule that finds a calendar period.
    pub(super) period: Option<KeyRule>,
    pub(super) has_fallback: bool,
    /// The paths of the members that `.compare()` names.
    pub(super) compared_paths: Vec<Vec<String>>,
    pub(super) mode: Mode,
    /// The delivery attempts of the push subscription, if the environment names them.
    pub(super) max_attempts: Option<u32>,
    pub(super) sizing_warnings: Vec<Finding>,
}

/// Read-only on purpose: a `DerefMut` would let callers change the options after they were validated.
impl std::ops::Deref for Config {
    type Target = Options;

    fn deref(&self) -> &Options {
        &self.options
    }
}

impl Config {
    pub(super) fn guards<B>(&self, request: &http::Request<B>) -> bool {
        let method = request.method();
        // Pushes are POSTs. But unguarded methods skip the check of the caller, so if it applies, also guard PUT, DELETE, etc.
        let is_checked = |auth: &PushAuth| auth.applies_to(request.headers(), request.extensions());
        let is_push =
            || *method == Method::POST || !method.is_safe() && self.auth.as_ref().is_some_and(is_checked);
        self.sender.as_ref().map_or_else(is_push, |sender| sender.sends(method))
            || self.methods.contains(method)
    }

    /// Whether the layer must add `method` to the key, so that a PUT is not a duplicate of a POST with the same id.
    pub(super) fn adds_method(&self, method: &Method) -> bool {
        // The `IdempotencyKey` sender already puts its default methods into the key, so don't add those a second time.
        let is_own =
            || self.sender.as_ref().is_some_and(|sender| sender.wants_answers() && sender.sends(method));
        self.methods.contains(method) && *method != Method::POST && !is_own()
    }

    pub(super) fn warn_once(&self, warning: &str) {
        self.warnings.log_once(&self.consumer, warning);
    }

    /// How long the timer queue must wait for the response to a wake: the handler's time limit, plus a lease as a margin.
    pub(super) fn wake_time_limit(&self) -> Duration {
        self.settings.time_limit.saturating_add(self.settings.lease)
    }

    pub(super) fn compares_payloads(&self) -> bool {
        self.check != PayloadCheck::Off || self.mode == Mode::Api
    }

    /// Whether an event that fails, is rejected or becomes a dead letter is stored, and can be replayed.
    pub(super) fn stores_dead_letters(&self) -> bool {
        self.allows_replay && self.mode == Mode::Events && !self.is_disabled
    }

    /// Whether each request is stored before its run.
    pub(super) fn stores_requests(&self) -> bool {
        self.keeps_requests && !self.is_disabled
    }

    pub(super) fn queue(&self) -> Option<&dyn Queue> {
        self.route_timers().map(|timers| &*timers.queue)
    }

    pub(super) fn route_timers(&self) -> Option<&RouteTimers> {
        self.timers.as_ref()?.as_deref().ok().filter(|_| !self.is_disabled)
    }

    /// Saves how late the current wake is. A listing then knows that later wakes are only queued, and not stuck.
    pub(super) async fn report_backlog(&self, due_us: u64) {
        if let Some(timers) = self.route_timers() {
            timers.backlog.report(&self.store, &self.consumer, self.settings.lease, due_us).await;
        }
    }

    pub(super) fn is_keyed_by_id(&self, task_id: Option<&str>) -> bool {
        task_id.is_none() && self.key.is_message_id()
    }

    /// A hash of the key rule, to detect that it has changed since a request was stored. `None` if the rule uses a closure.
    pub(super) fn rule_tag(&self) -> Option<String> {
        let route = if self.has_keys_per_route { "route " } else { "" };
        self.key
            .attributes()
            .map(|_| event_name(&format!("{route}{:?} {}", self.key.scope_name(), self.key.shown())))
    }

    pub(super) fn error_to_store(&self, error: &(dyn std::error::Error + 'static)) -> String {
        self.text_to_store(&chain(error))
    }

    pub(super) fn text_to_store(&self, error: &str) -> String {
        match self.stores_errors {
            true => error.chars().take(MAX_ERROR_CHARS).collect(),
            false => "no error is stored: see the log".to_owned(),
        }
    }

    /// Picks the HTTP status that the sender expects. For a request that is acked without a run, `duplicate_status` wins.
    pub(super) fn for_sender(&self, verdict: Verdict) -> Verdict {
        if let Some(status) = self.duplicate_status
            && (verdict.status == StatusCode::NO_CONTENT || verdict.outcome == Outcome::Waiting)
        {
            return verdict.with_status(status);
        }
        match &self.sender {
            Some(sender) => verdict.with_status(sender.status(verdict.outcome, verdict.status)),
            None => verdict,
        }
    }

    /// Finds the earliest time limit or deadline, so that a success can wait out an outage of the store and still be acked.
    pub(super) fn fit_to_deadlines(&mut self) {
        let [_, time_limit, _, ack_deadline, ..] =
            Env::read().sizing.map(|set| self.reads_env && matches!(set, Ok(Some(_))));
        let subscription =
            self.subscription.clone().ok().flatten().filter(|_| ack_deadline && self.sender.is_none());
        let configured = [
            (time_limit || self.explicit.time_limit).then_some(self.settings.time_limit),
            subscription.map(|subscription| subscription.ack_deadline),
        ];
        let timeout = self.sender.as_ref().map(|sender| sender.retry_policy().timeout);
        self.options.settings.outlasts_outage = configured.iter().any(Option::is_some);
        self.options.settings.request_timeout = configured.into_iter().flatten().chain(timeout).min();
    }

    /// Adapts the settings to the sender. The wait is capped at half of the sender's timeout. The lease is capped so that it
    /// expires while the sender still retries. The default TTL and body limit are raised to what the sender needs.
    pub(super) fn fit_to_sender(&mut self) {
        let Some(sender) = &self.sender else { return };
        let (RetryPolicy { timeout, window: retries }, window) =
            (sender.retry_policy(), sender.profile().resend_window);
        if let Some(limit) = sender.profile().body_limit.filter(|_| !self.explicit.body_limit) {
            self.options.limits.body = limit.min(self.limits.budget);
        }
        let Settings { wait, lease, ttl, .. } = self.settings;
        self.options.settings.wait = wait.min(timeout / 2);
        if self.settings.wait < wait && self.explicit.wait {
            self.warn_once(&format!(
                "`wait` is capped from {wait:?} to {:?}, because this sender disconnects after {timeout:?}",
                self.settings.wait
            ));
        }
        if !retries.is_zero() {
            self.options.settings.lease = lease.min(retries / 3 * 2);
        } else if self.stores_dead_letters() {
            // After a crash, nothing else would have the event.
            self.options.keeps_requests = true;
        }
        if self.settings.lease < lease && (self.explicit.lease || lease != DEFAULT_LEASE) {
            self.warn_once(&format!(
                "`lease` is capped from {lease:?} to {:?}, because this sender stops retrying after {retries:?}",
                self.settings.lease
            ));
        }
        // Raise the default TTL to cover the sender's resends. A business key keeps its TTL, because the user may want the
        // same key to run again once it has expired.
        if !self.explicit.ttl && ttl >= DEFAULT_TTL && self.key.always_has_message_id() {
            self.options.settings.ttl = ttl.max(window);
        }
        let needed = if retries == Duration::MAX { window } else { window.max(retries) };
        if self.settings.ttl < needed {
            self.warn_once(&format!(
                "`ttl` is {ttl:?}, but this sender can repeat an event for {needed:?}: raise it, or a late copy runs again"
            ));
        }
    }

    /// Warns if Pub/Sub can give up on a healthy message.
    pub(super) fn warn_about_attempts(&self) {
        // Without its own variable, the number of attempts is only a default. A deferred message is acked before it runs.
        let applies = self.max_attempts.is_some() && !self.is_deferred;
        let Some(subscription) = self.subscription.clone().ok().flatten().filter(|_| applies) else { return };
        let Settings { lease, time_limit, .. } = self.settings;
        if let Some(warning) = (Sizing { lease, time_limit, ..subscription }).backoff_warning() {
            self.warn_once(&warning.text);
        }
    }

    /// With `PUSHONCE_DISABLED` no key is claimed, but steps need a lease. So this gives the handler one on a random key.
    pub(super) fn add_unguarded_lease(&self, extensions: &mut Extensions) {
        if self.is_disabled
            && let Ok(key) = Key::new(self.consumer.clone(), random::id().to_string())
        {
            let entry = Entry { store: self.store.clone(), key };
            extensions.insert(Holder::unguarded(Arc::new(entry), self.settings.time_limit));
        }
    }
}
