//! `IdempotentLayer` and its options. Each is declared here with its default. The setters for timers are in `timer_options.rs`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};

use super::report::{Hook, Report};
use super::warnings::Warnings;
use crate::body::Limits;
use crate::extract::BODY_LIMIT;
use crate::follow::Follow;
use crate::key_rule::KeyRule;
use crate::lookup_limit::LookupLimit;
use crate::publish::Publisher;
use crate::sender::Sender;
use crate::sizing::{InvalidSizing, Sizing};
use crate::timer::route::RouteTimers;
use pushonce_core::__private::LegacyOptions;
use pushonce_core::key::KeyInLogs;
use pushonce_core::outcome::Outcome;
use pushonce_core::store::record::Verb;
use pushonce_core::store::{BoxError, Store};
use pushonce_core::verbs::Settings;

/// Whether a duplicate's payload is compared with the recorded one, by the SHA-256 of the data.
///
/// The member order and whitespace of JSON, and the boundary of a multipart body, don't count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum PayloadCheck {
    /// Payloads are not compared.
    #[default]
    Off,
    /// If the payload differs under a business key, the message is acked (204) and logged as `conflict`.
    Alert,
    /// If the payload differs under a business key, the message gets 409. Pub/Sub then sends it again.
    Refuse,
}

/// Which setters were called.
#[derive(Clone, Copy, Default)]
pub(super) struct Explicit {
    pub(super) key: bool,
    pub(super) lease: bool,
    pub(super) wait: bool,
    pub(super) ttl: bool,
    pub(super) check: bool,
    pub(super) body_limit: bool,
    /// The setter whose second call has replaced a rule.
    pub(super) repeated: Option<&'static str>,
}

#[derive(Clone)]
pub(crate) struct Options {
    pub(super) consumer_name: String,
    /// Who sends the requests, if not Pub/Sub or Eventarc.
    pub(super) sender: Option<Arc<dyn Sender>>,
    pub(super) reads_env: bool,
    pub(crate) store: Store,
    pub(crate) settings: Settings,
    /// The push subscription, if the environment describes it.
    pub(crate) subscription: Result<Option<Sizing>, InvalidSizing>,
    pub(super) key: KeyRule,
    pub(super) serialize: Option<KeyRule>,
    /// Where an event has its version.
    pub(super) newest: Option<KeyRule>,
    pub(super) supersedes: bool,
    /// The methods that are guarded beside the sender's own.
    pub(super) methods: Vec<Method>,
    pub(super) duplicate_status: Option<StatusCode>,
    pub(super) explicit: Explicit,
    pub(super) warnings: Warnings,
    /// Whether the handler runs for a message without a key.
    pub(super) allow_unguarded: bool,
    pub(super) is_strict: bool,
    pub(super) check: PayloadCheck,
    /// When a duplicate with another payload was last logged.
    pub(super) payload_warned_at: Arc<std::sync::Mutex<Option<tokio::time::Instant>>>,
    pub(super) key_in_logs: KeyInLogs,
    pub(crate) limits: Limits,
    pub(super) hooks: Vec<(Outcome, Arc<Hook>)>,
    pub(super) follow: Option<Arc<dyn Follow>>,
    /// The publisher of dead letters, and their topic.
    pub(super) dead_letters: Option<(Arc<dyn Publisher>, Arc<str>)>,
    /// The same for the rest of work that is longer than a delivery.
    pub(super) next_slices: Option<(Arc<dyn Publisher>, Arc<str>)>,
    pub(super) keeps_requests: bool,
    pub(super) stored_fields: Vec<String>,
    pub(super) omitted_fields: Vec<String>,
    pub(super) max_failures: Option<u32>,
    pub(super) allows_replay: bool,
    /// Shared, because axum may build the service anew for each request.
    pub(super) replay_lookups: Arc<LookupLimit<16>>,
    /// Set if the route can wait. The error says why it has no timers.
    pub(super) timers: Option<Result<Arc<RouteTimers>, String>>,
    pub(super) concurrency: Option<usize>,
    pub(super) is_deferred: bool,
    /// Whether attempts are stored with their error message.
    pub(super) stores_errors: bool,
    // Only deprecated setters change these three.
    pub(crate) legacy: LegacyOptions,
    pub(crate) serialize_wait: Option<Duration>,
    pub(crate) response_limit: Option<usize>,
}

impl Options {
    pub(super) fn rules(&self) -> impl Iterator<Item = &KeyRule> {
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
/// The consumer's name is part of every key. Give each handler a name of its own, or two handlers of one topic skip
/// each other's messages.
///
/// ```
/// use axum::{Router, routing::post};
/// use pushonce::{Ack, IdempotentLayer, Store};
///
/// let once = IdempotentLayer::new("charge", Store::memory()).strict().key("/id");
/// let app: Router = Router::new().route("/charge", post(async || Ack).layer(once));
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
/// Give middleware that changes a body's type, such as tower-http's `RequestBodyLimitLayer` and `CompressionLayer`, a
/// `.layer(..)` call of its own instead of a place in one tuple: `.layer(once).layer((compression, limit))`. Compression
/// belongs outside, so that a response is stored uncompressed.
///
/// # The environment
///
/// The layer reads the variables that the Terraform module sets: the times of [`Sizing::from_env`], which setters
/// replace, and the check of the push token ([`PushAuthLayer::from_env`](crate::oidc::PushAuthLayer::from_env)).
/// `docs/configuration.md` lists them all. [`without_env`](Self::without_env) reads none.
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

impl IdempotentLayer {
    /// A layer that runs the handler once for each message id. It reads [the environment](Self#the-environment).
    pub fn new(consumer: impl AsRef<str>, store: impl Into<Store>) -> Self {
        let defaults = Self::without_env(consumer, store).options;
        let mut options = Options { reads_env: true, subscription: Sizing::from_env(), ..defaults };
        if let Ok(Some(Sizing { lease, time_limit, ttl, .. })) = options.subscription {
            options.settings = Settings { lease, time_limit, ttl, ..options.settings };
        }
        Self { options }
    }

    /// As [`new`](Self::new), but configured only by its setters: it reads no environment variable.
    ///
    /// **It checks no push token**, even on Cloud Run or with `PUSHONCE_PUSH_AUTH` set, so wrap the route in a
    /// `PushAuthLayer` or your own authentication. It also ignores `PUSHONCE_DISABLED`, and isn't checked against the
    /// subscription's [sizing](crate::sizing).
    pub fn without_env(consumer: impl AsRef<str>, store: impl Into<Store>) -> Self {
        let options = Options {
            consumer_name: consumer.as_ref().to_owned(),
            sender: None,
            reads_env: false,
            store: store.into(),
            settings: Settings::new(Verb::Lock),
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
            is_strict: false,
            check: PayloadCheck::default(),
            payload_warned_at: Arc::default(),
            key_in_logs: KeyInLogs::default(),
            limits: Limits::of("`body_limit`", BODY_LIMIT),
            hooks: Vec::new(),
            follow: None,
            dead_letters: None,
            next_slices: None,
            keeps_requests: false,
            stored_fields: Vec::new(),
            omitted_fields: Vec::new(),
            max_failures: None,
            allows_replay: false,
            replay_lookups: Arc::default(),
            timers: None,
            concurrency: None,
            is_deferred: false,
            stores_errors: true,
            legacy: LegacyOptions::default(),
            serialize_wait: None,
            response_limit: None,
        };
        Self { options }
    }

    /// Who sends the requests of this route, if not Pub/Sub or Eventarc: see [`sender`](crate::sender).
    pub fn sender(mut self, sender: impl Sender) -> Self {
        self.options.sender = Some(Arc::new(sender));
        self
    }

    /// Where the key is in a message. `"/order/id"` points into its JSON data, and [`attribute`](crate::attribute)
    /// and others make a [`KeyRule`]. Default: [`message_id`](crate::message_id), which differs if a message is
    /// published again.
    ///
    /// [`path_param`](crate::path_param) and the other [request rules](crate::RequestRule) keep tenants apart. A second
    /// call replaces the rule and logs a warning: join rules with [`and`](KeyRule::and).
    pub fn key(mut self, rule: impl Into<KeyRule>) -> Self {
        if std::mem::replace(&mut self.options.explicit.key, true) {
            self.options.explicit.repeated = Some("key");
        }
        self.options.key = rule.into();
        self
    }

    /// Runs the messages of one entity one at a time, in any order. `rule` finds the entity.
    ///
    /// Layers whose rules have the same [`scope`](KeyRule::scope) share their entities. Without a scope, the entities
    /// belong to this consumer alone.
    ///
    /// Up to 16 messages of an entity wait in each instance, for at most five minutes. All others are nacked.
    pub fn serialize(mut self, rule: impl Into<KeyRule>) -> Self {
        if self.options.serialize.replace(rule.into()).is_some() {
            self.options.explicit.repeated = Some("serialize");
        }
        self
    }

    /// Also guards these methods, such as PUT and PATCH. Default: POST, or the methods of the [sender](Self::sender).
    ///
    /// An added method is a part of the key, so a PUT is no duplicate of a POST. Two updates of one thing need two keys:
    /// put a version or a request id into the rule.
    pub fn guard_methods(mut self, methods: impl IntoIterator<Item = Method>) -> Self {
        self.options.methods.extend(methods);
        self
    }

    /// The status for a duplicate, and for any other request that is acked without a run: 200, 201, 202 or 204. Default
    /// 204, and 200 for a `SignedWebhook`. It fails startup with a sender whose responses are replayed.
    pub fn duplicate_status(mut self, status: StatusCode) -> Self {
        self.options.duplicate_status = Some(status);
        self
    }

    /// Marks each key before its handler runs and never runs it again: better lost than twice.
    pub fn at_most_once(mut self) -> Self {
        self.options.settings.verb = Verb::AtMostOnce;
        self
    }

    /// How long a message stays locked after its instance has crashed. Default 30 seconds.
    ///
    /// The lease is renewed for as long as the handler runs, so it need not be as long as the handler.
    /// It is capped, with a warning, at two thirds of the time in which the sender retries.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.options.settings.lease = lease;
        self.options.explicit.lease = true;
        self
    }

    /// How long a recorded key skips duplicates. Default 7 days, as long as Pub/Sub keeps a message.
    /// Stripe's event ids are kept for 30 days. A ttl that ends before the sender's retries logs a warning.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.settings.ttl = ttl;
        self.options.explicit.ttl = true;
        self
    }

    /// Cancels a handler after this time and returns 504. Default 15 minutes.
    ///
    /// Something that the handler started may still be running, so the message runs again only when the lease is over.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.options.settings.time_limit = limit;
        self
    }

    /// How long a second copy of a message waits for the first before it gets 503. Default 5 seconds.
    /// Most copies are then acked as duplicates, and cost the message no delivery attempt. With zero no message waits,
    /// not even for the entity of [`serialize`](Self::serialize).
    ///
    /// It is capped, with a warning, at half of the sender's timeout.
    pub fn wait(mut self, most: Duration) -> Self {
        self.options.settings.wait = most;
        self.options.explicit.wait = true;
        self
    }

    /// Runs the handler for each delivery of a message without a key, without a [`Lease`](crate::Lease). By default
    /// such a message gets 422, which is a nack, and the handler does not run. It still waits for its
    /// [entity](Self::serialize).
    pub fn allow_unguarded(mut self) -> Self {
        self.options.allow_unguarded = true;
        self
    }

    /// Fails a run whose success is in doubt, so that its sender retries it. Use it for every new route.
    ///
    /// A success is in doubt if a step failed, was dropped or still runs, unless the handler has called
    /// [`accept_failure`](crate::Lease::accept_failure); if it uses a step's name twice; or if its response is a whole
    /// HTML page. By default such a run is acked and logged, and one with an unfinished step is listed as incomplete.
    pub fn strict(mut self) -> Self {
        self.options.is_strict = true;
        self
    }

    /// Whether a duplicate's payload is compared with the recorded one. If the key is the message id, another payload
    /// is another message, and gets 500 in both modes.
    ///
    /// By default nothing depends on the payload, but a warning says once a minute that the key may be too coarse. An
    /// explicit [`Off`](PayloadCheck::Off) silences that.
    pub fn payload_check(mut self, check: PayloadCheck) -> Self {
        (self.options.check, self.options.explicit.check) = (check, true);
        self
    }

    /// How logs and errors show this layer's keys and the entities of [`serialize`](Self::serialize). Default: in full.
    ///
    /// If keys are hashed, their text is also removed from logged errors. A string of fewer than eight characters is
    /// removed only where it is a whole word, or errors would be unreadable.
    ///
    /// Two places still show the key:
    /// - the log line of [`Uncertain`](Outcome::Uncertain), because an operator needs the key to act on it;
    /// - what the handler itself logs, or puts into an error as a part of the key.
    pub fn key_in_logs(mut self, written: KeyInLogs) -> Self {
        self.options.key_in_logs = written;
        self
    }

    /// The size limit of a body. Default 16 MiB, enough for a message of 10 MB, and 25 MiB for GitHub. A larger body gets 413.
    pub fn body_limit(mut self, bytes: usize) -> Self {
        (self.options.limits.body, self.options.explicit.body_limit) = (bytes, true);
        self
    }

    /// The most bytes of bodies that this process buffers at once. Default 256 MiB. A push over it gets 503.
    pub fn body_budget(mut self, bytes: usize) -> Self {
        self.options.limits.budget = bytes;
        self
    }

    /// Calls `hook` for each delivery that ends in `outcome`, after the key is recorded and before the response. If a
    /// hook fails or panics, a warning is logged and the response stays the same.
    ///
    /// [`check`](Self::check) rejects a hook on [`Outcome::Unauthorized`] for Pub/Sub and the other senders with a Google
    /// token, where it would never be called. For a webhook, that hook sees each invalid signature.
    pub fn on<H>(mut self, outcome: Outcome, hook: H) -> Self
    where
        H: Fn(&Report<'_>) -> Result<(), BoxError> + Send + Sync + 'static,
    {
        self.options.hooks.push((outcome, Arc::new(hook)));
        self
    }

    /// Keeps the record of each message's task up to date, for example with `pushonce_submit::Tasks`.
    ///
    /// [`key`](Self::key) still decides what runs once. The task's id, in the message's
    /// [attribute](Follow::attribute), replaces the message id, and is the key if the rule finds none. A message
    /// without that attribute has no task.
    pub fn follow(mut self, follow: impl Follow) -> Self {
        self.options.follow = Some(Arc::new(follow));
        self
    }

    /// Publishes rejected messages to the dead-letter topic `topic` (`projects/p/topics/t`).
    ///
    /// A handler rejects a message with [`Failure::dead_letter`](crate::Failure::dead_letter). Without this setting
    /// it becomes a [dead letter in the store](crate::dead_letter).
    pub fn dead_letters(mut self, publisher: Arc<dyn Publisher>, topic: impl Into<Arc<str>>) -> Self {
        self.options.dead_letters = Some((publisher, topic.into()));
        self
    }

    /// Gives up on a message after this many failed runs, and makes it a dead letter. Default: the sender decides, and
    /// 20 after a [timer](Self::timers) has taken over. It implies [`allow_replay`](Self::allow_replay).
    ///
    /// Errors, panics, timeouts and crashes count. Waiting for a key, overload and shutdowns don't, and a sleep starts
    /// the count again. After a panic, a
    /// timeout or a crash, it is the next delivery that gives up. Zero fails startup.
    ///
    /// An event without a key has no count, so its first failure or its 422 stores and lists it.
    #[doc(alias("max_attempts", "poison"))]
    pub fn max_failures(mut self, runs: u32) -> Self {
        self.options.max_failures = Some(runs);
        self.allow_replay()
    }

    /// Stores each event from before its run until it is done, for 30 days after its last arrival at most. So a webhook that is never
    /// retried survives a crash or a failure. It implies [`allow_replay`](Self::allow_replay).
    ///
    /// It costs a successful request two more writes and the time of one, and credentials are left out. A request that
    /// can't be stored gets 503 and doesn't run. It fails startup with a sender whose responses are replayed.
    #[doc(alias("inbox"))]
    pub fn keep_requests(mut self) -> Self {
        self.options.keeps_requests = true;
        self.allow_replay()
    }

    /// Lets `pushonce replay` run this route's [dead letters](crate::dead_letter) again. Default: it gets 403.
    ///
    /// A replay is authorized by write access to the store, instead of the sender's signature or token. The handler can
    /// tell by [`Delivery::is_replay`](crate::Delivery::is_replay).
    pub fn allow_replay(mut self) -> Self {
        self.options.allows_replay = true;
        self
    }

    /// Stores these fields of a request although their names look like credentials: `header:NAME`, `query:NAME` or
    /// `path:NAME`. The sender's own secret is never stored. Any other form fails startup.
    pub fn store_fields(mut self, fields: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.stored_fields.extend(fields.into_iter().map(Into::into));
        self
    }

    /// Leaves these fields out of a stored request, like credentials. A replay names them, and an operator can supply
    /// them. A field of the key rule or of [`store_fields`](Self::store_fields) fails startup.
    pub fn omit_fields(mut self, fields: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.omitted_fields.extend(fields.into_iter().map(Into::into));
        self
    }

    /// Stores a key's [attempts](crate::store::Attempt) without their error message, which can quote personal data.
    /// The log still has it.
    pub fn omit_errors(mut self) -> Self {
        self.options.stores_errors = false;
        self
    }

    /// Splits work that is longer than a delivery. After `slice`, no new [step](crate::Lease::step) begins. When the
    /// running ones have ended the handler is dropped, the message is published to `topic`, and this delivery is acked.
    /// The next one continues with the step that did not begin.
    ///
    /// A push subscription of the topic must call this route. Don't use the topic that the message came from, because
    /// its other subscriptions would get the message too. Choose a slice so short that the longest step can still end
    /// within ten minutes, which is how long Pub/Sub waits.
    pub fn slices(
        mut self,
        slice: Duration,
        publisher: Arc<dyn Publisher>,
        topic: impl Into<Arc<str>>,
    ) -> Self {
        self.options.settings.slice = Some(slice);
        self.options.next_slices = Some((publisher, topic.into()));
        self
    }
}
