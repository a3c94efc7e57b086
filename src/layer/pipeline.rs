//! Takes a guarded request through its five stages: read, admit, run, finish, respond.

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

use super::admit::gate::Gate;
use super::admit::key;
use super::admit::replay::{Letter, Replayed, Restored, redeem_replay};
use super::admit::wake::{Woken, accept_wake};
use super::config::{Config, Mode};
use super::finish::apply::{Ended, apply};
use super::finish::ending::Ending;
use super::finish::letter;
use super::finish::plan::plan;
use super::finish::snapshot::Snapshot;
use super::read::key::Event;
use super::read::request::{Arrived, Content, read_events, read_push};
use super::read::wrong_sender;
use super::rejection::Rejection;
use super::request::RequestWriter;
use super::respond::build::respond;
use super::respond::reply::Reply;
use super::run::end::{RunEnd, RunNotes};
use super::run::handler::Handler;
use super::run::work::run;
use super::span;
use crate::delivery::{Delivery, GRANT_HEADER, Origin, path_params};
use crate::inbox::storage::address::{self, Role};
use crate::inbox::storage::lock::{LockError, with_lock};
use crate::timer::wake::{ack_idle, is_wake};
use pushonce_core::lease::{RunError, Skip};
use pushonce_core::store::{BoxError, BoxFuture};
use pushonce_core::task::{Caller, outlive_caller};

const BATCH_CONCURRENCY: usize = 16;
/// The default limit of axum's extractors, in bytes.
const AXUM_LIMIT: usize = 2_000_000;

#[derive(Clone)]
pub(super) struct Pipeline {
    pub(super) config: Arc<Config>,
    /// Whether the route's path has parameters. The router doesn't expose that, so it is read from the first request.
    pub(super) has_parameters: Arc<OnceLock<bool>>,
    pub(super) span: Span,
}

/// How an event has reached the pipeline.
enum Via {
    Sender,
    /// The event is part of a batch, and the wrapped service's `poll_ready` failed for it.
    Unready,
    /// A replay or a wake, rebuilt from the stored request.
    Store(Box<Restored>),
    Letter(Box<Letter>),
}

pub(super) async fn handle_request<B: Body<Error: Into<BoxError>> + From<Bytes> + Send + 'static>(
    mut pipeline: Pipeline,
    ready: impl Handler<B> + Clone,
    request: Request<B>,
    caller: Caller,
) -> Response<Bytes> {
    let (config, (mut head, body)) = (&pipeline.config, request.into_parts());
    // Replays and wakes skip the sender's authentication, because they carry a secret in `GRANT_HEADER` instead. Both are
    // rare, so their futures are boxed to keep this function's future small.
    if head.headers.keys().any(|name| name == GRANT_HEADER) {
        if is_wake(&head.headers) {
            return Box::pin(pipeline.handle_wake(ready, head, caller)).await;
        }
        return Box::pin(pipeline.handle_replay(ready, head, body, caller)).await;
    }
    if let Some(auth) = &config.auth
        && auth.applies_to(&head.headers, &head.extensions)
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
    if !config.is_disabled && address::role_of_push(&arrived.delivery) == Some(Role::Skip) {
        let why = Rejection::Unwanted { why: "it is a copy of another subscription's dead letter" };
        return respond(config, Some(&Event::new(arrived.delivery)), None, Reply::rejected(config, why));
    }
    // This inlines `handle_event`, which always calls `instrument`. That copies a large future, so skip it if possible.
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

    /// Runs the events of a webhook batch. If any fails, its response is returned, and the sender retries the whole batch.
    async fn handle_batch<B: From<Bytes> + Send + 'static>(
        self,
        ready: impl Handler<B> + Clone,
        head: Parts,
        events: Vec<Delivery>,
        body_length: usize,
    ) -> Response<Bytes> {
        // `ready` may hold a permit of a concurrency limit. Drop it, or the clones below could wait for that permit forever.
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
        let Woken { delivery, restored, buffered, slot: _slot } = match accept_wake(&config, &mut head).await
        {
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
        let (delivery, replayed) = match redeem_replay(&self.config, &mut head, body).await {
            Ok(read) => read,
            Err(why) => return self.reject(why),
        };
        let arrived = Arrived::new(head, delivery);
        let restored = match replayed {
            Replayed::Request(restored) => restored,
            Replayed::Letter(letter) => {
                return Box::pin(self.handle_event(ready, arrived, Via::Letter(Box::new(letter)), caller))
                    .await;
            }
        };
        let (id, has_key) = (restored.record.id.clone(), restored.record.key.is_some());
        let handled: BoxFuture<'static, _> =
            Box::pin(self.clone().handle_event(ready, arrived, Via::Store(Box::new(restored)), caller));
        if has_key {
            return handled.await;
        }
        // Normally the claim on the key stops two replays from running at once. This event has no key, so lock its request.
        with_lock(&self.config.store, &id, handled).await.unwrap_or_else(|error| {
            self.reject(Rejection::Run(match error {
                LockError::InProgress { left } => RunError::Skipped(Skip::InProgress { left }),
                LockError::Store(error) => RunError::Store(error),
                LockError::Interrupted(error) => RunError::Work(error),
            }))
        })
    }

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
        event.is_from_emulator = event.delivery.is_from_emulator(&head.headers);
        let mut rejection = undecoded;
        if !event.is_undecoded {
            let chosen = match event.derive_keys(config, &head, &mut rejection).await {
                Ok(Some(spellings)) => key::choose(config, &mut event, &head, spellings).await,
                other => other.map(drop),
            };
            rejection =
                chosen.err().or(rejection).map(|why| wrong_sender::explain(config, &head.headers, why));
        }
        if let Via::Letter(letter) = &via
            && let Some(key) = letter.key.clone().filter(|_| rejection.is_none())
        {
            rejection = event.resume_under(config, key).err();
        }
        let has_parameters = *self.has_parameters.get_or_init(|| path_params(&head).is_some());

        let mut writer = RequestWriter::new(&self.config, &event, &head, has_parameters);
        span::record_delivery(&self.span, &head.headers, &event.delivery, event.key());
        let mut gate = Gate::new(config, &mut event, &head, &mut writer, &mut caller);
        let mut replayed_letter = None;
        let mut admitted = match via {
            Via::Sender => gate.admit_sent(rejection).await,
            Via::Letter(letter) => {
                replayed_letter = Some(letter);
                Box::pin(gate.admit_sent(rejection)).await
            }
            Via::Unready => Box::pin(gate.admit_sent(Some(Rejection::NotReady))).await,
            Via::Store(restored) => Box::pin(gate.admit_restored(*restored, rejection)).await,
        };
        if gate.has_separate_key() {
            admitted = Box::pin(gate.admit_separately(admitted)).await;
        }

        let (ending, mut reply, lease, diagnosis) = match admitted {
            Ok(acquired) => {
                let request = handler_request(config, &event.delivery, head);
                let mut notes = RunNotes::default();
                let mut ran = run(config, &event, &mut writer, acquired, &mut notes, (ready, request)).await;
                let lease = ran.lease.take().filter(|_| !matches!(notes.end, Some(RunEnd::NotRouted(..))));
                let (ending, diagnosis) = (Ending::of_run(&ran, notes.end.as_ref()), notes.diagnosis.take());
                (ending, Reply::from_run(config, &event, lease.as_ref(), ran, notes), lease, diagnosis)
            }
            Err(why) => {
                let why = gate.turn_away(why).await;
                (
                    Ending::without_run(config, &event, &why),
                    Reply::not_admitted(config, &event, why),
                    None,
                    None,
                )
            }
        };

        let found = Snapshot::of(&writer, &event, lease.as_ref());
        let plan = plan(ending, &found);
        let has_request = writer.record().is_some();
        let error = ending.has_error().then(|| reply.error_to_store(config, diagnosis)).flatten();
        if let Some(letter) = replayed_letter {
            let ended = letter::Ended {
                ending,
                has_request,
                is_acked: reply.verdict.status.is_success(),
                has_run: lease.is_some(),
            };
            Box::pin(letter::finish(&letter.record, &event, ended, error.as_deref())).await;
        }
        let shared;
        let event = if plan.is_empty() {
            drop(writer);
            &event
        } else {
            shared = Arc::new(event);
            let task_end = reply.end.clone().map(|end| (end, reply.recorded));
            let ended = Ended { ending, found, writer, event: shared.clone(), error, task_end };
            if let Err(error) = Box::pin(apply(plan, ended, lease.as_ref())).await {
                reply.note_task_not_updated(error);
            }
            &*shared
        };
        if event.is_wake() {
            reply = reply.for_timer();
        }
        if let Some(job) = event.job.as_ref().filter(|_| config.mode == Mode::Api) {
            reply = Box::pin(reply.with_large_body(&job.entry)).await;
        }
        respond(config, Some(event), lease.as_ref(), reply)
    }
}

fn handler_request<B: From<Bytes>>(config: &Config, delivery: &Delivery, head: Parts) -> Request<B> {
    let body = delivery.body();
    let mut request = Request::from_parts(head, B::from(body.clone()));
    request.extensions_mut().insert(delivery.clone());
    config.add_unguarded_lease(request.extensions_mut());
    if body.len() > AXUM_LIMIT {
        // The layer's `body_limit` replaces axum's default. A limit that the app has set overwrites this again.
        let own = std::mem::take(request.extensions_mut());
        DefaultBodyLimit::disable().apply(&mut request);
        request.extensions_mut().extend(own);
    }
    // A Pub/Sub push with payload unwrapping may lack a content type. axum's `Json` would then return 415 on every retry.
    if !request.headers().contains_key(CONTENT_TYPE) && serde_json::from_slice::<IgnoredAny>(body).is_ok() {
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    request
}

async fn first_failure(one: Response<Bytes>, other: Response<Bytes>) -> Response<Bytes> {
    if one.status().is_success() { other } else { one }
}
