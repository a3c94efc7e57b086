//! Reads the URL of a server or a cluster.

use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo as _};

use super::error::InvalidRedis;
use pushonce_core::store::address::{
    ENCODE_PASSWORD, describe_file, has_unencoded_password, is_public_host, normalize, unknown_parameter,
};

/// The parts of `redis://user:password@host:port,host:port/database?parameter=value`.
#[derive(Default)]
pub(super) struct Url {
    /// At least one.
    pub(super) nodes: Vec<ConnectionInfo>,
    pub(super) tls: bool,
    /// Whether the URL allows plaintext even to a public host.
    allows_plaintext: bool,
    /// Whether the server's certificate is verified, if the URL says so.
    pub(super) verifies: Option<bool>,
    pub(super) prefix: Option<String>,
    pub(super) cluster: bool,
    pub(super) root_certificate: Option<Vec<u8>>,
}

impl Url {
    pub(super) fn parse(url: &str) -> Result<Self, InvalidRedis> {
        let url = normalize(url);
        let (scheme, rest) =
            url.split_once("://").ok_or_else(|| invalid_url("two slashes must follow the scheme"))?;
        if !matches!(scheme, "redis" | "rediss") {
            return Err(invalid_url("the scheme is neither `redis` nor `rediss`"));
        }
        if has_unencoded_password(&url) {
            return Err(invalid_url(ENCODE_PASSWORD));
        }
        let (rest, verifies) =
            rest.strip_suffix("#insecure").map_or((rest, None), |rest| (rest, Some(false)));
        if rest.contains('#') {
            return Err(invalid_url("a connection URL has no fragment; write `%23` for a `#` in a password"));
        }
        let (path, query) = rest.split_once('?').map_or((rest, None), |(path, query)| (path, Some(query)));
        let mut parsed = Self { verifies, tls: scheme == "rediss", ..Self::default() };
        for parameter in query.into_iter().flat_map(|query| query.split('&')).filter(|pair| !pair.is_empty())
        {
            parsed.take(parameter).map_err(|error| match error {
                InvalidRedis::Url { .. } if query.is_some_and(|query| query.contains('@')) => {
                    invalid_url(format!("a parameter is wrong, or {ENCODE_PASSWORD}"))
                }
                error => error,
            })?;
        }
        if parsed.verifies.is_some() && !parsed.tls {
            return Err(invalid_url("`ssl_cert_reqs` and `#insecure` need `rediss://`"));
        }
        let fragment = if parsed.verifies == Some(false) { "#insecure" } else { "" };
        parsed.nodes = nodes(if parsed.tls { "rediss" } else { "redis" }, path, fragment)?;
        let is_exposed = |node: &ConnectionInfo| matches!(node.addr(), ConnectionAddr::Tcp(host, _) if is_public_host(host));
        if !parsed.allows_plaintext && parsed.nodes.iter().any(is_exposed) {
            return Err(invalid_url(
                "the host is public or unknown, so the password and the records would travel in the clear: use `rediss://`, \
                 or add `?tls=false` if the network is private",
            ));
        }
        Ok(parsed)
    }

    fn take(&mut self, parameter: &str) -> Result<(), InvalidRedis> {
        match parameter.split_once('=') {
            Some(("prefix", prefix)) => self.prefix = Some(prefix.to_owned()),
            Some(("cluster", "true")) => self.cluster = true,
            Some(("cluster", "false")) => self.cluster = false,
            Some(("cluster", _)) => return Err(invalid_url("`cluster` is neither `true` nor `false`")),
            Some(("ca", file)) => self.root_certificate = Some(read_certificate(file)?),
            Some(("ssl_ca_certs", _)) => {
                let (_, file) = form_urlencoded::parse(parameter.as_bytes()).next().unwrap_or_default();
                self.root_certificate = Some(read_certificate(&file)?);
            }
            Some(("ssl_cert_reqs", value)) => match value.to_ascii_lowercase().trim_start_matches("cert_") {
                "none" => self.verifies = Some(false),
                "optional" | "required" => self.verifies = Some(true),
                _ => return Err(invalid_url("`ssl_cert_reqs` is neither `required` nor `none`")),
            },
            Some(("ssl" | "tls", "true" | "True")) => self.tls = true,
            Some(("ssl" | "tls", "false" | "False")) if !self.tls => self.allows_plaintext = true,
            Some(("ssl" | "tls" | "sslmode", _)) => {
                return Err(invalid_url("choose TLS with the scheme, not a parameter"));
            }
            Some(("ssl_certfile" | "ssl_keyfile", _)) => {
                return Err(invalid_url("client certificates aren't supported: use a password"));
            }
            // ioredis needs this to try both IPv4 and IPv6.
            Some(("family", "0")) => {}
            Some((name, _)) => {
                return Err(invalid_url(unknown_parameter(name)));
            }
            None => return Err(invalid_url("a parameter has no value")),
        }
        Ok(())
    }
}

fn read_certificate(file: &str) -> Result<Vec<u8>, InvalidRedis> {
    std::fs::read(file).map_err(|error| InvalidRedis::Certificate {
        source: std::io::Error::new(error.kind(), format!("{}: {error}", describe_file(file))),
    })
}

/// The driver reads one host of a URL, so each host gets a URL of its own.
fn nodes(scheme: &str, path: &str, fragment: &str) -> Result<Vec<ConnectionInfo>, InvalidRedis> {
    let (authority, database) = path.split_once('/').unwrap_or((path, ""));
    if database.contains('@') {
        return Err(invalid_url(ENCODE_PASSWORD));
    }
    let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    hosts
        .split(',')
        .map(|host| {
            let url = format!("{scheme}://{user}@{host}/{database}{fragment}");
            url.into_connection_info()
                .map_err(|_| invalid_url("a host, a port, the user or the database's number is wrong"))
        })
        .collect()
}

pub(super) fn invalid_url(what: impl Into<String>) -> InvalidRedis {
    InvalidRedis::Url { what: what.into() }
}
