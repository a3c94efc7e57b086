//! `Consumer`: the name of a handler.

use std::fmt;
use std::sync::Arc;

use super::InvalidKey;

/// The longest name of a consumer, in characters.
const CONSUMER_LIMIT: usize = 64;
/// The prefix of pushonce's own consumers, for example that of `serialize`.
pub(super) const RESERVED: &str = "pushonce-";

/// A named handler: part of every key, log line and metric.
///
/// Two handlers that share a store need different consumers. Otherwise the second one skips what the first has done.
///
/// A name has 1 to 64 ASCII letters, digits, `-`, `_` or `.`. It can't begin with `pushonce-`.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Consumer(Arc<str>);

impl Consumer {
    /// Makes a consumer.
    ///
    /// # Errors
    /// [`InvalidKey`] if the name is invalid. Give the handler another name.
    pub fn new(name: impl AsRef<str>) -> Result<Self, InvalidKey> {
        let name = name.as_ref();
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if name.is_empty()
            || name.len() > CONSUMER_LIMIT
            || !name.chars().all(plain)
            || name.starts_with(RESERVED)
        {
            return Err(InvalidKey::Consumer { name: name.to_owned() });
        }
        Ok(Self(name.into()))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// A consumer of pushonce itself. Other crates get one only from a [`Space`](super::spaces::Space).
    pub(crate) fn reserved(space: &str) -> Self {
        Self(format!("{RESERVED}{space}").into())
    }

    pub(crate) fn is_reserved(&self) -> bool {
        self.0.starts_with(RESERVED)
    }
}

impl Default for Consumer {
    /// The consumer `default`, for a key that is only a string.
    fn default() -> Self {
        Self("default".into())
    }
}

impl fmt::Display for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}
