//! The running messages and their open steps.

mod error;
mod execute;
mod protocol;
mod publish;
mod run_protocol;
mod signals;
mod value;
mod waiting;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::extract::Request;
use chrono::SecondsFormat;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use pushonce::inbox::Inbox;
use pushonce::key::Key;
use pushonce::pubsub::Trace;
use pushonce::store::BoxError;
use pushonce::{Delivery, History, Lease};
use pushonce_core::__private::{Point, UnfinishedStep, is_covered};
use pushonce_core::random;
use tokio::sync::{OnceCell, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Span;

use self::execute::Report;
pub(super) use self::publish::Topics;
use self::value::StepValue;
pub(super) use self::waiting::parse_retry_after;

/// What the service is told about a run.
const EFFECT_ID: HeaderName = HeaderName::from_static("pushonce-effect-id");
const FENCE: HeaderName = HeaderName::from_static("pushonce-fence");
const HISTORY: HeaderName = HeaderName::from_static("pushonce-history");
const ATTEMPT: HeaderName = HeaderName::from_static("pushonce-attempt");
const STEPS: HeaderName = HeaderName::from_static("pushonce-steps");
const TIE: HeaderName = HeaderName::from_static("pushonce-tie");
const REPLAY: HeaderName = HeaderName::from_static("pushonce-replay");
const RECEIVED_AT: HeaderName = HeaderName::from_static("pushonce-received-at");
const PERIOD: HeaderName = HeaderName::from_static("pushonce-period");
/// A sender can't choose these headers. The clients' tests read this list.
pub(super) const RESERVED_HEADERS: [&str; 9] = [
    "pushonce-effect-id",
    "pushonce-fence",
    "pushonce-history",
    "pushonce-attempt",
    "pushonce-tie",
    "pushonce-steps",
    "pushonce-replay",
    "pushonce-received-at",
    "pushonce-period",
];

/// How many ended runs a late step can still be traced to.
const MAX_ENDED_RUNS: usize = 4096;

/// The runs whose service may ask for steps.
#[derive(Clone)]
pub(super) struct Runs {
    pub(super) at: SocketAddr,
    inbox: Inbox,
    running: Arc<Mutex<HashMap<String, Arc<Running>>>>,
    /// The token and key of each, the latest last.
    ended: Arc<Mutex<VecDeque<(String, Key)>>>,
}

/// The failures that a service has reported, and that no lease knows of.
#[derive(Default, Clone)]
pub(super) struct Reported {
    /// The handler's exception.
    pub(super) error: Option<String>,
    /// The reason of a handler that rejects its message, and has no response of its own.
    pub(super) dead_letter: Option<String>,
    pub(super) retry_after: Option<Duration>,
    /// The steps inside which it has asked for that.
    asking_steps: BTreeSet<String>,
    /// The outer step of each nested one.
    outer_steps: HashMap<String, String>,
    /// The errors of steps, if the message has no key.
    failed_steps: BTreeMap<String, String>,
    accepted_steps: BTreeSet<String>,
}

impl Reported {
    pub(super) fn unfinished_step(self) -> Option<UnfinishedStep> {
        let (name, cause) =
            self.failed_steps.into_iter().find(|(name, _)| !is_covered(name, &self.accepted_steps))?;
        Some(UnfinishedStep { name, cause })
    }
}

struct Running {
    /// `None` for a message without a key, which keeps no steps.
    lease: Option<Lease>,
    delivery: Option<Delivery>,
    /// Whether its content type is that of a URL-encoded form.
    is_form: bool,
    is_strict: bool,
    topics: Topics,
    traceparent: Option<String>,
    reported: Mutex<Reported>,
    span: Span,
    ended: CancellationToken,
    /// The steps that the service is doing.
    steps: Mutex<HashMap<String, OpenStep>>,
    /// The result of each signal and cancel, by the name of its step.
    sent: Mutex<HashMap<String, Arc<OnceCell<String>>>>,
    /// A hash of the first value of each signal, by the name of its step.
    first_values: Mutex<HashMap<String, String>>,
    activity: watch::Sender<Activity>,
}

#[derive(Default)]
struct Activity {
    /// The steps that are being started, done or recorded.
    steps: Vec<String>,
    has_responded: bool,
    /// Whether the client will say when its handler has ended.
    is_held: bool,
}

impl Activity {
    fn is_over(&self) -> bool {
        self.has_responded && self.steps.is_empty()
    }
}

impl Running {
    fn note_failed_step(&self, name: &str, error: &str) {
        match &self.lease {
            Some(lease) => lease.holder().note_failed_step(name, error),
            None => drop(lock(&self.reported).failed_steps.insert(name.to_owned(), error.to_owned())),
        }
    }

    fn is_asleep(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.holder().sleeper().is_some())
    }

    fn key(&self) -> Option<&Key> {
        self.lease.as_ref().map(Lease::key)
    }

    /// `None` if the run is over. After the response, an open step may still need steps inside it.
    fn activate(self: &Arc<Self>, name: &str) -> Option<ActiveStep> {
        let is_added = self.activity.send_if_modified(|activity| {
            let is_open = !activity.is_over();
            activity.steps.extend(is_open.then(|| name.to_owned()));
            is_open
        });
        is_added.then(|| ActiveStep { run: self.clone(), name: name.to_owned() })
    }
}

/// Keeps its run from finishing.
struct ActiveStep {
    run: Arc<Running>,
    name: String,
}

impl Drop for ActiveStep {
    fn drop(&mut self) {
        self.run.activity.send_modify(|activity| {
            if let Some(index) = activity.steps.iter().position(|name| *name == self.name) {
                activity.steps.swap_remove(index);
            }
        });
    }
}

struct OpenStep {
    /// A value that was not JSON. The side effect has happened, so this is recorded unless a valid one follows.
    rejected: Option<StepValue>,
    sender: oneshot::Sender<Report>,
    task: JoinHandle<Result<Option<StepValue>, BoxError>>,
}

impl OpenStep {
    /// Ends the step. Unless its value was rejected, it has failed, and may begin again.
    async fn abort(self, error: String) {
        let _ = self.sender.send(self.rejected.map_or(Report::Aborted(error), Report::Done));
        let _ = self.task.await;
    }
}

/// A run. Its steps end when this is dropped.
pub(super) struct Run {
    runs: Runs,
    token: String,
    running: Arc<Running>,
}

impl Runs {
    pub(super) fn at(at: SocketAddr, inbox: Inbox) -> Self {
        Self { at, inbox, running: Arc::default(), ended: Arc::default() }
    }

    pub(super) fn begin(&self, request: &mut Request, is_strict: bool, topics: Topics) -> Run {
        let (lease, delivery) =
            (request.extensions_mut().remove::<Lease>(), request.extensions().get().cloned());
        let token = random::id().to_string();
        let running = Arc::new(Running {
            lease,
            traceparent: Trace::to_continue(request.headers(), delivery.as_ref()),
            delivery,
            is_form: request.headers().get(CONTENT_TYPE).is_some_and(|media| {
                media.as_bytes().to_ascii_lowercase().starts_with(b"application/x-www-form-urlencoded")
            }),
            is_strict,
            topics,
            reported: Mutex::default(),
            span: Span::current(),
            ended: CancellationToken::new(),
            steps: Mutex::default(),
            sent: Mutex::default(),
            first_values: Mutex::default(),
            activity: watch::Sender::default(),
        });
        lock(&self.running).insert(token.clone(), running.clone());
        Run { runs: self.clone(), token, running }
    }
}

impl Run {
    /// Waits for a handler that has responded early. If it doesn't end, the run has failed.
    pub(super) async fn wait_for_handler(&self, grace: Duration, service_exited: &CancellationToken) {
        let Running { activity, lease, reported, .. } = &*self.running;
        let grace = lease.as_ref().map_or(grace, |lease| grace.min(lease.holder().time_left().mul_f32(0.9)));
        let ended = async { drop(activity.subscribe().wait_for(|activity| !activity.is_held).await) };
        service_exited.run_until_cancelled(tokio::time::timeout(grace, ended)).await;
        if activity.borrow().is_held {
            let why = "the handler responded early, and did not end within `step-grace`";
            lock(reported).error.get_or_insert_with(|| why.to_owned());
        }
    }

    /// Waits for the open steps, so that no retry overlaps or repeats them. Returns one that was open.
    pub(super) async fn finish(&self, grace: Duration, service_died: impl Future) -> Option<String> {
        let Running { activity, lease, .. } = &*self.running;
        activity.send_modify(|activity| activity.has_responded = true);
        self.end_rejected_steps().await;
        let open = activity.borrow().steps.first().cloned()?;
        // The time limit would discard the service's response.
        let grace = grace.min(lease.as_ref()?.holder().time_left().mul_f32(0.9));
        let over = async { drop(activity.subscribe().wait_for(Activity::is_over).await) };
        tokio::select! {
            _ = tokio::time::timeout(grace, over) => {}
            _ = service_died => {}
        }
        if let Some(step) = activity.borrow().steps.first() {
            tracing::warn!(
                step,
                "a step did not end, so a retry may repeat it: unless the service died, await it or raise `step-grace`"
            );
        }
        Some(open)
    }

    /// A rehearsed crash ends the run here.
    pub(super) fn note_return(&self) {
        self.running.lease.iter().for_each(|lease| lease.holder().pass(Point::Returned));
    }

    /// The service has died or disconnected. Unless it had reported how its handler ended, the retry is told `unknown`.
    pub(super) fn note_lost_response(&self) {
        let Reported { error, retry_after, .. } = &*lock(&self.running.reported);
        if let Some(lease) = &self.running.lease {
            lease.holder().report().has_unknown_end = error.is_none() && retry_after.is_none();
        }
    }

    pub(super) async fn note_unobserved_end(&self) {
        if let Some(lease) = &self.running.lease {
            lease.holder().note_unobserved_end().await;
        }
    }

    /// `None` unless the run has reached a sleep.
    pub(super) fn describe_sleep(&self) -> Option<String> {
        let lease = self.running.lease.as_ref().filter(|_| self.running.is_asleep())?;
        Some(lease.holder().why_not_asleep().unwrap_or_else(|| "the run sleeps".to_owned()))
    }

    pub(super) fn has_open_step(&self) -> bool {
        !self.running.activity.borrow().steps.is_empty()
    }

    pub(super) fn reported(self) -> Reported {
        std::mem::take(&mut lock(&self.running.reported))
    }

    /// Records the steps whose values were rejected as done.
    async fn end_rejected_steps(&self) {
        let rejected: Vec<_> =
            lock(&self.running.steps).extract_if(|_, step| step.rejected.is_some()).collect();
        for (_, step) in rejected {
            step.abort(String::new()).await;
        }
    }

    /// Tells the service about its run.
    pub(super) fn describe(&self, headers: &mut HeaderMap) {
        self.add_headers(headers);
        if !headers.contains_key("ce-specversion") {
            return;
        }
        // A CloudEvent function gets no headers, but the event's extensions, whose names have only letters and digits.
        for name in RESERVED_HEADERS {
            let extension = HeaderName::try_from(format!("ce-{}", name.replace('-', "")));
            headers.extend(extension.ok().zip(headers.get(name).cloned()));
        }
    }

    fn add_headers(&self, headers: &mut HeaderMap) {
        let Self { runs, token, running } = self;
        let steps = HeaderValue::try_from(format!("http://{}/runs/{token}", runs.at));
        headers.extend(steps.ok().map(|steps| (STEPS, steps)));
        if running.delivery.as_ref().is_some_and(Delivery::is_replay) {
            headers.insert(REPLAY, HeaderValue::from_static("true"));
        }
        if let Some(received_at) = running.delivery.as_ref().and_then(Delivery::received_at) {
            let time = HeaderValue::try_from(received_at.to_rfc3339_opts(SecondsFormat::Micros, true));
            headers.extend(time.ok().map(|time| (RECEIVED_AT, time)));
        }
        let period = running.delivery.as_ref().and_then(Delivery::period);
        headers.extend(period.and_then(|period| Some((PERIOD, period.parse().ok()?))));
        let Some(lease) = &running.lease else { return };
        let effect_id = HeaderValue::try_from(lease.effect_id("effect"));
        headers.extend(effect_id.ok().map(|id| (EFFECT_ID, id)));
        let (history, runs_before) = match lease.history() {
            History::Fresh => ("fresh", 0),
            History::Failed { runs } => ("failed", runs),
            History::Unknown { runs } => ("unknown", runs),
        };
        headers.insert(FENCE, lease.fence().into());
        headers.insert(HISTORY, HeaderValue::from_static(history));
        headers.insert(ATTEMPT, (runs_before + 1).into());
        if lease.is_tie() {
            headers.insert(TIE, HeaderValue::from_static("true"));
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.running.ended.cancel();
        if let Some(lease) = &self.running.lease {
            let mut ended = lock(&self.runs.ended);
            if ended.len() == MAX_ENDED_RUNS {
                ended.pop_front();
            }
            ended.push_back((self.token.clone(), lease.key().clone()));
        }
        lock(&self.runs.running).remove(&self.token);
    }
}

pub(super) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
