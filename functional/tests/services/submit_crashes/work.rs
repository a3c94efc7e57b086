//! The work of all processes: submit one key, and handle its task.

use pushonce::Store;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use http::Request;
use pushonce::publish::{PublishError, Publisher};
use pushonce::{Ack, Failure, IdempotentLayer, Lease};
use pushonce_submit::{SubmitError, Submitted, Submitter, Tasks};
use pushonce_testing::Push;
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::{Value, json};

use crate::leases::LONG_LEASE;
use crate::submit_crashes::client;
use crate::submit_crashes::supplier::{Effect, Supplier};

pub(crate) const CONSUMER: &str = "charge";
/// The name of the topic that the supplier stands in for.
pub(crate) const TOPIC: &str = "projects/pushonce/topics/tasks";
const PUBLISHED: &str = "/published";
const EFFECTS: &str = "/effects";

/// Submits the task of a key. Every call for a key submits the same task.
pub(crate) async fn submit(
    store: Store,
    publisher: Arc<dyn Publisher>,
    topic: &str,
    key: &str,
) -> Result<Submitted, SubmitError> {
    let submitter = Submitter::new(store, publisher, topic).creating_lease(LONG_LEASE);
    submitter.submit("charge", &json!({ "order": key })).idempotency_key(key).send().await
}

/// The worker. Each run requests one effect with an effect id.
pub(crate) fn worker(store: Store, supplier: SocketAddr) -> Router {
    let layer = IdempotentLayer::new(CONSUMER, store.clone()).follow(Tasks::new(store));
    let handler = move |lease: Lease| async move {
        let effect = Request::post(EFFECTS).header("idempotency-key", lease.effect_id("charge"));
        let answer = client::send(supplier, effect.body(Bytes::new())?).await?;
        if !answer.status().is_success() {
            return Err(Failure::from("the supplier refused"));
        }
        Ok::<_, Failure>(Ack)
    };
    Router::new().route("/", post(handler).layer(layer))
}

/// A topic that outlives its publisher, because the supplier keeps the messages.
pub(crate) fn topic(supplier: SocketAddr) -> Arc<dyn Publisher> {
    FakeTopic::calling(async move |_, message| {
        let data = std::str::from_utf8(&message.data).unwrap();
        let body = json!({ "data": data, "attributes": message.attributes }).to_string();
        let sent = client::send(supplier, Request::post(PUBLISHED).body(body.into()).unwrap()).await;
        sent.map(|_| "published".into())
            .map_err(|error| PublishError::Unanswered { what: "the topic".to_owned(), source: Some(error) })
    })
}

/// A push for each message published so far.
pub(crate) fn pushes(supplier: &Supplier) -> Vec<Push> {
    let is_message = |effect: &Effect| effect.path == PUBLISHED;
    let push = |(number, message): (usize, Effect)| {
        let message: Value = serde_json::from_slice(&message.body).unwrap();
        let push = Push::bytes(message["data"].as_str().unwrap().to_owned()).id(format!("m-{number}"));
        let attributes = message["attributes"].as_object().unwrap().clone();
        attributes.into_iter().fold(push, |push, (name, value)| push.attribute(name, value.as_str().unwrap()))
    };
    supplier.effects().into_iter().filter(is_message).enumerate().map(push).collect()
}

/// The effect id of each request so far, with repeats.
pub(crate) fn effects(supplier: &Supplier) -> Vec<String> {
    let effects = supplier.effects();
    effects.iter().filter(|effect| effect.path == EFFECTS).map(|effect| effect.id().to_owned()).collect()
}
