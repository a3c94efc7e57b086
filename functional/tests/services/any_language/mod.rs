//! `pushonce proxy` in front of services in other languages, as real processes.

mod evidence;
mod examples;
mod faithful_replay;
mod forwarding;
mod guarded_paths;
mod health;
mod new_key_rule;
mod newest;
mod open_steps;
mod operator;
mod original_body;
mod pass_through;
mod queues;
mod replay;
mod responses;
mod routes;
mod run;
mod settings;
mod signals;
mod steered;
mod step_failures;
mod steps;
mod streaming;
mod tasks;
mod timer_load;
mod timer_storm;
mod timers;
mod traces;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use bytes::Bytes;
use functional::client;
use functional::local_server::LocalServer;
use functional::process::{Instance, free_port};
use functional::wait::DEADLINE;
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use pushonce_testing::Push;
use serde_json::Value;

const ORDERS: (&str, &str) =
    ("PUSHONCE_ROUTES", "[[route]]\npath = '/orders'\nconsumer = 'orders'\nkey = '/id'");
const PASS_THROUGH: (&str, &str) = ("PUSHONCE_PASS_THROUGH", "1");

/// An HTTP service in the test's own process, and the proxy in front of it.
pub(crate) struct Pair {
    proxy: Instance,
    /// The requests that the service got.
    seen: Arc<Mutex<Vec<Request<Bytes>>>>,
    service: LocalServer,
}

impl Pair {
    /// `answer` is the service's handler.
    async fn start<A>(
        variables: &[(&str, &str)],
        answer: impl Fn(Request<Bytes>) -> A + Clone + Send + Sync + 'static,
    ) -> Self
    where
        A: Future<Output = Response> + Send + 'static,
    {
        let seen = Arc::<Mutex<Vec<Request<Bytes>>>>::default();
        let noted = seen.clone();
        let handler = move |request: axum::extract::Request| {
            let (answer, noted) = (answer.clone(), noted.clone());
            async move {
                let (head, body) = request.into_parts();
                let request = Request::from_parts(head, body.collect().await.unwrap().to_bytes());
                noted.lock().unwrap().push(request.clone());
                answer(request).await
            }
        };
        let mut pair = Self::with_router(variables, Router::new().fallback(handler)).await;
        pair.seen = seen;
        pair
    }

    /// The service responds to every request with this status.
    async fn responding(code: u16, variables: &[(&str, &str)]) -> Self {
        Self::start(variables, move |_| async move { status(code) }).await
    }

    /// The service's requests are neither buffered nor recorded.
    pub(crate) async fn with_router(variables: &[(&str, &str)], router: Router) -> Self {
        // Once the service is down, no other server must get its port.
        let service = LocalServer::on_port(free_port(), router).await;
        Self { proxy: start_proxy(&service.url(""), variables).await, seen: Arc::default(), service }
    }

    pub(crate) async fn send(&self, request: Request<Bytes>) -> http::Response<Bytes> {
        send(&self.proxy, request).await
    }

    fn send_in_background(&self, request: Request<Bytes>) -> client::InFlight {
        client::send_in_background(client::local(self.proxy.port), request)
    }

    fn seen(&self) -> Vec<Request<Bytes>> {
        self.seen.lock().unwrap().clone()
    }

    /// The proxy's base URL.
    fn url(&self) -> String {
        self.proxy.url("")
    }

    async fn await_log(&self, text: &str) {
        self.proxy.process.await_log(DEADLINE, text).await;
    }
}

/// A proxy in front of the service at `to`. Its store is in memory, unless `variables` name another.
async fn start_proxy(to: &str, variables: &[(&str, &str)]) -> Instance {
    let variables = [&[("PUSHONCE_TO", to), ("PUSHONCE_STORE", "memory:")], variables].concat();
    Instance::start("pushonce proxy", "the proxy", &variables).await
}

async fn send(to: &Instance, request: Request<Bytes>) -> http::Response<Bytes> {
    client::send(client::local(to.port), request).await.expect("an answer")
}

pub(crate) fn request(method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Request<Bytes> {
    let request = Request::builder().method(method).uri(path);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(body.to_owned().into()).unwrap()
}

fn get(path: &str) -> Request<Bytes> {
    request("GET", path, &[], "")
}

/// A POST of this JSON, without a content type.
fn post(path: &str, body: &Value) -> Request<Bytes> {
    request("POST", path, &[], &body.to_string())
}

/// A push to this path.
fn push_to(path: &str, push: &Push) -> Request<Bytes> {
    let mut request = push.request();
    *request.uri_mut() = path.parse().unwrap();
    request
}

/// The same order each time, as plain JSON.
fn order_request(method: &str, path: &str) -> Request<Bytes> {
    request(method, path, &[("content-type", "application/json")], r#"{"id":"po-1"}"#)
}

/// Calls the step protocol as the service does during `run`. `rest` follows the run's URL. `None` if the proxy is gone.
async fn call_steps(run: &Request<Bytes>, method: &str, rest: &str, body: &str) -> Option<(u16, String)> {
    let url: http::Uri = format!("{}{rest}", header(run, "pushonce-steps")).parse().unwrap();
    let call = request(method, url.path_and_query().unwrap().as_str(), &[], body);
    let response = client::send(url.authority().unwrap().as_str().parse().unwrap(), call).await.ok()?;
    Some((response.status().as_u16(), String::from_utf8(response.body().to_vec()).unwrap()))
}

/// The status of a call for one step, or `None` if the proxy is gone.
async fn call(run: &Request<Bytes>, method: &str, step: &str, body: &str) -> Option<u16> {
    Some(call_steps(run, method, &format!("/{step}"), body).await?.0)
}

async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, poll).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

/// The status and the outcome of an answer.
fn outcome(answer: &http::Response<Bytes>) -> (u16, &str) {
    let outcome = answer.headers().get("pushonce-outcome").and_then(|name| name.to_str().ok());
    (answer.status().as_u16(), outcome.unwrap_or_default())
}

fn header<'a>(request: &'a Request<Bytes>, name: &str) -> &'a str {
    request.headers().get(name).map_or("", |value| value.to_str().expect("text"))
}

fn status(code: u16) -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::from_u16(code).expect("a status");
    response
}
