//! `Key`: names what a handler does once.

mod consumer;
mod into_key;
mod parts;
pub mod spaces;

use std::cmp::{Ordering, Reverse};
use std::fmt::{self, Write as _};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use sha2::{Digest as _, Sha256};

pub use self::consumer::Consumer;
pub use self::into_key::IntoKey;
pub use self::parts::{SEPARATOR, join, parse_parts, split};

/// The longest key that a store keeps in full beside its record, in bytes.
const SHOWN_LIMIT: usize = 128 * 1024;
/// Key texts below this length, in characters, are often parts of other words.
const SHORT: usize = 8;

/// What replaces the hash in the stored names of timers, requests and failure markers. They sort after all others, so a range
/// scan finds them without an index.
pub(crate) fn range_of(consumer: &str) -> Option<&'static str> {
    match consumer {
        "pushonce-timers" => Some("zzzx"),
        "pushonce-inbox" => Some("zzzy"),
        "pushonce-failures" => Some("zzzz"),
        _ => None,
    }
}

/// Names what is done once: a [`Consumer`], and any text that is not blank.
///
/// Texts are compared byte by byte, and are never trimmed or cut. If the text is personal data, keep it out of the logs
/// with [`in_logs`](Self::in_logs).
///
/// ```
/// use pushonce::key::{IntoKey, Key};
///
/// let key = ("orders", "po-123").into_key()?;
/// assert_eq!(key.to_string(), "orders:po-123");
/// assert_eq!("po-123".into_key()?.consumer().as_str(), "default");
/// assert!(("orders", "  ").into_key().is_err());
/// # Ok::<(), pushonce::key::InvalidKey>(())
/// ```
#[derive(Clone)]
pub struct Key {
    consumer: Consumer,
    text: Arc<str>,
    in_logs: KeyInLogs,
}

/// How a key is displayed in logs and errors.
///
/// Stores keep the full text in any case, and keys that differ only in this are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum KeyInLogs {
    /// Consumer, colon and text: `orders:po-123`.
    #[default]
    Shown,
    /// The consumer, and a hash in place of the text: `orders:#d6089526...`. It has the first 32 hex digits that
    /// `printf orders:po-123 | sha256sum` prints. A reader who can guess the key can check the guess.
    Hashed,
}

impl Key {
    /// Makes a key.
    ///
    /// # Errors
    /// [`InvalidKey::Blank`] if the text is empty or white space. Reject the message, because unrelated messages would
    /// share this key.
    pub fn new(consumer: Consumer, text: impl AsRef<str>) -> Result<Self, InvalidKey> {
        let text = text.as_ref();
        if text.chars().all(char::is_whitespace) {
            return Err(InvalidKey::Blank { consumer });
        }
        Ok(Self { consumer, text: text.into(), in_logs: KeyInLogs::default() })
    }

    /// The same key with another display.
    ///
    /// ```
    /// use pushonce::key::{IntoKey, KeyInLogs};
    ///
    /// let key = ("mail", "ada@example.com").into_key()?;
    /// let quiet = key.clone().in_logs(KeyInLogs::Hashed);
    /// assert_eq!(quiet.to_string(), "mail:#352395191fa7384ea6977d2806dfab03");
    /// assert_eq!(quiet, key);
    /// assert_eq!(quiet.text(), "ada@example.com");
    /// # Ok::<(), pushonce::key::InvalidKey>(())
    /// ```
    pub fn in_logs(self, in_logs: KeyInLogs) -> Self {
        Self { in_logs, ..self }
    }

    /// The consumer.
    pub fn consumer(&self) -> &Consumer {
        &self.consumer
    }

    /// The text, as it was given.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The name under which a store keeps the key: at most `limit` bytes, without control characters.
    ///
    /// It starts with four hex digits of a hash, so that rising ids are spread over the store. Then come `=` and the
    /// key. If that would be too long or has control characters, `#`, the consumer and a SHA-256 come instead. So
    /// distinct keys have distinct names. `limit` must be at least 160.
    pub fn stored_name(&self, limit: usize) -> String {
        let digest = self.digest();
        let mut name = range_of(self.consumer.as_str()).map_or_else(|| hex(&digest[..2]), str::to_owned);
        let plain = name.len() + 2 + self.consumer.as_str().len() + self.text.len() <= limit
            && !self.text.chars().any(char::is_control);
        let mark = if plain { '=' } else { '#' };
        let text = if plain { self.text.to_string() } else { hex(&digest) };
        let _ = write!(name, "{mark}{}:{text}", self.consumer);
        name
    }

    /// The key as stores keep it beside its record, for operators. A very long key is replaced by its stored name.
    pub fn shown(&self) -> String {
        let full = self.in_full();
        if full.len() > SHOWN_LIMIT { self.stored_name(1500) } else { full }
    }

    /// Consumer, colon and text, also for a key that is displayed as a hash.
    pub fn in_full(&self) -> String {
        format!("{}:{}", self.consumer, self.text)
    }

    fn pseudonym(&self) -> String {
        format!("#{}", hex(&self.digest()[..16]))
    }

    fn digest(&self) -> [u8; 32] {
        let hash = Sha256::new().chain_update(self.consumer.as_str()).chain_update(":");
        hash.chain_update(&*self.text).finalize().into()
    }

    /// The parts by which keys are compared.
    fn identity(&self) -> (&Consumer, &str) {
        (&self.consumer, &self.text)
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self.identity().cmp(&other.identity())
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.in_logs {
            KeyInLogs::Shown => write!(f, "{}:{}", self.consumer, self.text),
            KeyInLogs::Hashed => write!(f, "{}:{}", self.consumer, self.pseudonym()),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string())
    }
}

/// Replaces the texts of hashed keys in an error message or another text for a log.
///
/// A short text is replaced only if it is a whole word. Otherwise the message could become unreadable.
pub fn hidden<'a>(keys: impl IntoIterator<Item = &'a Key>, text: &str) -> String {
    fn hide(keys: &[&Key], text: &str) -> String {
        let [key, others @ ..] = keys else { return text.to_owned() };
        let is_short = key.text.chars().count() < SHORT;
        let (mut hidden, mut shown, mut at) = (String::new(), 0, 0);
        while let Some(found) = text[at..].find(&*key.text) {
            let (from, to) = (at + found, at + found + key.text.len());
            if is_short && !(is_word_end(text, from) && is_word_end(text, to)) {
                at = from + text[from..].chars().next().map_or(1, char::len_utf8);
                continue;
            }
            // The other keys are replaced only between the matches, never inside of a hash.
            hidden += &hide(others, &text[shown..from]);
            hidden += &key.pseudonym();
            (shown, at) = (to, to);
        }
        hidden + &hide(others, &text[shown..])
    }
    let mut hashed: Vec<_> = keys.into_iter().filter(|key| key.in_logs == KeyInLogs::Hashed).collect();
    // The longest first, because a short text may be a part of a longer one.
    hashed.sort_by_key(|key| Reverse(key.text.len()));
    hide(&hashed, text)
}

/// Whether a word begins or ends there.
fn is_word_end(text: &str, at: usize) -> bool {
    let (before, after) = text.split_at(at);
    let is_in_word = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
    !(is_in_word(before.chars().next_back()) && is_in_word(after.chars().next()))
}

/// Lower-case hex digits.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// An invalid key. Nothing was stored, and no work was started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidKey {
    /// The text is empty or white space. Reject the message, because unrelated messages would share this key.
    #[error("the key of consumer `{consumer}` is blank: expected a text that names what is done once")]
    Blank {
        /// The consumer of the key.
        consumer: Consumer,
    },
    /// The consumer's name is invalid. Give the handler another name.
    #[error(
        "invalid consumer name `{name}`: expected 1 to 64 ASCII letters, digits, `-`, `_` or `.`, and not the prefix \
         `pushonce-`"
    )]
    Consumer {
        /// The name as given.
        name: String,
    },
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

    use super::*;

    fn key(text: &str) -> Key {
        ("orders", text).into_key().unwrap()
    }

    #[test]
    fn distinct_keys_have_distinct_safe_names() {
        let long = "x".repeat(1999);
        let texts = [
            "a/b",
            "..",
            "__x__",
            "é",
            "e\u{301}",
            "a",
            "a ",
            "A",
            "nul\0",
            "nul",
            &format!("{long}a"),
            &format!("{long}b"),
            &"é".repeat(600),
            &"k".repeat(1500),
            &"k".repeat(1501),
        ];
        let mut names: Vec<_> = texts.iter().map(|text| key(text).stored_name(1500)).collect();
        assert!(names.iter().all(|name| name.len() <= 1500 && !name.contains('\0')), "{names:?}");
        names.sort();
        names.dedup();
        assert_eq!(names.len(), texts.len());
    }

    #[test]
    fn the_consumer_is_part_of_the_hash() {
        // Some tables tell keys apart by their hash alone.
        let hash = |key: Key| BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        assert_ne!(hash(key("po-1")), hash(("mail", "po-1").into_key().unwrap()));
    }

    #[test]
    fn a_hashed_key_is_equal_and_hides_its_text() {
        let (shown, hashed) = (key("ada@x.org"), key("ada@x.org").in_logs(KeyInLogs::Hashed));
        assert_eq!(shown, hashed);
        assert_eq!(shown.cmp(&hashed), Ordering::Equal);
        assert_eq!(HashSet::from([shown.clone(), hashed.clone()]).len(), 1);
        assert_eq!(shown.stored_name(1500), hashed.stored_name(1500));
        assert_eq!((hashed.text(), hashed.shown()), ("ada@x.org", shown.to_string()));
        let error = hidden([&hashed], "no route to ada@x.org: ada@x.org is gone");
        for text in [hashed.to_string(), format!("{hashed:?}"), error] {
            assert!(text.contains(&hashed.pseudonym()) && !text.contains("ada"), "{text}");
        }
        assert_eq!(hidden([&shown], "ada@x.org"), "ada@x.org");
    }

    #[test]
    fn a_short_key_is_not_replaced_in_a_hash() {
        let hashed = |text: &str| key(text).in_logs(KeyInLogs::Hashed);
        let (long, short) = (hashed("order a of ada@x.org"), hashed("a"));
        for keys in [[&long, &short], [&short, &long]] {
            let text = hidden(keys, "no order a of ada@x.org: a!");
            assert_eq!(text, format!("no {}: {}!", long.pseudonym(), short.pseudonym()));
        }
    }

    #[test]
    fn a_short_key_is_replaced_only_as_a_word() {
        let hashed = |text: &str| key(text).in_logs(KeyInLogs::Hashed);
        let (a, card) = (hashed("a"), hashed("4711"));
        assert_eq!(
            hidden([&a], "a database: cannot reach it"),
            format!("{} database: cannot reach it", a.pseudonym())
        );
        let text = hidden([&card], "no card 4711, id=4711 of 14711");
        assert_eq!(text, format!("no card {0}, id={0} of 14711", card.pseudonym()));
        // A long text is replaced inside of a word too.
        let long = hashed("ada@x.org");
        assert_eq!(hidden([&long], "toada@x.organd"), format!("to{}and", long.pseudonym()));
    }

    #[test]
    fn a_text_cannot_imitate_a_hash() {
        let long = key(&"x".repeat(3000));
        let posing = key(long.stored_name(200).split_once(':').unwrap().1);
        assert_ne!(long.stored_name(200), posing.stored_name(200));
    }

    #[test]
    fn a_consumer_is_a_plain_name() {
        for bad in ["", " ", "a b", "a:b", "a/b", "é", "pushonce-serialize", &"c".repeat(65)] {
            assert!(Consumer::new(bad).is_err(), "{bad:?}");
        }
        assert!(Consumer::new("orders.v2_eu-west").is_ok());
    }
}
