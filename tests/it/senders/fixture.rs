//! Shared by the tests: the recorded requests of each sender, and the time at which they are valid.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::any;
use bytes::Bytes;
use http::{Method, Request, Uri};
use pushonce::sender::{
    CloudScheduler, CloudTasks, EventBridge, EventGrid, EventarcAdvanced, GitHub, IdempotencyKey, SendGrid,
    Sender, Shopify, Slack, Sns, StandardWebhooks, Stripe,
};
use pushonce::{Delivery, IdempotentLayer};
use pushonce_testing::ManualClock;
use pushonce_testing::support::payload::Push;
use tokio::net::TcpListener;

use crate::fixture::{Answer, Runs, World, send};

/// From the start of a `ManualClock` to 17 December 2026, 9:00 UTC, when the recorded requests were signed.
const RECORDED: Duration = Duration::from_secs(1_797_498_000 - 1_767_225_600);

pub(crate) const STANDARD_WEBHOOKS: &str = "whsec_a2VzdHJlbC1vcmRlcnMtc3RhbmRhcmQtd2ViaG9va3M=";
pub(crate) const SVIX: &str = "whsec_a2VzdHJlbC1vcmRlcnMtc3ZpeC1icmFuZGVkLWhlYWRlcnM=";
pub(crate) const STRIPE: &str = "whsec_kestrelStripeEndpointSecretOld";
pub(crate) const GITHUB: &str = "kestrel github webhook secret";
pub(crate) const SHOPIFY: &str = "shpss_kestrel0123456789abcdef";
pub(crate) const SLACK: &str = "5e1f0c9a7b3d4e2f8a6b1c0d9e8f7a6b";
pub(crate) const EVENT_BRIDGE: &str = "kestrel-eventbridge-api-key";
pub(crate) const SEND_GRID: &str = include_str!("../../payloads/senders/sendgrid-public-key.txt");
pub(crate) const SNS: &str = "arn:aws:sns:eu-west-1:123456789012:orders";

/// All senders, with the name of their recorded requests.
pub(crate) async fn senders() -> Vec<(&'static str, Arc<dyn Sender>)> {
    vec![
        ("cloud-tasks", Arc::new(CloudTasks)),
        ("cloud-scheduler", Arc::new(CloudScheduler)),
        ("eventarc-advanced", Arc::new(EventarcAdvanced)),
        ("standard-webhooks", Arc::new(StandardWebhooks::secret(STANDARD_WEBHOOKS))),
        ("svix", Arc::new(StandardWebhooks::secret(SVIX))),
        ("stripe", Arc::new(Stripe::secret(STRIPE))),
        ("github", Arc::new(GitHub::secret(GITHUB))),
        ("shopify", Arc::new(Shopify::secret(SHOPIFY))),
        ("slack", Arc::new(Slack::secret(SLACK))),
        ("sendgrid", Arc::new(SendGrid::public_key(SEND_GRID))),
        ("sns", Arc::new(Sns::topic(SNS).aws_at(Aws::start().await.url))),
        ("eventbridge", Arc::new(EventBridge::api_key("x-api-key", EVENT_BRIDGE))),
        ("event-grid", Arc::new(EventGrid::new())),
        ("idempotency-key", Arc::new(IdempotencyKey::of_anyone())),
    ]
}

/// A fake of AWS that has the certificate of the recorded messages, and counts its requests by their path.
pub(crate) struct Aws {
    pub(crate) url: String,
    pub(crate) asked: Arc<Mutex<Vec<String>>>,
}

impl Aws {
    pub(crate) async fn start() -> Self {
        let asked = Arc::<Mutex<Vec<String>>>::default();
        let noted = asked.clone();
        let app = Router::new().fallback(async move |uri: Uri| {
            noted.lock().unwrap().push(uri.to_string());
            include_str!("../../payloads/senders/sns-cert.pem")
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, app).await });
        Self { url, asked }
    }
}

/// A store and a clock, `seconds` after the requests were recorded.
pub(crate) fn world(seconds: u64) -> (World, ManualClock) {
    let (world, clock) = World::manual();
    clock.advance(RECORDED + Duration::from_secs(seconds));
    (world, clock)
}

/// The layer of a consumer for a sender. A second copy doesn't wait.
pub(crate) fn layer(world: &World, consumer: &str, sender: &Arc<dyn Sender>) -> IdempotentLayer {
    IdempotentLayer::new(consumer, world.store.clone()).sender(sender.clone()).wait(Duration::ZERO)
}

/// The same, with a store of its own, at the time of the recorded requests.
pub(crate) fn layer_of(consumer: &str, sender: impl Sender + 'static) -> IdempotentLayer {
    layer(&world(0).0, consumer, &(Arc::new(sender) as Arc<dyn Sender>))
}

/// A route that counts its runs, for requests of any method.
pub(crate) fn counted(runs: &Runs, layer: IdempotentLayer) -> Router {
    let runs = runs.clone();
    let handler = async move |_: Delivery| {
        runs.add();
    };
    Router::new().route("/", any(handler).layer(layer))
}

/// A recorded request, or one that was changed.
pub(crate) fn request(name: &str) -> Request<Body> {
    changed(name, |_| {})
}

pub(crate) fn changed(name: &str, change: impl FnOnce(&mut Push)) -> Request<Body> {
    let mut push = Push::file(&format!("senders/{name}.http"));
    change(&mut push);
    of(push)
}

pub(crate) fn of(Push { headers, body, .. }: Push) -> Request<Body> {
    let mut request = Request::builder().method(Method::POST).uri("/").body(body.into()).unwrap();
    *request.headers_mut() = headers;
    request
}

/// Sends a recorded request.
pub(crate) async fn sent(app: &Router, name: &str) -> Answer {
    send(app, request(name)).await
}

/// Another order under the same signature, or another secret.
pub(crate) fn forge(push: &mut Push) {
    let body = String::from_utf8_lossy(&push.body).replace("ORD-1001", "ORD-1002");
    push.body = Bytes::from(body + " ");
    if push.headers.contains_key("x-api-key") {
        *push = push.clone().replace("x-api-key", "forged");
    }
}
