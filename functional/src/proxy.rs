//! A proxy between a store and its server: it counts round trips, and can lose or delay a chosen request.
//!
//! A test chooses the request by a marker, a part of the record's document. Every store sends that in clear text or as hex.

use crate::pieces;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

pub use self::pieces::Speech;
use self::pieces::{DATA, HEADERS, PREFACE, Piece};

/// How sqlx tests a connection that is returned to the pool: PostgreSQL's Sync and MySQL's COM_PING. The store does
/// not wait for them, so they are not counted.
const POOL_CHECKS: [&[u8]; 2] = [&[b'S', 0, 0, 0, 4], &[1, 0, 0, 0, 14]];

/// What happens to the request with the marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Drops the connection before the server gets the request.
    CutBefore,
    /// Forwards it, and drops the connection when the answer begins.
    CutAfter,
    /// Holds the request until the test releases it, even if the client hangs up.
    Hold,
    /// Forwards it, and holds the answer until the test releases it.
    HoldAnswer,
}

/// The state of the network, for all connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Open,
    /// Forwards nothing, in both directions.
    Silent,
    /// Drops every connection.
    Down,
}

/// Dropping it closes every connection.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    wire: Arc<Wire>,
    _serving: JoinSet<io::Result<()>>,
}

#[derive(Debug)]
struct Wire {
    upstream: String,
    speech: Speech,
    trips: AtomicUsize,
    connections: AtomicUsize,
    /// The marker to count in responses, and its count.
    counted: Mutex<Option<(String, usize)>>,
    fault: Mutex<Option<(Fault, String)>>,
    way: watch::Sender<Way>,
    go_on: Notify,
    landed: Notify,
    /// Each connection that awaits the server has a clone.
    awaiting: Arc<()>,
}

impl Proxy {
    /// Starts on a free port, in front of `upstream` (`host:port`).
    pub async fn start(upstream: &str, speech: Speech) -> io::Result<Self> {
        Self::start_on(TcpListener::bind("127.0.0.1:0").await?, upstream, speech)
    }

    /// Starts on this listener.
    pub fn start_on(listener: TcpListener, upstream: &str, speech: Speech) -> io::Result<Self> {
        let wire = Arc::new(Wire {
            upstream: upstream.to_owned(),
            speech,
            trips: AtomicUsize::new(0),
            connections: AtomicUsize::new(0),
            counted: Mutex::new(None),
            fault: Mutex::new(None),
            way: watch::Sender::new(Way::Open),
            go_on: Notify::new(),
            landed: Notify::new(),
            awaiting: Arc::default(),
        });
        let address = listener.local_addr()?;
        let mut serving = JoinSet::new();
        serving.spawn(serve(listener, wire.clone()));
        Ok(Self { address, wire, _serving: serving })
    }

    /// The proxy's address, as `host:port`.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// The round trips on all connections since the last call.
    pub fn take(&self) -> usize {
        self.wire.trips.swap(0, Ordering::SeqCst)
    }

    /// How many connections clients have opened.
    pub fn connections(&self) -> usize {
        self.wire.connections.load(Ordering::SeqCst)
    }

    /// Starts to count this marker in responses. Exact only for [`Speech::Streams`], whose frames are read whole.
    pub fn count_in_answers(&self, marker: impl Into<String>) {
        *self.wire.counted.lock().unwrap_or_else(PoisonError::into_inner) = Some((marker.into(), 0));
    }

    /// How often responses had that marker since the last call.
    pub fn take_counted(&self) -> usize {
        let mut counted = self.wire.counted.lock().unwrap_or_else(PoisonError::into_inner);
        counted.as_mut().map_or(0, |(_, count)| std::mem::take(count))
    }

    /// Drops the connection of the next request with this marker before the server gets it.
    /// The empty marker matches every request.
    pub fn cut_before(&self, marker: impl Into<String>) {
        self.wire.set(Fault::CutBefore, marker);
    }

    /// Forwards the next request with this marker, and drops the connection when the answer begins.
    pub fn cut_after(&self, marker: impl Into<String>) {
        self.wire.set(Fault::CutAfter, marker);
    }

    /// Holds the next request with this marker, and what follows on its connection, until [`Proxy::go_on`].
    pub fn hold(&self, marker: impl Into<String>) {
        self.wire.set(Fault::Hold, marker);
    }

    /// Forwards the next request with this marker, and holds its answer, and what follows on its connection,
    /// until [`Proxy::go_on`].
    pub fn hold_answer(&self, marker: impl Into<String>) {
        self.wire.set(Fault::HoldAnswer, marker);
    }

    /// Holds all bytes, in both directions, until [`Proxy::come_back`].
    pub fn fall_silent(&self) {
        self.wire.way.send_replace(Way::Silent);
    }

    /// Drops every connection, new ones too, until [`Proxy::come_back`].
    pub fn go_down(&self) {
        self.wire.way.send_replace(Way::Down);
    }

    /// Ends an outage: forwards the held bytes and all that follow.
    pub fn come_back(&self) {
        self.wire.way.send_replace(Way::Open);
    }

    /// Releases the held request or answer, and waits until the server has answered or closed the connection.
    pub async fn go_on(&self) {
        assert!(!self.is_waiting(), "nothing is held: the marked request has not come");
        self.wire.go_on.notify_one();
        self.wire.landed.notified().await;
    }

    /// Whether the server owes a response, on a connection that the proxy doesn't hold.
    pub fn awaits_server(&self) -> bool {
        Arc::strong_count(&self.wire.awaiting) > 1
    }

    /// Whether the marked request has not come yet.
    pub fn is_waiting(&self) -> bool {
        self.wire.fault.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }
}

impl Wire {
    fn set(&self, fault: Fault, marker: impl Into<String>) {
        *self.fault.lock().unwrap_or_else(PoisonError::into_inner) = Some((fault, marker.into()));
    }

    /// Waits until the network is in one of these states.
    async fn until(&self, ways: &[Way]) {
        // An error means that the proxy was dropped, and this connection with it.
        let _ = self.way.subscribe().wait_for(|way| ways.contains(way)).await;
    }

    /// Takes the fault if these bytes have the marker.
    fn fault_of(&self, bytes: &[u8]) -> Option<Fault> {
        let mut fault = self.fault.lock().unwrap_or_else(PoisonError::into_inner);
        // Some stores write documents with spaces and line breaks.
        let bytes: Vec<u8> = bytes.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let has = |marker: &str| {
            marker.is_empty() || bytes.windows(marker.len()).any(|some| some == marker.as_bytes())
        };
        fault
            .take_if(|(_, marker)| has(marker) || has(&pushonce_core::key::hex(marker.as_bytes())))
            .map(|(fault, _)| fault)
    }
}

async fn serve(listener: TcpListener, wire: Arc<Wire>) -> io::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await?;
        wire.connections.fetch_add(1, Ordering::SeqCst);
        connections.spawn(carry(client, wire.clone()));
        while connections.try_join_next().is_some() {}
    }
}

/// The state that both directions of one connection share.
#[derive(Default)]
struct Connection {
    /// Whether the client sent the last bytes.
    asked: AtomicBool,
    /// The stream whose answer is lost or held. 0 means none, because streams start at 1.
    doomed: AtomicU32,
    /// Whether that answer is held, not lost.
    kept: AtomicBool,
    /// Whether a request or an answer was held.
    late: AtomicBool,
    /// The stream whose request is held.
    held: watch::Sender<Option<u32>>,
    awaiting: Mutex<Option<Arc<()>>>,
}

impl Connection {
    fn set_awaiting(&self, awaiting: Option<Arc<()>>) {
        *self.awaiting.lock().unwrap_or_else(PoisonError::into_inner) = awaiting;
    }
}

/// Forwards one connection until one side ends it, then closes both sockets.
async fn carry(client: TcpStream, wire: Arc<Wire>) -> io::Result<()> {
    if *wire.way.borrow() == Way::Down {
        return Ok(());
    }
    let server = TcpStream::connect(&wire.upstream).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    let connection = Connection::default();
    let ended = tokio::select! {
        ended = requests(from_client, to_server, &wire, &connection) => ended,
        ended = answers(from_server, to_client, &wire, &connection) => ended,
        () = wire.until(&[Way::Down]) => Ok(()),
    };
    if connection.late.load(Ordering::SeqCst) {
        wire.landed.notify_one();
    }
    ended
}

async fn requests(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    wire: &Wire,
    connection: &Connection,
) -> io::Result<()> {
    if wire.speech == Speech::Streams {
        let mut preface = [0; PREFACE];
        from.read_exact(&mut preface).await?;
        to.write_all(&preface).await?;
    }
    // Each new stream of a client has a higher number (RFC 9113, 5.1.1).
    let mut newest = 0;
    // A marker may be split between two pieces.
    let mut seen = Vec::new();
    loop {
        let piece = Piece::read(&mut from, wire.speech).await?;
        let is_request = match wire.speech {
            Speech::Turns => !connection.asked.swap(true, Ordering::SeqCst),
            Speech::Streams => piece.kind == HEADERS && piece.stream > newest,
        };
        if is_request {
            newest = piece.stream;
            seen.clear();
        }
        let is_pool_check = POOL_CHECKS.contains(&&*piece.bytes);
        if is_request && !is_pool_check {
            wire.trips.fetch_add(1, Ordering::SeqCst);
        }
        if piece.kind == DATA && !is_pool_check {
            seen.extend_from_slice(&piece.bytes);
            connection.set_awaiting(None);
            match wire.fault_of(&seen) {
                Some(Fault::CutBefore) => return Ok(()),
                Some(Fault::CutAfter) => connection.doomed.store(piece.stream, Ordering::SeqCst),
                Some(Fault::Hold) => {
                    connection.held.send_replace(Some(piece.stream));
                    wire.go_on.notified().await;
                    connection.late.store(true, Ordering::SeqCst);
                    connection.held.send_replace(None);
                }
                Some(Fault::HoldAnswer) => {
                    connection.kept.store(true, Ordering::SeqCst);
                    connection.doomed.store(piece.stream, Ordering::SeqCst);
                    connection.late.store(true, Ordering::SeqCst);
                }
                None => {}
            }
            if !connection.late.load(Ordering::SeqCst) {
                connection.set_awaiting(Some(wire.awaiting.clone()));
            }
        }
        wire.until(&[Way::Open]).await;
        to.write_all(&piece.bytes).await?;
    }
}

async fn answers(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    wire: &Wire,
    connection: &Connection,
) -> io::Result<()> {
    loop {
        let piece = Piece::read(&mut from, wire.speech).await?;
        if wire.speech == Speech::Streams {
            // A gRPC server has the headers of a held request, and resets its stream at their deadline. That is in real
            // time, so it must not reach a client whose clock is slowed.
            let _ = connection.held.subscribe().wait_for(|held| *held != Some(piece.stream)).await;
        }
        connection.asked.store(false, Ordering::SeqCst);
        if let Some((marker, count)) = &mut *wire.counted.lock().unwrap_or_else(PoisonError::into_inner) {
            *count += piece.bytes.windows(marker.len()).filter(|some| *some == marker.as_bytes()).count();
        }
        let begins = wire.speech == Speech::Turns || piece.kind == HEADERS;
        if begins {
            connection.set_awaiting(None);
        }
        if begins && piece.stream == connection.doomed.load(Ordering::SeqCst) {
            if !connection.kept.swap(false, Ordering::SeqCst) {
                return Ok(());
            }
            connection.doomed.store(0, Ordering::SeqCst);
            wire.go_on.notified().await;
        }
        if begins && connection.late.swap(false, Ordering::SeqCst) {
            wire.landed.notify_one();
        }
        wire.until(&[Way::Open]).await;
        to.write_all(&piece.bytes).await?;
    }
}
