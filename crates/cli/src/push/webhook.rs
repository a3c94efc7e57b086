//! `pushonce push --sender`: builds and signs a webhook as its sender does.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use clap::Args;
use http::{HeaderValue, Request};
use pushonce::__private::Signing;
use serde_json::{Map, Value};

use crate::BoxError;
use crate::proxy::{NamedSender, sender_by_name, sender_of_route};

#[derive(Debug, Args)]
pub(super) struct Webhook {
    /// Signs the data as a webhook of stripe, github, shopify, slack, standard-webhooks, eventbridge:HEADER or
    /// event-grid:HEADER, or sends it as a task of cloud-tasks or a tick of cloud-scheduler
    #[arg(long, conflicts_with_all = ["routes", "attributes", "ordering_key"])]
    sender: Option<String>,
    /// Environment variable with the webhook secret
    #[arg(long, value_name = "VARIABLE", requires = "sender")]
    secret_from: Option<String>,
    /// Takes the sender from the URL's route in this file of the proxy, also for signed-webhook
    #[arg(long, value_name = "FILE")]
    routes: Option<PathBuf>,
}

impl Webhook {
    pub(super) fn is_set(&self) -> bool {
        self.sender.is_some() || self.routes.is_some()
    }

    /// `None` for Pub/Sub.
    pub(super) fn sender(
        &self,
        path: &str,
        local_routes: Option<&Path>,
    ) -> Result<Option<NamedSender>, BoxError> {
        let routes = self.routes.as_deref().or(local_routes.filter(|_| self.sender.is_none()));
        let found = match (routes, &self.sender) {
            (Some(file), _) => sender_of_route(file, path)?,
            (None, Some(name)) => sender_by_name(name, self.secret_from.as_deref())?,
            (None, None) => None,
        };
        found.as_ref().map_or(Ok(()), |found| found.sender.check())?;
        Ok(found)
    }
}

/// Adds the id to the data if the sender has it there. An id that the data has already stays.
pub(super) fn body(
    sender: &NamedSender,
    data: &[u8],
    id: &str,
    is_id_chosen: bool,
) -> Result<Bytes, BoxError> {
    let data = if data.is_empty() { b"{}" } else { data };
    let members: &[(&str, &str)] = match &*sender.name {
        "stripe" | "eventbridge" => &[("id", id)],
        "slack" => &[("event_id", id)],
        "event-grid" => &[("id", id), ("topic", "local")],
        _ => &[],
    };
    let (Some((name, _)), Ok(mut event)) =
        (members.first(), serde_json::from_slice::<Map<String, Value>>(data))
    else {
        return Ok(Bytes::copy_from_slice(data));
    };
    if is_id_chosen && event.get(*name).is_some_and(|own| own != id) {
        return Err(format!("--id contradicts the data, whose `{name}` is this sender's event id").into());
    }
    if members.iter().all(|(name, _)| event.contains_key(*name)) {
        return Ok(Bytes::copy_from_slice(data));
    }
    for (name, value) in members {
        event.entry(*name).or_insert_with(|| (*value).into());
    }
    Ok(Value::from(event).to_string().into())
}

pub(super) fn sign(
    sender: &NamedSender,
    request: Request<Bytes>,
    id: &str,
    time: &str,
) -> Result<Request<Bytes>, BoxError> {
    let (mut head, body) = request.into_parts();
    // The senders' SDKs demand these.
    let defaults: &[_] = match &*sender.name {
        "github" => &[("x-github-event", "push")],
        "shopify" => &[
            ("x-shopify-topic", "orders/create"),
            ("x-shopify-shop-domain", "example.myshopify.com"),
            ("x-shopify-api-version", "2026-10"),
        ],
        _ => &[],
    };
    for (name, value) in defaults {
        head.headers.entry(*name).or_insert(HeaderValue::from_static(value));
    }
    let signed = sender.sender.sign(&mut Signing {
        head: &mut head,
        body: &body,
        now: SystemTime::now(),
        id,
        time: Some(time),
        secret: None,
    });
    signed.map_err(|why| format!("can't sign as {}: {why}", sender.name))?;
    Ok(Request::from_parts(head, body))
}
