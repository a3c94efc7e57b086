//! GitHub.

use aws_lc_rs::hmac::Key;
use http::Response;
use http::header::CONTENT_TYPE;

use super::secrets::{Keys, has_signed, signature, unsigned};
use super::{Content, NotAccepted, Profile, Request, RetryPolicy, Secrets, Sender, Signing};
use crate::delivery::Delivery;
use pushonce_core::key::hex;

/// The headers that a handler gets as attributes.
const ATTRIBUTES: [&str; 4] = [
    "x-github-event",
    "x-github-hook-id",
    "x-github-hook-installation-target-id",
    "x-github-hook-installation-target-type",
];

/// GitHub's webhooks. The key is `X-GitHub-Delivery`, and `attribute("x-github-event")` is the event's name.
///
/// GitHub never tries again, so the layer [stores each request](crate::IdempotentLayer::keep_requests), and a failed event
/// waits for `pushonce replay`. To retry it automatically, use [`deferred`](crate::IdempotentLayer::deferred).
#[derive(Debug, Clone)]
pub struct GitHub(Keys<Key>);

impl GitHub {
    /// Takes the webhook's secret.
    pub fn secret(secret: impl Into<Secrets>) -> Self {
        Self(secret.into().into())
    }
}

impl Sender for GitHub {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        let given = request.header("x-hub-signature-256").and_then(|header| header.strip_prefix("sha256="));
        let given = given.ok_or_else(unsigned)?;
        self.0.prove(request, |key| has_signed(key, &[request.body], [given], hex))?;
        if request.header("x-github-event") == Some("ping") {
            return Ok(Content::Answer(Response::default()));
        }
        let body = match request.header(CONTENT_TYPE.as_str()) {
            // The webhook is set to send a form, which has the JSON in one field.
            Some(media) if media.starts_with("application/x-www-form-urlencoded") => {
                let mut fields = form_urlencoded::parse(request.body);
                let payload =
                    fields.find(|(name, _)| name == "payload").map(|(_, payload)| payload.into_owned());
                payload.ok_or(NotAccepted::Malformed("the form has no `payload`".into()))?.into()
            }
            _ => request.body.clone(),
        };
        let event = Delivery::new(request.header("x-github-delivery"), body);
        let attributes = ATTRIBUTES.into_iter().filter_map(|name| Some((name, request.header(name)?)));
        Ok(attributes.fold(event, |event, (name, value)| event.with_attribute(name, value)).into())
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(10, 0)
    }

    fn profile(&self) -> Profile {
        Profile { body_limit: Some(25 * 1024 * 1024), ..Profile::default() }
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        let (id, signature) = (request.id, signature(self.0.signing_key(request.secret)?, &[request.body]));
        request.default_header("x-github-delivery", id)?;
        request.set_header("x-hub-signature-256", &format!("sha256={}", hex(signature.as_ref())))
    }

    fn check(&self) -> Result<(), &'static str> {
        self.0.check()
    }
}
