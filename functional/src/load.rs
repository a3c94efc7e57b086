//! Generates load: 1 KiB pushes over open connections, one push at a time per connection.

use std::borrow::Cow;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The length of a message's data, in base64.
const DATA: usize = 1024;
/// How long a server may take to answer.
const PATIENCE: Duration = Duration::from_secs(60);

/// What to send. The load stops after `messages` or after `time`, whichever comes first.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub port: u16,
    pub in_flight: usize,
    pub messages: u64,
    pub time: Duration,
}

/// The measured results.
#[derive(Debug, Default)]
pub struct Loaded {
    /// The latencies of messages that were answered 200, in ascending order.
    pub latencies: Vec<Duration>,
    /// How many messages got another answer.
    pub refused: u64,
    pub took: Duration,
}

impl Load {
    pub async fn send(self) -> Loaded {
        let left = Arc::new(AtomicU64::new(self.messages));
        let began = Instant::now();
        let mut connections = JoinSet::new();
        for _ in 0..self.in_flight {
            connections.spawn(self.over_one_connection(left.clone(), began));
        }
        let mut loaded = Loaded::default();
        while let Some(done) = connections.join_next().await {
            let part = done.expect("a connection does not panic");
            loaded.latencies.extend(part.latencies);
            loaded.refused += part.refused;
        }
        loaded.took = began.elapsed();
        loaded.latencies.sort_unstable();
        loaded
    }

    async fn over_one_connection(self, left: Arc<AtomicU64>, began: Instant) -> Loaded {
        let mut loaded = Loaded::default();
        let mut connection = Connection::open(self.port).await;
        let next = || left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        while began.elapsed() < self.time && next().is_ok() {
            let sent = Instant::now();
            match connection.push(new_id()).await {
                200 => loaded.latencies.push(sent.elapsed()),
                _ => loaded.refused += 1,
            }
        }
        loaded
    }
}

impl Loaded {
    /// Messages per second.
    pub fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.took.as_secs_f64()
    }

    /// The latency that this part (0 to 1) of the messages did not exceed.
    pub fn percentile(&self, part: f64) -> Duration {
        let rank = (self.latencies.len() as f64 * part).ceil() as usize;
        self.latencies.get(rank.saturating_sub(1)).copied().unwrap_or_default()
    }
}

/// The median and the range of several rounds. `{:.1}` prints it as `2.0 (1.5–3.0)`.
#[derive(Debug, Clone, Copy)]
pub struct Spread {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Spread {
    pub fn of(rounds: &[f64]) -> Self {
        let mut sorted = rounds.to_vec();
        sorted.sort_by(f64::total_cmp);
        Self { median: sorted[sorted.len() / 2], min: sorted[0], max: sorted[sorted.len() - 1] }
    }

    /// Divides round by round, so that what slows the machine cancels out.
    pub fn of_ratios(ours: &[f64], theirs: &[f64]) -> Self {
        Self::of(&ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect::<Vec<_>>())
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { median, min, max }, digits) = (self, f.precision().unwrap_or(0));
        write!(f, "{median:.digits$} ({min:.digits$}–{max:.digits$})")
    }
}

/// A new message id, as long as one from Pub/Sub.
pub fn new_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let now = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_micros();
    let _ = NEXT.compare_exchange(0, now() as u64, Ordering::Relaxed, Ordering::Relaxed);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// The body of a push with this message id.
pub fn envelope(id: u64) -> String {
    static PAYLOAD: LazyLock<String> = LazyLock::new(|| "e".repeat(DATA));
    let data = &*PAYLOAD;
    format!(
        r#"{{"message":{{"data":"{data}","messageId":"{id}","message_id":"{id}","publishTime":"2026-01-04T00:00:00.1Z","publish_time":"2026-01-04T00:00:00.1Z"}},"subscription":"projects/p1/subscriptions/orders"}}"#
    )
}

/// One connection, which reconnects after the server closes it.
pub struct Connection {
    port: u16,
    stream: TcpStream,
    request: Vec<u8>,
    answer: Vec<u8>,
}

impl Connection {
    pub async fn open(port: u16) -> Self {
        let stream = dial(port).await;
        Self { port, stream, request: Vec::new(), answer: Vec::new() }
    }

    /// Pushes a message with this id, and returns the status.
    pub async fn push(&mut self, id: u64) -> u16 {
        self.post("/", &envelope(id)).await.0
    }

    /// Returns the status and the body of the answer.
    pub async fn post(&mut self, path: &str, body: &str) -> (u16, String) {
        let length = body.len();
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nUser-Agent: APIs-Google\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
        );
        self.request.clear();
        self.request.extend_from_slice(head.as_bytes());
        self.request.extend_from_slice(body.as_bytes());
        let answer = tokio::time::timeout(PATIENCE, self.exchange()).await;
        let (head, body) = answer.expect("an answer in time");
        if head.closes {
            self.stream = dial(self.port).await;
        }
        (head.status, body)
    }

    async fn exchange(&mut self) -> (Head, String) {
        self.stream.write_all(&self.request).await.expect("a server that reads");
        self.answer.clear();
        loop {
            let read = self.stream.read_buf(&mut self.answer).await.expect("a server that answers");
            assert!(read > 0, "the server has closed the connection: {}", text(&self.answer));
            let Some(end) = self.answer.windows(4).position(|four| four == b"\r\n\r\n") else { continue };
            let (head, body) = (Head::parse(&text(&self.answer[..end])), &self.answer[end + 4..]);
            if body.len() == head.body {
                return (head, text(body).into_owned());
            }
        }
    }
}

async fn dial(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.expect("a server that listens");
    stream.set_nodelay(true).expect("a socket");
    stream
}

fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

struct Head {
    status: u16,
    closes: bool,
    /// The length of the body.
    body: usize,
}

impl Head {
    fn parse(head: &str) -> Self {
        let status = head.get(9..12).and_then(|status| status.parse().ok()).expect("a status line");
        let named = |name: &str| {
            let mut lines = head.lines().skip(1).filter_map(|line| line.split_once(':'));
            lines.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
        };
        let closes = named("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
        let body = named("content-length").map(|value| value.parse().expect("a length"));
        assert!(body.is_some() || status == 204, "an answer without a content-length: {head}");
        Self { status, closes, body: body.unwrap_or(0) }
    }
}
