//! The parameters of a URL, while they are translated for the driver.

use std::str::FromStr;

use pushonce_core::store::InvalidAddress;

/// A URL without a fragment. Of a repeated parameter the last value counts, as in libpq.
#[derive(Clone)]
pub(super) struct Query<'a> {
    base: &'a str,
    pairs: Vec<(String, String)>,
}

impl<'a> Query<'a> {
    pub(super) fn parse(url: &'a str) -> Self {
        let url = url.strip_prefix("jdbc:").unwrap_or(url);
        let (base, query) = url.split_once('?').unwrap_or((url, ""));
        Self { base, pairs: form_urlencoded::parse(query.as_bytes()).into_owned().collect() }
    }

    /// Removes a parameter under all its names, and returns its value.
    pub(super) fn take(&mut self, names: &[&str]) -> Option<String> {
        self.pairs.extract_if(.., |(name, _)| names.contains(&name.as_str())).last().map(|(_, value)| value)
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.pairs.push((name.to_owned(), value.to_owned()));
    }

    pub(super) fn into_options<T: FromStr>(self, server: &str) -> Result<T, InvalidAddress> {
        // The driver's own error may repeat a part of the URL.
        self.into_url().parse().map_err(|_| {
            InvalidAddress::new(format!(
                "invalid connection URL for {server}: it needs exactly one host or a Unix socket, a port up to 65535, and a \
                 percent-encoded user and password (`%25` for `%`)"
            ))
        })
    }

    fn into_url(self) -> String {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.pairs).finish();
        let names_server = self.pairs.iter().any(|(name, _)| name == "host" || name == "socket");
        match self.base.rsplit_once('@') {
            // A URL for a Unix socket has no host. The driver's parser needs one after a user.
            Some((user, rest)) if names_server && (rest.is_empty() || rest.starts_with(['/', ':'])) => {
                format!("{user}@localhost{rest}?{query}")
            }
            _ => format!("{}?{query}", self.base),
        }
    }
}
