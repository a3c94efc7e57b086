//! Decides which stored message to replay or redrive next, while others are in flight.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;

use chrono::{DateTime, Utc};
use pushonce::__private::letters::first_published;
use pushonce::inbox::StoredRequest;
use pushonce::key::Key;

/// Each message is in memory several times while it is read and published. A larger message goes alone.
const MAX_BYTES_IN_FLIGHT: u64 = 8 * 1024 * 1024;

/// A dead letter without its data and attributes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Queued {
    pub(crate) id: String,
    pub(crate) is_stored: bool,
    pub(crate) key: Option<Key>,
    pub(crate) subscription: Option<String>,
    pub(crate) ordering_key: Option<String>,
    /// The messages of one batch share their publish time. Pub/Sub gives up on them in order, and only its emulator's ids rise.
    pub(crate) age: (DateTime<Utc>, Option<DateTime<Utc>>, Option<u128>),
    bytes: u64,
}

impl Queued {
    pub(crate) fn of(entry: &StoredRequest) -> Self {
        let number = entry.message_id.as_ref().or(entry.source_message_id.as_ref());
        Self {
            age: (
                first_published(entry),
                entry.forwarded_at.or(entry.route().map(|_| entry.received_at)),
                number.and_then(|id| id.parse().ok()),
            ),
            is_stored: true,
            key: entry.named_key(),
            bytes: entry.data_len,
            id: entry.id.clone(),
            subscription: entry.subscription.clone(),
            ordering_key: entry.ordering_key.clone(),
        }
    }

    pub(crate) fn unknown(id: String) -> Self {
        Self { id, ..Self::default() }
    }
}

/// Hands out the positions of dead letters in order. Each waits for the one before it with its key or its ordering key.
pub(crate) struct Queue<'a> {
    letters: &'a [Queued],
    next_of_key: Vec<Option<usize>>,
    next_of_ordering_key: Vec<Option<usize>>,
    /// For how many others each letter waits.
    waits: Vec<u8>,
    /// For each letter that must not run, the earlier letter of its ordering key that is left.
    stopped_by: HashMap<usize, usize>,
    ready: BTreeSet<usize>,
    free_slots: usize,
    bytes_in_flight: u64,
}

impl<'a> Queue<'a> {
    pub(crate) fn new(letters: &'a [Queued], max_in_flight: usize) -> Self {
        let next_of_key = successors(letters.iter().map(|letter| letter.key.as_ref()));
        let next_of_ordering_key = successors(
            letters.iter().map(|letter| Some((&letter.subscription, letter.ordering_key.as_ref()?))),
        );
        let mut waits = vec![0; letters.len()];
        next_of_key.iter().chain(&next_of_ordering_key).flatten().for_each(|next| waits[*next] += 1);
        Self {
            ready: (0..letters.len()).filter(|position| waits[*position] == 0).collect(),
            letters,
            next_of_key,
            next_of_ordering_key,
            waits,
            stopped_by: HashMap::new(),
            free_slots: max_in_flight,
            bytes_in_flight: 0,
        }
    }

    /// Returns the next position, and the letter that stops it, if any. `None` if another letter must finish first.
    pub(crate) fn start(&mut self) -> Option<(usize, Option<&'a Queued>)> {
        let position = *self.ready.first().filter(|_| self.free_slots > 0)?;
        let bytes = self.bytes_in_flight + self.letters[position].bytes;
        if self.bytes_in_flight > 0 && bytes > MAX_BYTES_IN_FLIGHT {
            return None;
        }
        self.ready.remove(&position);
        (self.free_slots, self.bytes_in_flight) = (self.free_slots - 1, bytes);
        Some((position, self.stopped_by.get(&position).map(|earlier| &self.letters[*earlier])))
    }

    /// `is_left` means that its message is still to run, so that later ones of its ordering key must not.
    pub(crate) fn finish(&mut self, position: usize, is_left: bool) {
        self.free_slots += 1;
        self.bytes_in_flight -= self.letters[position].bytes;
        let first_left = self.stopped_by.remove(&position).unwrap_or(position);
        let later = self.next_of_ordering_key[position];
        self.stopped_by.extend(later.filter(|_| is_left).map(|later| (later, first_left)));
        for next in [self.next_of_key[position], later].into_iter().flatten() {
            self.waits[next] -= 1;
            self.ready.extend((self.waits[next] == 0).then_some(next));
        }
    }
}

/// For each value, the position of the next equal one.
fn successors<T: Hash + Eq>(values: impl ExactSizeIterator<Item = Option<T>>) -> Vec<Option<usize>> {
    let (mut next, mut last) = (vec![None; values.len()], HashMap::new());
    for (position, value) in values.enumerate() {
        if let Some(before) = value.and_then(|value| last.insert(value, position)) {
            next[before] = Some(position);
        }
    }
    next
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use pushonce::key::IntoKey as _;

    use super::*;

    fn letter(key: &str, ordering_key: &str, bytes: u64) -> Queued {
        let ordering_key = Some(ordering_key.to_owned()).filter(|key| !key.is_empty());
        Queued { key: ("shop", key).into_key().ok(), ordering_key, bytes, ..Queued::unknown(key.to_owned()) }
    }

    fn start_all(queue: &mut Queue<'_>) -> Vec<usize> {
        from_fn(|| Some(queue.start()?.0)).collect()
    }

    #[test]
    fn letters_of_one_key_or_ordering_key_are_never_in_flight_together() {
        let letters = [
            letter("a", "x", 1),
            letter("b", "", 1),
            letter("b", "x", 1),
            letter("c", "x", 1),
            letter("", "", 1),
        ];
        let mut queue = Queue::new(&letters, 16);
        assert_eq!(start_all(&mut queue), [0, 1, 4]);
        queue.finish(0, false);
        assert_eq!(start_all(&mut queue), [0; 0]);
        queue.finish(1, false);
        assert_eq!(start_all(&mut queue), [2]);
        queue.finish(2, false);
        assert_eq!(start_all(&mut queue), [3]);
    }

    #[test]
    fn a_letter_that_is_left_stops_only_its_ordering_key() {
        let letters = [letter("a", "x", 1), letter("b", "x", 1), letter("a", "y", 1), letter("c", "x", 1)];
        let mut queue = Queue::new(&letters, 1);
        let stoppers = from_fn(|| {
            let (position, stopper) = queue.start()?;
            queue.finish(position, position == 0 || stopper.is_some());
            Some(stopper.map(|letter| letter.id.as_str()))
        });
        assert_eq!(stoppers.collect::<Vec<_>>(), [None, Some("a"), None, Some("a")]);
    }

    #[test]
    fn the_count_and_the_bytes_in_flight_are_bounded() {
        let letters = [9_000_000, 5_000_000, 1, 1, 1].map(|bytes| letter("", "", bytes));
        let mut queue = Queue::new(&letters, 3);
        assert_eq!(start_all(&mut queue), [0]);
        queue.finish(0, false);
        assert_eq!(start_all(&mut queue), [1, 2, 3]);
    }
}
