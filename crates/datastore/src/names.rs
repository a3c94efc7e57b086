//! What Google accepts as a name or an address.

use std::time::Duration;

use crate::target::DEFAULT_DATABASE;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn is_project(project: &str) -> bool {
    (1..=100).contains(&project.len()) && all(project, "-.:_")
}

pub(crate) fn is_database(database: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    database == DEFAULT_DATABASE
        || database.len() <= 63
            && database.starts_with(|c: char| c.is_ascii_lowercase())
            && database.chars().all(plain)
}

/// A namespace, a kind or a collection. Google reserves names between double underscores.
pub(crate) fn is_name(name: &str) -> bool {
    let is_reserved = name.len() >= 4 && name.starts_with("__") && name.ends_with("__");
    (1..=100).contains(&name.len()) && all(name, "._-") && !is_reserved
}

fn all(name: &str, others: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// The URL of an emulator, or `None` if `given` is no `host:port`.
pub(crate) fn emulator_url(given: &str) -> Option<String> {
    let address = given.trim();
    let address = address.strip_prefix("http://").unwrap_or(address).trim_end_matches('/');
    let (host, port) = address.rsplit_once(':')?;
    let port: u16 = port.parse().ok()?;
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let fits = match bracketed {
        Some(host) => host.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && all(host, "-._"),
    };
    fits.then(|| format!("http://{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::emulator_url as url;

    #[test]
    fn an_emulators_address_may_be_a_url() {
        for spelling in
            ["127.0.0.1:8081", "http://127.0.0.1:8081", "127.0.0.1:8081/", "http://127.0.0.1:8081/"]
        {
            assert_eq!(url(spelling).as_deref(), Some("http://127.0.0.1:8081"), "{spelling}");
        }
        assert_eq!(url("[::1]:8081").as_deref(), Some("http://[::1]:8081"));
        assert_eq!(url("http://[::1]:8081/").as_deref(), Some("http://[::1]:8081"));
        assert_eq!(url("datastore_emulator:8081").as_deref(), Some("http://datastore_emulator:8081"));
        for bad in
            ["localhost", "localhost:", ":8081", "::1:8081", "localhost:99999", "https://x:1", "/", "http://"]
        {
            assert!(url(bad).is_none(), "{bad}");
        }
    }
}
