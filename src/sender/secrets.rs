//! `Secrets`: the shared secrets that sign webhooks.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::{Context, HMAC_SHA256, Key, Tag};

use sha2::{Digest as _, Sha256};

use super::signing::NO_SHARED_SECRET;
use super::{NotAccepted, Request};
use crate::setting::{clean, spellings};

/// How old or how new a signature may be.
const TOLERANCE: Duration = Duration::from_secs(5 * 60);

/// The secrets of a webhook: a string, or several while one replaces the other. A request that one of them has signed is
/// accepted. `Debug` shows only their number.
///
/// Whitespace, a byte order mark and quotes around a secret do no harm: it is tried with and without them.
#[derive(Clone)]
pub struct Secrets {
    texts: Vec<String>,
}

/// The keys that were made of the secrets, each with its [`tag`], or what is wrong with a secret.
#[derive(Debug, Clone)]
pub(super) struct Keys<K>(Result<Vec<(u16, K)>, &'static str>);

impl<K> Keys<K> {
    pub(super) fn new(secrets: &Secrets, key: impl Fn(&str) -> Result<K, &'static str>) -> Self {
        Self(Self::parse(secrets, key))
    }

    fn parse(
        secrets: &Secrets,
        key: impl Fn(&str) -> Result<K, &'static str>,
    ) -> Result<Vec<(u16, K)>, &'static str> {
        // An empty secret would accept forged requests.
        if secrets.texts.is_empty() || secrets.texts.iter().any(|text| clean(text).is_empty()) {
            return Err("a webhook's secret is empty");
        }
        let mut keys = Vec::new();
        for text in &secrets.texts {
            if clean(text).contains(['\n', '\r', '\0']) {
                return Err(
                    "a webhook's secret contains a line break or a NUL: give each secret by itself, as UTF-8",
                );
            }
            keys.push((tag(clean(text)), key(clean(text))?));
            keys.extend(
                spellings(text).into_iter().skip(1).filter_map(|text| Some((tag(text), key(text).ok()?))),
            );
        }
        Ok(keys)
    }

    /// The key of the first secret.
    pub(super) fn newest(&self) -> Option<&K> {
        self.0.as_ref().ok()?.first().map(|(_, key)| key)
    }

    /// The key with this tag if the route still has it, or else the newest.
    pub(super) fn signing_key(&self, wanted: Option<u16>) -> Result<&K, &'static str> {
        self.check()?;
        let tagged = self.0.iter().flatten().find(|(tag, _)| Some(*tag) == wanted);
        tagged.map(|(_, key)| key).or(self.newest()).ok_or(NO_SHARED_SECRET)
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        self.0.as_ref().map(drop).map_err(|why| *why)
    }

    /// Rejects the request unless one of the keys has signed it.
    pub(super) fn prove(
        &self,
        request: &Request<'_>,
        has_signed: impl Fn(&K) -> bool,
    ) -> Result<(), NotAccepted> {
        let (tag, _) = self.0.iter().flatten().find(|(_, key)| has_signed(key)).ok_or_else(unsigned)?;
        request.mark_secret(*tag);
        Ok(())
    }
}

/// Tells a route's secrets apart in a stored request. With 16 bits, a reader of the store can't confirm a guess.
fn tag(secret: &str) -> u16 {
    let digest = Sha256::new().chain_update("pushonce secret tag\n").chain_update(secret).finalize();
    u16::from_be_bytes([digest[0], digest[1]])
}

impl From<Secrets> for Keys<Key> {
    /// Uses the secrets as they are.
    fn from(secrets: Secrets) -> Self {
        Self::new(&secrets, |text| Ok(Key::new(HMAC_SHA256, text.as_bytes())))
    }
}

impl From<&str> for Secrets {
    fn from(secret: &str) -> Self {
        Self { texts: vec![secret.to_owned()] }
    }
}

impl From<String> for Secrets {
    fn from(secret: String) -> Self {
        Self { texts: vec![secret] }
    }
}

impl<T: Into<String>, const N: usize> From<[T; N]> for Secrets {
    fn from(secrets: [T; N]) -> Self {
        Self { texts: secrets.into_iter().map(Into::into).collect() }
    }
}

impl<T: Into<String>> From<Vec<T>> for Secrets {
    fn from(secrets: Vec<T>) -> Self {
        Self { texts: secrets.into_iter().map(Into::into).collect() }
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").field("count", &self.texts.len()).finish_non_exhaustive()
    }
}

/// Whether the key has made one of the given signatures of these parts. `encode` writes a signature as the sender does.
pub(super) fn has_signed<'a>(
    key: &Key,
    parts: &[&[u8]],
    given: impl IntoIterator<Item = &'a str>,
    encode: impl Fn(&[u8]) -> String,
) -> bool {
    let signature = encode(signature(key, parts).as_ref());
    given.into_iter().any(|given| verify_slices_are_equal(signature.as_bytes(), given.as_bytes()).is_ok())
}

pub(super) fn signature(key: &Key, parts: &[&[u8]]) -> Tag {
    let mut context = Context::with_key(key);
    parts.iter().for_each(|part| context.update(part));
    context.sign()
}

/// Rejects a signature that is too old or too new, given the seconds since 1970 that it covers.
pub(super) fn check_time(now: SystemTime, seconds: &str) -> Result<(), NotAccepted> {
    check_age(now, seconds.parse().ok().map(Duration::from_secs))
}

/// The same for a time since 1970 that is already parsed.
pub(super) fn check_age(now: SystemTime, signed: Option<Duration>) -> Result<(), NotAccepted> {
    let signed = signed.and_then(|signed| UNIX_EPOCH.checked_add(signed));
    let signed = signed.ok_or(NotAccepted::Unproven("the signature has no valid time".into()))?;
    let age = now.duration_since(signed).unwrap_or_else(|ahead| ahead.duration());
    if age <= TOLERANCE {
        return Ok(());
    }
    let why = format!(
        "the signature is {} s old or early: expected at most {}",
        age.as_secs(),
        TOLERANCE.as_secs()
    );
    Err(NotAccepted::Unproven(why.into()))
}

/// No secret has signed the request.
pub(super) fn unsigned() -> NotAccepted {
    NotAccepted::Unproven("the signature is absent or wrong: check the webhook's secret".into())
}
