//! One route: its options, and the guard that they make.

mod endpoint;
#[cfg_attr(not(unix), expect(dead_code, reason = "only `function` builds such a route"))]
mod function;
pub(super) mod original_body;
mod queue;
mod sender;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use clap::{Args, ValueEnum};
use http::{Method, StatusCode};
use pushonce::layer::PayloadCheck;
use pushonce::publish::Publisher;
use pushonce::pubsub::KeyRuleError;
use pushonce::sender::Sender;
use pushonce::{IdempotentLayer, KeyInLogs, KeyRule, Store};
use pushonce_submit::Tasks;
use pushonce_submit::publish::{CloudPubSub, InvalidPublisher};
use serde::{Deserialize, Deserializer};

pub(super) use self::endpoint::Endpoint;
pub(super) use self::function::Trigger;
use self::sender::{AlgorithmName, EncodingName, TimeUnit};
use super::path;
use super::steps::Runs;
use super::terminal::print_steps_in_terminal;
use super::upstream::Upstream;
use crate::BoxError;
use crate::duration;

const SIGNED_WEBHOOK: &str = "Options of --sender signed-webhook";
/// GitHub sends up to 25 MB, and never retries.
const GITHUB_BODY_LIMIT: usize = 25 * 1024 * 1024;
/// A small server has few threads, and the wakes that queue up in it delay its pages and use their time limit.
const DEFAULT_CONCURRENCY: usize = 4;

/// The options of a route.
#[derive(Debug, Clone, Default, PartialEq, Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Route {
    /// Request path, or a pattern such as /orders/{id}/refund [default: /]. Repeat for a route with several URLs
    #[arg(long)]
    #[serde(deserialize_with = "paths")]
    path: Vec<String>,
    /// Consumer name, which is part of each key
    #[arg(long, value_name = "NAME")]
    consumer: Option<String>,
    /// Idempotency key: a JSON pointer such as /order/id, attribute:NAME, path:NAME, header:NAME, query:NAME,
    /// form:NAME, a period such as day:Europe/Berlin (also hour, week or month), or message-id (the default).
    /// Repeat for a composite key
    #[arg(long, value_name = "KEY")]
    #[serde(deserialize_with = "one_or_more")]
    key: Vec<String>,
    /// The key of an event that lacks a part of --key, such as message-id. Repeat for a composite key
    #[arg(long, value_name = "KEY")]
    #[serde(deserialize_with = "one_or_more")]
    key_fallback: Vec<String>,
    /// One of pubsub (the default, also for Eventarc), cloud-tasks, cloud-scheduler, eventarc-advanced, stripe,
    /// github, shopify, slack, sendgrid, standard-webhooks, standard-webhooks:ENDPOINT-ID (for a public key),
    /// signed-webhook (any other HMAC), sns:TOPIC-ARN, eventbridge:HEADER, event-grid:HEADER,
    /// header:HEADER (the event id), idempotency-key:HEADER (the caller's identity), or idempotency-key
    /// (an API with one caller)
    #[arg(long)]
    sender: Option<String>,
    /// Environment variable with the webhook secret. Repeat to accept several
    #[arg(long, value_name = "VARIABLE")]
    #[serde(deserialize_with = "one_or_more")]
    secret_from: Vec<String>,
    /// Runs messages that share this value one at a time
    #[arg(long, value_name = "KEY")]
    #[serde(deserialize_with = "one_or_more")]
    serialize: Vec<String>,
    /// The entity of an event that lacks a part of --serialize; with message-id it waits for no other
    #[arg(long, value_name = "KEY")]
    #[serde(deserialize_with = "one_or_more")]
    serialize_fallback: Vec<String>,
    /// Skips an event that is older than its entity's newest. The version is a KEY, publish-time or event-time; needs
    /// --serialize, and implies --allow-replay
    #[arg(long, value_name = "KEY")]
    newest: Option<String>,
    /// The version of an event that lacks that of --newest
    #[arg(long, value_name = "KEY")]
    newest_fallback: Option<String>,
    /// Lets a newer event replace an unfinished older one, without a dead letter; needs --newest
    #[arg(long)]
    supersede: bool,
    /// Says that requests to several paths share their keys on purpose, so that a skipped one is not listed
    #[arg(long)]
    shared_consumer: bool,
    /// Never reruns a message, even after a failure
    #[arg(long)]
    at_most_once: bool,
    /// Forwards keyless messages without deduplication
    #[arg(long)]
    allow_unguarded: bool,
    /// Fails a run that succeeds although a step failed, that uses a step's name twice, or that returns an HTML page
    #[arg(long)]
    strict: bool,
    /// Action when a duplicate's payload differs [default: a warning, once a minute]
    #[arg(long, value_enum)]
    payload_check: Option<Check>,
    /// Hashes keys in logs
    #[arg(long)]
    hash_keys: bool,
    /// Lease duration [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    lease: Option<Duration>,
    /// Handler timeout [default: 15m]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    time_limit: Option<Duration>,
    /// Deduplication window [default: 7d, and 30d for Stripe's event ids]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    ttl: Option<Duration>,
    /// How long a concurrent duplicate waits [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    wait: Option<Duration>,
    /// Maximum request size [default: 16777216, and 26214400 for GitHub]
    #[arg(long, value_name = "BYTES")]
    body_limit: Option<usize>,
    /// Topic for rejected messages, as projects/PROJECT/topics/TOPIC; by default they go into the store
    #[arg(long, value_name = "TOPIC")]
    dead_letters: Option<String>,
    /// A topic for `step.publish` and its name there, such as orders=projects/PROJECT/topics/orders
    #[arg(long, value_name = "NAME=TOPIC")]
    #[serde(deserialize_with = "one_or_more")]
    publish: Vec<String>,
    /// Makes a message a dead letter after this many failed runs [default: 20 once a timer retries it]; implies --allow-replay
    #[arg(long, value_name = "RUNS")]
    max_failures: Option<u32>,
    /// Stores each request until it succeeds; implies --allow-replay
    #[arg(long)]
    keep_requests: bool,
    /// Lets the service sleep, and ask for a later retry; implies --keep-requests
    #[arg(long)]
    timers: bool,
    /// Returns 202 at once, and runs each event afterwards, with retries; implies --timers
    #[arg(long)]
    deferred: bool,
    /// Maximum wakes that run at once on this instance; needs --timers or --deferred [default: 4]
    #[arg(long, value_name = "WAKES")]
    concurrency: Option<usize>,
    /// Also defers Slack's commands and buttons that have a response_url to reply through; needs --deferred
    #[arg(long)]
    defer_replies: bool,
    /// As --defer-replies, and also for global shortcuts and buttons in modals, which have no response_url
    #[arg(long)]
    defer_commands: bool,
    /// Lets `pushonce replay` run the route's dead letters again
    #[arg(long)]
    allow_replay: bool,
    /// Stores this field of a request although it looks like a credential: header:NAME, query:NAME or path:NAME
    #[arg(long, value_name = "FIELD")]
    #[serde(deserialize_with = "one_or_more")]
    store_fields: Vec<String>,
    /// Leaves this field out of a stored request
    #[arg(long, value_name = "FIELD")]
    #[serde(deserialize_with = "one_or_more")]
    omit_fields: Vec<String>,
    /// Stores attempts without their error message
    #[arg(long)]
    omit_errors: bool,
    /// Additional methods to deduplicate: PUT, PATCH or DELETE
    #[arg(long, value_name = "METHODS", value_delimiter = ',')]
    #[serde(deserialize_with = "one_or_more")]
    guard_methods: Vec<String>,
    /// Methods that reach the service unguarded, such as GET for a handshake or OPTIONS for CORS
    #[arg(long, value_name = "METHODS", value_delimiter = ',')]
    #[serde(deserialize_with = "one_or_more")]
    allow_methods: Vec<String>,
    /// How long open steps hold the key after the service's response [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    step_grace: Option<Duration>,
    /// Forwards a webhook's signed bytes instead of each event
    #[arg(long)]
    original_body: bool,
    /// Publishes events to this topic instead of calling the service
    #[arg(long, value_name = "TOPIC")]
    enqueue: Option<String>,
    /// Adds an attribute to enqueued events, such as tenant=path:tenant
    #[arg(long, value_name = "NAME=KEY")]
    #[serde(deserialize_with = "one_or_more")]
    attribute: Vec<String>,
    /// Stores the pushes of a dead-letter subscription instead of calling the service
    #[arg(long)]
    receive_dead_letters: bool,
    /// The status for a duplicate [default: 204, and 200 for signed-webhook]
    #[arg(long, value_name = "STATUS")]
    duplicate_status: Option<u16>,
    /// Signature location: header:NAME, header:NAME:PART, path:NAME, query:NAME, form:NAME or a JSON pointer
    #[arg(long, value_name = "PLACE", help_heading = SIGNED_WEBHOOK)]
    #[serde(deserialize_with = "one_or_more")]
    signature: Vec<String>,
    /// What precedes the signature, such as sha256=
    #[arg(long, value_name = "PREFIX", help_heading = SIGNED_WEBHOOK)]
    signature_prefix: Option<String>,
    /// Signature algorithm [default: hmac-sha256]
    #[arg(long, value_enum, help_heading = SIGNED_WEBHOOK)]
    algorithm: Option<AlgorithmName>,
    /// Signature encoding [default: hex]
    #[arg(long, value_enum, help_heading = SIGNED_WEBHOOK)]
    encoding: Option<EncodingName>,
    /// The signed string, with {body}, {time}, {method} and any {PLACE}. By default, the body
    #[arg(long, value_name = "TEMPLATE", help_heading = SIGNED_WEBHOOK)]
    signed: Option<String>,
    /// Location of the signed Unix timestamp
    #[arg(long, value_name = "PLACE", help_heading = SIGNED_WEBHOOK)]
    time: Option<String>,
    /// Timestamp unit [default: s]
    #[arg(long, value_enum, help_heading = SIGNED_WEBHOOK)]
    time_unit: Option<TimeUnit>,
    /// Location of the event id, or body-hash. Repeat for a composite id
    #[arg(long, value_name = "PLACE", help_heading = SIGNED_WEBHOOK)]
    #[serde(deserialize_with = "one_or_more")]
    id: Vec<String>,
    /// Location of the value that only the provider's ping has. An unsigned one is echoed, and a signed one never deferred
    #[arg(long, value_name = "PLACE", help_heading = SIGNED_WEBHOOK)]
    handshake: Option<String>,
    /// `None` unless it is the route of a function.
    #[arg(skip)]
    #[serde(skip)]
    trigger: Option<Trigger>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Check {
    /// Skips the message without a warning
    Off,
    /// Logs it, and skips the message
    Alert,
    /// Returns 409
    Refuse,
}

/// What all routes share.
pub(super) struct Parts {
    pub(super) store: Store,
    /// Only a route with a topic builds it, because its credentials load every root certificate and fetch a token.
    publisher: LazyLock<Result<CloudPubSub, InvalidPublisher>>,
    pub(super) tasks: Option<Tasks>,
    pub(super) upstream: Arc<Upstream>,
    pub(super) runs: Runs,
}

impl Parts {
    pub(super) fn new(store: Store, runs: Runs, upstream: Arc<Upstream>, tasks: Option<Tasks>) -> Self {
        Self { store, publisher: LazyLock::new(CloudPubSub::from_env), tasks, upstream, runs }
    }

    fn publisher(&self, topic: &str) -> Result<Arc<dyn Publisher>, BoxError> {
        if !topic.starts_with("projects/") || !topic.contains("/topics/") {
            return Err(
                format!("the topic {topic:?} is invalid: expected projects/PROJECT/topics/TOPIC").into()
            );
        }
        let publisher = self.publisher.as_ref().map_err(ToString::to_string)?;
        publisher.check(topic)?;
        Ok(Arc::new(publisher.clone()))
    }
}

pub(super) fn path_table(routes: &[Route]) -> Result<path::PathTable, String> {
    let patterns =
        routes.iter().enumerate().flat_map(|(index, route)| route.paths().map(move |path| (index, path)));
    path::PathTable::new(&patterns.collect::<Vec<_>>())
}

impl Route {
    pub(super) fn shares_consumer(&self) -> bool {
        self.shared_consumer
    }

    pub(super) fn calls_service(&self) -> bool {
        self.enqueue.is_none() && !self.receive_dead_letters
    }

    /// The first of its paths. All of them have the same parameters.
    pub(super) fn path(&self) -> &str {
        self.path.first().map_or("/", |path| path.trim())
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.path()).chain(self.path.iter().skip(1).map(|path| path.trim()))
    }

    pub(super) fn consumer(&self) -> Result<&str, BoxError> {
        let consumer = self.consumer.as_deref().filter(|name| !name.trim().is_empty());
        let missing = || format!("the route {} has no consumer: the name of its handler", self.path());
        Ok(consumer.ok_or_else(missing)?)
    }

    fn layer(&self, sender: Option<Arc<dyn Sender>>, parts: &Parts) -> Result<IdempotentLayer, BoxError> {
        // The platform has authenticated a function's event, and keeps its token.
        let new = if self.trigger.is_some() { IdempotentLayer::without_env } else { IdempotentLayer::new };
        let mut layer = new(self.consumer()?, parts.store.clone()).guard_methods(self.more_methods()?);
        if let Some(status) = self.duplicate_status {
            let invalid = |_| "the duplicate status is not an HTTP status: expected one such as 200";
            layer = layer.duplicate_status(StatusCode::from_u16(status).map_err(invalid)?);
        }
        layer = set_if_some(layer, sender, IdempotentLayer::sender);
        layer = set_if_some(layer, self.lease, IdempotentLayer::lease);
        layer = set_if_some(layer, self.time_limit, IdempotentLayer::time_limit);
        layer = set_if_some(layer, self.ttl, IdempotentLayer::ttl);
        layer = set_if_some(layer, self.wait, IdempotentLayer::wait);
        let body_limit = self.body_limit.or((self.sender_name() == "github").then_some(GITHUB_BODY_LIMIT));
        layer = set_if_some(layer, body_limit, IdempotentLayer::body_limit);
        // The process takes up to twice its budget, and must fit Cloud Run's default of 512 MiB.
        layer = layer.body_budget(body_limit.unwrap_or(0).saturating_mul(8).clamp(128 << 20, 256 << 20));
        let [key, entity, version] = self.rules().map(|rule| self.rule_with_fallback(rule));
        layer = set_if_some(layer, key?, IdempotentLayer::key);
        layer = set_if_some(layer, entity?, IdempotentLayer::serialize);
        layer = set_if_some(layer, version?, IdempotentLayer::newest);
        let concurrency = self.concurrency.or(self.has_timers().then_some(DEFAULT_CONCURRENCY));
        layer = set_if_some(layer, concurrency, IdempotentLayer::concurrency);
        layer = set_if_some(layer, self.max_failures, IdempotentLayer::max_failures);
        layer = layer.store_fields(&self.store_fields).omit_fields(&self.omit_fields);
        let switches: [(bool, fn(_) -> _); 10] = [
            (self.supersede, IdempotentLayer::supersede),
            (self.shared_consumer, IdempotentLayer::shared_consumer),
            (self.strict, IdempotentLayer::strict),
            (self.at_most_once, IdempotentLayer::at_most_once),
            (self.allow_unguarded, IdempotentLayer::allow_unguarded),
            (self.keep_requests, IdempotentLayer::keep_requests),
            (self.timers, IdempotentLayer::timers),
            (self.deferred, IdempotentLayer::deferred),
            (self.allow_replay, IdempotentLayer::allow_replay),
            (self.omit_errors, IdempotentLayer::omit_errors),
        ];
        layer = switches.into_iter().filter(|(is_on, _)| *is_on).fold(layer, |layer, (_, set)| set(layer));
        if self.hash_keys {
            layer = layer.key_in_logs(KeyInLogs::Hashed);
        }
        layer = match self.payload_check {
            None => layer,
            Some(Check::Off) => layer.payload_check(PayloadCheck::Off),
            Some(Check::Alert) => layer.payload_check(PayloadCheck::Alert),
            Some(Check::Refuse) => layer.payload_check(PayloadCheck::Refuse),
        };
        if let Some(topic) = &self.dead_letters {
            layer = layer.dead_letters(parts.publisher(topic)?, topic.as_str());
        }
        layer = set_if_some(layer, parts.tasks.clone(), IdempotentLayer::follow);
        layer = print_steps_in_terminal(layer);
        layer.check()?;
        Ok(layer)
    }

    fn has_timers(&self) -> bool {
        self.timers || self.deferred
    }

    /// The name of each option that is a rule, its parts, and those of its fallback.
    fn rules(&self) -> [(&str, &[String], &[String]); 3] {
        [
            ("key", &self.key, &self.key_fallback),
            ("serialize", &self.serialize, &self.serialize_fallback),
            ("newest", self.newest.as_slice(), self.newest_fallback.as_slice()),
        ]
    }

    fn rule_with_fallback(
        &self,
        (name, rule, fallback): (&str, &[String], &[String]),
    ) -> Result<Option<KeyRule>, BoxError> {
        if fallback.len() > 1 && fallback.iter().any(|part| part.trim() == "message-id") {
            tracing::warn!(
                "the parts of `{name}-fallback` are joined, and not tried in turn, so each message that needs it is new, and \
                 one that lacks a part is rejected: keep either message-id or the other parts"
            );
        }
        match (self.rule(rule)?, self.rule(fallback)?) {
            (Some(rule), Some(fallback)) => Ok(Some(rule.with_fallback(fallback))),
            (None, Some(_)) => Err(format!("`{name}-fallback` needs `{name}`").into()),
            (rule, None) => Ok(rule),
        }
    }

    /// The rule for a key of these parts.
    fn rule(&self, parts: &[String]) -> Result<Option<KeyRule>, BoxError> {
        let rules = parts.iter().map(|part| self.parse_rule(part)).collect::<Result<Vec<_>, _>>()?;
        Ok(rules.into_iter().reduce(KeyRule::and))
    }

    fn parse_rule(&self, text: &str) -> Result<KeyRule, String> {
        let why = match text.parse::<KeyRule>() {
            Ok(_) if self.lacks_parameter(text) => "the route's path has no such parameter".to_owned(),
            Ok(rule) => return Ok(rule),
            Err(KeyRuleError::Rule { reason }) => reason.to_owned(),
            Err(error) => error.to_string(),
        };
        Err(format!("the key {text:?} is invalid: {why}"))
    }

    fn lacks_parameter(&self, rule: &str) -> bool {
        path_parameter(rule).is_some_and(|name| path::parameters(self.path()).all(|known| known != name))
    }

    /// The methods of `--guard-methods`.
    fn more_methods(&self) -> Result<Vec<Method>, BoxError> {
        let parse = |name: &String| {
            let mut known = [Method::POST, Method::PUT, Method::PATCH, Method::DELETE].into_iter();
            let method = known.find(|method| method.as_str().eq_ignore_ascii_case(name.trim()));
            method.ok_or_else(|| {
                format!("the method {name:?} can't be guarded: expected PUT, PATCH or DELETE").into()
            })
        };
        self.guard_methods.iter().map(parse).collect()
    }
}

fn set_if_some<B, T>(builder: B, value: Option<T>, set: impl Fn(B, T) -> B) -> B {
    value.into_iter().fold(builder, set)
}

/// The name in `path:NAME`.
fn path_parameter(rule: &str) -> Option<&str> {
    rule.split_once(':').filter(|(kind, _)| kind.trim() == "path").map(|(_, name)| name.trim())
}

/// Reads a string or a list of them.
fn one_or_more<'de, D: Deserializer<'de>>(value: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a list of strings")]
    enum Texts {
        One(String),
        More(Vec<String>),
    }
    Ok(match Texts::deserialize(value)? {
        Texts::One(text) => vec![text],
        Texts::More(texts) => texts,
    })
}

fn paths<'de, D: Deserializer<'de>>(value: D) -> Result<Vec<String>, D::Error> {
    Some(one_or_more(value)?)
        .filter(|paths| !paths.is_empty())
        .ok_or_else(|| serde::de::Error::custom("expected at least one path"))
}

fn deserialize_duration<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Duration>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected whole seconds, or a time such as \"15m\"")]
    enum Time {
        Seconds(u64),
        Text(String),
    }
    match Time::deserialize(value)? {
        Time::Seconds(seconds) => Ok(Some(Duration::from_secs(seconds))),
        Time::Text(text) => duration::parse(text.trim()).map(Some).map_err(serde::de::Error::custom),
    }
}
