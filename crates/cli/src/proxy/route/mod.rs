//! The options of one route, and the layer that they describe.
//!
//! Each field of [`Route`] is both a flag and a key of `routes.toml`, and [`Route::layer`] passes it to the layer. The
//! field's group says where else the option is allowed. A test generates both clients' types from the group [`FUNCTION`].

mod adapted;
mod endpoint;
mod function;
pub(super) mod original_body;
mod parse;
mod parts;
mod queue;
mod rehearsed;
mod sender;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use clap::{ArgGroup, Args, Command, ValueEnum};
use http::StatusCode;
use pushonce::IdempotentLayer;
use pushonce::key::KeyInLogs;
use pushonce::layer::PayloadCheck;
use pushonce::sender::Sender;
use pushonce_core::execution::{DEFAULT_LEASE, DEFAULT_TIME_LIMIT, DEFAULT_TTL, Settings};
use pushonce_core::store::record::RunMode;
use serde::{Deserialize, Serialize};

pub(super) use self::endpoint::Endpoint;
pub(super) use self::function::Trigger;
use self::parse::{deserialize_duration, one_or_more, path_parameter, paths, show};
pub(super) use self::parts::Parts;
pub(super) use self::rehearsed::{ANY_TOPIC, TestMessage, example_period};
use self::sender::{AlgorithmName, EncodingName, TimeUnit};
use super::path;
use super::terminal::print_steps_in_terminal;
use crate::{BoxError, duration};

/// The group of the options that a function can have.
const FUNCTION: &str = "function";
/// The group of the options that a route can have even if it runs no handler, as with `enqueue`.
const ANY_ROUTE: &str = "any-route";
/// The group and the heading of the options that declare a webhook. Any route can have them too.
const SIGNED_WEBHOOK: &str = "Options of --sender signed-webhook";

/// A small server has few threads, and the wakes that queue up in it delay its pages and use their time limit.
const DEFAULT_CONCURRENCY: usize = 4;
const DEFAULT_STEP_GRACE: Duration = Duration::from_secs(30);

/// The options of a route.
#[derive(Debug, Clone, Default, PartialEq, Args, Serialize, Deserialize)]
#[command(groups = [FUNCTION, ANY_ROUTE, SIGNED_WEBHOOK].map(|name| ArgGroup::new(name).multiple(true)))]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Route {
    /// Request path, or a pattern such as /orders/{id}/refund [default: /]. Repeat for a route with several URLs
    #[arg(long, group = ANY_ROUTE)]
    #[serde(deserialize_with = "paths")]
    path: Vec<String>,
    /// Consumer name, which is part of each key
    #[arg(long, groups = [FUNCTION, ANY_ROUTE], value_name = "NAME")]
    consumer: Option<String>,
    /// Idempotency key: a JSON pointer such as /order/id, attribute:NAME, path:NAME, header:NAME, query:NAME,
    /// form:NAME, a period such as day:Europe/Berlin (also hour, week or month), or message-id (the default).
    /// Repeat for a composite key
    #[arg(long, group = FUNCTION, value_name = "KEY")]
    #[serde(deserialize_with = "one_or_more")]
    key: Vec<String>,
    /// The key of an event that lacks a part of --key, such as message-id. Repeat for a composite key
    #[arg(long, group = FUNCTION, value_name = "KEY")]
    #[serde(deserialize_with = "one_or_more")]
    key_fallback: Vec<String>,
    /// One of pubsub (the default, also for Eventarc), cloud-tasks, cloud-scheduler, eventarc-advanced, stripe,
    /// github, shopify, slack, sendgrid, standard-webhooks, standard-webhooks:ENDPOINT-ID (for a public key),
    /// signed-webhook (any other HMAC), sns:TOPIC-ARN, eventbridge:HEADER, event-grid:HEADER,
    /// header:HEADER (the event id), idempotency-key:HEADER (the caller's identity), or idempotency-key
    /// (an API with one caller)
    #[arg(long, group = ANY_ROUTE)]
    sender: Option<String>,
    /// Environment variable with the webhook secret. Repeat to accept several
    #[arg(long, group = ANY_ROUTE, value_name = "VARIABLE")]
    #[serde(deserialize_with = "one_or_more")]
    secret_from: Vec<String>,
    /// Runs messages that share this value one at a time
    #[arg(long, group = FUNCTION, value_name = "KEY")]
    #[serde(deserialize_with = "one_or_more")]
    serialize: Vec<String>,
    /// The entity of an event that lacks a part of --serialize; with message-id it waits for no other
    #[arg(long, group = FUNCTION, value_name = "KEY")]
    #[serde(deserialize_with = "one_or_more")]
    serialize_fallback: Vec<String>,
    /// Skips an event that is older than its entity's newest. The version is a KEY, publish-time or event-time; needs
    /// --serialize
    #[arg(long, group = FUNCTION, value_name = "KEY")]
    newest: Option<String>,
    /// The version of an event that lacks that of --newest
    #[arg(long, group = FUNCTION, value_name = "KEY")]
    newest_fallback: Option<String>,
    /// Lets a newer event replace an unfinished older one, without a dead letter; needs --newest
    #[arg(long, group = FUNCTION)]
    supersede: bool,
    /// Makes the request's path the first part of each key, so that each path runs a business key once
    #[arg(long)]
    keys_per_route: bool,
    /// Says that requests to several paths share their keys on purpose, so that a skipped one is not listed
    #[arg(long, group = FUNCTION)]
    shared_consumer: bool,
    /// Never reruns a message, even after a failure
    #[arg(long)]
    at_most_once: bool,
    /// Forwards keyless messages without deduplication
    #[arg(long)]
    allow_unguarded: bool,
    /// Fails a success that looks wrong, such as an HTML page or a step that returns an error [default: true]
    #[arg(long, group = ANY_ROUTE, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    strict: Option<bool>,
    /// A member of the data that tells two events with one key apart, as a JSON pointer [default: all]. Repeat for several
    #[arg(long, group = FUNCTION, value_name = "POINTER")]
    #[serde(deserialize_with = "one_or_more")]
    compare: Vec<String>,
    /// Action when a duplicate's payload differs [default: it is acked, kept and listed]
    #[arg(long, group = FUNCTION, value_enum)]
    payload_check: Option<Check>,
    /// Hashes keys in logs
    #[arg(long, groups = [FUNCTION, ANY_ROUTE])]
    hash_keys: bool,
    #[arg(help = format!("Lease duration [default: {}]", show(DEFAULT_LEASE)))]
    #[arg(long, group = FUNCTION, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    lease: Option<Duration>,
    #[arg(help = format!("Handler timeout [default: {}]", show(DEFAULT_TIME_LIMIT)))]
    #[arg(long, group = FUNCTION, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    time_limit: Option<Duration>,
    #[arg(help = format!("Deduplication window [default: {}, and 30d for Stripe's event ids]", show(DEFAULT_TTL)))]
    #[arg(long, group = FUNCTION, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    ttl: Option<Duration>,
    #[arg(help = format!("How long a concurrent duplicate waits [default: {}]", show(Settings::new(RunMode::Lock).wait)))]
    #[arg(long, group = FUNCTION, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    wait: Option<Duration>,
    /// Maximum request size [default: 16777216, and 26214400 for GitHub]
    #[arg(long, value_name = "BYTES")]
    body_limit: Option<usize>,
    /// Topic for rejected messages, as projects/PROJECT/topics/TOPIC; by default they go into the store
    #[arg(long, value_name = "TOPIC")]
    dead_letters: Option<String>,
    /// A topic for `step.publish` and its name there, such as orders=projects/PROJECT/topics/orders
    #[arg(long, group = FUNCTION, value_name = "NAME=TOPIC")]
    #[serde(deserialize_with = "one_or_more")]
    publish: Vec<String>,
    /// Makes a message a dead letter after this many failed runs [default: 20 once a timer retries it]
    #[arg(long, group = FUNCTION, value_name = "RUNS")]
    max_failures: Option<u32>,
    /// Stores each request until it succeeds
    #[arg(long)]
    keep_requests: bool,
    /// Lets the service sleep, and ask for a later retry; implies --keep-requests
    #[arg(long)]
    timers: bool,
    /// Returns 202 at once, and runs each event afterwards, with retries; implies --timers
    #[arg(long)]
    deferred: bool,
    #[arg(help = format!("Maximum wakes that run at once on this instance; needs --timers or --deferred [default: {DEFAULT_CONCURRENCY}]"))]
    #[arg(long, value_name = "WAKES")]
    concurrency: Option<usize>,
    /// Also defers Slack's commands and buttons that have a response_url to reply through; needs --deferred
    #[arg(long)]
    defer_replies: bool,
    /// As --defer-replies, and also for global shortcuts and buttons in modals, which have no response_url
    #[arg(long)]
    defer_commands: bool,
    /// Stores the route's dead letters for `pushonce replay`; if false, they are nacked [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_replay: Option<bool>,
    /// Stores this field of a request although it looks like a credential: header:NAME, query:NAME or path:NAME
    #[arg(long, group = ANY_ROUTE, value_name = "FIELD")]
    #[serde(deserialize_with = "one_or_more")]
    store_fields: Vec<String>,
    /// Leaves this field out of a stored request
    #[arg(long, group = ANY_ROUTE, value_name = "FIELD")]
    #[serde(deserialize_with = "one_or_more")]
    omit_fields: Vec<String>,
    /// Stores attempts without their error message
    #[arg(long, group = FUNCTION)]
    omit_errors: bool,
    /// Additional methods to deduplicate: PUT, PATCH or DELETE
    #[arg(long, value_name = "METHODS", value_delimiter = ',')]
    #[serde(deserialize_with = "one_or_more")]
    guard_methods: Vec<String>,
    /// Methods that reach the service unguarded, such as GET for a handshake or OPTIONS for CORS
    #[arg(long, group = ANY_ROUTE, value_name = "METHODS", value_delimiter = ',')]
    #[serde(deserialize_with = "one_or_more")]
    allow_methods: Vec<String>,
    #[arg(help = format!("How long open steps hold the key after the service's response [default: {}]", show(DEFAULT_STEP_GRACE)))]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    #[serde(deserialize_with = "deserialize_duration")]
    step_grace: Option<Duration>,
    /// Forwards a webhook's signed bytes instead of each event
    #[arg(long)]
    original_body: bool,
    /// Publishes events to this topic instead of calling the service
    #[arg(long, group = ANY_ROUTE, value_name = "TOPIC")]
    enqueue: Option<String>,
    /// Adds an attribute to enqueued events, such as tenant=path:tenant
    #[arg(long, group = ANY_ROUTE, value_name = "NAME=KEY")]
    #[serde(deserialize_with = "one_or_more")]
    attribute: Vec<String>,
    /// Stores the pushes of a dead-letter subscription instead of calling the service
    #[arg(long, group = ANY_ROUTE)]
    receive_dead_letters: bool,
    /// The status for a duplicate [default: 204, and 200 for signed-webhook]
    #[arg(long, value_name = "STATUS")]
    duplicate_status: Option<u16>,
    /// Signature location: header:NAME, header:NAME:PART, path:NAME, query:NAME, form:NAME or a JSON pointer
    #[arg(long, value_name = "PLACE", group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    #[serde(deserialize_with = "one_or_more")]
    signature: Vec<String>,
    /// What precedes the signature, such as sha256=
    #[arg(long, value_name = "PREFIX", group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    signature_prefix: Option<String>,
    /// Signature algorithm [default: hmac-sha256]
    #[arg(long, value_enum, group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    algorithm: Option<AlgorithmName>,
    /// Signature encoding [default: hex]
    #[arg(long, value_enum, group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    encoding: Option<EncodingName>,
    /// The signed string, with {body}, {time}, {method} and any {PLACE}. By default, the body
    #[arg(long, value_name = "TEMPLATE", group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    signed: Option<String>,
    /// Location of the signed Unix timestamp
    #[arg(long, value_name = "PLACE", group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    time: Option<String>,
    /// Timestamp unit [default: s]
    #[arg(long, value_enum, group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    time_unit: Option<TimeUnit>,
    /// Location of the event id, or body-hash. Repeat for a composite id
    #[arg(long, value_name = "PLACE", group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    #[serde(deserialize_with = "one_or_more")]
    id: Vec<String>,
    /// Location of the value that only the provider's ping has. An unsigned one is echoed, and a signed one never deferred
    #[arg(long, value_name = "PLACE", group = SIGNED_WEBHOOK, help_heading = SIGNED_WEBHOOK)]
    handshake: Option<String>,
    /// `None` unless it is the route of a function.
    #[arg(skip)]
    #[serde(skip)]
    trigger: Option<Trigger>,
    /// `None` unless the route is rehearsed.
    #[arg(skip)]
    #[serde(skip)]
    message: Option<TestMessage>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Check {
    /// Skips the message as a duplicate
    Off,
    /// Also logs a retry or a tick that differs
    Alert,
    /// Returns 409
    Refuse,
}

pub(super) fn path_table(routes: &[Route]) -> Result<path::PathTable, String> {
    let patterns =
        routes.iter().enumerate().flat_map(|(index, route)| route.paths().map(move |path| (index, path)));
    path::PathTable::new(&patterns.collect::<Vec<_>>())
}

fn set_if_some<B, T>(builder: B, value: Option<T>, set: impl Fn(B, T) -> B) -> B {
    value.into_iter().fold(builder, set)
}

/// The names of the options in a group, as keys of `routes.toml`.
fn options_in(group: &str) -> Vec<String> {
    flags_in(group).map(|flag| flag.get_id().as_str().replace('_', "-")).collect()
}

fn flags_in(group: &str) -> impl Iterator<Item = &'static clap::Arg> {
    // clap adds the flags to their groups only when it builds the command.
    static FLAGS: LazyLock<Command> = LazyLock::new(|| {
        let mut flags = Route::augment_args(Command::new("route"));
        flags.build();
        flags
    });
    let members =
        FLAGS.get_groups().filter(move |found| found.get_id() == group).flat_map(ArgGroup::get_args);
    members.filter_map(|member| FLAGS.get_arguments().find(|flag| flag.get_id() == member))
}

impl Route {
    fn layer(&self, sender: Option<Arc<dyn Sender>>, parts: &Parts) -> Result<IdempotentLayer, BoxError> {
        // The platform has authenticated a function's event, and keeps its token.
        let new = if self.trigger.is_some() { IdempotentLayer::without_env } else { IdempotentLayer::new };
        let mut layer = new(self.consumer()?, parts.store.clone()).guard_methods(self.more_methods()?);
        if let Some(status) = self.duplicate_status {
            let invalid = |_| "the duplicate status is not an HTTP status: expected one such as 200";
            layer = layer.duplicate_status(StatusCode::from_u16(status).map_err(invalid)?);
        }
        let body_limit = self.body_limit.or_else(|| sender.as_ref()?.profile().body_limit);
        layer = set_if_some(layer, sender, IdempotentLayer::sender);
        layer = set_if_some(layer, self.lease, IdempotentLayer::lease);
        layer = set_if_some(layer, self.time_limit, IdempotentLayer::time_limit);
        layer = set_if_some(layer, self.ttl, IdempotentLayer::ttl);
        layer = set_if_some(layer, self.wait, IdempotentLayer::wait);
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
        layer = layer.store_fields(&self.store_fields).omit_fields(&self.omit_fields).compare(&self.compare);
        let switches: [(bool, fn(_) -> _); _] = [
            (self.supersede, IdempotentLayer::supersede),
            (self.keys_per_route, IdempotentLayer::keys_per_route),
            (self.shared_consumer, IdempotentLayer::shared_consumer),
            (!self.is_strict(), IdempotentLayer::lenient),
            (self.at_most_once, IdempotentLayer::at_most_once),
            (self.allow_unguarded, IdempotentLayer::allow_unguarded),
            (self.keep_requests, IdempotentLayer::keep_requests),
            (self.timers, IdempotentLayer::timers),
            (self.deferred, IdempotentLayer::deferred),
            (self.trigger == Some(Trigger::Other), IdempotentLayer::never_give_up),
            (self.allow_replay == Some(true), IdempotentLayer::allow_replay),
            (self.allow_replay == Some(false), IdempotentLayer::deny_replay),
            (self.omit_errors, IdempotentLayer::omit_errors),
            (self.hash_keys, |layer: IdempotentLayer| layer.key_in_logs(KeyInLogs::Hashed)),
        ];
        layer = switches.into_iter().filter(|(is_on, _)| *is_on).fold(layer, |layer, (_, set)| set(layer));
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

    /// The names of the options that are set.
    fn given_options(&self) -> Result<Vec<String>, BoxError> {
        let (given, unset) = (serde_json::to_value(self)?, serde_json::to_value(Self::default())?);
        let names = given.as_object().into_iter().flat_map(serde_json::Map::keys);
        Ok(names.filter(|name| given[name] != unset[name]).cloned().collect())
    }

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

    fn is_strict(&self) -> bool {
        self.strict != Some(false)
    }

    fn has_timers(&self) -> bool {
        self.timers || self.deferred
    }
}
