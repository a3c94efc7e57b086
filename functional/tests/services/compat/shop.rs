//! A service with every sender and every kind of record. The generator compiles this file against the recorded release.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use pushonce::key::{attribute, calendar, json_pointer};
use pushonce::layer::PayloadCheck;
use pushonce::publish::{Message, PublishError, Publisher, Topic};
use pushonce::sender::{
    CloudScheduler, CloudTasks, EventBridge, EventGrid, EventarcAdvanced, GitHub, IdempotencyKey, SendGrid,
    Shopify, Slack, Sns, StandardWebhooks, Stripe, header,
};
use pushonce::store::{Backend, BoxError, BoxFuture, Clock, SystemClock};
use pushonce::{Ack, DeadLetter, Delivery, Failure, IdempotentLayer, Lease, Outcome, RetryAfter, Store};
use pushonce_core::key::spaces::hash;
use pushonce_submit::{Submitter, dead_letter, routes};
use pushonce_testing::ManualTimer;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tower::ServiceExt as _;

use super::recording::{Handler, Request, to_latin1};

/// Too large for a record.
pub(crate) const LARGE_BYTES: usize = 60_000;
const DAY: Duration = Duration::from_secs(86_400);

// The secrets of the requests in `tests/payloads/senders`.
pub(crate) const STANDARD_WEBHOOKS: &str = "whsec_a2VzdHJlbC1vcmRlcnMtc3RhbmRhcmQtd2ViaG9va3M=";
const SVIX: &str = "whsec_a2VzdHJlbC1vcmRlcnMtc3ZpeC1icmFuZGVkLWhlYWRlcnM=";
pub(crate) const STRIPE: &str = "whsec_kestrelStripeEndpointSecretOld";
pub(crate) const GITHUB: &str = "kestrel github webhook secret";
pub(crate) const SHOPIFY: &str = "shpss_kestrel0123456789abcdef";
pub(crate) const SLACK: &str = "5e1f0c9a7b3d4e2f8a6b1c0d9e8f7a6b";
pub(crate) const EVENT_BRIDGE: &str = "kestrel-eventbridge-api-key";
pub(crate) const SEND_GRID: &str =
    include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/payloads/senders/sendgrid-public-key.txt"));
const SNS_CERTIFICATE: &str =
    include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/payloads/senders/sns-cert.pem"));
const SNS_TOPIC: &str = "arn:aws:sns:eu-west-1:123456789012:orders";

/// Always shows the time at which the requests were signed.
#[derive(Debug)]
struct SigningTime;

impl Clock for SigningTime {
    fn wall(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_797_498_000)
    }

    fn monotonic(&self) -> Duration {
        SystemClock.monotonic()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Journal {
    handler: Mutex<Handler>,
    effects: Mutex<Vec<Value>>,
    hanging: Notify,
    pub(crate) published: Mutex<Vec<Message>>,
}

impl Journal {
    fn note(&self, effect: Value) {
        self.effects.lock().unwrap().push(effect);
    }

    async fn hang(&self) {
        self.hanging.notify_one();
        pending::<()>().await;
    }
}

impl Publisher for Journal {
    fn publish<'a>(
        &'a self,
        topic: &'a str,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        self.note(json!({ "published": topic }));
        self.published.lock().unwrap().push(message.clone());
        Box::pin(async { Ok("1".into()) })
    }
}

pub(crate) struct Shop {
    pub(crate) app: Router,
    pub(crate) store: Store,
    timer: ManualTimer,
    pub(crate) journal: Arc<Journal>,
}

impl Shop {
    pub(crate) async fn start(backend: impl Backend) -> Self {
        let store = Store::new(backend).with_clock(Arc::new(SigningTime));
        store.ready().await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let aws = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async { axum::serve(listener, Router::new().fallback(async || SNS_CERTIFICATE)).await });

        let journal = Arc::<Journal>::default();
        let submitter = Submitter::new(&store, journal.clone(), "tasks").queue("billing", "billing");
        let mut app = Router::new();
        let mut route = |name: &str, configure: &dyn Fn(IdempotentLayer) -> IdempotentLayer| {
            let layer = configure(IdempotentLayer::new(name, &store).wait(Duration::ZERO));
            app = std::mem::take(&mut app).route(&format!("/{name}"), post(handle).layer(layer));
        };
        route("pubsub", &|layer| layer);
        route("eventarc-standard", &|layer| layer);
        route("eventarc-advanced", &|layer| layer.sender(EventarcAdvanced));
        route("cloud-tasks", &|layer| layer.sender(CloudTasks));
        route("cloud-scheduler", &|layer| layer.sender(CloudScheduler));
        route("standard-webhooks", &|layer| layer.sender(StandardWebhooks::secret(STANDARD_WEBHOOKS)));
        route("svix", &|layer| layer.sender(StandardWebhooks::secret(SVIX)));
        route("stripe", &|layer| layer.sender(Stripe::secret(STRIPE)));
        route("github", &|layer| layer.sender(GitHub::secret(GITHUB)));
        route("shopify", &|layer| layer.sender(Shopify::secret(SHOPIFY)));
        route("slack", &|layer| layer.sender(Slack::secret(SLACK)));
        route("sendgrid", &|layer| layer.sender(SendGrid::public_key(SEND_GRID)));
        route("sns", &|layer| layer.sender(Sns::topic(SNS_TOPIC).aws_at(&*aws)));
        route("eventbridge", &|layer| layer.sender(EventBridge::api_key("x-api-key", EVENT_BRIDGE)));
        route("event-grid", &|layer| layer.sender(EventGrid::new()));
        route("header", &|layer| layer.sender(header("x-event-id")));
        route("idempotency-key", &|layer| layer.sender(IdempotencyKey::of_anyone()));
        route("api", &|layer| layer.sender(IdempotencyKey::of(account)));
        route("keyed-api", &|layer| layer.sender(IdempotencyKey::of(account)).key("/id"));
        route("orders", &|layer| layer.key("/id"));
        route("keys", &|layer| layer.key("/id"));
        route("composite", &|layer| layer.key(attribute("shop").and(json_pointer("/id")).scope("eu")));
        route("per-route", &|layer| layer.key("/id").keys_per_route());
        route("linked", &|layer| layer);
        route("forwarded", &|layer| layer);
        route("fanned", &|layer| layer);
        route("distinct", &|layer| layer.key("/id"));
        route("compared", &|layer| layer.key("/id").compare(["/cents"]));
        route("unstored", &|layer| layer.key("/id").deny_replay());
        route("deployed", &|layer| layer.key("/id"));
        route("serialized", &|layer| layer.serialize("/id"));
        route("at-most-once", &|layer| layer.key("/id").at_most_once());
        route("checked", &|layer| layer.key("/id").payload_check(PayloadCheck::Refuse));
        route("long-lease", &|layer| layer.key("/id").lease(DAY));
        route("short-ttl", &|layer| layer.key("/id").ttl(Duration::from_secs(60)));
        route("kept", &|layer| layer.key("/id").keep_requests());
        route("kept-github", &|layer| layer.sender(GitHub::secret(GITHUB)).keep_requests());
        route("replayable", &|layer| layer.key("/id").max_failures(1).allow_replay());
        // Later versions of an order count as its duplicates, so these routes have taken that upgrade step.
        route("inbox", &|layer| layer.key("/id").compare(["/id"]).keep_requests());
        route("inbox-checked", &|layer| layer.key("/id").keep_requests().payload_check(PayloadCheck::Refuse));
        route("fields", &|layer| {
            layer.key("/id").keep_requests().store_fields(["query:pageToken"]).omit_fields(["query:email"])
        });
        route("letters", &|layer| layer.key("/id").compare(["/id"]).allow_replay());
        route("versions", &|layer| layer.serialize("/id").newest("/version").keep_requests());
        route("trials", &|layer| layer.key("/id").compare(["/id"]).strict().timers());
        route("approvals", &|layer| layer.key("/id").timers().concurrency(2));
        route("bookings", &|layer| layer.serialize("/id").newest("/version").supersede().timers());
        route("shared", &|layer| layer.key("/id").compare(["/id"]).keep_requests().shared_consumer());
        route("audited", &|layer| layer.key("/id").keep_requests());
        route("reviews", &|layer| layer.key("/id").timers());
        route("daily", &|layer| layer.sender(CloudScheduler).key(calendar::day("Europe/Berlin")));
        route("hourly", &|layer| layer.key(calendar::hour("Asia/Kolkata").and("/id")));
        route("weekly", &|layer| layer.key(calendar::week("UTC")).ttl(14 * DAY));
        route("monthly", &|layer| layer.key(calendar::month("America/New_York")).ttl(62 * DAY));
        route("retries", &|layer| layer.key("/id").timers());
        // With the default lease, its wakes would be overdue in a restored table.
        route("deferred", &|layer| layer.key("/id").deferred().lease(DAY));
        route("worker", &|layer| layer.follow(submitter.tasks()).dead_letters(journal.clone(), "dead"));
        let app = app
            .clone()
            .nest("/v1", app)
            .nest("/dead-letters", dead_letter::receiver(&store).follow(submitter.tasks()).router())
            .merge(routes(submitter).tenant(|request| Ok(account(request))).router());
        let app = app.with_state(journal.clone());
        Self { timer: ManualTimer::new(&app), app, store, journal }
    }

    pub(crate) fn set_handler(&self, handler: Handler) {
        *self.journal.handler.lock().unwrap() = handler;
    }

    /// Fires every timer. That includes those of any earlier shop of this test that is still alive.
    pub(crate) async fn wake(&self, handler: Handler) -> Value {
        self.set_handler(handler);
        let responses = self.timer.skip().await.into_iter().map(|response| {
            json!({ "status": response.status.as_u16(), "outcome": response.outcome.map(Outcome::name) })
        });
        json!({ "responses": responses.collect::<Value>(), "effects": self.take_effects() })
    }

    /// Returns the response, unless the handler hangs, and the side effects.
    pub(crate) async fn send(&self, request: &Request) -> Value {
        self.set_handler(request.handler);
        let mut observed = tokio::select! {
            response = self.app.clone().oneshot(request.to_http().map(Body::from)) => {
                describe(response.unwrap()).await
            }
            () = self.journal.hanging.notified() => json!({}),
        };
        observed["effects"] = self.take_effects().into();
        observed
    }

    pub(crate) fn take_effects(&self) -> Vec<Value> {
        let mut effects = std::mem::take(&mut *self.journal.effects.lock().unwrap());
        // The events of a batch run concurrently.
        effects.sort_by_key(|effect| effect["key"].to_string());
        effects
    }

    /// Listens for replays, whose handler runs its steps, and returns the URL.
    pub(crate) async fn serve(&self) -> String {
        self.set_handler(Handler::RunSteps);
        let (listener, app) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), self.app.clone());
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async { axum::serve(listener, app).await });
        url
    }
}

fn account(request: &Parts) -> Option<String> {
    Some(request.headers.get("x-account")?.to_str().ok()?.to_owned())
}

async fn describe(response: Response) -> Value {
    let (head, body) = response.into_parts();
    let mut observed = json!({ "status": head.status.as_u16() });
    for name in ["pushonce-outcome", "idempotent-replayed", "location", "content-disposition"] {
        if let Some(value) = head.headers.get(name) {
            observed[name] = to_latin1(value.as_bytes()).into();
        }
    }
    // The wording of an error may change.
    if head.status.is_success() || head.headers.contains_key("idempotent-replayed") {
        let body = to_bytes(body, usize::MAX).await.unwrap();
        observed["body"] = serde_json::from_slice(&body).unwrap_or_else(|_| describe_bytes(&body));
    }
    observed
}

fn describe_bytes(bytes: &[u8]) -> Value {
    let text = to_latin1(bytes);
    if bytes.len() < LARGE_BYTES {
        text.into()
    } else {
        json!({ "length": bytes.len(), "hash": hash(&text) })
    }
}

async fn handle(
    State(journal): State<Arc<Journal>>,
    lease: Lease,
    head: Parts,
    delivery: Delivery,
) -> Response {
    if delivery.is_replay() {
        journal.note(json!({ "replayed": head.uri.to_string(), "body": describe_bytes(delivery.body()) }));
    }
    let (key, history) = (lease.key().text(), format!("{:?}", lease.history()));
    journal.note(json!({ "key": key, "effect_id": lease.effect_id("effect"), "history": history }));
    if lease.is_tie() {
        journal.note(json!({ "tie": key }));
    }
    let handler = *journal.handler.lock().unwrap();
    if handler == Handler::Hang {
        journal.hang().await;
    }
    match handler {
        Handler::Succeed | Handler::Hang => Ack::with(json!({ "receipt": 7 })).into_response(),
        Handler::Reject => Failure::new(DeadLetter::new("no such item")).into_response(),
        Handler::Create => {
            (StatusCode::CREATED, [("location", "/charges/7")], r#"{"sum":"7 €"}"#).into_response()
        }
        Handler::Download => vec![0xff_u8, 0, 0xfe].into_response(),
        Handler::Attach => {
            let disposition = HeaderValue::from_bytes(b"attachment; filename=Zo\xeb").unwrap();
            [("content-disposition", disposition)].into_response()
        }
        Handler::Decline => (StatusCode::PAYMENT_REQUIRED, "declined").into_response(),
        Handler::DownloadLarge => vec![0xff_u8; LARGE_BYTES].into_response(),
        Handler::IgnoreFailedStep => {
            run_steps(&journal, &lease, Handler::FailInStep).await.unwrap_err();
            Ack.into_response()
        }
        Handler::LoseStepValue => {
            let charged =
                lease.run_step("charge", async |_| Ok::<_, BoxError>(BTreeMap::from([((1, 2), 3)]))).await;
            charged.map(drop).map_err(Failure::new).into_response()
        }
        Handler::RetryLater => Failure::new(RetryAfter::new(DAY)).into_response(),
        Handler::Publish => publish(journal, &lease).await.into_response(),
        Handler::RunSteps
        | Handler::FailInStep
        | Handler::HangInStep
        | Handler::FailAfterLargeStep
        | Handler::RenameStep
        | Handler::InsertStep => {
            run_steps(&journal, &lease, handler).await.map_err(Failure::new).into_response()
        }
    }
}

async fn publish(journal: Arc<Journal>, lease: &Lease) -> pushonce::Result {
    let topic = Topic::new(journal.clone(), "projects/p/topics/paid")?.ordered("north");
    lease.publish("announce", topic, &json!({ "cents": 700 })).await?;
    let Message { data, attributes, ordering_key } = journal.published.lock().unwrap().pop().unwrap();
    journal.note(json!({ "data": to_latin1(&data), "attributes": attributes, "ordering_key": ordering_key }));
    Ok(Ack)
}

async fn run_steps(journal: &Journal, lease: &Lease, handler: Handler) -> Result<(), BoxError> {
    let work = |step: &'static str| {
        move |id: String| async move {
            journal.note(json!({ "step": step, "effect_id": id }));
            match (step, handler) {
                ("notify", Handler::HangInStep) => journal.hang().await,
                ("charge", Handler::FailAfterLargeStep) => return Ok("x".repeat(LARGE_BYTES).into()),
                ("mail", Handler::FailInStep | Handler::FailAfterLargeStep | Handler::InsertStep) => {
                    return Err("the mail server is down");
                }
                _ => {}
            }
            Ok(json!({ "step": step, "by": handler }))
        }
    };
    if handler == Handler::InsertStep {
        lease.allow_skip("charge");
        lease.allow_skip("notify");
        lease.run_step("check", work("check")).await?;
    }
    let name = if handler == Handler::RenameStep { "pay" } else { "charge" };
    let charge = lease.run_step(name, work(name)).await?;
    let charge = charge.as_str().map(|large| describe_bytes(large.as_bytes())).unwrap_or(charge);
    match lease.key().consumer().as_str() {
        "trials" | "bookings" => lease.sleep("trial", 3 * DAY).await?,
        "approvals" => journal.note(json!({ "signal": lease.wait_for::<Value>("paid", 3 * DAY).await? })),
        "reviews" => {
            let signal = match lease.interim_wait::<Value>("paid", 2 * DAY).await? {
                None => lease.wait_for("paid", 3 * DAY).await?,
                signal => signal,
            };
            journal.note(json!({ "signal": signal }));
        }
        _ => {}
    }
    let notice = lease.run_step_at_most_once("notify", work("notify")).await?;
    let mail = lease.run_step("mail", work("mail")).await?;
    journal.note(json!({ "values": [charge, notice, mail] }));
    Ok(())
}
