//! A gRPC proxy in front of the Datastore emulator, which counts operations as Google bills them, and can delay them.
//!
//! A lookup is billed as a read for each key. A query is billed as one read, plus one for each entity unless it returns only
//! keys. Each mutation is counted as a write or a delete, even if Datastore rejects it.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use gcloud_sdk::google::datastore::v1 as pb;
use gcloud_sdk::google::datastore::v1::key::path_element::IdType;
use gcloud_sdk::google::datastore::v1::mutation::Operation;
use gcloud_sdk::prost::Message;
use http::{Request, Response};
use http_body::{Body, Frame};
use http_body_util::{BodyExt as _, Either, Empty, Full, StreamBody};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::client::BoxError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Billed {
    Read,
    Write,
    Delete,
}

#[derive(Debug, Default, serde::Serialize)]
pub struct Traffic {
    calls: usize,
    /// The longest chain of calls in which each began after the previous one had ended.
    pub round_trips: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Counts {
    /// Each operation, with the name of its entity. The name of a query is empty.
    operations: Vec<(Billed, String)>,
    traffic: Traffic,
    /// How often the traffic has been taken. A call that outlasts that belongs to no chain.
    period: usize,
    delay: Duration,
}

type Bill = Arc<Mutex<Counts>>;

/// Dropping it stops the proxy.
#[derive(Debug)]
pub struct DatastoreMeter {
    /// Its `host:port`.
    pub host: String,
    bill: Bill,
    _serving: JoinSet<io::Result<()>>,
}

impl DatastoreMeter {
    pub async fn start(emulator: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (host, bill, mut serving) =
            (listener.local_addr().unwrap().to_string(), Bill::default(), JoinSet::new());
        serving.spawn(serve(listener, emulator.to_owned(), bill.clone()));
        Self { host, bill, _serving: serving }
    }

    /// Returns the operations since the last call.
    pub fn take(&self) -> Vec<(Billed, String)> {
        std::mem::take(&mut self.bill.lock().unwrap().operations)
    }

    /// Returns the traffic since the last call, and forgets its operations.
    pub fn take_traffic(&self) -> Traffic {
        let mut counts = self.bill.lock().unwrap();
        counts.operations.clear();
        counts.period += 1;
        std::mem::take(&mut counts.traffic)
    }

    pub fn set_delay(&self, delay: Duration) {
        self.bill.lock().unwrap().delay = delay;
    }
}

async fn serve(listener: TcpListener, emulator: String, bill: Bill) -> io::Result<()> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client = Client::builder(TokioExecutor::new()).http2_only(true).build(connector);
    let mut connections = JoinSet::new();
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        let (client, emulator, bill) = (client.clone(), emulator.clone(), bill.clone());
        let service =
            service_fn(move |request| forward(request, client.clone(), emulator.clone(), bill.clone()));
        connections
            .spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(socket), service));
    }
}

async fn forward(
    request: Request<Incoming>,
    client: Client<HttpConnector, Full<Bytes>>,
    emulator: String,
    bill: Bill,
) -> Result<Response<impl Body<Data = Bytes, Error = BoxError>>, BoxError> {
    let (mut head, body) = request.into_parts();
    let (body, path) = (body.collect().await?.to_bytes(), head.uri.path().to_owned());
    // A message follows one byte for compression and four for its length.
    let operations = operations(path.rsplit('/').next().unwrap_or_default(), body.slice(5..))?;
    let (delay, period, earlier_trips) = {
        let mut counts = bill.lock().unwrap();
        counts.operations.extend(operations);
        counts.traffic.calls += 1;
        counts.traffic.bytes += body.len();
        (counts.delay, counts.period, counts.traffic.round_trips)
    };
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    head.uri = format!("http://{emulator}{path}").parse()?;
    let (head, body) = client.request(Request::from_parts(head, Full::new(body))).await?.into_parts();
    let body = body.collect().await?;
    let (trailers, message) = (body.trailers().cloned(), body.to_bytes());
    let mut counts = bill.lock().unwrap();
    counts.traffic.bytes += message.len();
    if counts.period == period {
        counts.traffic.round_trips = counts.traffic.round_trips.max(earlier_trips + 1);
    }
    if path.ends_with("/RunQuery") && !message.is_empty() {
        let batch = pb::RunQueryResponse::decode(message.slice(5..))?.batch.unwrap_or_default();
        let entities = batch.entity_results.into_iter().filter_map(|result| result.entity);
        let whole = entities.filter(|entity| !entity.properties.is_empty());
        counts.operations.extend(whole.map(|entity| (Billed::Read, name(entity.key))));
    }
    let frames = [(!message.is_empty()).then(|| Frame::data(message)), trailers.map(Frame::trailers)];
    let frames = Vec::from_iter(frames.into_iter().flatten().map(Ok::<_, BoxError>));
    // An error has its status in the headers, which must then end the stream.
    let body = if frames.is_empty() {
        Either::Left(Empty::new())
    } else {
        Either::Right(StreamBody::new(stream::iter(frames)))
    };
    Ok(Response::from_parts(head, body))
}

fn name(key: Option<pb::Key>) -> String {
    match key.and_then(|mut key| key.path.pop()?.id_type) {
        Some(IdType::Name(name)) => name,
        _ => String::new(),
    }
}

fn operations(method: &str, message: Bytes) -> Result<Vec<(Billed, String)>, BoxError> {
    Ok(match method {
        "Lookup" => pb::LookupRequest::decode(message)?
            .keys
            .into_iter()
            .map(|key| (Billed::Read, name(Some(key))))
            .collect(),
        "Commit" => {
            let mutations =
                pb::CommitRequest::decode(message)?.mutations.into_iter().filter_map(|it| it.operation);
            let billed = mutations.map(|operation| match operation {
                Operation::Insert(entity) | Operation::Update(entity) | Operation::Upsert(entity) => {
                    (Billed::Write, name(entity.key))
                }
                Operation::Delete(key) => (Billed::Delete, name(Some(key))),
            });
            billed.collect()
        }
        "RunQuery" => vec![(Billed::Read, String::new())],
        _ => Vec::new(),
    })
}
