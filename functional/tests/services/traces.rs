//! With OpenTelemetry's SDK, a delivery's span continues its sender's trace.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use functional::wait::{self, DEADLINE};
use opentelemetry::trace::{SpanId, TracerProvider as _};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use pushonce::publish::Topic;
use pushonce::{Ack, IdempotentLayer, Lease, Store};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::{ManualTimer, Push};
use tracing::Instrument as _;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::layer::SubscriberExt as _;

const SENDER: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLOUD_RUN: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "00f067aa0ba902b7";

#[derive(Debug, Clone, Default)]
struct Exported(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Exported {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

impl Exported {
    fn install() -> (Self, DefaultGuard) {
        let exported = Self::default();
        let tracer =
            SdkTracerProvider::builder().with_simple_exporter(exported.clone()).build().tracer("test");
        let subscriber =
            tracing_subscriber::registry().with(tracing_opentelemetry::layer().with_tracer(tracer));
        // With a single subscriber, tracing asks only the thread that first reaches a callsite, which may have none.
        static SECOND: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
        (exported, tracing::subscriber::set_default(subscriber))
    }

    /// Waits for the first span of this name that has ended.
    async fn take(&self, name: &str) -> SpanData {
        let find = async || {
            let mut spans = self.0.lock().unwrap();
            spans.iter().position(|span| span.name == name).map(|at| spans.remove(at))
        };
        let ended = wait::poll(DEADLINE, Duration::from_millis(5), find).await;
        ended.unwrap_or_else(|| panic!("no span {name}"))
    }
}

fn traceparent(trace: &str) -> String {
    format!("00-{trace}-{PARENT}-01")
}

fn parent_of(span: &SpanData) -> (String, String) {
    (span.span_context.trace_id().to_string(), span.parent_span_id.to_string())
}

fn id_of(span: &SpanData) -> (String, String) {
    (span.span_context.trace_id().to_string(), span.span_context.span_id().to_string())
}

fn sender() -> (String, String) {
    (SENDER.to_owned(), PARENT.to_owned())
}

fn plain_app() -> Router {
    let handler = async || tracing::info_span!("work").in_scope(|| Ack);
    Router::new().route("/", post(handler).layer(IdempotentLayer::without_env("orders", Store::memory())))
}

#[tokio::test]
async fn the_span_continues_the_requests_trace() {
    let (exported, _guard) = Exported::install();
    let push = Push::empty().header("traceparent", &traceparent(SENDER)).header("tracestate", "vendor=1");
    push.send(&plain_app()).await;
    let delivery = exported.take("delivery").await;
    assert_eq!(
        (parent_of(&delivery), delivery.span_context.trace_state().header()),
        (sender(), "vendor=1".into())
    );
    assert_eq!(parent_of(&exported.take("work").await), id_of(&delivery));

    Push::empty().header("traceparent", "garbage").send(&plain_app()).await;
    assert_eq!(exported.take("delivery").await.parent_span_id, SpanId::INVALID);
}

#[tokio::test]
async fn the_span_follows_the_conventions_for_messaging() {
    let (exported, _guard) = Exported::install();
    Push::empty().id("7").attempt(2).send(&plain_app()).await;
    let span = exported.take("delivery").await;
    assert_eq!(span.span_kind, opentelemetry::trace::SpanKind::Consumer);
    let messaging = span
        .attributes
        .iter()
        .filter_map(|it| Some(format!("{}={}", it.key.as_str().strip_prefix("messaging.")?, it.value)));
    assert_eq!(
        messaging.collect::<Vec<_>>().join(" "),
        "system=gcp_pubsub operation.type=process operation.name=subscribe destination.subscription.name=test \
         message.id=7 gcp_pubsub.message.delivery_attempt=2"
    );
}

#[tokio::test]
async fn the_span_stays_below_the_apps_own() {
    use opentelemetry::propagation::TextMapPropagator as _;
    use tracing_opentelemetry::OpenTelemetrySpanExt as _;
    let (exported, _guard) = Exported::install();
    let (outer, carrier) = (tracing::info_span!("http"), [("traceparent".to_owned(), traceparent(SENDER))]);
    let propagator = opentelemetry_sdk::propagation::TraceContextPropagator::new();
    outer.set_parent(propagator.extract(&std::collections::HashMap::from(carrier))).unwrap();
    Push::empty().header("traceparent", &traceparent(SENDER)).send(&plain_app()).instrument(outer).await;
    assert_eq!(parent_of(&exported.take("delivery").await), id_of(&exported.take("http").await));
}

#[tokio::test]
async fn a_messages_trace_goes_before_that_of_its_push() {
    let (exported, _guard) = Exported::install();
    for attribute in ["googclient_traceparent", "traceparent"] {
        let push = Push::empty().attribute(attribute, traceparent(SENDER));
        push.header("traceparent", &traceparent(CLOUD_RUN)).send(&plain_app()).await;
        let (delivery, receive) = (exported.take("delivery").await, exported.take("receive").await);
        assert_eq!((parent_of(&delivery), parent_of(&receive).0), (sender(), CLOUD_RUN.to_owned()));
        assert_eq!(delivery.links[0].span_context.span_id(), receive.span_context.span_id());
        assert_eq!(parent_of(&exported.take("work").await), id_of(&delivery));
    }
}

#[tokio::test]
async fn a_wake_and_what_it_publishes_are_in_the_senders_trace() {
    let (exported, _guard) = Exported::install();
    let outbox = FakeTopic::new();
    let topic = Topic::new(outbox.clone(), "projects/p/topics/t").unwrap();
    let handler = async move |lease: Lease| -> pushonce::Result {
        lease.sleep("trial", Duration::from_secs(86_400)).await?;
        lease.publish("ended", &topic, "text").await?;
        Ok(Ack)
    };
    let layer = IdempotentLayer::without_env("trials", Store::memory()).timers();
    let app = Router::new().route("/", post(handler).layer(layer));
    let timer = ManualTimer::new(&app);
    assert_eq!(Push::empty().header("traceparent", &traceparent(SENDER)).send(&app).await.status, 202);
    assert_eq!(parent_of(&exported.take("delivery").await), sender());

    timer.skip().await;
    let wake = exported.take("delivery").await;
    assert_eq!(parent_of(&wake), sender());
    outbox.take().remove(0).header("traceparent", &traceparent(CLOUD_RUN)).send(&plain_app()).await;
    assert_eq!(parent_of(&exported.take("delivery").await), id_of(&wake));
}
