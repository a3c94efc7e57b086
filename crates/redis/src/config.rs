//! The settings of a Redis store.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use redis::TlsCertificates;

use super::Redis;
use super::connection::Client;
use super::driver::Server;
use super::error::InvalidRedis;
use super::timers::TimerIndex;
use super::url::{Url, invalid_url};
use pushonce_core::store::InvalidAddress;

const PREFIX: &str = "pushonce";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(300);

/// Configures a [`Redis`] store. [`build`](Self::build) checks the settings; the first call connects.
#[derive(Clone)]
#[must_use = "a builder does nothing until it is built"]
pub struct RedisBuilder {
    url: String,
    prefix: Option<String>,
    cluster: bool,
    root_certificate: Option<Vec<u8>>,
    request_timeout: Duration,
}

impl RedisBuilder {
    pub(super) fn new(url: String) -> Self {
        Self { url, prefix: None, cluster: false, root_certificate: None, request_timeout: REQUEST_TIMEOUT }
    }

    /// The prefix of all names: 1 to 64 letters, digits, `-`, `_`, `.` or `:`. Default: `pushonce`.
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: Some(prefix.into()), ..self }
    }

    /// Connects to a cluster. The URL needs to name only one node, which knows the others.
    pub fn cluster(self) -> Self {
        Self { cluster: true, ..self }
    }

    /// The root certificate for `rediss://`, as PEM, instead of the public authorities. Memorystore's in-transit
    /// encryption needs it.
    pub fn root_certificate(self, pem: impl Into<Vec<u8>>) -> Self {
        Self { root_certificate: Some(pem.into()), ..self }
    }

    /// How long one call may take, including its connection: 5 s by default, at most 5 min. A write may wait for others
    /// first, for up to a second. A lease waits no longer than 5 s for any call.
    pub fn request_timeout(self, limit: Duration) -> Self {
        Self { request_timeout: limit, ..self }
    }

    /// Returns the store. It doesn't connect yet.
    ///
    /// # Errors
    /// [`InvalidRedis`] names the invalid setting.
    pub fn build(self) -> Result<Redis, InvalidRedis> {
        let url = Url::parse(&self.url)?;
        let prefix = prefix(self.prefix.or(url.prefix).unwrap_or_else(|| PREFIX.to_owned()))?;
        let timeout = self.request_timeout;
        if timeout.is_zero() || timeout > MAX_TIMEOUT {
            return Err(InvalidRedis::RequestTimeout { limit: timeout });
        }
        let certificates = self.root_certificate.or(url.root_certificate);
        if certificates.is_some() && url.verifies == Some(false) {
            return Err(invalid_url(
                "a root certificate contradicts `ssl_cert_reqs=none` and `#insecure`: remove one",
            ));
        }
        let certificates = certificates.map(|pem| TlsCertificates { client_tls: None, root_cert: Some(pem) });
        let nodes = url.nodes.iter().map(|node| node.addr().to_string()).collect();
        let server = if self.cluster || url.cluster {
            Server::cluster(url.nodes, certificates, timeout)
        } else {
            let [node] = <[_; 1]>::try_from(url.nodes).map_err(|_| InvalidRedis::SeveralHosts)?;
            Server::one(node, certificates, timeout)
        }
        .map_err(|error| InvalidRedis::Driver { source: error.into() })?;
        Ok(Redis {
            nodes,
            prefix,
            client: Arc::new(Client::new(server, url.tls, timeout)),
            timers: TimerIndex::default(),
        })
    }
}

impl Redis {
    /// Returns the store for a URL, as [`Redis::new`] does.
    pub fn from_url(url: &str) -> Result<Self, InvalidAddress> {
        Self::new(url).map_err(|error| InvalidAddress::Settings(error.into()))
    }
}

// Without the URL, which may contain a password.
impl fmt::Debug for RedisBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { url: _, prefix, cluster, root_certificate: _, request_timeout } = self;
        f.debug_struct("RedisBuilder")
            .field("prefix", prefix)
            .field("cluster", cluster)
            .field("request_timeout", request_timeout)
            .finish_non_exhaustive()
    }
}

/// Checks that a prefix has only plain characters. A `*` would be a pattern in SCAN, and braces would choose the node.
fn prefix(prefix: String) -> Result<String, InvalidRedis> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':');
    if prefix.is_empty() || prefix.len() > 64 || !prefix.chars().all(plain) {
        return Err(InvalidRedis::Prefix { prefix });
    }
    Ok(prefix)
}
