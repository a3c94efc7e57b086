//! Fetches the keys from the key server, and reads how long they are valid.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{AGE, CACHE_CONTROL};
use http::uri::Scheme;
use http::{HeaderMap, Uri};
use jsonwebtoken::DecodingKey;
use serde::Deserialize;
use serde_json::Value;

use super::error::InvalidPushAuth;
use crate::http_client::{GetError, HttpsClient, get, https_client};
use pushonce_core::chain::chain;

/// The largest response, in bytes. Google's has less than 4 KiB.
const BODY_LIMIT: usize = 256 * 1024;
/// How long keys are fresh if the response does not say.
const DEFAULT_CACHE_TTL: Duration = Duration::from_secs(5 * 60);
/// The bounds of that time, for every response.
const MIN_CACHE_TTL: Duration = Duration::from_secs(60);
pub(super) const MAX_CACHE_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// Keys by their id.
pub(super) type KeySet = HashMap<String, Arc<DecodingKey>>;

/// The server that publishes the keys.
#[derive(Debug)]
pub(super) struct KeyServer {
    url: Uri,
    client: HttpsClient,
}

/// The reasons why a fetch brought no keys.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("the key server {}", chain(.0))]
    Request(GetError),
    #[error("the key server's response is not a key set")]
    NoSet(#[source] serde_json::Error),
    #[error("the key server's response has no RSA key or P-256 key with an id")]
    NoKey,
    #[error("the fetch was cut off: it panicked, or the process is ending")]
    CutOff,
}

impl KeyServer {
    /// Checks the URL. Does not connect.
    pub(super) fn new(url: &str) -> Result<Self, InvalidPushAuth> {
        // The message leaves the URL out, because it may have a password.
        let url = url.parse::<Uri>().ok().filter(is_safe).ok_or_else(|| {
            InvalidPushAuth::of(
                "PUSHONCE_PUSH_KEYS_URL",
                "the URL of the keys is invalid or not safe: expected https, or http to this machine, without a password",
            )
        })?;
        // `jsonwebtoken` panics if a build has two providers and none is installed. An error means that one is.
        let _ = jsonwebtoken::crypto::aws_lc::DEFAULT_PROVIDER.install_default();
        // `is_safe` has checked the URL.
        let client =
            https_client().map_err(|error| InvalidPushAuth::new(format!("TLS cannot be set up: {error}")))?;
        Ok(Self { url, client })
    }

    /// Returns the current keys, and how long they are fresh.
    pub(super) async fn fetch(&self) -> Result<(KeySet, Duration), FetchError> {
        let (headers, body) =
            get(&self.client, self.url.clone(), BODY_LIMIT).await.map_err(FetchError::Request)?;
        Ok((keys(&body)?, life(&headers)))
    }
}

/// Whether the URL is safe. It must use TLS or name this machine, so that an attacker can't replace the keys on the
/// way. It must have no password, because a log line could show it.
fn is_safe(url: &Uri) -> bool {
    let Some(authority) = url.authority() else { return false };
    let host = authority.host().trim_start_matches('[').trim_end_matches(']');
    let local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let scheme = url.scheme();
    !host.is_empty()
        && !authority.as_str().contains('@')
        && (scheme == Some(&Scheme::HTTPS) || (scheme == Some(&Scheme::HTTP) && local))
}

/// How much longer the response is fresh (RFC 9111, 4.2), within the bounds.
fn life(headers: &HeaderMap) -> Duration {
    let values = headers.get_all(CACHE_CONTROL).iter().filter_map(|value| value.to_str().ok());
    let mut life = None;
    for directive in values.flat_map(|value| value.split(',')) {
        let (name, value) = directive.split_once('=').unwrap_or((directive, ""));
        match name.trim().to_ascii_lowercase().as_str() {
            "no-store" | "no-cache" => life = Some(Duration::ZERO),
            "max-age" if life.is_none() => life = value.trim().parse().ok().map(Duration::from_secs),
            _ => {}
        }
    }
    let age = headers.get(AGE).and_then(|age| age.to_str().ok()?.trim().parse().ok());
    let life = life.map(|life| life.saturating_sub(Duration::from_secs(age.unwrap_or(0))));
    life.unwrap_or(DEFAULT_CACHE_TTL).clamp(MIN_CACHE_TTL, MAX_CACHE_TTL)
}

/// The RSA and P-256 keys of a JWK set. Ignores unknown kinds of keys.
fn keys(body: &[u8]) -> Result<KeySet, FetchError> {
    #[derive(Deserialize)]
    struct Set {
        keys: Vec<Value>,
    }
    #[derive(Deserialize)]
    struct Jwk {
        kid: String,
        kty: String,
        alg: Option<String>,
        #[serde(rename = "use")]
        purpose: Option<String>,
        n: Option<String>,
        e: Option<String>,
        crv: Option<String>,
        x: Option<String>,
        y: Option<String>,
    }
    let set: Set = serde_json::from_slice(body).map_err(FetchError::NoSet)?;
    let decode = |jwk: Jwk| {
        let (algorithm, key) = match (&*jwk.kty, jwk.crv.as_deref()) {
            ("RSA", _) => ("RS256", DecodingKey::from_rsa_components(&jwk.n?, &jwk.e?)),
            ("EC", Some("P-256")) => ("ES256", DecodingKey::from_ec_components(&jwk.x?, &jwk.y?)),
            _ => return None,
        };
        let signs =
            jwk.alg.is_none_or(|alg| alg == algorithm) && jwk.purpose.is_none_or(|purpose| purpose == "sig");
        signs.then_some((jwk.kid, Arc::new(key.ok()?)))
    };
    let keys: KeySet =
        set.keys.into_iter().filter_map(|jwk| decode(serde_json::from_value(jwk).ok()?)).collect();
    if keys.is_empty() { Err(FetchError::NoKey) } else { Ok(keys) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn life_of(headers: &[(http::HeaderName, &str)]) -> u64 {
        let headers = headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap()));
        life(&headers.collect()).as_secs()
    }

    #[test]
    fn the_server_decides_how_long_keys_are_fresh() {
        assert_eq!(life_of(&[]), 300);
        assert_eq!(life_of(&[(CACHE_CONTROL, "public, MAX-AGE = 20000, must-revalidate")]), 20_000);
        assert_eq!(life_of(&[(CACHE_CONTROL, "public"), (CACHE_CONTROL, "max-age=600")]), 600);
        assert_eq!(life_of(&[(CACHE_CONTROL, "max-age=600"), (AGE, "100")]), 500);
        assert_eq!(life_of(&[(CACHE_CONTROL, "max-age=600"), (AGE, "much")]), 600);
        for short in ["max-age=0", "no-store", "no-cache, max-age=600", "max-age=600, no-store"] {
            assert_eq!(life_of(&[(CACHE_CONTROL, short)]), 60, "{short}");
        }
        assert_eq!(life_of(&[(CACHE_CONTROL, "max-age=600"), (AGE, "601")]), 60);
        assert_eq!(life_of(&[(CACHE_CONTROL, "max-age=99999999999")]), 86_400);
        for none in ["max-age=-1", "max-age=ten", "max-age", "s-maxage=5", "max-age=99999999999999999999"] {
            assert_eq!(life_of(&[(CACHE_CONTROL, none)]), 300, "{none}");
        }
    }

    #[test]
    fn unusable_keys_are_ignored() {
        let set = r#"{"keys": [
            {"kid": "good", "kty": "RSA", "alg": "RS256", "use": "sig", "n": "AQAB", "e": "AQAB"},
            {"kid": "bare", "kty": "RSA", "n": "AQAB", "e": "AQAB", "x5c": []},
            {"kid": "new", "kty": "AKP", "alg": "ML-DSA-44", "pub": "AQAB"},
            {"kid": "oct", "kty": "oct", "k": "AQAB", "n": "AQAB", "e": "AQAB"},
            {"kid": "enc", "kty": "RSA", "use": "enc", "n": "AQAB", "e": "AQAB"},
            {"kid": "rs384", "kty": "RSA", "alg": "RS384", "n": "AQAB", "e": "AQAB"},
            {"kid": "odd", "kty": "RSA", "n": "*", "e": "AQAB"},
            {"kty": "RSA", "n": "AQAB", "e": "AQAB"},
            7
        ], "more": true}"#;
        let mut found: Vec<_> = keys(set.as_bytes()).unwrap().into_keys().collect();
        found.sort();
        assert_eq!(found, ["bare", "good"]);
        assert!(matches!(keys(br#"{"keys": []}"#), Err(FetchError::NoKey)));
        for garbage in ["", "<html>", "[]", "{}", r#"{"keys": 1}"#, r#"{"keys": [1], "keys": [1]}"#] {
            assert!(matches!(keys(garbage.as_bytes()), Err(FetchError::NoSet(_))), "{garbage}");
        }
    }

    #[test]
    fn the_url_must_have_tls_or_name_this_machine() {
        let safe = |url: &str| KeyServer::new(url).is_ok();
        for good in [
            "https://www.googleapis.com/oauth2/v3/certs",
            "HTTPS://keys.internal:8443",
            "http://127.0.0.1:9000/certs",
            "http://127.1.2.3",
            "http://[::1]:9000",
            "http://localhost:9000/certs",
        ] {
            assert!(safe(good), "{good}");
        }
        for bad in [
            "http://www.googleapis.com/oauth2/v3/certs",
            "http://10.0.0.1/certs",
            "http://127.0.0.1.example.com/",
            "http://localhost.example.com/",
            "http://127.0.0.1@example.com/",
            "https://user:pa55w0rd@example.com/",
            "ftp://127.0.0.1/",
            "/certs",
            "127.0.0.1:9000",
            "https://",
            "",
        ] {
            assert!(!safe(bad), "{bad}");
        }
    }
}
