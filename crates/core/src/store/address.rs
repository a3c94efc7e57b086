//! Parses the connection URL of a store, for backends whose driver can't.

use super::BoxError;

/// A URL of the form `scheme://place/name?parameter=value&..`. Nothing in it is percent-decoded.
#[derive(Debug)]
pub struct Address<'a> {
    /// The host, project or bucket.
    pub place: &'a str,
    /// What follows the first slash. Empty if the connection URL has no slash.
    pub name: &'a str,
    /// The names and values after the question mark. No name comes twice.
    pub parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> Address<'a> {
    /// Splits a URL into its parts.
    ///
    /// # Errors
    /// [`InvalidAddress`] if it has another form, or contains a user.
    pub fn parse(url: &'a str) -> Result<Self, InvalidAddress> {
        let (_, rest) =
            url.split_once("://").ok_or_else(|| InvalidAddress::new("two slashes must follow the scheme"))?;
        let (path, query) = rest.split_once('?').map_or((rest, None), |(path, query)| (path, Some(query)));
        if path.contains('@') {
            return Err(InvalidAddress::new("it takes no user and no password"));
        }
        let (place, name) = path.split_once('/').unwrap_or((path, ""));
        let mut parameters = Vec::new();
        for parameter in query.into_iter().flat_map(|query| query.split('&')) {
            let (name, value) = parameter
                .split_once('=')
                .filter(|(name, value)| !name.is_empty() && !value.is_empty())
                .ok_or_else(|| InvalidAddress::new("a parameter is blank or has no value"))?;
            if parameters.iter().any(|(other, _)| *other == name) {
                return Err(InvalidAddress::new("a parameter is given twice"));
            }
            parameters.push((name, value));
        }
        Ok(Self { place, name, parameters })
    }
}

/// An invalid connection URL. The text never shows a password.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum InvalidAddress {
    /// A part of the connection URL is wrong.
    #[error("{0}")]
    Part(String),
    /// The parts are well-formed, but the store rejects one of them.
    #[error("invalid store settings")]
    Settings(#[source] BoxError),
}

crate::debug_as_text!(InvalidAddress);

impl InvalidAddress {
    /// A URL with a wrong part.
    pub fn new(what: impl Into<String>) -> Self {
        Self::Part(what.into())
    }

    /// A URL with a parameter that the store doesn't know.
    pub fn unknown_parameter(name: &str) -> Self {
        Self::Part(unknown_parameter(name))
    }
}

/// The error text. It shows the name only if that is a short plain word, because it could be a misplaced password.
pub fn unknown_parameter(name: &str) -> String {
    match plain_word(name) {
        Some(name) => format!("the parameter `{name}` is unknown"),
        None => "a parameter is unknown".to_owned(),
    }
}

/// The text, if it is a short plain word and so no secret.
pub fn plain_word(text: &str) -> Option<&str> {
    let fits = (1..=20).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_lowercase() || c == '_' || c == '+');
    fits.then_some(text)
}

/// Removes what surrounds a pasted URL (whitespace, quotes, a byte order mark), lowercases its scheme, and drops
/// SQLAlchemy's `+driver`.
pub fn normalize(url: &str) -> String {
    // Trailing whitespace may be a part of the name under which records are already stored.
    if ["sqlite:", "s3:", "gs:"].iter().any(|scheme| url.starts_with(scheme)) {
        return url.to_owned();
    }
    let url = crate::env::trim(url);
    let quotes = [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('‘', '’')];
    let unquoted = quotes.iter().find_map(|&(open, close)| url.strip_prefix(open)?.strip_suffix(close));
    let url = unquoted.unwrap_or(url).trim();
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let scheme = scheme.to_ascii_lowercase();
    match scheme.split_once('+') {
        // A suffix such as `+ssl` is no driver, and must not be dropped.
        Some((dialect @ ("postgres" | "postgresql" | "mysql" | "mariadb"), driver))
            if !driver.contains("ssl") && !driver.contains("tls") && !driver.contains("ssh") =>
        {
            format!("{dialect}://{rest}")
        }
        _ => format!("{scheme}://{rest}"),
    }
}

/// The remedy for [`has_unencoded_password`].
pub const ENCODE_PASSWORD: &str = "the password must be percent-encoded: write `%23` for `#`, `%2F` for `/`, `%3F` for `?`, `%40` for `@` and `%25` for `%`";

/// Whether a `/`, `?` or `#` in the password ends the authority early, so that a driver would take parts of the
/// password for the host or the database. An `@` in a database's name or a parameter's value is legitimate.
pub fn has_unencoded_password(url: &str) -> bool {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    if !authority.contains(':') || !tail.contains('@') {
        return false;
    }
    let port = authority.rsplit(['@', ']']).next().and_then(|host| host.rsplit_once(':'));
    let (tail, fragment) = tail.split_once('#').unwrap_or((tail, ""));
    let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
    port.is_some_and(|(_, port)| !port.is_empty() && port.parse::<u16>().is_err())
        || fragment.contains('@')
        || path.split_once('@').is_some_and(|(_, host)| host.contains(['/', ':']))
        || query.split('&').any(|pair| pair.split('=').next().is_some_and(|name| name.contains('@')))
}

/// A path for an error message. A key that was pasted in its place is not shown.
pub fn describe_file(path: &str) -> String {
    let is_path =
        path.len() <= 150 && !path.contains("-----") && !path.contains(|c: char| c.is_control() || c == '=');
    if is_path { format!("`{path}`") } else { "(expected a path, not the file's content)".to_owned() }
}

/// Whether a connection to this host may cross the internet. It resolves a name, which counts as public if that fails.
pub fn is_public_host(host: &str) -> bool {
    use std::net::{IpAddr, ToSocketAddrs as _};
    const PRIVATE_DOMAINS: [&str; 4] = [".internal", ".local", ".localhost", ".svc"];
    let is_private = |ip: IpAddr| match ip.to_canonical() {
        IpAddr::V4(ip) => {
            // Tailscale and some VPCs use the shared and the reserved range.
            let is_shared = matches!(ip.octets(), [100, 64..128, ..] | [240..=255, ..]);
            ip.is_private() || ip.is_loopback() || ip.is_link_local() || ip.is_unspecified() || is_shared
        }
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
    };
    let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    let is_internal =
        !host.contains(['.', ':']) || PRIVATE_DOMAINS.iter().any(|domain| host.ends_with(domain));
    !is_internal && !(&*host, 0).to_socket_addrs().is_ok_and(|mut all| all.all(|one| is_private(one.ip())))
}
