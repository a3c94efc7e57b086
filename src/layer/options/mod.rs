//! `IdempotentLayer` and its options with their defaults. Each setter is in the file of its task.

// Rustdoc lists the setters in the order of these modules. The blank lines keep rustfmt from sorting the modules.
mod basics;

mod failures;

mod timers;

mod entities;

mod duplicates;

mod limits;

mod records;

use std::fmt;
use std::sync::Arc;

use http::{Method, StatusCode};

use crate::body::Limits;
use crate::extract::BODY_LIMIT;
use crate::follow::Follow;
use crate::inbox::storage::subscriptions::KnownNames;
use crate::key_rule::KeyRule;
use crate::layer::report::Hook;
use crate::layer::warnings::Warnings;
use crate::lookup_limit::LookupLimit;
use crate::publish::Publisher;
use crate::sender::Sender;
use crate::sizing::{InvalidSizing, Sizing};
use crate::timer::route::RouteTimers;
use pushonce_core::execution::Settings;
use pushonce_core::key::KeyInLogs;
use pushonce_core::outcome::Outcome;
use pushonce_core::store::Store;
use pushonce_core::store::record::RunMode;

/// What happens to a message whose key was used with another payload. Without a check, it is acked, kept and listed.
///
/// The comparison ignores the member order and whitespace of JSON. `Alert` and `Refuse` compare a SHA-256 of the data, which
/// also ignores the boundary of a multipart body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum PayloadCheck {
    /// Payloads are not compared, so every message with a used key is a duplicate.
    #[default]
    Off,
    /// As without a check, but the retries of one event and the ticks of one period are compared too, and logged as
    /// `conflict`.
    Alert,
    /// If the payload differs under a business key, the message gets 409. Pub/Sub then sends it again.
    Refuse,
}

/// Records which setters the user called, to tell an explicit value from a default.
#[derive(Clone, Copy, Default)]
pub(crate) struct Explicit {
    pub(in crate::layer) key: bool,
    pub(in crate::layer) lease: bool,
    pub(in crate::layer) wait: bool,
    pub(in crate::layer) ttl: bool,
    pub(in crate::layer) check: bool,
    pub(in crate::layer) time_limit: bool,
    pub(in crate::layer) replay: bool,
    pub(in crate::layer) body_limit: bool,
    /// The name of the setter, `key` or `serialize`, that was called twice. Startup warns that only the last call counts.
    pub(in crate::layer) repeated: Option<&'static str>,
}

#[derive(Clone)]
pub(crate) struct Options {
    pub(in crate::layer) consumer_name: String,
    /// Who sends the requests, if not Pub/Sub or Eventarc.
    pub(in crate::layer) sender: Option<Arc<dyn Sender>>,
    pub(in crate::layer) reads_env: bool,
    pub(crate) store: Store,
    pub(crate) settings: Settings,
    /// The push subscription's settings from the environment. `Ok(None)` if they aren't set, and `Err` if they are invalid.
    pub(crate) subscription: Result<Option<Sizing>, InvalidSizing>,
    pub(in crate::layer) key: KeyRule,
    pub(in crate::layer) serialize: Option<KeyRule>,
    pub(in crate::layer) newest: Option<KeyRule>,
    pub(in crate::layer) supersedes: bool,
    /// The HTTP methods that `.guard_methods()` has added to the sender's default ones.
    pub(in crate::layer) methods: Vec<Method>,
    pub(in crate::layer) duplicate_status: Option<StatusCode>,
    pub(in crate::layer) explicit: Explicit,
    pub(in crate::layer) warnings: Warnings,
    /// Whether the handler runs for a message without a key.
    pub(in crate::layer) allow_unguarded: bool,
    pub(in crate::layer) is_strict: bool,
    pub(in crate::layer) shares_consumer: bool,
    pub(in crate::layer) has_keys_per_route: bool,
    pub(in crate::layer) check: PayloadCheck,
    /// The JSON pointers of `.compare()`. If there are none, the whole data counts.
    pub(in crate::layer) compared: Vec<String>,
    pub(in crate::layer) subscriptions: KnownNames,
    pub(in crate::layer) key_in_logs: KeyInLogs,
    pub(crate) limits: Limits,
    pub(in crate::layer) hooks: Vec<(Outcome, Arc<Hook>)>,
    pub(in crate::layer) follow: Option<Arc<dyn Follow>>,
    pub(in crate::layer) dead_letters: Option<(Arc<dyn Publisher>, Arc<str>)>,
    /// The publisher and topic to which `.slices()` republishes a message whose work is unfinished.
    pub(in crate::layer) next_slices: Option<(Arc<dyn Publisher>, Arc<str>)>,
    pub(in crate::layer) keeps_requests: bool,
    pub(in crate::layer) gives_up: bool,
    pub(in crate::layer) stored_fields: Vec<String>,
    pub(in crate::layer) omitted_fields: Vec<String>,
    pub(in crate::layer) max_failures: Option<u32>,
    pub(in crate::layer) allows_replay: bool,
    /// Limits the store reads that replays with an invalid secret can cause. The `Arc` keeps the count when axum rebuilds
    /// the service, which it may do for each request.
    pub(in crate::layer) replay_lookups: Arc<LookupLimit<64>>,
    /// `None` unless `.timers()` was called. `Err` says why the timers couldn't be set up, and fails startup.
    pub(in crate::layer) timers: Option<Result<Arc<RouteTimers>, String>>,
    pub(in crate::layer) concurrency: Option<usize>,
    pub(in crate::layer) is_deferred: bool,
    /// False after `.omit_errors()`: the record of a failed run then leaves out the error message.
    pub(in crate::layer) stores_errors: bool,
}

impl Options {
    fn new(consumer: &str, store: Store) -> Self {
        Self {
            consumer_name: consumer.to_owned(),
            sender: None,
            reads_env: false,
            store,
            settings: Settings::new(RunMode::Lock),
            subscription: Ok(None),
            key: KeyRule::default(),
            serialize: None,
            newest: None,
            supersedes: false,
            methods: Vec::new(),
            duplicate_status: None,
            explicit: Explicit::default(),
            warnings: Warnings::default(),
            allow_unguarded: false,
            is_strict: true,
            shares_consumer: false,
            has_keys_per_route: false,
            check: PayloadCheck::default(),
            compared: Vec::new(),
            subscriptions: KnownNames::default(),
            key_in_logs: KeyInLogs::default(),
            limits: Limits::of("`body_limit`", BODY_LIMIT),
            hooks: Vec::new(),
            follow: None,
            dead_letters: None,
            next_slices: None,
            keeps_requests: false,
            gives_up: true,
            stored_fields: Vec::new(),
            omitted_fields: Vec::new(),
            max_failures: None,
            allows_replay: true,
            replay_lookups: Arc::default(),
            timers: None,
            concurrency: None,
            is_deferred: false,
            stores_errors: true,
        }
    }

    pub(in crate::layer) fn rules(&self) -> impl Iterator<Item = &KeyRule> {
        std::iter::once(&self.key).chain(&self.serialize).chain(&self.newest)
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("consumer", &self.consumer_name)
            .field("sender", &self.sender)
            .field("store", &self.store)
            .field("settings", &self.settings)
            .field("key", &self.key)
            .field("serialize", &self.serialize)
            .field("newest", &self.newest)
            .field("allow_unguarded", &self.allow_unguarded)
            .field("check", &self.check)
            .field("key_in_logs", &self.key_in_logs)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// A [`tower_layer::Layer`] that guards the pushes of a route. See [the manual](crate::layer).
///
/// The consumer's name is part of every key. One layer can wrap a whole router: each route runs once for each message of its
/// own subscription.
///
/// ```
/// use axum::{Router, routing::post};
/// use pushonce::{Ack, IdempotentLayer, Store};
///
/// let app: Router = Router::new()
///     .route("/charge", post(async || Ack))
///     .route("/email", post(async || Ack))
///     .route_layer(IdempotentLayer::new("shop", Store::memory()));
/// ```
///
/// # With your own `axum::serve`
///
/// A handler keeps running after its client has disconnected or an outer timeout has fired, and axum's graceful shutdown
/// doesn't wait for it. Await [`drain`](crate::drain) after the server has stopped. Otherwise the process exits in the
/// middle of that handler, and the retry repeats its side effects. `pushonce::serve` drains by itself.
///
/// # With other middleware
///
/// Put timeouts, compression, tracing and body limits outside this layer. In a `ServiceBuilder` with tower-http's layers,
/// use [`any_body`](Self::any_body).
///
/// # The environment
///
/// The layer reads the environment variables that the Terraform module sets. They provide the lease, time limit and TTL,
/// unless a setter overrides those. They also configure the push token check
/// ([`PushAuthLayer::from_env`](crate::oidc::PushAuthLayer::from_env)). `docs/configuration.md` lists them all.
/// [`without_env`](Self::without_env) reads none.
///
/// # Panics
/// `Router::layer` and `MethodRouter::layer` panic at startup if the settings are invalid. [`check`](Self::check) returns
/// the error instead.
#[derive(Clone, Debug)]
#[must_use = "a layer guards nothing until a router or a service is wrapped in it"]
#[doc(alias("middleware", "deduplication"))]
pub struct IdempotentLayer {
    pub(crate) options: Options,
}
