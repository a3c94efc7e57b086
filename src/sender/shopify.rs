//! Shopify.

use aws_lc_rs::hmac::Key;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::secrets::{Keys, has_signed, signature, unsigned};
use super::{Content, NotAccepted, Request, RetryPolicy, Secrets, Sender, Signing};
use crate::delivery::Delivery;

/// The headers that a handler gets as attributes.
const ATTRIBUTES: [&str; 4] =
    ["x-shopify-topic", "x-shopify-shop-domain", "x-shopify-event-id", "x-shopify-triggered-at"];

/// Shopify's webhooks. The key is `X-Shopify-Webhook-Id`, and `attribute("x-shopify-topic")` is the topic.
///
/// Shopify waits five seconds, and deletes a subscription after eight failures in a row. If your handler takes longer,
/// use [`enqueue`](super::enqueue).
#[derive(Debug, Clone)]
pub struct Shopify(Keys<Key>);

impl Shopify {
    /// Takes the app's client secret.
    pub fn secret(secret: impl Into<Secrets>) -> Self {
        Self(secret.into().into())
    }
}

impl Sender for Shopify {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        // Shopify's Events send the same headers without `x-`.
        let header = |name: &str| request.header(name).or_else(|| request.header(name.strip_prefix("x-")?));
        let given = header("x-shopify-hmac-sha256").ok_or_else(unsigned)?;
        let encode = |signature: &[u8]| BASE64_STANDARD.encode(signature);
        self.0.prove(request, |key| has_signed(key, &[request.body], [given], encode))?;
        let event = Delivery::new(header("x-shopify-webhook-id"), request.body.clone());
        let attributes = ATTRIBUTES.into_iter().filter_map(|name| Some((name, header(name)?)));
        Ok(attributes.fold(event, |event, (name, value)| event.with_attribute(name, value)).into())
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(5, 4 * 60 * 60)
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        let (id, signature) = (request.id, signature(self.0.signing_key(request.secret)?, &[request.body]));
        // Shopify's Events send the same headers without `x-`.
        let prefix = if request.header("shopify-webhook-id").is_some() { "" } else { "x-" };
        request.default_header(&format!("{prefix}shopify-webhook-id"), id)?;
        request.set_header(&format!("{prefix}shopify-hmac-sha256"), &BASE64_STANDARD.encode(signature))
    }

    fn check(&self) -> Result<(), &'static str> {
        self.0.check()
    }
}
