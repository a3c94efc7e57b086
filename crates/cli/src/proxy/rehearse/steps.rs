//! `Steps`: passes the handler's requests to the proxy's step protocol, and records what it sends to others.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::{Body, to_bytes};
use chrono::{NaiveDateTime, Utc};
use http::{Request, StatusCode, Uri};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pushonce::Store;
use pushonce_core::__private::startup::watch_layer;
use pushonce_core::key::Consumer;
use pushonce_rehearsal::Faults;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use tower_service::Service as _;

use super::routes::is_typo;
use crate::BoxError;
use crate::proxy::route::{ANY_TOPIC, Parts};
use crate::proxy::steps::lock;

const YEAR_SECONDS: f64 = 366.0 * 86_400.0;

#[derive(Deserialize)]
pub(super) struct StepRequest {
    /// That of the run, or `/signals`.
    pub(super) url: String,
    pub(super) method: String,
    pub(super) name: String,
    pub(super) query: String,
    pub(super) body: String,
}

#[derive(Clone)]
pub(super) struct Steps {
    router: Router,
    store: Store,
    faults: Faults,
    consumers: Arc<[(String, usize)]>,
    /// The consumers whose events are rehearsed together, so that a signal finds their real keys.
    receivers: Arc<[String]>,
    /// Those of each event.
    attributes: Arc<[BTreeMap<String, String>]>,
    /// The kind of each event, signal and cancel, its request, and what makes another request a repeat of it.
    sent: Arc<Mutex<Vec<(String, Value, Value)>>>,
}

impl Steps {
    pub(super) fn new(
        parts: &Parts,
        faults: &Faults,
        consumers: &[(String, usize)],
        receivers: Arc<[String]>,
        attributes: Arc<[BTreeMap<String, String>]>,
    ) -> Self {
        let steps = Self {
            router: parts.runs.router().merge(parts.runs.signals_router()),
            store: parts.store.clone(),
            faults: faults.clone(),
            consumers: consumers.into(),
            receivers,
            attributes,
            sent: Arc::default(),
        };
        consumers.iter().for_each(|(name, parts)| steps.add_consumer(name, *parts));
        steps
    }

    /// Without repeats, which the receiver would drop.
    pub(super) fn sent(&self) -> Vec<(String, Value)> {
        lock(&self.sent).iter().map(|(kind, request, _)| (kind.clone(), request.clone())).collect()
    }

    pub(super) async fn respond(self, id: u64, request: StepRequest) -> Value {
        let is_in_run = request.url != "/signals";
        let (status, body) =
            self.send(request).await.unwrap_or_else(|error| (StatusCode::BAD_REQUEST, error.to_string()));
        let has_crashed = is_in_run && self.faults.has_crashed();
        json!({ "id": id, "status": status.as_u16(), "body": body, "has_crashed": has_crashed })
    }

    async fn send(&self, request: StepRequest) -> Result<(StatusCode, String), BoxError> {
        let StepRequest { url, method, name, query, mut body } = request;
        let is_sending = name.is_empty() && matches!(&*query, "publish" | "signal" | "cancel");
        let sent = is_sending.then(|| self.redirect(&mut body)).transpose()?;
        let step =
            if name.is_empty() { name } else { format!("/{}", utf8_percent_encode(&name, NON_ALPHANUMERIC)) };
        let target = format!("{}{step}?{query}", url.parse::<Uri>()?.path());
        let request = Request::builder().method(&*method).uri(target).body(Body::from(body))?;
        let Ok(response) = self.router.clone().call(request).await;
        let status = response.status();
        let mut body = String::from_utf8(to_bytes(response.into_body(), usize::MAX).await?.into())?;
        match sent {
            _ if !status.is_success() => {}
            Some(sent) => self.record(query, sent),
            None if method == "GET" => body = self.add_attributes(&body)?,
            None => {}
        }
        Ok((status, body))
    }

    /// Stands in for the receivers that the rehearsal lacks. Returns the request as the handler meant it.
    fn redirect(&self, body: &mut String) -> Result<Value, BoxError> {
        let mut members: BTreeMap<String, Box<RawValue>> = serde_json::from_str(body)?;
        let is_rehearsed =
            |name: &RawValue| self.receivers.iter().any(|own| name.get().trim_matches('"') == own);
        if !members.get("consumer").is_some_and(|name| is_rehearsed(name))
            && let Some(key) = members.remove("existing_key")
        {
            members.insert("key".to_owned(), key);
        }
        let mut sent: Value = serde_json::from_str(&serde_json::to_string(&members)?)?;
        sent.as_object_mut().map(|sent| sent.remove("outer"));
        if let Some(name) = sent["consumer"]
            .as_str()
            .filter(|name| !self.consumers.iter().any(|(own, _)| own == name || is_typo(name, own)))
        {
            self.add_consumer(name, 1);
        }
        if let Some(topic) = members.get_mut("topic").filter(|_| self.consumers.is_empty()) {
            *topic = to_raw_value(ANY_TOPIC)?;
        }
        *body = serde_json::to_string(&members)?;
        Ok(sent)
    }

    fn add_consumer(&self, name: &str, key_parts: usize) {
        Consumer::new(name).iter().for_each(|consumer| watch_layer(&self.store, consumer, key_parts));
    }

    fn record(&self, kind: String, mut request: Value) {
        let id = request.as_object_mut().and_then(|request| request.remove("id"));
        let identity = json!([kind, id, request["consumer"], request["key"], request["name"]]);
        for member in ["data", "value"] {
            request.get_mut(member).into_iter().for_each(mask_times);
        }
        let mut sent = lock(&self.sent);
        if sent.iter().all(|(.., earlier)| *earlier != identity) {
            sent.push((kind, request, identity));
        }
    }

    /// A CloudEvent without an envelope has no place for them.
    fn add_attributes(&self, data: &str) -> Result<String, BoxError> {
        let mut data: Value = serde_json::from_str(data)?;
        for (name, value) in &self.attributes[self.faults.last_event()] {
            data["message"]["attributes"][name] = value.as_str().into();
        }
        Ok(data.to_string())
    }
}

/// A test can leave times out of its own effects, but not out of the events that its handler sends.
fn mask_times(value: &mut Value) {
    let now = Utc::now().timestamp() as f64;
    let is_unix_time =
        |number: f64| [number, number / 1000.0].iter().any(|seconds| (seconds - now).abs() < YEAR_SECONDS);
    let is_time =
        |text: &str| NaiveDateTime::parse_and_remainder(&text.replacen(' ', "T", 1), "%FT%R").is_ok();
    match value {
        Value::Array(items) => items.iter_mut().for_each(mask_times),
        Value::Object(members) => members.values_mut().for_each(mask_times),
        _ if value.as_f64().is_some_and(is_unix_time) || value.as_str().is_some_and(is_time) => {
            *value = "<time>".into();
        }
        _ => {}
    }
}
