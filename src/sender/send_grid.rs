//! SendGrid's Event Webhook.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest as _, Sha256};

use super::request::json;
use super::secrets::{Keys, unsigned};
use super::{Content, NotAccepted, Request, RetryPolicy, Secrets, Sender};
use crate::delivery::Delivery;
use pushonce_core::key::hex;

/// SendGrid's Event Webhook, which sends events in batches. The key of each is its `sg_event_id`, or its
/// SHA-256 if it has none.
#[derive(Debug, Clone)]
pub struct SendGrid(Keys<UnparsedPublicKey<Vec<u8>>>);

impl SendGrid {
    /// Takes the verification key that SendGrid shows when you switch signatures on.
    pub fn public_key(key: impl Into<Secrets>) -> Self {
        Self(Keys::new(&key.into(), |text| {
            let key = BASE64_STANDARD.decode(text);
            let key = key.map_err(|_| "the verification key of `SendGrid` is not base64")?;
            let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key);
            key.parse().map_err(
                |_| "the verification key of `SendGrid` is not a P-256 public key: copy all of it",
            )?;
            Ok(key)
        }))
    }
}

impl Sender for SendGrid {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        let header = |name| request.header(name).ok_or_else(unsigned);
        let time = header("x-twilio-email-event-webhook-timestamp")?;
        let signature = header("x-twilio-email-event-webhook-signature")?;
        let signature = BASE64_STANDARD.decode(signature).map_err(|_| unsigned())?;
        let signed = [time.as_bytes(), request.body].concat();
        self.0.prove(request, |key| key.verify(&signed, &signature).is_ok())?;
        let events = request.elements();
        let events = events.ok_or_else(|| {
            request
                .too_many_elements()
                .unwrap_or(NotAccepted::Malformed("the body is not a JSON array of events".into()))
        })?;
        let event = |event: bytes::Bytes| {
            let id = json(&event, "/sg_event_id").unwrap_or_else(|| hex(&Sha256::digest(&event)));
            Delivery::new(Some(id), event)
        };
        Ok(Content::Events(events.into_iter().map(event).collect()))
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(10, 24 * 60 * 60)
    }

    fn check(&self) -> Result<(), &'static str> {
        self.0.check()
    }
}
