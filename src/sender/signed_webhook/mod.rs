//! `SignedWebhook`: a sender that is declared instead of programmed.

mod handshake;
mod place;
mod sign;
mod template;

use std::fmt;
use std::time::Duration;

use aws_lc_rs::hmac::{HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256, HMAC_SHA512, Key};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use http::StatusCode;
use sha2::{Digest as _, Sha256};

use self::place::Place;
use self::template::{Template, Token};
use super::request::is_same;
use super::secrets::{Keys, check_age, has_signed};
use super::{Content, NotAccepted, Request, Secrets, Sender, Signing};
use crate::delivery::{Delivery, Origin};
use pushonce_core::key::{hex, join};
use pushonce_core::outcome::Outcome;

/// How many signatures in one value are checked. A sender adds one for each secret during a rotation.
const MAX_SIGNATURES: usize = 16;

/// Any webhook that is signed with an HMAC, or that sends its secret. `docs/senders.md` has several providers.
///
/// ```
/// use pushonce::sender::{Sender as _, SignedWebhook};
///
/// let paddle = SignedWebhook::secret("pdl_ntfset_..")
///     .signature("header:paddle-signature:h1")
///     .time("header:paddle-signature:ts")
///     .signed("{time}:{body}")
///     .id("/event_id");
/// assert!(paddle.check().is_ok());
/// ```
///
/// A *place* is a JSON pointer, `header:NAME`, `query:NAME`, `form:NAME`, `path:NAME`, or `header:NAME:PART` for a header
/// such as `ts=1;h1=ab`. An invalid declaration fails startup.
///
/// A duplicate gets 200. A signed request without an id, such as a handshake, runs unguarded and logs a warning.
#[derive(Clone)]
#[must_use = "a sender checks nothing until a layer uses it"]
#[doc(alias = "hmac")]
pub struct SignedWebhook {
    secrets: Keys<String>,
    signatures: Vec<Place>,
    prefix: String,
    algorithm: Algorithm,
    encoding: Encoding,
    signed: Option<Template>,
    time: Option<Timestamp>,
    id: Vec<IdPart>,
    handshake: Option<Place>,
    /// The first argument that could not be parsed.
    invalid: Option<&'static str>,
}

/// How a [`SignedWebhook`] is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Algorithm {
    /// HMAC with SHA-256.
    #[default]
    HmacSha256,
    /// HMAC with SHA-1.
    HmacSha1,
    /// The request has the secret itself, and nothing is signed.
    Equal,
    /// HMAC with SHA-512.
    HmacSha512,
}

/// How the signature of a [`SignedWebhook`] is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Encoding {
    /// Hex digits, in either case.
    #[default]
    Hex,
    /// Base64, standard or URL-safe, with or without padding.
    Base64,
}

#[derive(Clone)]
struct Timestamp {
    place: Place,
    unit: fn(u64) -> Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum IdPart {
    Value(Place),
    BodyHash,
}

impl SignedWebhook {
    /// Takes the webhook's secret. [`signature`](Self::signature) and [`id`](Self::id) are required too.
    pub fn secret(secret: impl Into<Secrets>) -> Self {
        Self {
            secrets: Keys::new(&secret.into(), |text| Ok(text.to_owned())),
            signatures: Vec::new(),
            prefix: String::new(),
            algorithm: Algorithm::default(),
            encoding: Encoding::default(),
            signed: None,
            time: None,
            id: Vec::new(),
            handshake: None,
            invalid: None,
        }
    }

    /// Adds a place of the signature. One valid signature in any of them is enough.
    pub fn signature(mut self, place: &str) -> Self {
        let Some(place) = Place::parse(place) else {
            return self.reject(
                "`signature` is invalid: expected a place such as header:NAME, header:NAME:PART or /pointer",
            );
        };
        self.signatures.push(place);
        self
    }

    /// What precedes the signature, such as `sha256=`. Default: nothing.
    pub fn signature_prefix(self, prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), ..self }
    }

    /// Default: HMAC with SHA-256.
    pub fn algorithm(self, algorithm: Algorithm) -> Self {
        Self { algorithm, ..self }
    }

    /// Default: hex.
    pub fn encoding(self, encoding: Encoding) -> Self {
        Self { encoding, ..self }
    }

    /// The signed string, with `{body}`, `{time}`, `{method}` and any `{place}`. Default: `{body}`. Write a URL out, and
    /// double a literal brace.
    pub fn signed(self, template: &str) -> Self {
        match Template::parse(template) {
            Ok(template) => Self { signed: Some(template), ..self },
            Err(why) => self.reject(why),
        }
    }

    /// The place of the signed Unix time, in seconds. It may be off by five minutes. Default: signatures don't expire.
    pub fn time(self, place: &str) -> Self {
        self.with_time(place, Duration::from_secs)
    }

    /// As [`time`](Self::time), in milliseconds.
    pub fn time_millis(self, place: &str) -> Self {
        self.with_time(place, Duration::from_millis)
    }

    /// Adds a part to the event's id: a place, or `body-hash` if a retry has the same bytes and no other event does.
    pub fn id(mut self, place: &str) -> Self {
        match Place::parse(place) {
            Some(place) => self.id.push(IdPart::Value(place)),
            None if place.trim() == "body-hash" => self.id.push(IdPart::BodyHash),
            None => {
                return self.reject(
                    "`id` is invalid: expected body-hash, or a place such as /pointer or header:NAME",
                );
            }
        }
        self
    }

    fn with_time(self, place: &str, unit: fn(u64) -> Duration) -> Self {
        match Place::parse(place) {
            Some(place) => Self { time: Some(Timestamp { place, unit }), ..self },
            None => self.reject(
                "`time` is invalid: expected a place such as header:NAME, header:NAME:PART or /pointer",
            ),
        }
    }

    fn reject(self, why: &'static str) -> Self {
        Self { invalid: self.invalid.or(Some(why)), ..self }
    }

    fn verify(&self, request: &Request<'_>) -> Result<(), NotAccepted> {
        let unproven = |why: &'static str| NotAccepted::Unproven(why.into());
        let values: Vec<_> = self.signatures.iter().flat_map(|place| place.values(request)).collect();
        if values.is_empty() {
            return Err(unproven("the request has nothing in the place of `signature`"));
        }
        let prefix = self.prefix.as_str();
        let Some(algorithm) = self.algorithm.hmac() else {
            let given = || values.iter().filter_map(|value| value.strip_prefix(prefix));
            return self.secrets.prove(request, |secret| given().any(|given| is_same(given, secret)));
        };
        let time = self.time.as_ref().and_then(|time| time.place.value(request));
        if let Some(Timestamp { unit, .. }) = &self.time {
            check_age(request.now, time.as_ref().and_then(|time| time.parse().ok()).map(unit))?;
        }
        let default = Template::default();
        let pieces = self.signed.as_ref().unwrap_or(&default).render(request, time.as_deref());
        let pieces = pieces.ok_or_else(|| unproven("the request lacks a value that `signed` names"))?;
        let pieces: Vec<&[u8]> = pieces.iter().map(|piece| &**piece).collect();
        let is_separator = |c: char| matches!(c, ',' | ';' | ' ') && !prefix.contains(c);
        let given = values.iter().flat_map(|value| value.split(is_separator).take(MAX_SIGNATURES));
        let given: Vec<_> = given
            .filter_map(|given| Some(self.encoding.normalize(given.trim().strip_prefix(prefix)?)))
            .collect();
        let verified = self.secrets.prove(request, |secret| {
            let key = Key::new(algorithm, secret.as_bytes());
            has_signed(&key, &pieces, given.iter().map(String::as_str), |tag| self.encoding.encode(tag))
        });
        verified.map_err(|_| {
            unproven("the signature is wrong: check the secret, the prefix, `encoding` and `signed`")
        })
    }
}

impl Algorithm {
    fn hmac(self) -> Option<aws_lc_rs::hmac::Algorithm> {
        match self {
            Self::HmacSha256 => Some(HMAC_SHA256),
            Self::HmacSha512 => Some(HMAC_SHA512),
            Self::HmacSha1 => Some(HMAC_SHA1_FOR_LEGACY_USE_ONLY),
            Self::Equal => None,
        }
    }
}

impl Encoding {
    fn encode(self, signature: &[u8]) -> String {
        match self {
            Self::Hex => hex(signature),
            Self::Base64 => BASE64_STANDARD_NO_PAD.encode(signature),
        }
    }

    /// Rewrites a signature as [`encode`](Self::encode) would write it.
    fn normalize(self, signature: &str) -> String {
        match self {
            Self::Hex => signature.to_ascii_lowercase(),
            Self::Base64 => signature.trim_end_matches('=').replace('-', "+").replace('_', "/"),
        }
    }
}

impl Sender for SignedWebhook {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        if let Some(response) = self.respond_to_handshake(request) {
            return Ok(Content::Answer(response));
        }
        self.verify(request)?;
        for place in &self.signatures {
            if let Place::Field(field) | Place::HeaderPart(field, _) = place {
                request.mark_credential(field.clone());
            }
        }
        let parts = self.id.iter().map(|part| match part {
            IdPart::Value(place) => place.value(request).filter(|value| !value.trim().is_empty()),
            IdPart::BodyHash => Some(hex(&Sha256::digest(request.body))),
        });
        let id = parts.collect::<Option<Vec<_>>>().map(|parts| join(&parts));
        let event = Delivery::new(id.as_deref(), request.body.clone());
        if self.handshake.as_ref().is_some_and(|place| place.value(request).is_some()) {
            return Ok(event.with_origin(Origin::Handshake).into());
        }
        // A handshake has another body. A missing header may have been stripped, so that request gets 422.
        let is_outside = |part: &IdPart| matches!(part, IdPart::Value(place) if !place.is_in_body());
        Ok(if id.is_some() || self.id.iter().any(is_outside) {
            event
        } else {
            event.with_origin(Origin::Unidentified)
        }
        .into())
    }

    /// Several providers document only 200 as a success.
    fn status(&self, _: Outcome, status: StatusCode) -> StatusCode {
        if matches!(status, StatusCode::NO_CONTENT | StatusCode::ACCEPTED) { StatusCode::OK } else { status }
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        self.add_signature(request)
    }

    fn check(&self) -> Result<(), &'static str> {
        self.invalid.map_or(Ok(()), Err)?;
        self.secrets.check()?;
        if self.signatures.is_empty() {
            return Err("a signed webhook needs `signature`: a place such as header:x-signature");
        }
        if self.id.is_empty() {
            return Err("a signed webhook needs `id`: a place such as /event_id, or body-hash");
        }
        if self.id.iter().any(|part| matches!(part, IdPart::Value(id) if id.is_secret(&self.signatures))) {
            return Err("`id` can't be the signature or a credential, because keys are stored and logged");
        }
        self.check_handshake()?;
        if self.algorithm == Algorithm::Equal {
            let signs = self.signed.is_some() || self.time.is_some() || self.encoding != Encoding::default();
            return if signs {
                Err("the algorithm `equal` signs nothing: remove `signed`, `time` and `encoding`")
            } else {
                Ok(())
            };
        }
        let signed = self.signed.clone().unwrap_or_default();
        if self.signatures.iter().any(|place| signed.covers(place)) {
            return Err("`signed` contains the signature itself: name the signed values, such as `{/token}`");
        }
        match (&self.time, signed.contains(&Token::Time)) {
            (None, true) => Err("`signed` has `{time}`, so `time` must say where the request has it"),
            (Some(time), false) if !signed.covers(&time.place) => {
                Err("the signature doesn't cover `time`: add `{time}` to `signed`, or remove `time`")
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for SignedWebhook {
    // Without the template, because a URL in it may hold a secret too.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignedWebhook")
            .field("signatures", &self.signatures)
            .field("algorithm", &self.algorithm)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
