//! A service whose runs and steps the test controls.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use functional::client;
use futures_util::stream;
use http::Request;
use pushonce_testing::Push;
use tokio::sync::{mpsc, oneshot};

use super::{Pair, call_steps, status};

/// Instead of a status: the service closes the connection, and keeps listening.
pub(super) const DISCONNECT: u16 = 0;

/// Open steps don't hold the key.
pub(super) const NO_GRACE: (&str, &str) =
    ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'orders'\nstep-grace = 0");

/// A run that continues until the test ends it.
pub(super) struct Run {
    pub(super) request: Request<Bytes>,
    end: Option<oneshot::Sender<u16>>,
    response: Option<client::InFlight>,
}

impl Run {
    /// Lets the service respond.
    pub(super) fn respond(&mut self, code: u16) {
        self.end.take().unwrap().send(code).unwrap();
    }

    /// Waits for the proxy's response to the sender.
    pub(super) async fn response(&mut self) -> http::Response<Bytes> {
        self.response.take().unwrap().answer().await.unwrap()
    }

    /// Lets the service respond, and waits for the proxy's response.
    pub(super) async fn finish(&mut self, code: u16) -> http::Response<Bytes> {
        self.respond(code);
        self.response().await
    }

    /// Asks as a client does, and returns the status and the body.
    pub(super) async fn ask(&self, method: &str, step: &str, body: &str) -> (u16, String) {
        call_steps(&self.request, method, &format!("/{step}"), body).await.unwrap()
    }
}

/// The proxy with a service whose runs the test steers.
pub(super) struct Steered {
    pub(super) pair: Pair,
    runs: mpsc::UnboundedReceiver<(Request<Bytes>, oneshot::Sender<u16>)>,
}

impl Steered {
    pub(super) async fn start(variables: &[(&str, &str)]) -> Self {
        let (begun, runs) = mpsc::unbounded_channel();
        let service = move |request: Request<Bytes>| {
            let begun = begun.clone();
            async move {
                let (end, ended) = oneshot::channel();
                begun.send((request, end)).unwrap_or_else(|_| panic!("the test has ended"));
                match ended.await.unwrap_or(500) {
                    DISCONNECT => {
                        Response::new(Body::from_stream(stream::iter([Err::<Bytes, _>("a crash")])))
                    }
                    code => status(code),
                }
            }
        };
        // A later variable replaces an earlier one.
        let variables = [&[("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'orders'")], variables].concat();
        Self { pair: Pair::start(&variables, service).await, runs }
    }

    /// Delivers the push, and returns its run.
    pub(super) async fn deliver(&mut self, push: &Push) -> Run {
        let response = self.pair.send_in_background(push.request());
        let (request, end) = self.runs.recv().await.unwrap();
        Run { request, end: Some(end), response: Some(response) }
    }
}
