//! A proxy process, with a service behind it whose runs the test controls.

use std::path::Path;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use functional::client;
use functional::fake_pubsub::FakePubSub;
use functional::process::{Process, free_port, plain};
use http::{HeaderMap, Request, Response, Uri};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinHandle;

/// It only ends a test that hangs.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(3);

/// A request in the service, and where to send its status.
pub(crate) type Arrival = (Request<Bytes>, oneshot::Sender<u16>);

pub(crate) struct Proxy {
    pub(crate) process: Process,
    pub(crate) pubsub: FakePubSub,
    pub(crate) port: u16,
    pub(crate) arrivals: Mutex<mpsc::UnboundedReceiver<Arrival>>,
}

impl Proxy {
    /// The service's URL is in `PUSHONCE_TO`, unless an argument is `{service}`.
    pub(crate) async fn start(program: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Self {
        let listener = TcpListener::bind(client::local(0)).await.unwrap();
        let service = format!("http://{}", listener.local_addr().unwrap());
        let (arrived, arrivals) = mpsc::unbounded_channel();
        let app = Router::new().fallback(move |request| respond(request, arrived.clone()));
        tokio::spawn(async { axum::serve(listener, app).await });

        let pubsub = FakePubSub::start([]).await;
        loop {
            let (mut command, port) = (plain(program), free_port());
            command
                .arg("proxy")
                .args(arguments.iter().map(|argument| argument.replace("{service}", &service)));
            if !arguments.contains(&"{service}") {
                command.env("PUSHONCE_TO", &service);
            }
            command.env("PORT", port.to_string()).env("PUBSUB_EMULATOR_HOST", pubsub.host());
            command.env("PUSHONCE_STORE", "memory:").envs(variables.iter().copied());
            let process = Process::start(&format!("pushonce proxy {arguments:?}"), command);
            // The log names the port when the proxy listens, and when another process took the port first.
            process.await_log(TIMEOUT, &format!(":{port}")).await;
            if !process.log().contains("in use") {
                return Self { process, pubsub, port, arrivals: Mutex::new(arrivals) };
            }
        }
    }

    pub(crate) async fn send(&self, request: Request<Bytes>) -> Response<Bytes> {
        client::send(client::local(self.port), request).await.unwrap()
    }

    /// Sends a request, and returns while the service is handling it.
    pub(crate) async fn hold(&self, mut request: Request<Bytes>) -> Run {
        request.headers_mut().insert("x-hold", 1.into());
        let mut response = tokio::spawn(client::send(client::local(self.port), request));
        let mut arrivals = self.arrivals.lock().await;
        let (request, status) = tokio::select! {
            biased;
            arrival = arrivals.recv() => arrival.unwrap(),
            response = &mut response => panic!("the request did not reach the service: {response:?}"),
        };
        Run { request, status, response }
    }

    /// Takes the next request that the service holds, such as the replay of a held one, and calls a step for it.
    pub(crate) async fn begin_step_of_next_run(&self, name: &str) -> u16 {
        let (request, status) = self.arrivals.lock().await.recv().await.unwrap();
        let (begun, _) = step(&request, "POST", name, "").await;
        step(&request, "PUT", name, "7").await;
        status.send(200).unwrap();
        begun
    }

    /// Fails an order's first run in `ship`, and holds its retry, which has finished `pay` in place of `charge`.
    pub(crate) async fn rename_step(&self, order: &str) -> Run {
        let run = self.hold(push(order, order)).await;
        run.finish_step("charge").await;
        assert_eq!(run.step("POST", "ship", "").await.0, 201);
        assert_eq!(run.step("DELETE", "ship", "").await.0, 204);
        assert_eq!(outcome(&run.finish(500).await), (500, "failed"));

        let run = self.hold(push(order, order)).await;
        run.finish_step("pay").await;
        run.finish_step("ship").await;
        run
    }
}

/// Returns the effect id as the body, or with `x-echo` the request's body. A request with `x-reject` becomes a dead
/// letter, and one with `x-retry-after` is retried later.
async fn respond(request: Request<Body>, arrived: mpsc::UnboundedSender<Arrival>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let request = Request::from_parts(head, to_bytes(body, usize::MAX).await.unwrap());
    let body = match request.headers().contains_key("x-echo") {
        true => request.body().clone(),
        false => header(request.headers(), "pushonce-effect-id").to_owned().into(),
    };
    let mut response = Response::builder();
    for (asked, header) in [("x-reject", "pushonce-dead-letter"), ("x-retry-after", "pushonce-retry-after")] {
        if let Some(value) = request.headers().get(asked) {
            response = response.header(header, value);
        }
    }
    if request.headers().contains_key("x-hold") {
        let (sender, status) = oneshot::channel();
        arrived.send((request, sender)).unwrap();
        response = response.status(status.await.unwrap_or(500));
    }
    response.body(body.into()).unwrap()
}

/// A request that the service is handling.
pub(crate) struct Run {
    pub(crate) request: Request<Bytes>,
    status: oneshot::Sender<u16>,
    response: JoinHandle<Result<Response<Bytes>, client::BoxError>>,
}

impl Run {
    pub(crate) async fn step(&self, method: &str, name: &str, body: &str) -> (u16, Value) {
        step(&self.request, method, name, body).await
    }

    pub(crate) async fn finish_step(&self, name: &str) {
        assert_eq!(self.step("POST", name, "").await.0, 201);
        assert_eq!(self.step("PUT", name, "7").await.0, 204);
    }

    /// Lets the service return this status, and returns what the sender gets.
    pub(crate) async fn finish(self, status: u16) -> Response<Bytes> {
        self.status.send(status).unwrap();
        self.response.await.unwrap().unwrap()
    }
}

/// Makes a call of the step protocol, without a name for the run as a whole. A body that is not JSON is returned as `null`.
pub(crate) async fn step(run: &Request<Bytes>, method: &str, name: &str, body: &str) -> (u16, Value) {
    let url: Uri = header(run.headers(), "pushonce-steps").parse().unwrap();
    let separator = if name.is_empty() || name.starts_with('?') { "" } else { "/" };
    let request = Request::builder().method(method).uri(format!("{}{separator}{name}", url.path()));
    let to = client::local(url.port_u16().unwrap());
    let response = client::send(to, request.body(body.to_owned().into()).unwrap()).await.unwrap();
    (response.status().as_u16(), serde_json::from_slice(response.body()).unwrap_or_default())
}

pub(crate) fn post(path: &str, headers: &[(&str, &str)], body: &str) -> Request<Bytes> {
    let request = Request::post(path).header("content-type", "application/json");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(body.to_owned().into()).unwrap()
}

/// A Pub/Sub push to `/`, with the order at `/id`. Each message has a payload of its own.
pub(crate) fn push(message: &str, order: &str) -> Request<Bytes> {
    let data = BASE64_STANDARD.encode(json!({ "id": order, "note": message }).to_string());
    let message = json!({ "messageId": message, "data": data, "attributes": { "shop": "north" } });
    post("/", &[], &json!({ "message": message, "subscription": "projects/p/subscriptions/s" }).to_string())
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).map_or("", |value| value.to_str().unwrap())
}

pub(crate) fn outcome(response: &Response<Bytes>) -> (u16, &str) {
    (response.status().as_u16(), header(response.headers(), "pushonce-outcome"))
}
