//! Keys as people read and paste them: composite keys by their parts, and invisible characters escaped.

use pushonce::__private::entity_key;
use pushonce::Store;
use pushonce::key::{Consumer, Key};
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{SEPARATOR, join, parse_parts, split};

use crate::BoxError;
use crate::output::escape;
use crate::store::retry;

/// `orders:acme | po-123` for the stored `orders:4.acme|6.po-123`.
pub(crate) fn display(key: &Key) -> String {
    display_text(key.consumer().as_str(), key.text())
}

pub(crate) fn display_text(consumer: &str, text: &str) -> String {
    let readable = display_parts(text).filter(|shown| parse_parts(shown) == text);
    escape(&format!("{consumer}:{}", readable.as_deref().unwrap_or(text)))
}

/// A spelling that no other key is displayed as.
pub(crate) fn spell_out(key: &Key) -> String {
    let is_plain = split(key.text()).is_none();
    let spell = |c: char| match c == '\\' || c.is_control() || (c == '|' && is_plain) {
        true => c.escape_unicode().to_string(),
        false => c.to_string(),
    };
    escape(&key.in_full().chars().map(spell).collect::<String>())
}

fn display_parts(text: &str) -> Option<String> {
    let part =
        |part: &str| display_parts(part).map_or_else(|| part.to_owned(), |nested| format!("({nested})"));
    Some(split(text)?.into_iter().map(part).collect::<Vec<_>>().join(SEPARATOR))
}

/// The keys that this text may stand for, the literal one first.
pub(crate) fn readings(consumer: &Consumer, text: &str) -> Vec<Key> {
    let trimmed = text.trim();
    let mut texts = Vec::new();
    for form in [text.to_owned(), unescape(text), trimmed.to_owned(), unescape(trimmed)] {
        for reading in [form.clone(), parse_parts(&form)] {
            if !texts.contains(&reading) {
                texts.push(reading);
            }
        }
    }
    texts.into_iter().filter_map(|text| Key::new(consumer.clone(), text).ok()).collect()
}

/// The first of these readings that has a record, or else the last, which is the most interpreted.
pub(crate) async fn first_recorded(store: &Store, mut readings: Vec<Key>) -> Result<Option<Key>, BoxError> {
    let last = readings.pop();
    for key in readings {
        if retry(async || store.read(&key).await).await?.is_some() {
            return Ok(Some(key));
        }
    }
    Ok(last)
}

/// The entity that `CONSUMER:ENTITY` names.
pub(crate) async fn entity_named(store: &Store, text: &str) -> Result<Key, BoxError> {
    let (owner, text) = text.split_once(':').ok_or("expected the entity as CONSUMER:ENTITY")?;
    Ok(first_recorded(store, entity_readings(owner, text)).await?.ok_or("the entity is blank")?)
}

/// The keys that this text may stand for as an entity. `owner` is its consumer, or the scope of its rule, which is then a part of the text too.
fn entity_readings(owner: &str, text: &str) -> Vec<Key> {
    // As the log shows it.
    let reserved = Space::Entities.consumer();
    if owner == reserved.as_str() {
        return readings(&reserved, text);
    }
    let texts = readings(&Consumer::default(), text).into_iter().flat_map(|key| {
        let parts = split(key.text()).unwrap_or_else(|| vec![key.text()]);
        let scoped: Vec<_> = std::iter::once(owner).chain(parts).map(str::to_owned).collect();
        [join(&scoped), key.text().to_owned()]
    });
    texts.filter_map(|text| entity_key(owner, &text).ok()).collect()
}

/// The keys that `consumer:text` may stand for.
pub(crate) fn full_readings(shown: &str) -> Vec<Key> {
    let parts = shown.trim_start().split_once(':');
    parts
        .and_then(|(consumer, text)| Some(readings(&Consumer::new(consumer).ok()?, text)))
        .unwrap_or_default()
}

/// The known step or signal that is printed as `typed`, or else `typed` itself.
pub(crate) fn find_name(typed: &str, known: &[String]) -> String {
    let printed = known.iter().find(|name| escape(name) == typed && known.iter().all(|name| name != typed));
    printed.map_or(typed, String::as_str).to_owned()
}

/// Undoes [`escape`].
fn unescape(shown: &str) -> String {
    let (mut text, mut rest) = (String::new(), shown);
    while let Some((before, after)) = rest.split_once('\\') {
        let unicode = || {
            let (digits, after) = after.strip_prefix("u{")?.split_once('}')?;
            Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, after))
        };
        let named = [('n', '\n'), ('r', '\r'), ('t', '\t')]
            .into_iter()
            .find_map(|(name, c)| Some((c, after.strip_prefix(name)?)));
        let (c, after) = named.or_else(unicode).unwrap_or(('\\', after));
        text.push_str(before);
        text.push(c);
        rest = after;
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_displayed_key_can_be_pasted_back() {
        for (text, shown) in [
            ("po-1", "c:po-1"),
            ("4.acme|6.po-123", "c:acme | po-123"),
            ("5.owner|1.a|7.1.b|1.c", "c:owner | a | (b | c)"),
            ("5.a | b|1.c", "c:5.a | b|1.c"),
            ("a | b", "c:a | b"),
            ("po\u{202e}1\n", "c:po\\u{202e}1\\n"),
            ("C:\\new", "c:C:\\new"),
        ] {
            assert_eq!(display_text("c", text), shown);
            assert!(full_readings(shown).iter().any(|key| key.text() == text), "{shown}");
        }
    }
}
