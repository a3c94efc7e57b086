//! A local key server that publishes keys like Google, signs tokens and fails on request.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::fail_test;
use super::signing::{Claims, Signer};
use pushonce_core::time::{Clock, system_clock};
use pushonce_rehearsal::lock;

/// What Cloud Run leaves of a signature that it strips.
const REMOVED: &str = "SIGNATURE_REMOVED_BY_GOOGLE";

/// A key server on `127.0.0.1` that also signs push tokens like Google. Clones are the same server. It ends
/// with the last of them. (Feature `oidc`.)
///
/// ```
/// use pushonce_testing::{Claims, KeyServer};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let keys = KeyServer::start().await;
/// let claims = Claims::new("https://orders.example.run.app", "pusher@project.iam.gserviceaccount.com");
/// let header = format!("Bearer {}", keys.token(&claims));
/// # let _ = (header, keys.url());
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct KeyServer {
    at: SocketAddr,
    shared: Arc<Mutex<Behaviour>>,
    clock: Arc<dyn Clock>,
    _accepting: Arc<AbortOnDropHandle<()>>,
}

#[derive(Debug)]
struct Behaviour {
    /// The published keys. The last one signs.
    keys: Vec<Signer>,
    headers: HeaderMap,
    status: StatusCode,
    body: Option<Bytes>,
    delay: Duration,
    down: bool,
    fetches: usize,
}

impl KeyServer {
    /// Starts a server on a free port, with one key.
    ///
    /// # Panics
    /// If this machine has no free port.
    pub async fn start() -> Self {
        let (listener, at) = match listen().await {
            Ok(found) => found,
            Err(error) => fail_test(format_args!("cannot start the key server: {error}")),
        };
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json; charset=UTF-8"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("public, max-age=3600, must-revalidate"));
        let behaviour = Behaviour {
            keys: vec![Signer::first()],
            headers,
            status: StatusCode::OK,
            body: None,
            delay: Duration::ZERO,
            down: false,
            fetches: 0,
        };
        let shared = Arc::new(Mutex::new(behaviour));
        #[expect(clippy::disallowed_methods, reason = "it writes nothing, and ends with its server")]
        let accepting = tokio::spawn(accept(listener, shared.clone()));
        Self { at, shared, clock: system_clock(), _accepting: Arc::new(AbortOnDropHandle::new(accepting)) }
    }

    /// Uses another clock for the tokens' times.
    #[must_use]
    pub fn clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock, ..self }
    }

    /// The URL of the published keys.
    pub fn url(&self) -> String {
        format!("http://{}/oauth2/v3/certs", self.at)
    }

    /// A token with these claims, signed by the newest key.
    pub fn token(&self, claims: &Claims) -> String {
        let header = json!({ "alg": "RS256", "kid": self.kid(), "typ": "JWT" });
        self.sign(&header, &claims.at(self.clock.wall()))
    }

    /// Like [`token`](Self::token), but with `SIGNATURE_REMOVED_BY_GOOGLE` in place of the signature.
    ///
    /// Google documents this form for `X-Serverless-Authorization` and for the tokens of users, not for pushes. Test a
    /// push with [`token`](Self::token), even under `PUSHONCE_PUSH_AUTH=platform`.
    pub fn stripped(&self, claims: &Claims) -> String {
        let token = self.token(claims);
        let message = token.rsplit_once('.').map_or("", |(message, _)| message);
        format!("{message}.{REMOVED}")
    }

    /// Signs any header and claims with the newest key. The algorithm is always RS256, whatever the header
    /// says.
    pub fn sign(&self, header: &Value, claims: &Value) -> String {
        self.newest().sign(header, claims)
    }

    /// The id of the key that signs.
    pub fn kid(&self) -> String {
        self.newest().kid
    }

    /// The published keys.
    pub fn keys(&self) -> Value {
        self.behaviour().published()
    }

    /// Publishes a new key beside the others, and signs with it from now on.
    pub fn rotate(&self) {
        let signer = Signer::new();
        self.behaviour().keys.push(signer);
    }

    /// Publishes only the newest key from now on.
    pub fn retire(&self) {
        let keys = &mut self.behaviour().keys;
        keys.drain(..keys.len().saturating_sub(1));
    }

    /// How often the keys were requested, including failed requests.
    pub fn fetches(&self) -> usize {
        self.behaviour().fetches
    }

    /// Closes every connection without a response, until [`up`](Self::up).
    pub fn down(&self) {
        self.behaviour().down = true;
    }

    /// Responds again.
    pub fn up(&self) {
        self.behaviour().down = false;
    }

    /// Responds with this status.
    pub fn status(&self, status: StatusCode) {
        self.behaviour().status = status;
    }

    /// Responds with this body. `None` responds with the keys again.
    pub fn body(&self, body: Option<Bytes>) {
        self.behaviour().body = body;
    }

    /// Waits before each response.
    pub fn delay(&self, delay: Duration) {
        self.behaviour().delay = delay;
    }

    /// Adds a header to each response. Default: `cache-control: public, max-age=3600, must-revalidate`.
    pub fn header(&self, name: HeaderName, value: HeaderValue) {
        self.behaviour().headers.insert(name, value);
    }

    fn newest(&self) -> Signer {
        match self.behaviour().keys.last() {
            Some(signer) => signer.clone(),
            None => fail_test("the key server has no key"),
        }
    }

    fn behaviour(&self) -> MutexGuard<'_, Behaviour> {
        lock(&self.shared)
    }
}

impl Behaviour {
    fn published(&self) -> Value {
        json!({ "keys": self.keys.iter().map(Signer::public).collect::<Vec<_>>() })
    }
}

/// Returns `None` to close the connection without a response.
async fn respond(shared: &Mutex<Behaviour>) -> Option<Response<Full<Bytes>>> {
    let (delay, down) = {
        let mut behaviour = lock(shared);
        behaviour.fetches += 1;
        (behaviour.delay, behaviour.down)
    };
    if down {
        return None;
    }
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    let behaviour = lock(shared);
    let body = behaviour.body.clone().unwrap_or_else(|| behaviour.published().to_string().into());
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = behaviour.status;
    *response.headers_mut() = behaviour.headers.clone();
    Some(response)
}

async fn listen() -> std::io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let at = listener.local_addr()?;
    Ok((listener, at))
}

async fn accept(listener: TcpListener, shared: Arc<Mutex<Behaviour>>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        #[expect(clippy::disallowed_methods, reason = "it writes nothing, and ends with its connection")]
        drop(tokio::spawn(serve_connection(stream, shared.clone())));
    }
}

async fn serve_connection(stream: TcpStream, shared: Arc<Mutex<Behaviour>>) {
    let service = service_fn(|_: Request<Incoming>| async {
        // An error closes the connection without a response.
        respond(&shared).await.ok_or("down")
    });
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}
