//! Shared by the tests: a guarded route behind the layer, and tables of requests with their answers.

use pushonce::Store;
use pushonce_testing::Chaos;
use pushonce_testing::chaos::Trips;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use axum::routing::post;
use axum::{Extension, Router};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, Request};
use pushonce::IdempotentLayer;
use pushonce::oidc::{Caller, PushAuthLayer};
use pushonce::store::Clock;
use pushonce_testing::{Claims, KeyServer, ManualClock, Push};
use tracing::Level;
use tracing::subscriber::DefaultGuard;

use crate::fixture::{Answer, send};
use crate::oidc::log::{Line, Log};

pub(crate) const AUDIENCE: &str = "https://orders.example.run.app";
pub(crate) const CUSTOM: &str = "orders";
pub(crate) const CALLER: &str = "pusher@project.iam.gserviceaccount.com";
pub(crate) const OTHER_CALLER: &str = "eventarc@project.iam.gserviceaccount.com";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Verify,
    Platform,
}

/// A route behind both layers, with a manual clock.
pub(crate) struct World {
    pub(crate) keys: KeyServer,
    pub(crate) clock: ManualClock,
    pub(crate) log: Log,
    pub(crate) auth: PushAuthLayer,
    app: Router,
    store: Arc<Chaos>,
    callers: Arc<std::sync::Mutex<Vec<Caller>>>,
    ids: AtomicUsize,
    _logging: DefaultGuard,
}

impl World {
    pub(crate) async fn new(mode: Mode) -> Self {
        let clock = ManualClock::new();
        let shared: Arc<dyn Clock> = Arc::new(clock.clone());
        let keys = KeyServer::start().await.clock(shared.clone());
        let (audiences, callers) = ([AUDIENCE, CUSTOM], [CALLER, OTHER_CALLER]);
        let auth = match mode {
            Mode::Verify => PushAuthLayer::verify(audiences, callers),
            Mode::Platform => PushAuthLayer::platform(audiences, callers),
        };
        let auth = auth.keys_url(keys.url()).clock(shared);
        let store = Chaos::new(Store::memory());
        let callers = Arc::<std::sync::Mutex<Vec<Caller>>>::default();
        let seen = callers.clone();
        let handler = async move |Extension(caller): Extension<Caller>| seen.lock().unwrap().push(caller);
        let once = IdempotentLayer::new("orders", store.clone());
        let app = Router::new().route("/", post(handler).layer((auth.clone(), once)));
        let (log, logging) = Log::capture();
        Self { keys, clock, log, auth, app, store, callers, ids: AtomicUsize::new(0), _logging: logging }
    }

    /// Valid claims.
    pub(crate) fn claims(&self) -> Claims {
        Claims::new(AUDIENCE, CALLER)
    }

    /// A valid token.
    pub(crate) fn token(&self) -> String {
        self.keys.token(&self.claims())
    }

    pub(crate) fn now(&self) -> u64 {
        self.clock.wall().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs()
    }

    /// Sends a push with these headers and a new message id.
    pub(crate) fn send(&self, headers: HeaderMap) -> impl Future<Output = Answer> + use<> {
        let id = self.ids.fetch_add(1, Ordering::SeqCst);
        let mut request: Request<Body> = Push::bytes("hello").id(format!("m-{id}")).request();
        request.headers_mut().extend(headers);
        let app = self.app.clone();
        async move { send(&app, request).await }
    }

    /// Sends a push with this token.
    pub(crate) fn push(&self, token: &str) -> impl Future<Output = Answer> + use<> {
        self.send(bearer(token))
    }

    /// The callers that reached the handler, in order.
    pub(crate) fn callers(&self) -> Vec<Caller> {
        self.callers.lock().unwrap().clone()
    }

    pub(crate) fn trips(&self) -> Trips {
        self.store.trips()
    }

    /// The log lines of refusals, in order.
    pub(crate) fn refusals(&self) -> Vec<Line> {
        let lines = self.log.outcomes().into_iter();
        lines.filter(|line| line.field("event") == "unauthorized").collect()
    }
}

/// The header `Authorization: Bearer`.
pub(crate) fn bearer(token: &str) -> HeaderMap {
    authorization(&[format!("Bearer {token}").as_bytes()])
}

/// One `Authorization` header for each value.
pub(crate) fn authorization(values: &[&[u8]]) -> HeaderMap {
    values.iter().map(|value| (AUTHORIZATION, HeaderValue::from_bytes(value).unwrap())).collect()
}

/// A request with its expected status and reason. An accepted request has no reason.
pub(crate) type Row = (&'static str, fn(&World) -> HeaderMap, u16, &'static str);

/// Sends each request to a new service, and checks the answer, the log and the store.
pub(crate) async fn table(mode: Mode, rows: &[Row]) {
    for (name, headers, status, reason) in rows {
        let world = World::new(mode).await;
        let headers = headers(&world);
        let sent: Vec<String> =
            headers.values().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect();
        let answer = world.send(headers).await;
        let lines = world.refusals();
        let why = lines.first().map(|line| line.field("error").to_owned());
        assert_eq!(answer.status, *status, "{name}: {why:?}");
        let refused = !reason.is_empty();
        assert_eq!(answer.text().contains("the push token was refused"), refused, "{name}");
        if reason.is_empty() {
            assert_eq!(answer.header("pushonce-outcome"), "ran", "{name}");
            assert_eq!((world.callers().len(), world.trips().swaps), (1, 2), "{name}");
            assert!(lines.is_empty(), "{name}: {lines:?}");
            continue;
        }
        assert_eq!(answer.header("pushonce-outcome"), "unauthorized", "{name}");
        assert_eq!(world.trips(), Trips::default(), "{name} touched the store");
        assert_eq!(world.callers(), [], "{name} reached the handler");
        let [line] = &lines[..] else { panic!("{name}: expected one line: {lines:?}") };
        assert_eq!((line.field("reason"), line.level), (*reason, Level::ERROR), "{name}: {why:?}");
        assert_eq!(line.field("status"), status.to_string(), "{name}");
        assert_eq!(line.field("expected_audience"), format!("{AUDIENCE}, {CUSTOM}"), "{name}");
        check_headers(name, &answer, reason);
        check_log(name, &world.log, &sent);
    }
}

/// Checks the headers that RFC 6750 requires.
fn check_headers(name: &str, answer: &Answer, reason: &str) {
    let challenge = match (answer.status, reason) {
        (401, "missing" | "elsewhere") => "Bearer",
        (401, _) => "Bearer error=\"invalid_token\"",
        _ => "",
    };
    assert_eq!(answer.header("www-authenticate"), challenge, "{name}");
    assert_eq!(answer.headers.contains_key("retry-after"), answer.status == 503, "{name}");
}

/// Checks that the log has no part of the token.
fn check_log(name: &str, log: &Log, sent: &[String]) {
    let lines = format!("{:?}", log.lines());
    for part in sent.iter().flat_map(|value| value.split(['.', ' '])).filter(|part| part.len() > 30) {
        assert!(!lines.contains(part), "{name}: the log has {part}");
    }
}
