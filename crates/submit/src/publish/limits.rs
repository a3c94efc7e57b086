//! Google's limits. Checking them here gives an error that names what is too large.

use pushonce::__private::{MAX_ATTRIBUTES, MAX_VALUE_BYTES};
use pushonce::publish::{InvalidTopic, Message, PublishError};

pub(super) const TOPIC: &str = "projects/PROJECT/topics/TOPIC";
/// <https://cloud.google.com/pubsub/quotas#resource_limits>
const MAX_MESSAGE_BYTES: usize = 10_000_000;
const MAX_NAME_BYTES: usize = 256;
const MAX_KEY_BYTES: usize = 1024;

/// Rejects what Pub/Sub would reject. The error never quotes the data or an attribute's value.
pub(super) fn check(topic: &str, message: &Message) -> Result<(), PublishError> {
    let invalid = check_name(TOPIC, topic).err().map(|invalid| invalid.to_string());
    match invalid.or_else(|| violated_limit(message)) {
        Some(what) => Err(PublishError::Refused { what, source: None }),
        None => Ok(()),
    }
}

/// Rejects a name that has another form than the example.
pub(super) fn check_name(example: &'static str, name: &str) -> Result<(), InvalidTopic> {
    let is_part = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic());
    let (expected, parts): (Vec<_>, Vec<_>) = (example.split('/').collect(), name.split('/').collect());
    // Each second part is a name of the user's.
    let fits = |(at, part)| if at % 2 == 0 { expected[at] == part } else { is_part(part) };
    if parts.len() == expected.len() && parts.into_iter().enumerate().all(fits) {
        Ok(())
    } else {
        Err(InvalidTopic::new(name, example))
    }
}

/// Why Pub/Sub would reject the message, or `None` if it is fine.
pub(crate) fn violated_limit(message: &Message) -> Option<String> {
    let Message { data, attributes, ordering_key } = message;
    if data.is_empty() && attributes.is_empty() {
        return Some("a message needs data or an attribute".to_owned());
    }
    if attributes.len() > MAX_ATTRIBUTES {
        return Some(format!("{} attributes, and Pub/Sub takes {MAX_ATTRIBUTES}", attributes.len()));
    }
    if let Some(key) = ordering_key.as_deref().filter(|key| key.is_empty() || key.len() > MAX_KEY_BYTES) {
        return Some(format!(
            "an ordering key of {} bytes, and Pub/Sub takes 1 to {MAX_KEY_BYTES}",
            key.len()
        ));
    }
    for (name, value) in attributes {
        if name.is_empty() || name.len() > MAX_NAME_BYTES {
            return Some(format!(
                "an attribute's name of {} bytes, and Pub/Sub takes 1 to {MAX_NAME_BYTES}",
                name.len()
            ));
        }
        if value.len() > MAX_VALUE_BYTES {
            let length = value.len();
            return Some(format!(
                "the attribute {name:?} of {length} bytes, and Pub/Sub takes {MAX_VALUE_BYTES}"
            ));
        }
    }
    let texts: usize = attributes.iter().map(|(name, value)| name.len() + value.len()).sum();
    let size = data.len() + texts + ordering_key.as_ref().map_or(0, String::len);
    (size > MAX_MESSAGE_BYTES)
        .then(|| format!("a message of {size} bytes, and Pub/Sub takes {MAX_MESSAGE_BYTES}"))
}
