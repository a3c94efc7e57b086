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
use functional::process::Instance;
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

const LIMIT: Duration = Duration::from_secs(60);
const ORDERS: (&str, &str) =
    ("PUSHONCE_ROUTES", "[[route]]\npath = '/orders'\nconsumer = 'orders'\nkey = '/id'");
const PASS_THROUGH: (&str, &str) = ("PUSHONCE_PASS_THROUGH", "1");

/// An HTTP service in the test's own process, and the proxy in front of it.
struct Pair {
    proxy: Instance,
    /// The requests that the service got.
    seen: Arc<Mutex<Vec<Request<Bytes>>>>,
    service: JoinHandle<()>,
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

    /// The service's requests are neither buffered nor recorded.
    async fn with_router(variables: &[(&str, &str)], router: Router) -> Self {
        // Once the service is down, no other server must get its port.
        let listener = TcpListener::bind(client::local(functional::process::free_port())).await.unwrap();
        let to = format!("http://{}", listener.local_addr().unwrap());
        let service = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        let variables = [&[("PUSHONCE_TO", &*to), ("PUSHONCE_STORE", "memory:")], variables].concat();
        let proxy = Instance::start("pushonce proxy", "the proxy", &variables).await;
        Self { proxy, seen: Arc::default(), service }
    }

    async fn send(&self, request: Request<Bytes>) -> http::Response<Bytes> {
        send(&self.proxy, request).await
    }

    fn seen(&self) -> Vec<Request<Bytes>> {
        self.seen.lock().unwrap().clone()
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.service.abort();
    }
}

async fn send(to: &Instance, request: Request<Bytes>) -> http::Response<Bytes> {
    client::send(client::local(to.port), request).await.expect("an answer")
}

fn request(method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Request<Bytes> {
    let request = Request::builder().method(method).uri(path);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(body.to_owned().into()).unwrap()
}

fn get(path: &str) -> Request<Bytes> {
    request("GET", path, &[], "")
}

/// The same order each time, as plain JSON.
fn order_request(method: &str, path: &str) -> Request<Bytes> {
    request(method, path, &[("content-type", "application/json")], r#"{"id":"po-1"}"#)
}

async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LIMIT, poll).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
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
