//! The key spaces of pushonce's own records, and the names of a task's objects in a bucket.

use sha2::{Digest as _, Sha256};

use super::{Consumer, InvalidKey, Key, hex};

macro_rules! spaces {
    ($($space:ident = $name:literal,)*) => {
        /// A kind of record that pushonce stores for itself. `src/inbox/README.md` describes each.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Space {
            $(#[doc = concat!("The consumer `pushonce-", $name, "`.")] $space,)*
        }

        impl Space {
            /// Every key space.
            pub const ALL: &[Self] = &[$(Self::$space),*];

            /// The name of its consumer, without `pushonce-`. It is stored, so it must never change.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$space => $name,)*
                }
            }
        }
    };
}

spaces! {
    Activity = "activity",
    Backlog = "backlog",
    Chunks = "chunks",
    Consumers = "consumers",
    Doctor = "doctor",
    Entities = "serialize",
    Idempotency = "idempotency",
    Letters = "dead-letters",
    Links = "last-attempts",
    Locks = "redrive",
    Markers = "failures",
    Requests = "inbox",
    Restarts = "restarts",
    Signals = "signals",
    Startup = "startup",
    Subscriptions = "subscriptions",
    Tasks = "tasks",
    Tenants = "tenants",
    Timers = "timers",
    Uncertain = "uncertain",
}

impl Space {
    /// The space whose consumer has this name.
    pub fn of(consumer: &str) -> Option<Self> {
        let name = consumer.strip_prefix(super::consumer::RESERVED)?;
        Self::ALL.iter().copied().find(|space| space.name() == name)
    }

    /// The consumer of all keys in the space.
    pub fn consumer(self) -> Consumer {
        Consumer::reserved(self.name())
    }

    /// The key with this text in the space.
    ///
    /// # Errors
    /// [`InvalidKey`] if the text is blank.
    pub fn key(self, text: impl AsRef<str>) -> Result<Key, InvalidKey> {
        Key::new(self.consumer(), text)
    }
}

/// The name of an idempotency key's object: the SHA-256 of the key's text, in hex.
pub fn hash(text: &str) -> String {
    hex(&Sha256::digest(text))
}

/// The path of a task's object, below the prefix of the store: `tasks/{shard}/{id}.json`.
pub fn task(id: &str) -> String {
    // The last digit is random. The first ones are the time, and would put all new tasks into one shard.
    let shard = id.chars().next_back().unwrap_or('0');
    format!("{}/{shard}/{id}.json", Space::Tasks.name())
}
