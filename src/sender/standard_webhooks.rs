//! Standard Webhooks, as Svix, OpenAI, Clerk, Resend and others send them.

use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::prelude::BASE64_STANDARD;
use http::{HeaderValue, Response, StatusCode};
use sha2::{Digest as _, Sha256};

use super::secrets::{Keys, check_time, has_signed, signature, unsigned};
use super::{Content, NotAccepted, Request, RetryPolicy, Secrets, Sender, Signing, retried};
use crate::delivery::Delivery;
use crate::setting::clean;
use pushonce_core::outcome::Outcome;

/// How many signatures with a public key are checked. A sender adds one for each key while keys change.
const MAX_SIGNATURES: usize = 5;
/// Decodes secrets as leniently as the SDKs do.
const SECRET_BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);
const NO_ENDPOINT_ID: &str = "`v2a` needs the endpoint's id: set `.endpoint_id(..)`, or the sender `standard-webhooks:ID` in the proxy";

/// Webhooks that follow the [Standard Webhooks](https://www.standardwebhooks.com), also with the header names of Svix.
/// The key is `webhook-id` or `svix-id`. It responds to a `webhook-challenge` with its first secret.
#[derive(Debug, Clone)]
pub struct StandardWebhooks {
    keys: Keys<Proof>,
    endpoint_id: Option<String>,
}

#[derive(Debug, Clone)]
enum Proof {
    Shared(Key),
    Public(UnparsedPublicKey<Vec<u8>>),
}

impl StandardWebhooks {
    /// Takes the endpoint's secret (`whsec_..`), or the sender's public key (`whpk_..`).
    pub fn secret(secret: impl Into<Secrets>) -> Self {
        let keys = Keys::new(&secret.into(), |text| {
            // Supabase shows its secrets with their scheme.
            let text = text.strip_prefix("v1,").unwrap_or(text);
            let (is_public, encoded) = match text.strip_prefix("whpk_") {
                Some(key) => (true, key),
                None => (false, text.strip_prefix("whsec_").unwrap_or(text)),
            };
            let key = SECRET_BASE64.decode(encoded).ok().filter(|key| !key.is_empty());
            let key = key.ok_or("the secret of a webhook is not `whsec_` and base64")?;
            Ok(match is_public {
                true => {
                    let key = UnparsedPublicKey::new(&ED25519, key);
                    key.parse().map_err(
                        |_| "the `whpk_` key of a webhook is not an Ed25519 public key: copy all of it",
                    )?;
                    Proof::Public(key)
                }
                false => Proof::Shared(Key::new(HMAC_SHA256, &key)),
            })
        });
        Self { keys, endpoint_id: None }
    }

    /// The id that the sender gave this endpoint along with its public key. With it, a public key verifies the scheme
    /// `v2a`, and without it `v1a`.
    #[must_use]
    pub fn endpoint_id(self, id: impl AsRef<str>) -> Self {
        Self { endpoint_id: Some(clean(id.as_ref()).to_owned()), ..self }
    }

    /// Anybody may ask: the response is signed with a derived key, so it is no signature of an event.
    fn respond_to_challenge(&self, challenge: &[u8]) -> Result<Content, NotAccepted> {
        let (scheme, key) = match (self.keys.newest().ok_or_else(unsigned)?, &self.endpoint_id) {
            (Proof::Shared(key), _) => ("v1", key.clone()),
            (Proof::Public(key), Some(id)) => {
                ("v2a", Key::new(HMAC_SHA256, &[key.as_ref(), b".", id.as_bytes()].concat()))
            }
            (Proof::Public(_), None) => return Err(NotAccepted::Unproven(NO_ENDPOINT_ID.into())),
        };
        let derived = Key::new(HMAC_SHA256, sign(&key, b"wev-v1").as_ref());
        let value = format!("{scheme},{}", BASE64_STANDARD.encode(sign(&derived, challenge)));
        let mut response = Response::default();
        response
            .headers_mut()
            .insert("webhook-challenge-response", HeaderValue::try_from(value).map_err(|_| unsigned())?);
        Ok(Content::Answer(response))
    }
}

impl Proof {
    /// Whether this key made one of the signatures, which have their scheme in front: `v1,tZ1I4..`.
    fn has_signed(&self, parts: &[&[u8]], signatures: &str, endpoint_id: Option<&str>) -> bool {
        let given =
            |scheme| signatures.split(' ').filter_map(move |signature| signature.strip_prefix(scheme));
        match self {
            Self::Shared(key) => {
                has_signed(key, parts, given("v1,"), |signature| BASE64_STANDARD.encode(signature))
            }
            Self::Public(key) => {
                let text = parts.concat();
                let verify = |scheme, signed: &[u8]| {
                    let mut given = given(scheme)
                        .take(MAX_SIGNATURES)
                        .filter_map(|given| BASE64_STANDARD.decode(given).ok());
                    given.any(|given| key.verify(signed, &given).is_ok())
                };
                match endpoint_id {
                    // `v1a` doesn't cover the id, so it could be a request for another endpoint of this sender.
                    Some(id) => verify(
                        "v2a,",
                        &Sha256::new().chain_update(id).chain_update(".").chain_update(&text).finalize(),
                    ),
                    None => verify("v1a,", &text),
                }
            }
        }
    }
}

impl Sender for StandardWebhooks {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        if let Some(challenge) = request.head.headers.get("webhook-challenge") {
            return self.respond_to_challenge(challenge.as_bytes());
        }
        let names = ["webhook-id", "webhook-timestamp", "webhook-signature"];
        let svix = ["svix-id", "svix-timestamp", "svix-signature"];
        let [id, time, signatures] = if request.header(svix[0]).is_some() { svix } else { names };
        let header = |name| request.header(name).ok_or_else(unsigned);
        let (id, time, signatures) = (header(id)?, header(time)?, header(signatures)?);
        let parts: [&[u8]; 5] = [id.as_bytes(), b".", time.as_bytes(), b".", request.body];
        check_time(request.now, time)?;
        let verified =
            self.keys.prove(request, |key| key.has_signed(&parts, signatures, self.endpoint_id.as_deref()));
        if verified.is_err() && self.endpoint_id.is_none() && signatures.contains("v2a,") {
            return Err(NotAccepted::Unproven(NO_ENDPOINT_ID.into()));
        }
        verified?;
        Ok(Delivery::new(Some(id), request.body.clone()).into())
    }

    /// 410 would switch the endpoint off.
    fn status(&self, _: Outcome, status: StatusCode) -> StatusCode {
        retried(status, |code| code == 410)
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(15, 24 * 60 * 60)
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        let Proof::Shared(key) = self.keys.signing_key(request.secret)? else {
            return Err("a public key can't sign");
        };
        let prefix = if request.header("svix-id").is_some() { "svix" } else { "webhook" };
        let (id, time) = (request.id, request.since_epoch().as_secs().to_string());
        let signature = signature(key, &[id.as_bytes(), b".", time.as_bytes(), b".", request.body]);
        request.set_header(&format!("{prefix}-id"), id)?;
        request.set_header(&format!("{prefix}-timestamp"), &time)?;
        request
            .set_header(&format!("{prefix}-signature"), &format!("v1,{}", BASE64_STANDARD.encode(signature)))
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.endpoint_id.as_ref().is_some_and(|id| id.is_empty() || id.contains('.')) {
            return Err("the endpoint id of a webhook is empty or contains a dot");
        }
        self.keys.check()
    }
}
