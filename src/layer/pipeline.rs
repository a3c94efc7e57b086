//! Takes a guarded request through its four stages: read, admit, run, respond.

use std::future::poll_fn;
use std::sync::{Arc, OnceLock};

use axum_core::extract::DefaultBodyLimit;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Request, Response};
use http_body::Body;
use serde::de::IgnoredAny;
use tracing::{Instrument as _, Span};

use super::admit::entity::end_replaced;
use super::admit::finish::{self, Fate};
use super::admit::gate::Gate;
use super::admit::keeper::Keeper;
use super::config::{Config, Mode};
use super::read::key::Event;
use super::read::replay::{Restored, read_replay};
use super::read::request::{Arrived, Content, read_events, read_push};
use super::read::wake::{Woken, read_wake};
use super::rejection::Rejection;
use super::respond::build::respond;
use super::respond::reply::Reply;
use super::run::end::{RunEnd, RunNotes};
use super::run::handler::Handler;
use super::run::work::run;
use super::{span, task_tracking};
use crate::delivery::{Delivery, GRANT_HEADER, Origin, path_params};
use crate::inbox::storage::lock::{LockError, with_lock};
use crate::timer::wake::{ack_idle, is_wake};
use pushonce_core::lease::{Lease, RunError, Skip};
use pushonce_core::outcome::Verdict;
use pushonce_core::store::{BoxError, BoxFuture};
use pushonce_core::task::{Caller, outlive_caller};

/// How many events of a batch run at a time.
const BATCH_CONCURRENCY: usize = 16;
/// The default limit of axum's extractors, in bytes.
const AXUM_LIMIT: usize = 2_000_000;

#[derive(Clone)]
pub(super) struct Pipeline {
    pub(super) config: Arc<Config>,
    /// Whether the path of its route has parameters, which its first request shows.
    pub(super) has_parameters: Arc<OnceLock<bool>>,
    pub(super) span: Span,
}

/// How an event has come.
enum Via {
    Sender,
    /// In a batch, and the handler's service has failed to become ready.
    Unready,
    /// A replay or a wake.
    Store(Box<Restored>),
}

pub(super) async fn handle_request<B: Body<Error: Into<BoxError>> + From<Bytes> + Send + 'static>(
    mut pipeline: Pipeline,
    ready: impl Handler<B> + Clone,
    request: Request<B>,
    caller: Caller,
) -> Response<Bytes> {
    let (config, (mut head, body)) = (&pipeline.config, request.into_parts());
    // Its grant authenticates a replay. The rare paths are boxed, to keep the future of a push small.
    if head.headers.keys().any(|name| name == GRANT_HEADER) {
        if is_wake(&head.headers) {
            return Box::pin(pipeline.handle_wake(ready, head, caller)).await;
        }
        return Box::pin(pipeline.handle_replay(ready, head, body, caller)).await;
    }
    if let Some(auth) = &config.auth
        && let Err(response) = Box::pin(auth.admit(&mut head)).await
    {
        return response;
    }
    let arrived = match &config.sender {
        None => read_push(config, head, body).await,
        Some(sender) => match Box::pin(read_events(&**sender, config, &mut head, body)).await {
            Ok(Content::Handshake(response)) => return response,
            Ok(Content::Events { events, body_length }) => match <[Delivery; 1]>::try_from(events) {
                Ok([event]) => Ok(Arrived::of_sender(head, event, body_length)),
                Err(events) => {
                    return Box::pin(pipeline.handle_batch(ready, head, events, body_length)).await;
                }
            },
            Err(why) => Err(why),
        },
    };
    let arrived = match arrived {
        Ok(arrived) => arrived,
        Err(why) => return pipeline.reject(why),
    };
    // Like `handle_event`. `instrument` copies its future, so it is skipped if the event has no span of its own.
    let span = pipeline.switch_span(&arrived);
    if span.is_none() {
        return pipeline.run_stages(ready, arrived, Via::Sender, caller).await;
    }
    Box::pin(pipeline.run_stages(ready, arrived, Via::Sender, caller).instrument(span)).await
}

impl Pipeline {
    fn reject(&self, why: Rejection) -> Response<Bytes> {
        respond(&self.config, None, None, Reply::rejected(&self.config, why))
    }

    /// The sender gets one response for the whole batch, and sends all of it again if one event is not done.
    async fn handle_batch<B: From<Bytes> + Send + 'static>(
        self,
        ready: impl Handler<B> + Clone,
        head: Parts,
        events: Vec<Delivery>,
        body_length: usize,
    ) -> Response<Bytes> {
        // The ready instance may hold a permit, for which its clones would wait.
        let fresh = ready.clone();
        drop(ready);
        let responses = stream::iter(events).map(move |event| {
            let (span, mut ready) = (span::open(&self.config, &head.headers), fresh.clone());
            let pipeline = Self { span: span.clone(), ..self.clone() };
            let arrived = Arrived::of_sender(head.clone(), event, body_length);
            let handle = async move |caller| {
                let is_ready = poll_fn(|context| ready.poll_ready(context)).await.is_ok();
                let via = if is_ready { Via::Sender } else { Via::Unready };
                pipeline.handle_event(ready, arrived, via, caller).await
            };
            outlive_caller(|caller| handle(caller).instrument(span))
        });
        responses.buffer_unordered(BATCH_CONCURRENCY).fold(Response::default(), first_failure).await
    }

    async fn handle_wake<B: From<Bytes> + Send + 'static>(
        self,
        ready: impl Handler<B>,
        mut head: Parts,
        caller: Caller,
    ) -> Response<Bytes> {
        let config = self.config.clone();
        let Woken { delivery, restored, buffered, slot: _slot } = match read_wake(&config, &mut head).await {
            Ok(Some(woken)) => woken,
            Ok(None) => return ack_idle(),
            Err(why) => return respond(&config, None, None, Reply::rejected(&config, why).for_timer()),
        };
        let (received_at, due_us) = (restored.record.received_at, restored.record.place().due_us);
        let delivery = delivery.with_origin(Origin::Wake { received_at });
        let arrived = Arrived { buffered, ..Arrived::new(head, delivery) };
        config.report_backlog(due_us).await;
        let keep_reporting = async {
            loop {
                tokio::time::sleep(config.settings.lease).await;
                config.report_backlog(due_us).await;
            }
        };
        tokio::select! {
            biased;
            response = self.handle_event(ready, arrived, Via::Store(Box::new(restored)), caller) => response,
            never = keep_reporting => never,
        }
    }

    async fn handle_replay<B: Body<Error: Into<BoxError>> + From<Bytes> + Send + 'static>(
        self,
        ready: impl Handler<B>,
        mut head: Parts,
        body: B,
        caller: Caller,
    ) -> Response<Bytes> {
        let (delivery, restored) = match read_replay(&self.config, &mut head, body).await {
            Ok(read) => read,
            Err(why) => return self.reject(why),
        };
        let stored = &restored.record;
        let (id, has_key) = (stored.id.clone(), stored.key.is_some());
        let arrived =
            Arrived::new(head, delivery.with_origin(Origin::Replay { received_at: stored.received_at }));
        let handled: BoxFuture<'static, _> =
            Box::pin(self.clone().handle_event(ready, arrived, Via::Store(Box::new(restored)), caller));
        if has_key {
            return handled.await;
        }
        // Without a key, only this lock keeps two replays from both running it.
        with_lock(&self.config.store, &id, handled).await.unwrap_or_else(|error| {
            self.reject(Rejection::Run(match error {
                LockError::InProgress { left } => RunError::Skipped(Skip::InProgress { left }),
                LockError::Store(error) => RunError::Store(error),
                LockError::Interrupted(error) => RunError::Work(error),
            }))
        })
    }

    /// Switches to the event's own span and returns it, or returns `Span::none()` if it has none.
    fn switch_span(&mut self, arrived: &Arrived) -> Span {
        let span = span::open_for_event(&self.config, &self.span, &arrived.head.headers, &arrived.delivery);
        if !span.is_none() {
            self.span = span.clone();
        }
        span
    }

    fn handle_event<B: From<Bytes> + Send + 'static>(
        mut self,
        ready: impl Handler<B>,
        arrived: Arrived,
        via: Via,
        caller: Caller,
    ) -> impl Future<Output = Response<Bytes>> {
        let span = self.switch_span(&arrived);
        self.run_stages(ready, arrived, via, caller).instrument(span)
    }

    async fn run_stages<B: From<Bytes> + Send + 'static>(
        self,
        ready: impl Handler<B>,
        arrived: Arrived,
        via: Via,
        mut caller: Caller,
    ) -> Response<Bytes> {
        let (config, Arrived { head, delivery, undecoded, buffered: _buffered }) = (&*self.config, arrived);
        let mut event = Event::new(delivery);
        event.is_undecoded = undecoded.is_some();
        let rejection = match undecoded {
            None => event.derive_keys(config, &head).await.err(),
            undecoded => undecoded,
        };
        let has_parameters = *self.has_parameters.get_or_init(|| path_params(&head).is_some());

        let (mut keeper, mut alias) = (Keeper::new(&self.config, &event, &head, has_parameters), None);
        span::record_delivery(&self.span, &head.headers, &event.delivery, event.key());
        let gate = Gate {
            config,
            event: &mut event,
            head: &head,
            keeper: &mut keeper,
            caller: &mut caller,
            alias: &mut alias,
        };
        let admitted = match via {
            Via::Sender => gate.admit_sent(rejection).await,
            Via::Unready => Box::pin(gate.admit_sent(Some(Rejection::NotReady))).await,
            Via::Store(restored) => Box::pin(gate.admit_restored(*restored, rejection)).await,
        };

        let (lease, (mut reply, mut fate)) = match admitted {
            Ok(acquired) => {
                let request = handler_request(config, &event.delivery, head);
                let mut notes = RunNotes::default();
                let mut ran = run(config, &event, &mut keeper, acquired, &mut notes, (ready, request)).await;
                let lease = ran.lease.take().filter(|_| !matches!(notes.end, Some(RunEnd::NotRouted(..))));
                let reply = Reply::from_run(config, &event, lease.as_ref(), ran, notes);
                (lease, reply)
            }
            Err(why) => {
                let (reply, fate) = Reply::not_admitted(config, &event, keeper.is_done_by_other_route, why);
                let Verdict { outcome, status, .. } = reply.verdict;
                match status.is_success() && keeper.is_skipped_for_other_route(outcome) {
                    false => (None, (reply, fate)),
                    true => {
                        let listed = Box::pin(keeper.list_skipped(&event)).await;
                        (
                            None,
                            (
                                listed.map_or_else(|error| Reply::rejected(config, error.into()), |()| reply),
                                Fate::Unchanged,
                            ),
                        )
                    }
                }
            }
        };

        if event.is_wake() {
            // Before its request is deleted, because only that makes the timer's next try update the task.
            let is_updated = Box::pin(update_task(config, &event, &mut reply)).await;
            if !is_updated && !reply.verdict.status.is_success() {
                fate = Fate::Unchanged;
            }
            reply = reply.for_timer();
        }
        let shared;
        let event = if finish::is_needed(&keeper, &event, &fate, lease.as_ref()) {
            shared = Arc::new(event);
            Box::pin(finish::finish(keeper, shared.clone(), fate, lease.as_ref(), alias)).await;
            &*shared
        } else {
            drop((alias, keeper));
            &event
        };
        if let Some(replaced) = lease.as_ref().and_then(Lease::replaced_request).filter(|_| config.supersedes)
        {
            // Two tied events that wait would wake each other in turn.
            let is_tie = lease.as_ref().is_some_and(Lease::is_tie);
            if !(is_tie && event.is_wake()) {
                Box::pin(end_replaced(config, event, replaced, is_tie)).await;
            }
        }
        if let Some(job) = event.job.as_ref().filter(|_| config.mode == Mode::Api) {
            reply = Box::pin(reply.with_large_body(&job.entry)).await;
        }
        if event.task_id.is_some() && !event.is_wake() {
            Box::pin(update_task(config, event, &mut reply)).await;
        }
        respond(config, Some(event), lease.as_ref(), reply)
    }
}

/// Records the end of the work in the event's task, if it has one. Returns false if that has failed.
async fn update_task(config: &Config, event: &Event, reply: &mut Reply) -> bool {
    let (Some(follow), Some(id), Some(end)) = (&config.follow, &event.task_id, reply.end.clone()) else {
        return true;
    };
    let updated = task_tracking::record_end(follow, id, end, reply.recorded).await;
    updated.map_err(|error| reply.note_task_not_updated(error)).is_ok()
}

/// The request for the handler: the same body, and the decoded delivery as an extension.
fn handler_request<B: From<Bytes>>(config: &Config, delivery: &Delivery, head: Parts) -> Request<B> {
    let body = delivery.body();
    let mut request = Request::from_parts(head, B::from(body.clone()));
    request.extensions_mut().insert(delivery.clone());
    config.add_unguarded_lease(request.extensions_mut());
    if body.len() > AXUM_LIMIT {
        // The layer has already checked the size.
        DefaultBodyLimit::disable().apply(&mut request);
    }
    // Unwrapped pushes may have no content type. axum's `Json` would return 415, and nack the message forever.
    if !request.headers().contains_key(CONTENT_TYPE) && serde_json::from_slice::<IgnoredAny>(body).is_ok() {
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    request
}

async fn first_failure(one: Response<Bytes>, other: Response<Bytes>) -> Response<Bytes> {
    if one.status().is_success() { other } else { one }
}
