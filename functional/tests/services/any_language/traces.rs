//! The service gets the sender's trace in `traceparent`, as OpenTelemetry's propagator reads it.

use std::collections::HashMap;

use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::TraceContextExt as _;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use serde_json::json;

use super::{Pair, call, header, request, status, wait_until};

const SENDER: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

#[tokio::test]
async fn a_run_and_its_wake_continue_the_publishers_trace() {
    let routes = ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'trials'\ntimers = true");
    let sleeper = async |run| {
        call(&run, "POST", "trial?sleep", r#"{"seconds":2}"#).await;
        status(200)
    };
    let pair = Pair::start(&[routes], sleeper).await;
    let attributes = json!({ "googclient_traceparent": format!("00-{SENDER}-00f067aa0ba902b7-01") });
    let push = json!({ "message": { "messageId": "1", "data": "e30=", "attributes": attributes } });
    let of_cloud_run =
        [("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"), ("tracestate", "a=1")];
    pair.send(request("POST", "/", &of_cloud_run, &push.to_string())).await;
    wait_until("the wake has run", async || pair.seen().len() >= 2).await;
    for run in pair.seen() {
        let headers =
            ["traceparent", "tracestate"].map(|name| (name.to_owned(), header(&run, name).to_owned()));
        let context = TraceContextPropagator::new().extract(&HashMap::from(headers));
        let parent = context.span().span_context().clone();
        assert_eq!((parent.trace_id().to_string(), parent.is_sampled()), (SENDER.to_owned(), true));
        assert_eq!(parent.trace_state().header(), "");
    }
}

#[tokio::test]
async fn googles_own_header_becomes_a_traceparent() {
    let pair = Pair::responding(200, &[super::ORDERS]).await;
    let context = format!("{SENDER}/74;o=1");
    pair.send(request("POST", "/orders", &[("x-cloud-trace-context", &context)], r#"{"id":1}"#)).await;
    assert_eq!(header(&pair.seen()[0], "traceparent"), format!("00-{SENDER}-000000000000004a-01"));
}
