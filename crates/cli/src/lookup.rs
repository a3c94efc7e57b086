//! Looks for a key or an event by any text that an operator may have of it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use pushonce::Store;
use pushonce::inbox::Inbox;
use pushonce::key::{Consumer, Key, KeyInLogs};
use pushonce::store::Stored;
use pushonce_core::__private::{KeyHistory, event_name};
use pushonce_core::key::split;

use crate::BoxError;
use crate::key_text::{display, full_readings, readings};
use crate::scan::{Scan, parse_key};
use crate::store::retry;
use crate::survey::{Reach, Survey};

const NO_RECORD: &str = "No record has this key or event id, and every record was read. An event under a business key \
    may still have run, because a key doesn't remember each of its events: search for that key. Only the log has an \
    event that was rejected without being stored, or whose record has expired.";

const NOT_SEARCHED: &str =
    " Payloads and errors are not searched, but `pushonce list --error TEXT` searches the errors.";

const NEW_ID: &str =
    " If Pub/Sub has given up on this message, its dead letter has a new id: look for it in `pushonce list`.";

const CUT_SHORT: &str =
    "Unknown. It has no record, and only the first stored events were searched. --scan searches all of them.";

pub(crate) struct Lookup<'a> {
    /// A key as it is displayed or logged, any of its parts, an event's id, or a request's id.
    pub(crate) text: &'a str,
    /// How many similar keys to find.
    pub(crate) limit: usize,
    pub(crate) scan: &'a Scan,
    pub(crate) reach: Reach,
}

#[derive(Default)]
pub(crate) struct Hits {
    pub(crate) text: String,
    /// The readings of the text, under any consumer.
    texts: Vec<Key>,
    /// Keys that have this text, or an event with this id.
    pub(crate) exact: BTreeMap<Key, Stored>,
    pub(crate) similar: BTreeMap<Key, Stored>,
    pub(crate) request_ids: Vec<String>,
    consumers: BTreeSet<Consumer>,
    /// Whether every record was read.
    pub(crate) is_complete: bool,
    /// Whether some stored requests were not read.
    pub(crate) is_cut: bool,
}

impl Hits {
    /// What to say if there is no exact one.
    pub(crate) fn verdict(&self) -> String {
        let verdict = match () {
            () if self.is_cut => CUT_SHORT.to_owned(),
            () if self.is_complete => NO_RECORD.to_owned(),
            () => unknown(&self.consumers),
        };
        let may_be_message_id = self.text.bytes().all(|byte| byte.is_ascii_digit());
        let verdict = verdict + if may_be_message_id { NEW_ID } else { NOT_SEARCHED };
        if self.similar.is_empty() { verdict } else { format!("{verdict} These keys only contain the text.") }
    }
}

impl Lookup<'_> {
    pub(crate) async fn run(&self, survey: &Survey<'_>) -> Result<Hits, BoxError> {
        let store = survey.store;
        if self.text.trim().is_empty() {
            return Err("the text to find is blank".into());
        }
        let (texts, mut named) = (readings(&Consumer::default(), self.text), full_readings(self.text));
        if !self.text.is_ascii() {
            named.extend(full_readings(&garble(self.text)));
        }
        let mut hits = Hits {
            text: self.text.trim().to_owned(),
            texts,
            exact: read_all(store, named).await?,
            ..Hits::default()
        };
        if self.scan.is_wanted() {
            self.scan.run(store, |shown, stored| self.examine(shown, stored, &mut hits)).await?;
            hits.is_complete = true;
            self.search_inbox(survey, Reach::WholeInbox, &mut hits).await?;
        } else if hits.exact.is_empty() {
            self.search_keys(survey, &mut hits).await?;
            // A large inbox must not delay the answer once a key is found.
            let reach = if hits.exact.is_empty() { self.reach } else { Reach::FirstPage };
            self.search_inbox(survey, reach, &mut hits).await?;
        }
        // A whole key names one run, and a message id one for each subscription.
        if full_readings(self.text).is_empty() {
            let inbox = Inbox::new(store);
            let keys: BTreeSet<_> =
                hits.consumers.iter().flat_map(|consumer| readings(consumer, self.text)).collect();
            let runs = try_join_all(keys.iter().map(|key| inbox.other_runs(key))).await?;
            hits.exact.extend(read_all(store, runs.concat()).await?);
        }
        hits.similar.retain(|key, _| !hits.exact.contains_key(key));
        Ok(hits)
    }

    /// Looks for the whole text under each consumer that is known.
    async fn search_keys(&self, survey: &Survey<'_>, hits: &mut Hits) -> Result<(), BoxError> {
        let (sample, registered) = tokio::try_join!(survey.sample(String::new()), survey.consumers())?;
        for found in &sample.found {
            found.stored.iter().for_each(|stored| self.examine(&found.key, stored, hits));
        }
        hits.is_complete = sample.next.is_none() && sample.found.iter().all(|found| found.stored.is_ok());
        hits.consumers.extend(registered.iter().cloned());
        let keys = hits.consumers.iter().flat_map(|consumer| readings(consumer, self.text)).collect();
        hits.exact.extend(read_all(survey.store, keys).await?);
        Ok(())
    }

    async fn search_inbox(&self, survey: &Survey<'_>, reach: Reach, hits: &mut Hits) -> Result<(), BoxError> {
        let (store, unfinished, id) = (survey.store, survey.unfinished(reach).await?, self.text.trim());
        let (events, all_keys) = (unfinished.with_id(id), &unfinished.all_keys);
        hits.is_cut = unfinished.is_cut;
        let mut failed_under = unfinished.failed_under(id);
        failed_under.extend(events.iter().filter_map(|(_, key)| key.cloned()));
        failed_under.extend(all_keys.iter().filter(|key| self.is_hash_of(key)).cloned());
        for key in all_keys {
            if hits.consumers.insert(key.consumer().clone()) {
                failed_under.extend(readings(key.consumer(), self.text));
            }
        }
        let similar = all_keys.iter().filter(|key| self.matches(key)).take(self.limit).cloned().collect();
        let (exact, similar) = tokio::try_join!(read_all(store, failed_under), read_all(store, similar))?;
        hits.exact.extend(exact);
        hits.similar.extend(similar);
        // A key that is the event's id says it all. Another may be done through other work.
        let stands_for = |key: &Key| key.text() == id && hits.exact.contains_key(key);
        let events = events.into_iter().filter(|(_, key)| !key.is_some_and(stands_for));
        hits.request_ids = events.map(|(id, _)| id.to_owned()).collect();
        Ok(())
    }

    fn examine(&self, shown: &str, stored: &Stored, hits: &mut Hits) {
        let Some(key) = parse_key(shown) else { return };
        hits.consumers.insert(key.consumer().clone());
        if self.has_event(stored)
            || self.is_hash_of(&key)
            || hits.texts.iter().any(|own| own.text() == key.text())
        {
            hits.exact.insert(key, stored.clone());
        } else if self.matches(&key) && hits.similar.len() < self.limit {
            hits.similar.insert(key, stored.clone());
        }
    }

    /// Whether an event with this id has run under the key.
    fn has_event(&self, Stored { record, .. }: &Stored) -> bool {
        let id = self.text.trim();
        let message = record.receipt.as_ref().and_then(|receipt| receipt.message.as_deref());
        if message.is_some_and(|own| own == id || split(own).is_some_and(|parts| parts.contains(&id))) {
            return true;
        }
        record.may_have_requests() && KeyHistory::of(record).has_run(&event_name(id))
    }

    /// Whether the text is the key's hash in the log.
    fn is_hash_of(&self, key: &Key) -> bool {
        let wanted = self.text.trim().to_lowercase();
        wanted.contains('#')
            && key.clone().in_logs(KeyInLogs::Hashed).to_string().to_lowercase().ends_with(&wanted)
    }

    /// Whether the key has each word of the text.
    fn matches(&self, key: &Key) -> bool {
        let shown = display(key).to_lowercase();
        let has = |word: &str| shown.contains(&word.to_lowercase()) || key.in_full().contains(&garble(word));
        self.text.trim().trim_end_matches('…').split_whitespace().all(has)
    }
}

/// functions-framework reads a header's UTF-8 as Latin-1, so the document `Zoë` has the key `ZoÃ«`.
fn garble(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

/// Whether the key remembers a success of the event with this id, and is not running it again.
pub(crate) fn has_completed(Stored { record, .. }: &Stored, id: &str) -> bool {
    let (history, name) = (KeyHistory::of(record), event_name(id));
    history.has_run(&name) && !history.is_work_of(&name) && record.holder.is_some()
}

fn unknown(consumers: &BTreeSet<Consumer>) -> String {
    let names = consumers.iter().map(Consumer::as_str).collect::<Vec<_>>().join(", ");
    format!(
        "Unknown. It is neither an unfinished event nor a whole key of these consumers: {names}. Only a scan \
         (--scan) can tell whether it ran under another key."
    )
}

async fn read_all(store: &Store, keys: Vec<Key>) -> Result<BTreeMap<Key, Stored>, BoxError> {
    let read = async |key: Key| {
        Ok::<_, BoxError>(retry(async || store.read(&key).await).await?.map(|stored| (key, stored)))
    };
    Ok(try_join_all(keys.into_iter().map(read)).await?.into_iter().flatten().collect())
}
