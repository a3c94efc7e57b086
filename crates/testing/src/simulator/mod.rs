//! `PushSimulator`: a push subscription in a test.

mod backoff;
mod dead_letter;
mod delivery;
mod fault;
mod queue;
mod report;
mod retries;
mod settings;
mod subscription;
mod timers;

use std::fmt;
use std::time::{Duration, SystemTime};

use axum_core::body::Body;
use chrono::{DateTime, SecondsFormat, Utc};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::{Request, Response};
use tower_service::Service;

pub use self::dead_letter::DeadLetter;
use self::delivery::{Delivered, deliver};
use self::fault::Faults;
pub use self::fault::PushFault;
pub use self::report::{Attempt, Ending, SimulationReport};
pub use self::retries::Retries;
use self::subscription::{MessageState, Subscription};
use self::timers::Timers;
use super::push::{call_service, forward};
use super::{Answer, Push, TokioClock};
use pushonce_core::store::{BoxError, BoxFuture};
use pushonce_core::time::Clock as _;

/// A push subscription in front of a service. Like Pub/Sub, it counts attempts, backs off, stops waiting at
/// the ack deadline, delivers twice, loses responses, keeps messages in order, and forwards dead letters.
///
/// ```
/// use std::sync::Arc;
/// use std::time::Duration;
/// use axum::{Router, http::StatusCode, routing::post};
/// use pushonce_testing::{Push, PushSimulator, TokioClock};
/// use pushonce::{Ack, Delivery, IdempotentLayer, Store, store::Memory};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
/// // In a test: #[tokio::test(start_paused = true)]
/// let clock = Arc::new(TokioClock::new());
/// let store = Store::new(Memory::with_clock(clock.clone())).with_clock(clock);
/// let layer = IdempotentLayer::new("orders", store);
/// let handler = |delivery: Delivery| async move {
///     // The supplier is down until the third attempt.
///     if delivery.attempt() < Some(3) { Err(StatusCode::BAD_GATEWAY) } else { Ok(Ack) }
/// };
/// let app: Router = Router::new().route("/", post(handler).layer(layer));
///
/// let seconds = Duration::from_secs;
/// let mut simulator = PushSimulator::new(app)
///     .retry_policy(seconds(10), seconds(600))
///     .ack_deadline(seconds(600))
///     .dead_letter_after(12);
/// simulator.publish(Push::json("order").id("m-1"));
/// let report = simulator.run().await;
///
/// assert_eq!(report.acked, ["m-1"], "{report}");
/// let sent: Vec<_> = report.of("m-1").map(|attempt| attempt.sent.as_secs()).collect();
/// assert_eq!(sent, [0, 10, 21]);
/// # }
/// ```
///
/// # Time
///
/// The simulator waits by tokio's clock. In a test with paused time (`start_paused = true`), minutes of
/// backoff pass at once, and the same [`seed`](Self::seed) gives the same report. Give a [`TokioClock`] to
/// the store, as above, so that leases pass too.
///
/// Paused time jumps whenever only timers are left to wait for, even while a response is on its way over a
/// socket. If your service calls real servers, use [`real_io`](Self::real_io).
///
/// The simulator also sends the wakes of routes with timers, unless they have a [`ManualTimer`](crate::ManualTimer).
///
/// Call the setters first, then [`publish`](Self::publish) and [`run`](Self::run), as often as you like.
///
/// # Differences from Pub/Sub
///
/// It keeps delays and attempts exactly; Pub/Sub keeps them approximately, and adapts how much it
/// sends. To simulate that, use [`backoff_factor`](Self::backoff_factor), [`fault_rate`](Self::fault_rate)
/// and [`push_backoff`](Self::push_backoff). The simulator has no filters or transforms.
#[must_use = "nothing is sent before `run`"]
pub struct PushSimulator<S> {
    service: S,
    subscription: Subscription,
    faults: Faults,
    token: Option<Token>,
    requests: Option<Requests>,
    clock: TokioClock,
    deliveries: Vec<Attempt>,
    /// From the first run on.
    timers: Option<Timers>,
    wakes: Vec<Answer>,
    in_flight: FuturesUnordered<BoxFuture<'static, Delivered>>,
}

type Token = Box<dyn FnMut(&Push) -> String + Send>;
type Requests = Box<dyn FnMut(&Push, u32, SystemTime) -> Request<Body> + Send>;

impl<S> PushSimulator<S> {
    /// A subscription that pushes to this service, with Pub/Sub's defaults. Its time starts now, and shows
    /// 1 January 2026.
    pub fn new(service: S) -> Self {
        Self {
            service,
            subscription: Subscription::default(),
            faults: Faults::default(),
            token: None,
            requests: None,
            clock: TokioClock::new(),
            deliveries: Vec::new(),
            timers: None,
            wakes: Vec::new(),
            in_flight: FuturesUnordered::new(),
        }
    }

    /// Publishes a message now. The simulator sets the publish time, the subscription and the attempt.
    /// Everything else comes from the push.
    pub fn publish(&mut self, push: Push) -> &mut Self {
        let published = self.clock.wall();
        let time = DateTime::<Utc>::from(published).to_rfc3339_opts(SecondsFormat::Millis, true);
        self.subscription.publish(push.publish_time(time), self.clock.monotonic(), published);
        self
    }

    /// The report so far.
    pub fn report(&self) -> SimulationReport {
        let messages = &self.subscription.messages;
        let with = |state| {
            let those = messages.iter().filter(move |message| message.state == state);
            those.map(|message| message.push.message_id().to_owned()).collect()
        };
        let acked = self.subscription.acked.iter();
        SimulationReport {
            acked: acked.map(|number| messages[*number].push.message_id().to_owned()).collect(),
            dead_letters: self.subscription.dead_letters.clone(),
            expired: with(MessageState::Expired),
            open: with(MessageState::Open),
            deliveries: self.deliveries.clone(),
            wakes: self.wakes.clone(),
            elapsed: self.clock.monotonic(),
        }
    }
}

impl<S, R> PushSimulator<S>
where
    S: Service<Request<Body>, Response = Response<R>, Error: Into<BoxError>, Future: Send>
        + Clone
        + Send
        + 'static,
    R: http_body::Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
{
    /// Runs until every message is acked, dead-lettered or expired, and skips ahead to each timer that is left. At the
    /// [`delivery_limit`](Self::delivery_limit) it stops earlier, and messages may stay open.
    pub async fn run(&mut self) -> SimulationReport {
        self.run_until(Duration::MAX).await
    }

    /// Runs for this time, even if there is nothing to do. Unanswered deliveries continue in the next run.
    pub async fn run_for(&mut self, time: Duration) -> SimulationReport {
        self.run_until(self.clock.monotonic().saturating_add(time)).await
    }

    async fn run_until(&mut self, end: Duration) -> SimulationReport {
        loop {
            let next_timer = self.send_wakes(Duration::ZERO).await;
            let now = self.clock.monotonic();
            if now >= end {
                return self.report();
            }
            while let Some(number) = self.subscription.next(now) {
                if self.deliveries.len() >= self.subscription.settings.delivery_limit {
                    return self.report();
                }
                self.send(number, now);
            }
            if end == Duration::MAX && self.subscription.settled() {
                let mut next_timer = next_timer;
                while let Some(ahead) = next_timer {
                    next_timer = self.send_wakes(ahead).await;
                }
                return self.report();
            }
            let wake = self.subscription.wake().unwrap_or(end).min(end).saturating_sub(now);
            let wake = wake.min(next_timer.unwrap_or(wake));
            let _paused =
                (self.subscription.settings.real_io && self.in_flight.is_empty()).then(PausedTime::begin);
            tokio::select! {
                biased;
                Some(ended) = self.in_flight.next() => self.ended(ended),
                () = tokio::time::sleep(wake) => {}
            }
        }
    }

    /// Returns the time until the next one. Wakes are sent between deliveries, which they might otherwise wait for.
    async fn send_wakes(&mut self, ahead: Duration) -> Option<Duration> {
        let now = self.clock.monotonic();
        let timers = self.timers.get_or_insert_with(|| Timers::adopt(now));
        if !self.in_flight.is_empty() || self.wakes.len() >= self.subscription.settings.delivery_limit {
            return None;
        }
        let service = self.service.clone();
        self.wakes.extend(timers.wake(now, ahead, move |wake| forward(&service, wake)).await);
        timers.next_due().await
    }

    /// Sends a message once, or twice if it has the fault `Twin`.
    fn send(&mut self, number: usize, now: Duration) {
        let message = &self.subscription.messages[number];
        let attempt = message.nacks.saturating_add(1);
        let id = message.push.message_id();
        let fault = self.faults.draw(id, attempt, &mut self.subscription.rng);
        self.deliver(number, now, fault);
        if fault == Some(PushFault::Twin) && self.subscription.has_room() {
            self.deliver(number, now, None);
        }
    }

    fn deliver(&mut self, number: usize, now: Duration, fault: Option<PushFault>) {
        self.subscription.sent(number);
        let (message, settings) = (&self.subscription.messages[number], &self.subscription.settings);
        let attempt = message.nacks.saturating_add(1);
        let mut push = message
            .push
            .clone()
            .subscription(&settings.subscription)
            .with_attempt(settings.max_attempts.map(|_| attempt));
        if let Some(token) = &mut self.token {
            let bearer = format!("Bearer {}", token(&push));
            push = push.header("authorization", &bearer);
        }
        let delivery = self.deliveries.len();
        self.deliveries.push(Attempt {
            message_id: push.message_id().to_owned(),
            ordering_key: push.order().map(str::to_owned),
            number: attempt,
            sent: now,
            ended: None,
            ending: Ending::Open,
            answer: None,
        });
        let request = match &mut self.requests {
            Some(request) => request(&push, attempt, self.clock.wall()),
            None => push.request(),
        };
        let (answer, deadline) = (call_service(&self.service, request), settings.ack_deadline);
        let retries = settings.retries.clone();
        self.in_flight.push(Box::pin(async move {
            let (ending, answer) = deliver(answer, deadline, fault, retries.as_ref()).await;
            Delivered {
                delivery,
                message: number,
                ending,
                answer,
                forgotten: fault == Some(PushFault::LostAck),
            }
        }));
    }

    fn ended(&mut self, Delivered { delivery, message, ending, answer, forgotten }: Delivered) {
        let now = self.clock.monotonic();
        let attempt = &mut self.deliveries[delivery];
        if ending == Ending::Acked {
            let until = attempt.sent.saturating_add(self.subscription.settings.ack_deadline);
            self.subscription.acked(message, now, forgotten.then_some(until));
        } else {
            let status = answer.as_ref().filter(|_| ending == Ending::Nacked).map(|answer| answer.status);
            self.subscription.nacked(message, now, status);
        }
        (attempt.ended, attempt.ending, attempt.answer) = (Some(now), ending, answer);
    }
}

/// Pauses tokio's time until it is dropped.
struct PausedTime(());

impl PausedTime {
    fn begin() -> Self {
        tokio::time::pause();
        Self(())
    }
}

impl Drop for PausedTime {
    fn drop(&mut self) {
        tokio::time::resume();
    }
}

impl<S> fmt::Debug for PushSimulator<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushSimulator").field("subscription", &self.subscription).finish_non_exhaustive()
    }
}
