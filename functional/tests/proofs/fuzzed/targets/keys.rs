//! Fuzzes key rules and stored names: two different inputs never share a key or a stored name.

use bytes::Bytes;
use pushonce::Delivery;
use pushonce::key::{Consumer, Key, KeyInLogs, KeyRuleError, attribute, json_pointer};
use pushonce_testing::Push;
use serde_json::Value;

use super::input::Input;
use super::rule::{Model, Text};

/// The limits of the stores for the length of a name, and the smallest limit that is allowed.
const LIMITS: [usize; 4] = [160, 255, 900, 1500];

pub(crate) fn run(input: &[u8]) -> &'static str {
    let Input { line, headers, body } = Input::read(input);
    let (rule, model) = Model::read(&line);
    let Ok(delivery) = Delivery::decode(&headers, body) else { return "no delivery" };
    check_pointer(&delivery, &line);
    let found = match (rule.resolve(&delivery), model.is_valid()) {
        (Ok(found), true) => found,
        (Err(KeyRuleError::Rule { .. }), false) => return "no rule",
        (found, valid) => panic!("the rule {rule:?} (valid: {valid}) gave {found:?}"),
    };
    assert_eq!(found, rule.resolve(&delivery).unwrap());
    match model.parts(&delivery) {
        Text::Unknown => {}
        Text::None => assert_eq!(found, None, "{rule:?}"),
        Text::Parts(parts) => {
            let text = found.as_deref().unwrap_or_else(|| panic!("{rule:?} finds nothing: {parts:?}"));
            assert_eq!(split_parts(text, parts.len()), parts, "{rule:?}");
            check_boundary(&parts);
        }
    }
    let Some(text) = found else { return "no key" };
    assert!(!text.trim().is_empty(), "{rule:?}");
    check_stored_name(&text);
    "key"
}

/// Splits a joined text into its parts again, which proves that no other parts give the same text.
fn split_parts(text: &str, count: usize) -> Vec<String> {
    if count == 1 {
        return vec![text.to_owned()];
    }
    let (mut parts, mut rest) = (Vec::new(), text);
    loop {
        let (length, after) = rest.split_once('.').unwrap();
        let (part, after) = after.split_at(length.parse().unwrap());
        parts.push(part.to_owned());
        match after.strip_prefix('|') {
            Some(after) => rest = after,
            None => break,
        }
        assert!(parts.len() < count, "{text:?}");
    }
    parts
}

/// Checks that `a` and `bc` give another key and another stored name than `ab` and `c`.
fn check_boundary(parts: &[String]) {
    let [one, other, ..] = parts else { return };
    let Some(first) = other.chars().next() else { return };
    let both = |one: &str, other: &str| {
        let push = Push::empty().id("1").attribute("one", one).attribute("other", other);
        let delivery = Delivery::decode(push.request::<Bytes>().headers(), push.body()).unwrap();
        attribute("one").and(attribute("other")).resolve(&delivery).unwrap()
    };
    let here = both(one, other).unwrap();
    if let Some(there) = both(&format!("{one}{first}"), &other[first.len_utf8()..]) {
        assert_ne!(here, there);
        let name = |text: &str| key(text).stored_name(LIMITS[0]);
        assert_ne!(name(&here), name(&there));
    }
}

fn key(text: &str) -> Key {
    Key::new(Consumer::new("orders").unwrap(), text).unwrap()
}

/// Checks that a stored name fits the limits of every store and belongs to one key only.
fn check_stored_name(text: &str) {
    let key = key(text);
    let pseudonym = key.clone().in_logs(KeyInLogs::Hashed).to_string();
    let hash = pseudonym.strip_prefix("orders:#").unwrap();
    for limit in LIMITS {
        let name = key.stored_name(limit);
        assert!(name.len() <= limit, "the name has {} bytes, the limit is {limit}", name.len());
        assert!(!name.chars().any(char::is_control), "{name:?}");
        let rest = name.strip_prefix(&hash[..4]).unwrap();
        match rest.strip_prefix("=orders:") {
            Some(plain) => assert_eq!(plain, text),
            None => {
                let whole = rest.strip_prefix("#orders:").unwrap();
                assert!(whole.len() == 64 && whole.starts_with(hash), "{name}");
                let fits = name.len() - 64 + text.len() <= limit;
                assert!(
                    !fits || text.chars().any(char::is_control),
                    "the name was hashed although it fits: {name}"
                );
            }
        }
    }
    let longer = Key::new(key.consumer().clone(), format!("{text} ")).unwrap();
    assert_ne!(longer, key);
    assert_ne!(longer.stored_name(LIMITS[0]), key.stored_name(LIMITS[0]));
}

/// Compares a JSON pointer with `serde_json`. A key keeps a number as it was written, so only the value is compared.
fn check_pointer(delivery: &Delivery, pointer: &str) {
    let Ok(data) = delivery.json::<Value>() else { return };
    let Ok(found) = json_pointer(pointer).resolve(delivery) else { return };
    if let Some(number @ Value::Number(_)) = data.pointer(pointer) {
        let found = found.unwrap_or_else(|| panic!("no key at {pointer:?}"));
        assert_eq!(&serde_json::from_str::<Value>(&found).unwrap(), number);
    }
}
