//! The settings of a Redis store.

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
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Redis {
    /// Like [`Redis::new`], with another limit than 5 s for one call, including its connection. A write may wait for
    /// others first, for up to a second. A lease waits no longer than 5 s for any call.
    #[doc(hidden)]
    pub fn with_timeout(url: &str, timeout: Duration) -> Result<Self, InvalidRedis> {
        let url = Url::parse(url)?;
        let prefix = prefix(url.prefix.unwrap_or_else(|| PREFIX.to_owned()))?;
        let certificates = url.root_certificate;
        if certificates.is_some() && url.verifies == Some(false) {
            return Err(invalid_url(
                "a root certificate contradicts `ssl_cert_reqs=none` and `#insecure`: remove one",
            ));
        }
        let certificates = certificates.map(|pem| TlsCertificates { client_tls: None, root_cert: Some(pem) });
        let nodes = url.nodes.iter().map(|node| node.addr().to_string()).collect();
        let server = if url.cluster {
            Server::cluster(url.nodes, certificates, timeout)
        } else {
            let [node] = <[_; 1]>::try_from(url.nodes).map_err(|_| InvalidRedis::SeveralHosts)?;
            Server::one(node, certificates, timeout)
        }
        .map_err(|error| InvalidRedis::Driver { source: error.into() })?;
        Ok(Self {
            nodes,
            prefix,
            client: Arc::new(Client::new(server, url.tls, timeout)),
            timers: TimerIndex::default(),
        })
    }

    /// Returns the store for a URL, as [`Redis::new`] does.
    pub fn from_url(url: &str) -> Result<Self, InvalidAddress> {
        Self::new(url).map_err(|error| InvalidAddress::Settings(error.into()))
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
