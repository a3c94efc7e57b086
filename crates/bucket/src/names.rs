//! The names of objects.

use object_store::path::{Path, PathPart};

use pushonce_core::key::spaces::{self, Space};
use pushonce_core::key::{Key, split};

/// With the longest consumer and a hash, a name has at most 1024 bytes, which is the limit of both services.
const PREFIX_LIMIT: usize = 800;
/// The longest folder name of a scope, in bytes.
const SCOPE_LIMIT: usize = 140;
/// How many characters of a longer scope its folder name keeps.
const SCOPE_SHOWN: usize = 100;
/// The name of the object for checks. No consumer has a `=` in its name.
const CHECK: &str = "=check";
const SUFFIX: &str = ".json";

/// Names the objects of a store.
#[derive(Debug, Clone)]
pub(super) struct Names {
    prefix: Path,
}

impl Names {
    /// Returns `None` if the prefix is invalid.
    pub(super) fn under(prefix: &str) -> Option<Self> {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/');
        let fits = prefix.len() <= PREFIX_LIMIT && prefix.chars().all(plain);
        // `parse` rejects `..` and empty parts.
        let prefix = Path::parse(prefix).ok().filter(|prefix| fits && !prefix.is_root())?;
        Some(Self { prefix })
    }

    /// The folder of all objects.
    pub(super) fn all(&self) -> &Path {
        &self.prefix
    }

    /// The folder of a consumer. The name `..` is percent-encoded.
    ///
    /// Submissions use the folders `idempotency` and `tasks`. A user's consumer may have the same name, because
    /// submissions keep their objects one level deeper.
    pub(super) fn folder(&self, consumer: &str) -> Path {
        self.prefix.clone().join(folder_of(consumer).map_or(consumer, |space| space.name()))
    }

    /// The object of a key.
    pub(super) fn of(&self, key: &Key) -> Path {
        let consumer = key.consumer().as_str();
        let hashed = || format!("{}{SUFFIX}", hash(key));
        match folder_of(consumer) {
            Some(Space::Idempotency) => self.folder(consumer).join(scope(key.text())).join(hashed()),
            Some(Space::Tasks) if is_id(key.text()) => self.below(&spaces::task(key.text())),
            Some(Space::Tasks) => self.below(&spaces::task(&hash(key))),
            _ => self.folder(consumer).join(hashed()),
        }
    }

    fn below(&self, name: &str) -> Path {
        name.split('/').fold(self.prefix.clone(), Path::join)
    }

    /// An object that belongs to no key and doesn't exist. Each call names another, because Cloud Storage limits the
    /// writes to one name, and many instances may start at once.
    pub(super) fn check_object(&self) -> Path {
        self.prefix.clone().join(format!("{CHECK}-{}", pushonce_core::random::id()))
    }

    /// Whether the name belongs to a key, and to the consumer if there is one.
    pub(super) fn is_of_a_key(&self, name: &Path, of: Option<&str>) -> bool {
        let parts: Vec<PathPart<'_>> = name.prefix_match(&self.prefix).into_iter().flatten().collect();
        let is_one = match parts.as_slice() {
            [_, _] => of.is_none_or(|consumer| folder_of(consumer).is_none()),
            [folder, _, _] => [Space::Idempotency, Space::Tasks].into_iter().any(|space| {
                folder.as_ref() == space.name()
                    && of.is_none_or(|consumer| folder_of(consumer) == Some(space))
            }),
            _ => false,
        };
        is_one && name.as_ref().ends_with(SUFFIX)
    }
}

/// The key space of a consumer whose objects have a folder of their own.
pub(super) fn folder_of(consumer: &str) -> Option<Space> {
    Space::of(consumer).filter(|space| matches!(space, Space::Idempotency | Space::Tasks))
}

/// The hash in the name of a key's object. For an idempotency key it leaves out the consumer, as the `key_hash` of its
/// record does.
pub(super) fn hash(key: &Key) -> String {
    match folder_of(key.consumer().as_str()) {
        Some(Space::Idempotency) => spaces::hash(key.text()),
        _ => spaces::hash(&key.in_full()),
    }
}

/// The folder of an idempotency key: its scope. Two scopes may share a folder, because the object's hash is of scope
/// and key.
fn scope(text: &str) -> String {
    let scope = split(text).and_then(|parts| parts.first().copied()).unwrap_or(text);
    if !scope.is_empty() && PathPart::from(scope).as_ref().len() <= SCOPE_LIMIT {
        return scope.to_owned();
    }
    let plain = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':' | '@');
    let shown: String = scope.chars().filter(plain).take(SCOPE_SHOWN).collect();
    format!("{shown}={}", &spaces::hash(scope)[..16])
}

/// Whether a string looks like the id of a task. No hash does.
fn is_id(text: &str) -> bool {
    text.len() == 36 && text.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f' | '-'))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use pushonce_core::key::{IntoKey as _, join};

    const TASK: &str = "0199a3c0-7c1e-7d2a-9f00-0123456789ab";

    fn names() -> Names {
        Names::under("pushonce").unwrap()
    }

    #[test]
    fn a_name_is_prefix_consumer_and_hash() {
        let key = ("orders", "po-1").into_key().unwrap();
        let hash = "a19de901db2bd3757edcb47545ffca7ad6418b310af301943081b91d46093e56";
        assert_eq!(names().of(&key).as_ref(), format!("pushonce/orders/{hash}.json"));
        assert!(names().is_of_a_key(&names().of(&key), None));
    }

    #[test]
    fn every_key_has_a_name_of_its_own() {
        let long = "x".repeat(1999);
        let texts = [
            "a/b",
            "..",
            "a",
            "A",
            "a ",
            "nul\0",
            "nul",
            "é",
            "e\u{301}",
            &format!("{long}a"),
            &format!("{long}b"),
        ];
        let of = |consumer: &str, text: &str| names().of(&(consumer, text).into_key().unwrap()).to_string();
        let mut all: HashSet<_> = texts.iter().map(|text| of("orders", text)).collect();
        // Case pairs, dots, and a consumer that looks like the encoding of another.
        all.extend(["Orders", "..", ".", "...", "2E2E"].map(|consumer| of(consumer, "a")));
        let reserved = Space::Entities.key("a").unwrap();
        all.insert(names().of(&reserved).to_string());
        assert_eq!(all.len(), texts.len() + 6);
        assert!(all.iter().all(|name| name.len() <= 1024 && !name.split('/').any(|part| part == "..")));
    }

    fn idempotency(scope: &str, key: &str) -> Key {
        Key::new(Space::Idempotency.consumer(), join(&[scope.to_owned(), key.to_owned()])).unwrap()
    }

    fn task(text: &str) -> Key {
        Key::new(Space::Tasks.consumer(), text).unwrap()
    }

    #[test]
    fn submissions_are_named_by_scope_and_by_id() {
        let hash = "1c241490cc43fbae13a0880c8b0fc11eaee6c72a624e8210bbf726c4cf1caccc";
        let of = |key: &Key| names().of(key).to_string();
        assert_eq!(
            of(&idempotency("type:charge", "charge-ORD-123")),
            format!("pushonce/idempotency/type:charge/{hash}.json")
        );
        assert_eq!(of(&task(TASK)), format!("pushonce/tasks/b/{TASK}.json"));
        assert_eq!(of(&task(TASK)), format!("pushonce/{}", spaces::task(TASK)));
    }

    #[test]
    fn any_scope_is_a_folder() {
        let long = "é".repeat(128);
        let scopes = [
            "type:a",
            "type:A",
            "..",
            ".",
            "...",
            "a/b",
            "a",
            "a%2Fb",
            "%2E%2E",
            "%",
            "é",
            "nul\0",
            "nul",
            " ",
            "a#b|c",
            "",
            &long,
            &format!("{long}b"),
            &"s".repeat(140),
            &"s".repeat(141),
            &"/".repeat(60),
        ];
        let widest = Names::under(&"p".repeat(PREFIX_LIMIT)).unwrap();
        let mut all = HashSet::new();
        for scope in scopes {
            for key in ["k", "K", "a/b", "..", &"k".repeat(255)] {
                let key = idempotency(scope, key);
                let name = names().of(&key);
                assert!(names().is_of_a_key(&name, None) && widest.of(&key).as_ref().len() <= 1024, "{name}");
                assert_eq!(Path::parse(name.as_ref()).unwrap(), name);
                assert!(name.parts().all(|part| !matches!(part.as_ref(), "" | "." | "..")), "{name}");
                all.insert(name.to_string());
            }
        }
        assert_eq!(all.len(), scopes.len() * 5);
        // Strings that `join` didn't make.
        let odd = ["1.a|3.b:c", "3.a:b|1.c", "a:b:c", "a", "/"];
        let odd =
            odd.map(|text| names().of(&Key::new(Space::Idempotency.consumer(), text).unwrap()).to_string());
        assert_eq!(HashSet::from(odd).len(), 5);
    }

    #[test]
    fn every_task_has_an_object_of_its_own() {
        let hash = hash(&task("a"));
        let texts = [TASK, &TASK.to_uppercase(), &TASK.replace('-', ""), "a", &hash, "..", "a/b", " b", "é"];
        let of = texts.map(|text| names().of(&task(text)));
        assert!(of.iter().all(|name| names().is_of_a_key(name, Some("pushonce-tasks"))), "{of:?}");
        assert_eq!(of.iter().collect::<HashSet<_>>().len(), texts.len());
    }

    #[test]
    fn a_consumer_named_tasks_shares_no_object_with_tasks() {
        let of_a_space = [idempotency("a", "k"), task(TASK)];
        let of_a_user = ["idempotency", "tasks"].map(|consumer| (consumer, TASK).into_key().unwrap());
        for (space, user) in of_a_space.iter().zip(&of_a_user) {
            assert_eq!(names().folder(space.consumer().as_str()), names().folder(user.consumer().as_str()));
            for (one, other) in [(space, user), (user, space)] {
                let name = names().of(one);
                assert!(names().is_of_a_key(&name, Some(one.consumer().as_str())), "{name}");
                assert!(!names().is_of_a_key(&name, Some(other.consumer().as_str())), "{name}");
            }
        }
    }

    #[test]
    fn a_prefix_is_a_short_plain_path() {
        for prefix in ["pushonce", "a/b-c_d.e", "a/", &"p".repeat(PREFIX_LIMIT)] {
            let names = Names::under(prefix).unwrap_or_else(|| panic!("{prefix}"));
            let key = ("c".repeat(64), "k").into_key().unwrap();
            assert!(names.of(&key).as_ref().len() <= 1024, "{prefix}");
        }
        for prefix in ["", "/", "a//b", "..", "a/../b", "a b", "é", "a?b", &"p".repeat(PREFIX_LIMIT + 1)] {
            assert!(Names::under(prefix).is_none(), "{prefix}");
        }
    }

    #[test]
    fn other_objects_belong_to_no_key() {
        for name in [
            "pushonce/=check",
            "pushonce/orders/a/b.json",
            "pushonce/orders/a.txt",
            "other/orders/a.json",
            "pushonce/tasks/a/b/c.json",
            "pushonce/idempotency/a/b.txt",
            "pushonce",
        ] {
            assert!(!names().is_of_a_key(&Path::parse(name).unwrap(), None), "{name}");
        }
    }
}
