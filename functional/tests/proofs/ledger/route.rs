//! The route under test: its options, its sender's requests and its handler.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Extension, Router};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::request::Parts;
use http::{Request, StatusCode};
use pushonce::__private::ServiceDown;
use pushonce::key::{calendar, header, json_pointer, message_id};
use pushonce::layer::PayloadCheck;
use pushonce::sender::{GitHub, header as id_header};
use pushonce::{Ack, DeadLetter, Delivery, IdempotentLayer, Lease, RetryAfter};
use pushonce_testing::support::hmac::signed;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::book::{Book, Invariant};
use super::history::Trouble;
use super::process::Process;
use super::signals::{wait_for_signal, wait_twice};
use super::timers::{RETRY_DELAY, Timers};
use crate::simulation::rng::Rng;

pub(super) const LEASE: Duration = Duration::from_secs(30);
pub(super) const STEPS: [&str; 2] = ["charge", "mail"];
/// Looks like a credential, so it is stored only if the route says so.
pub(super) const TOKEN: &str = "pageToken";
const SECRET: &str = "s3cr3t";
/// After so many attempts, Pub/Sub forwards a message to the dead-letter topic.
pub(super) const MAX_ATTEMPTS: u32 = 5;

/// How one delivery of an event differs from the others.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Attempt {
    Plain,
    Reformatted,
    Last,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Sender {
    PubSub,
    /// Never retries.
    GitHub,
    Header,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Rule {
    EventId,
    Order,
    /// Tenants share their event ids.
    TenantHeaderAndId,
    TenantAndOrder,
    Typo,
    /// The day of the publish time in Berlin. Each order is published on a day of its own.
    Day,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Fields {
    Default,
    StoreToken,
    OmitPage,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Check {
    Off,
    Alert,
    Refuse,
}

/// Where a request names its event's region, which no key rule reads.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum RegionIn {
    Path,
    Query,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Route {
    pub(super) sender: Sender,
    pub(super) region_in: RegionIn,
    pub(super) rule: Rule,
    /// Other options may imply it.
    pub(super) keeps: bool,
    pub(super) max_failures: Option<u32>,
    pub(super) at_most_once: bool,
    pub(super) unguarded: bool,
    pub(super) serializes: bool,
    /// Implies `serializes`.
    pub(super) has_versions: bool,
    pub(super) is_strict: bool,
    pub(super) shares_consumer: bool,
    /// Counts only where the route has one path, and doesn't share its consumer.
    #[serde(default)]
    pub(super) has_keys_per_route: bool,
    /// Whether Pub/Sub sends publish times, and forwards what it gives up on to a dead-letter topic.
    #[serde(default)]
    pub(super) has_topic: bool,
    pub(super) check: Check,
    pub(super) fields: Fields,
    pub(super) ttl: Duration,
    /// Implies `keeps`, and rules out `at_most_once`.
    pub(super) timers: Option<Timers>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Bug {
    None,
    FailsIn(&'static str),
    /// Asks for a later retry in the second step.
    RetriesAfter,
    Rejects,
    Panics,
    /// These three return a success without having mailed.
    IgnoresError,
    DropsStep,
    /// The step is in a task of its own, and still runs at the response.
    PostponesStep,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Event {
    pub(super) number: usize,
    pub(super) id: String,
    pub(super) tenant: &'static str,
    pub(super) region: &'static str,
    pub(super) order: Option<&'static str>,
    /// Names the payload. A message that is published again has that of its original.
    pub(super) payload: usize,
    pub(super) is_large: bool,
    pub(super) attributes: Value,
}

impl Event {
    /// What only this payload contains.
    pub(super) fn marker(&self) -> String {
        format!("<payload {}>", self.payload)
    }

    /// Rises with the payload's number, with ties and steps back.
    pub(super) fn version(&self) -> usize {
        self.payload / 2 + [1, 0, 2, 1, 0][self.payload % 5]
    }

    /// Just after or just before midnight in Berlin. A redriven copy is published months later.
    pub(super) fn publish_time(&self) -> Option<String> {
        let is_copy = self.attributes.get("pushonce-redriven-from").is_some();
        let (month, hour) = (if is_copy { 6 } else { 3 }, if self.order? == "o1" { 23 } else { 22 });
        Some(format!("2026-{month:02}-01T{hour}:30:00.{:03}Z", self.number))
    }

    pub(super) fn data(&self) -> String {
        let padding = if self.is_large { "x".repeat(46_000) } else { String::new() };
        json!({ "marker": self.marker(), "order": self.order, "tenant": self.tenant, "v": self.version(), "z": padding })
            .to_string()
    }
}

impl Route {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let sender = rng.pick(&[Sender::PubSub, Sender::GitHub, Sender::Header]);
        let at_most_once = rng.chance(0.12);
        Self {
            sender,
            region_in: rng.pick(&[RegionIn::Path, RegionIn::Query]),
            rule: Self::draw_rule(rng),
            keeps: rng.chance(0.75) || sender == Sender::GitHub,
            max_failures: rng.pick(&[None, Some(1), Some(2)]).filter(|_| !at_most_once),
            at_most_once,
            unguarded: rng.chance(0.3),
            serializes: rng.chance(0.15),
            has_versions: rng.chance(0.29),
            is_strict: rng.chance(0.4),
            shares_consumer: rng.chance(0.3),
            check: rng.pick(&[Check::Off, Check::Off, Check::Alert, Check::Refuse]),
            fields: rng.pick(&[Fields::Default, Fields::StoreToken, Fields::OmitPage]),
            ttl: Duration::from_secs(rng.pick(&[3600, 7 * 86_400])),
            timers: None,
            has_keys_per_route: rng.chance(0.3),
            has_topic: false,
        }
    }

    pub(super) fn draw_rule(rng: &mut Rng) -> Rule {
        use Rule::*;
        rng.pick(&[EventId, EventId, Order, Order, Order, TenantHeaderAndId, TenantAndOrder, Typo])
    }

    /// A calendar key needs a publish time, and a ttl of two periods.
    pub(super) fn draw_day(&self, rng: &mut Rng) -> Option<Rule> {
        (self.has_topic && self.ttl > Duration::from_secs(2 * 86_400) && rng.chance(0.5)).then_some(Rule::Day)
    }

    pub(super) fn supersedes(&self) -> bool {
        self.has_versions && self.timers.is_some_and(|timers| timers.has_signals)
    }

    /// The text of the event's key by today's rule.
    pub(super) fn key(&self, event: &Event) -> Option<String> {
        let parts = match self.rule {
            Rule::EventId => vec![&*event.id],
            Rule::Order => vec![event.order?],
            Rule::TenantHeaderAndId => vec![event.tenant, &event.id],
            Rule::TenantAndOrder => vec![event.tenant, event.order?],
            Rule::Typo => return None,
            Rule::Day => vec![if event.order? == "o1" { "2026-03-02" } else { "2026-03-01" }],
        };
        let parts = self.keys_per_route().then_some("/hooks").into_iter().chain(parts);
        Some(pushonce_core::key::join(&parts.map(str::to_owned).collect::<Vec<_>>()))
    }

    /// The key that the copies of one dead letter share, if the rule reads the message id and no key leads to its steps.
    pub(super) fn key_of_copies(&self, event: &Event) -> Option<String> {
        let from = event.attributes["pushonce-redriven-from"].as_str()?;
        let id = format!("dl-{}", from.trim_start_matches("dl-"));
        let key = Self { rule: Rule::EventId, ..*self }.key(&Event { id, ..event.clone() });
        key.filter(|_| matches!(self.rule, Rule::EventId | Rule::TenantHeaderAndId))
    }

    /// The key of a redriven copy's original, if that is only its message id.
    pub(super) fn key_of_original(&self, event: &Event) -> Option<String> {
        if self.rule != Rule::EventId {
            return None;
        }
        let id = event.attributes["pushonce-redriven-from"].as_str()?.to_owned();
        self.key(&Event { id, ..event.clone() })
    }

    fn keys_per_route(&self) -> bool {
        self.has_keys_per_route && matches!(self.region_in, RegionIn::Query) && !self.shares_consumer
    }

    /// A deploy may give the sender another `version` of the URL.
    pub(super) fn request(&self, event: &Event, version: usize, attempt: Attempt) -> Request<Body> {
        let start = match self.region_in {
            RegionIn::Path => format!("/hooks/{}?", event.region),
            RegionIn::Query => format!("/hooks?region={}&", event.region),
        };
        let request = Request::post(format!("{start}page=2&{TOKEN}=t&v={version}"))
            .header("content-type", "application/json")
            .header("x-tenant", event.tenant)
            .header("x-number", event.number);
        let data =
            if attempt == Attempt::Reformatted { event.data().replace(',', ", ") } else { event.data() };
        let (request, body) = match self.sender {
            Sender::PubSub => {
                let data = BASE64_STANDARD.encode(data);
                let message = json!({ "messageId": event.id, "data": data, "attributes": event.attributes });
                let mut body = json!({ "message": message, "subscription": "projects/p/subscriptions/s" });
                if let Some(time) = event.publish_time().filter(|_| self.has_topic) {
                    body["message"]["publishTime"] = time.into();
                }
                if attempt == Attempt::Last {
                    body["deliveryAttempt"] = MAX_ATTEMPTS.into();
                }
                (request, body.to_string())
            }
            Sender::GitHub => {
                let signature = format!("sha256={}", signed(SECRET, &data));
                (
                    request.header("x-github-delivery", &event.id).header("x-hub-signature-256", signature),
                    data,
                )
            }
            Sender::Header => (request.header("x-id", &event.id), data),
        };
        request.body(body.into()).unwrap()
    }

    fn layer(&self, process: &Arc<Process>) -> IdempotentLayer {
        let mut layer = IdempotentLayer::without_env("shop", process.store())
            .lease(LEASE)
            .time_limit(LEASE)
            .ttl(self.ttl)
            .payload_check(
                [PayloadCheck::Off, PayloadCheck::Alert, PayloadCheck::Refuse][self.check as usize],
            )
            .key(match self.rule {
                Rule::EventId => message_id(),
                Rule::Order => json_pointer("/order"),
                Rule::TenantHeaderAndId => header("x-tenant").and(message_id()).into(),
                Rule::TenantAndOrder => json_pointer("/tenant").and(json_pointer("/order")),
                Rule::Typo => json_pointer("/odrer"),
                Rule::Day => calendar::day("Europe/Berlin").into(),
            });
        layer = match self.sender {
            Sender::PubSub => layer,
            Sender::GitHub => layer.sender(GitHub::secret(SECRET)),
            Sender::Header => layer.sender(id_header("x-id")),
        };
        layer = match self.fields {
            Fields::Default => layer,
            Fields::StoreToken => layer.store_fields([format!("query:{TOKEN}")]),
            Fields::OmitPage => layer.omit_fields(["query:page"]),
        };
        let switches: [(bool, fn(_) -> _); 9] = [
            (self.supersedes(), IdempotentLayer::supersede),
            (!self.is_strict, IdempotentLayer::lenient),
            (self.shares_consumer, IdempotentLayer::shared_consumer),
            (self.keys_per_route(), IdempotentLayer::keys_per_route),
            (self.keeps, IdempotentLayer::keep_requests),
            (self.at_most_once, IdempotentLayer::at_most_once),
            (self.unguarded, IdempotentLayer::allow_unguarded),
            (self.serializes || self.has_versions, |layer| layer.serialize("/tenant")),
            (self.has_versions, |layer| layer.newest("/v")),
        ];
        layer = switches.into_iter().filter(|(is_on, _)| *is_on).fold(layer, |layer, (_, set)| set(layer));
        layer = match self.timers {
            Some(Timers { is_deferred: true, .. }) => layer.timers_in(process.clone()).deferred(),
            Some(_) => layer.timers_in(process.clone()),
            None => layer,
        };
        if self.timers.is_some_and(|timers| timers.is_under_load) {
            layer = layer.concurrency(1);
        }
        self.max_failures.into_iter().fold(layer, IdempotentLayer::max_failures)
    }

    /// The service of one process, whose handler has this bug.
    pub(super) fn app(&self, process: &Arc<Process>, book: &Arc<Mutex<Book>>, bug: Bug) -> Router {
        let (layer, trouble) =
            (self.layer(process), from_fn_with_state((process.clone(), Arc::default()), meet_trouble));
        let (process, book) = (process.clone(), book.clone());
        let sleep = self.timers.and_then(|timers| timers.sleep);
        let has_signals = self.timers.is_some_and(|timers| timers.has_signals);
        let has_interim_wait = self.timers.is_some_and(|timers| timers.has_interim_wait);
        let handler = async move |head: Parts, delivery: Delivery| -> pushonce::Result {
            process.pause().await;
            let lease = head.extensions.get::<Lease>();
            let run = book.lock().unwrap().begin_run(&process, &head, &delivery, lease);
            for step in STEPS {
                if let (Some(lease), "mail", Some(sleep)) = (lease, step, sleep) {
                    book.lock().unwrap().note_sleep(&run);
                    let value = match has_signals {
                        true if has_interim_wait => wait_twice(lease, sleep / 2).await?,
                        true => wait_for_signal(lease, sleep).await?,
                        false => lease.sleep("trial", sleep).await.map(|()| None)?,
                    };
                    let mut book = book.lock().unwrap();
                    if value.is_none() {
                        book.check_slept(run.event, sleep);
                    }
                    if has_signals {
                        book.check_branch(&process, &run, value);
                    }
                }
                if (step, bug) == ("mail", Bug::RetriesAfter) {
                    book.lock().unwrap().note_retry_after(&process, &run);
                    return Err(RetryAfter::new(RETRY_DELAY).into());
                }
                if let (Some(lease), "mail", Bug::IgnoresError | Bug::DropsStep | Bug::PostponesStep) =
                    (lease, step, bug)
                {
                    if skip_mail(lease.clone(), bug).await {
                        book.lock().unwrap().note_finished(&run);
                    }
                    return Ok(Ack);
                }
                let effect = async || {
                    process.pause().await;
                    match bug {
                        Bug::FailsIn(broken) if broken == step => return Err(format!("{step} is down")),
                        _ => book.lock().unwrap().note_effect(&process, &run, step),
                    }
                    Ok(())
                };
                match lease {
                    Some(lease) => lease.run_step(step, async |_| effect().await).await?,
                    None => effect().await?,
                }
                book.lock().unwrap().note_recorded(&run, step);
                match bug {
                    Bug::Rejects => return Err(DeadLetter::new("no such article").into()),
                    // Without the panic hook, which would print it.
                    Bug::Panics => std::panic::resume_unwind(Box::new("a bug")),
                    _ => {}
                }
            }
            book.lock().unwrap().note_finished(&run);
            Ok(Ack)
        };
        let path = if self.region_in == RegionIn::Path { "/hooks/{region}" } else { "/hooks" };
        Router::new().route(path, post(handler).layer::<_, Infallible>(trouble).layer(layer))
    }
}

/// Stands between the layer and the handler. Whoever has the lock is running.
async fn meet_trouble(
    State((process, running)): State<(Arc<Process>, Arc<tokio::sync::Mutex<()>>)>,
    request: Request<Body>,
    next: Next,
) -> Response {
    let running = running.try_lock();
    match &process.trouble {
        Some(Trouble::Unreachable) => {
            return (StatusCode::BAD_GATEWAY, Extension(ServiceDown)).into_response();
        }
        Some(Trouble::Rival(rival)) if running.is_err() => {
            process.book.lock().unwrap().violate(Invariant::HasTimer, rival.event, "runs beyond the limit");
        }
        Some(Trouble::Rival(_)) => tokio::time::sleep(LEASE * 2 / 3).await,
        _ => {}
    }
    next.run(request).await
}

/// Returns whether an earlier run has mailed.
async fn skip_mail(lease: Lease, bug: Bug) -> bool {
    let (begun, has_begun) = tokio::sync::oneshot::channel();
    let work = async move |_| {
        let _ = begun.send(());
        tokio::time::sleep(Duration::from_secs(1)).await;
        Err::<(), _>("mail is down")
    };
    let mail = tokio::spawn(async move { lease.run_step("mail", work).await.is_ok() });
    if has_begun.await.is_err() {
        return mail.await.unwrap_or(false);
    }
    match bug {
        Bug::PostponesStep => return false,
        Bug::DropsStep => mail.abort(),
        _ => {}
    }
    mail.await.unwrap_or(false)
}
