//! A service that charges an order for each signed webhook, and whose second step fails until its bug is fixed.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn, map_request};
use axum::response::IntoResponse as _;
use axum::routing::post;
use functional::client;
use functional::local_server::LocalServer;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use pushonce::__private::Signing;
use pushonce::oidc::PushAuthLayer;
use pushonce::sender::{GitHub, Sender as _, Stripe};
use pushonce::{Ack, Delivery, IdempotentLayer, Lease, Store};
use pushonce_testing::support::hmac::signed;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::any_language::request;

const GITHUB_SECRET: &str = "s3cr3t";
const STRIPE_SECRET: &str = "whsec_test";
const CONCURRENT_WEBHOOKS: usize = 4;

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Mail {
    #[default]
    Fails,
    Waits,
    Works,
}

/// The state of the handlers, which outlives a deploy.
#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) mail: watch::Sender<Mail>,
    /// How many runs have reached the second step.
    pub(crate) mails_begun: watch::Sender<usize>,
    /// How often each order had each effect.
    pub(crate) charges: Mutex<BTreeMap<String, u32>>,
    pub(crate) receipts: Mutex<BTreeMap<String, u32>>,
    /// How many requests to `/stripe` had a bearer token.
    pub(crate) with_token: AtomicUsize,
}

impl Ledger {
    /// Charges `amount`, then sends the receipt in `step`, which fails with `error` while the mail fails.
    async fn handle(
        &self,
        lease: Lease,
        order: &str,
        amount: &Value,
        step: &str,
        error: &str,
    ) -> pushonce::Result {
        let charge = async |_| {
            *self.charges.lock().unwrap().entry(order.to_owned()).or_default() += 1;
            Ok::<_, String>(amount.clone())
        };
        lease.run_step("charge", charge).await?;
        let send_receipt = async |_| {
            self.mails_begun.send_modify(|count| *count += 1);
            let mode = *self.mail.subscribe().wait_for(|mode| *mode != Mail::Waits).await.unwrap();
            if mode == Mail::Fails {
                return Err(error.to_owned());
            }
            *self.receipts.lock().unwrap().entry(order.to_owned()).or_default() += 1;
            Ok(())
        };
        lease.run_step(step, send_receipt).await?;
        Ok(Ack)
    }
}

/// `/private/hooks` is `/hooks` behind a gateway that wants the header `authorization: Bearer token`, and
/// `/pushed/hooks` is behind a `PushAuthLayer`.
fn github_routes(store: &Store, ledger: Arc<Ledger>) -> Router {
    let handler = move |lease: Lease, event: Delivery| async move {
        let id = event.message_id().unwrap();
        let error =
            if id.starts_with("smtp") { "SMTP 535".to_owned() } else { format!("no template for {id}") };
        ledger.handle(lease, id, &Value::Null, "mail", &error).await
    };
    let layer = IdempotentLayer::new("hooks", store).sender(GitHub::secret(GITHUB_SECRET)).keep_requests();
    let route = post(handler).layer(layer);
    let gateway = from_fn(async |request: Request, next: Next| {
        let is_known = request.headers().get("authorization").is_some_and(|value| value == "Bearer token");
        if is_known { next.run(request).await } else { StatusCode::FORBIDDEN.into_response() }
    });
    let auth = PushAuthLayer::verify(["shop"], ["pusher@example.org"]).keys_url("http://127.0.0.1:1");
    let app = Router::new().route("/pushed/hooks", route.clone().layer(auth));
    app.route("/hooks", route.clone()).route("/private/hooks", route.layer(gateway))
}

/// The event chooses the `error` of the second step, and optionally the name of that `step`.
fn stripe_routes(store: &Store, ledger: Arc<Ledger>) -> Router {
    let counter = ledger.clone();
    let count_tokens = map_request(move |request: Request| {
        counter
            .with_token
            .fetch_add(request.headers().contains_key("authorization").into(), Ordering::SeqCst);
        std::future::ready(request)
    });
    let handler = move |lease: Lease, event: Delivery| async move {
        let event: Value = event.json().unwrap();
        let (order, error) = (event["id"].as_str().unwrap(), event["error"].as_str().unwrap());
        let step = event["step"].as_str().unwrap_or("send-receipt");
        ledger.handle(lease, order, &event["amount"], step, error).await
    };
    let layer = IdempotentLayer::without_env("payments", store).sender(Stripe::secret(STRIPE_SECRET));
    Router::new().route("/stripe", post(handler).layer(layer.keep_requests())).layer(count_tokens)
}

pub(crate) struct WebhookShop {
    pub(crate) url: String,
    pub(crate) ledger: Arc<Ledger>,
    /// Outlives each release, so that the URL stays the same.
    listener: TcpListener,
    server: LocalServer,
}

fn serve(listener: &TcpListener, app: Router) -> LocalServer {
    LocalServer::on(tokio::net::TcpListener::from_std(listener.try_clone().unwrap()).unwrap(), app)
}

impl WebhookShop {
    pub(crate) fn github(store: &Store) -> Self {
        Self::start(|ledger| github_routes(store, ledger))
    }

    pub(crate) fn stripe(store: &Store) -> Self {
        Self::start(|ledger| stripe_routes(store, ledger))
    }

    fn start(routes: impl FnOnce(Arc<Ledger>) -> Router) -> Self {
        let (listener, ledger) = (TcpListener::bind(client::local(0)).unwrap(), Arc::<Ledger>::default());
        listener.set_nonblocking(true).unwrap();
        let server = serve(&listener, routes(ledger.clone()));
        Self { url: server.url(""), ledger, listener, server }
    }

    /// Replaces the server for Stripe by a new one, whose mail works.
    pub(crate) async fn deploy_fix(&mut self, store: &Store) {
        self.server.stop().await;
        self.ledger.mail.send_replace(Mail::Works);
        self.server = serve(&self.listener, stripe_routes(store, self.ledger.clone()));
    }

    /// Sends an event as GitHub, and returns the status.
    pub(crate) async fn deliver(&self, path: &str, id: &str, body: &str) -> u16 {
        let signature = format!("sha256={}", signed(GITHUB_SECRET, body));
        let headers = [
            ("x-github-delivery", id),
            ("authorization", "Bearer token"),
            ("x-hub-signature-256", &signature),
        ];
        client::send(self.server.address, request("POST", path, &headers, body))
            .await
            .unwrap()
            .status()
            .as_u16()
    }

    /// Sends an event as Stripe.
    pub(crate) async fn send(&self, event: &Value) -> StatusCode {
        let headers = [("content-type", "application/json")];
        let (mut head, body) =
            request("POST", "/stripe?source=test", &headers, &event.to_string()).into_parts();
        let mut signing = Signing {
            head: &mut head,
            body: &body,
            now: SystemTime::now(),
            id: "unused",
            time: None,
            secret: None,
        };
        Stripe::secret(STRIPE_SECRET).sign(&mut signing).unwrap();
        client::send(self.server.address, Request::from_parts(head, body)).await.unwrap().status()
    }

    /// Sends `evt_1`, `evt_2` and so on as Stripe, and returns how many got a server error.
    pub(crate) async fn send_orders(&self, count: usize) -> usize {
        let send = async |number| {
            let error = format!("no template for order {number}");
            self.send(&json!({ "id": format!("evt_{number}"), "error": error })).await
        };
        let statuses: Vec<_> =
            stream::iter(1..=count).map(send).buffered(CONCURRENT_WEBHOOKS).collect().await;
        statuses.iter().filter(|status| status.is_server_error()).count()
    }

    pub(crate) fn charges(&self) -> Vec<u32> {
        self.ledger.charges.lock().unwrap().values().copied().collect()
    }
}
