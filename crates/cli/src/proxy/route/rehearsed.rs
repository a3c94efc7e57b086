//! A route in a rehearsal, which has production's options but none of its secrets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pushonce::Delivery;
use pushonce::sender::{Content, Sender};

use super::Route;
use super::adapted::adapt;

/// The only topic of a test that has no route. It gets every event.
pub(in crate::proxy) const ANY_TOPIC: &str = "any";

/// It has the form that Standard Webhooks demands.
const SECRET: &str = "whsec_cmVoZWFyc2FsLXJlaGVhcnNhbC1yZWhlYXJzYWw=";
/// SendGrid's secret is a public key. Nobody has its private key.
const PUBLIC_KEY: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEm42bP4CJNE97ALrTwqvpVY+qiDq46x/qrt7EYYFhVIbyyVoz99/1mIpuoF2cXyN2\
    ryaCLohcWOR0+yZga+uLNw==";

/// What a sender would add to a test's data.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::proxy) struct TestMessage {
    pub(in crate::proxy) id: String,
    pub(in crate::proxy) attributes: BTreeMap<String, String>,
}

/// A calendar period on 15 January 2026, so that a test's effects don't depend on the day on which it runs.
pub(in crate::proxy) fn example_period(unit: &str) -> Option<&'static str> {
    let periods =
        [("hour", "2026-01-15T03+00:00"), ("day", "2026-01-15"), ("week", "2026-W03"), ("month", "2026-01")];
    periods.iter().find(|(name, _)| *name == unit).map(|(_, period)| *period)
}

impl Route {
    /// For a test that has no route. It allows sleeps and any topic.
    pub(in crate::proxy) fn permissive() -> Self {
        Self {
            path: vec!["/".to_owned(), "/{*path}".to_owned()],
            consumer: Some("rehearsal".to_owned()),
            timers: true,
            publish: vec![format!("{ANY_TOPIC}=projects/rehearsal/topics/{ANY_TOPIC}")],
            ..Self::default()
        }
    }

    pub(in crate::proxy) fn rehearsed(self, message: &TestMessage, strict: Option<bool>) -> Self {
        Self { message: Some(message.clone()), strict: strict.or(self.strict), ..self }
    }

    /// For a `FakeProxy`, which has no sender and no key rule, and whose test may leave a step open.
    pub(in crate::proxy) fn faked(self, message: TestMessage, strict: Option<bool>) -> Self {
        Self {
            strict: strict.or(self.strict),
            timers: self.has_timers(),
            consumer: self.consumer.or(Self::permissive().consumer),
            publish: self.publish,
            step_grace: Some(Duration::ZERO),
            message: Some(message),
            ..Self::permissive()
        }
    }

    pub(in crate::proxy) fn example_period(&self) -> Option<&'static str> {
        self.key
            .iter()
            .chain(&self.key_fallback)
            .find_map(|part| example_period(part.split(':').next()?.trim()))
    }

    pub(super) fn test_secret(&self) -> Option<String> {
        self.message
            .as_ref()
            .map(|_| if self.sender_name() == "sendgrid" { PUBLIC_KEY } else { SECRET }.to_owned())
    }

    /// A test gives the event as its handler gets it. It may lack what the vendor always adds: an id, the array or envelope
    /// around it, or a signature that only the vendor can make.
    pub(super) fn accept_test_message(&self, sender: Arc<dyn Sender>) -> Arc<dyn Sender> {
        let Some(TestMessage { id, attributes }) = self.message.clone() else { return sender };
        // The user has said where the id is, so an event without it shows a mistake.
        let needs_own_id = self.id.iter().any(|place| place.trim().starts_with('/'));
        adapt(sender, move |request, content| {
            let events = match content {
                Ok(Content::Events(events))
                    if needs_own_id || events.iter().all(|it| it.message_id().is_some()) =>
                {
                    events
                }
                // SNS's check of a signature is dropped here, before it can fetch a certificate.
                _ => vec![Delivery::new(Some(&*id), request.body.clone())],
            };
            let add = |event| {
                attributes
                    .iter()
                    .fold(event, |event, (name, value)| Delivery::with_attribute(event, name, value))
            };
            Ok(Content::Events(events.into_iter().map(add).collect()))
        })
    }
}
