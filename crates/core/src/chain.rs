//! Writes an error with its sources in one line, for a log.

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::key::{Key, hidden};
pub use crate::unseen::OneLine;

/// The most sources that are followed, in case a chain leads back to itself.
const MAX_SOURCES: usize = 64;
/// How many characters of a server's message an error repeats.
const MAX_EXCERPT_CHARS: usize = 300;

/// The source of every `DeadLetter`. `anyhow` and `#[error(transparent)]` hide an error's type, but not its source.
#[derive(Debug, thiserror::Error)]
#[error("the message is not retried")]
pub(crate) struct DeadLetterMarker;

/// The texts of the error and its sources, separated by colons.
pub fn chain(error: &(dyn Error + 'static)) -> String {
    let join = || {
        let (mut text, mut source) = (error.to_string(), error.source());
        for _ in 1..MAX_SOURCES {
            let Some(error) = source.filter(|error| !error.is::<DeadLetterMarker>()) else { break };
            let cause = error.to_string();
            // Some drivers repeat the text of the error that they wrap. A gRPC status prints its fields as debug text, and
            // the store's error above it already has its code and message.
            let is_repeated =
                [format!(": {cause}"), format!("({cause})")].iter().any(|end| text.ends_with(end));
            if !is_repeated && text != cause && !cause.starts_with("code: '") {
                text = format!("{text}: {cause}");
            }
            source = error.source();
        }
        text
    };
    // The error is user code and may panic, and the push must still get a response.
    catch_unwind(AssertUnwindSafe(join))
        .unwrap_or_else(|_| "an error that panics when it is shown".to_owned())
}

/// The start of the first line of a server's message, for the text of an error.
pub fn excerpt(message: &str) -> String {
    message.lines().next().unwrap_or_default().chars().take(MAX_EXCERPT_CHARS).collect()
}

/// Implements `Debug` for an error that ends a program's start, as its text. A `main` that returns an error prints its
/// `Debug`.
#[macro_export]
macro_rules! debug_as_text {
    ($error:ty) => {
        impl ::std::fmt::Debug for $error {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.write_str(&$crate::chain::chain(self))
            }
        }
    };
}

/// The first error of type `E` among the error and its sources.
pub fn find<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    find_map(error, |error| error.downcast_ref())
}

pub(crate) fn find_map<'a, T>(
    error: &'a (dyn Error + 'static),
    pick: impl Fn(&'a (dyn Error + 'static)) -> Option<T>,
) -> Option<T> {
    let links = || {
        let mut at = Some(error);
        for _ in 0..MAX_SOURCES {
            if let Some(found) = pick(at?) {
                return Some(found);
            }
            at = at?.source();
        }
        None
    };
    // The error is user code and may panic.
    catch_unwind(AssertUnwindSafe(links)).unwrap_or_default()
}

/// Like [`chain`], for a log line about a key. If the key is displayed as a hash, its text is hashed here too.
pub fn chain_about(key: &Key, error: &(dyn Error + 'static)) -> String {
    hidden([key], &chain(error))
}
