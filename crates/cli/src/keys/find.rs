//! `pushonce keys find`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures_util::future::try_join_all;
use pushonce::inbox::Inbox;
use pushonce::store::{Filter, Inspected, Page, Stored};
use pushonce::{Consumer, Key, KeyInLogs, Store};

use super::report::KeyReport;
use crate::key_text::{display, full_readings, readings};
use crate::list::print_rows;
use crate::scan::{Scan, parse_key};
use crate::store::{StoreArgs, retry};
use crate::{BoxError, Output};

/// How many records are read to learn the names of the consumers.
const SAMPLE_SIZE: usize = 200;

#[derive(Debug, Args)]
pub(super) struct Find {
    /// A key as it is displayed or logged, any of its parts, or a dead letter's id
    text: String,
    /// Maximum count
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    scan: Scan,
}

type Hits = BTreeMap<Key, Stored>;

impl Find {
    pub(super) async fn run(&self, args: &StoreArgs) -> Result<Output, BoxError> {
        if self.text.trim().is_empty() {
            return Err("the text to find is blank".into());
        }
        let store = args.open()?;
        let mut exact = read_all(&store, full_readings(&self.text)).await?;
        let mut similar = Hits::new();
        if self.scan.is_wanted() {
            self.scan
                .run(&store, |shown, stored| {
                    let has_message = || {
                        stored.record.receipt.as_ref().and_then(|receipt| receipt.message.as_deref())
                            == Some(self.text.trim())
                    };
                    if let Some(key) = parse_key(shown).filter(|key| self.matches(key) || has_message()) {
                        let is_exact = readings(key.consumer(), &self.text).contains(&key);
                        if is_exact || similar.len() < self.limit {
                            (if is_exact { &mut exact } else { &mut similar }).insert(key, stored.clone());
                        }
                    }
                    Ok(())
                })
                .await?;
        } else if exact.is_empty() {
            (exact, similar) = self.search_without_scan(&store).await?;
        }
        similar.retain(|key, _| !exact.contains_key(key));
        let row = |(key, stored): (Key, Stored)| {
            KeyReport::of(key.consumer().as_str(), key.text(), &Inspected::from(stored))
        };
        let rows: Vec<_> = exact.into_iter().chain(similar).take(self.limit).map(row).collect();
        let nothing = match self.scan.is_wanted() {
            true => "No key matches.\n",
            false => {
                "No key has exactly this text, and no failed key contains it. --scan searches all keys.\n"
            }
        };
        Ok(Output { refused: rows.is_empty(), ..print_rows(args.json, &rows, nothing)? })
    }

    /// The whole text under each consumer that is known, and the failed keys that match.
    async fn search_without_scan(&self, store: &Store) -> Result<(Hits, Hits), BoxError> {
        let (filter, first_page) = (Filter::default(), Page { after: None, limit: SAMPLE_SIZE });
        let sample = retry(async || store.list(&filter, &first_page).await).await?;
        let inbox = Inbox::new(store);
        let failed = inbox.indexed_keys().await?;
        let sampled: Vec<_> = sample.found.iter().filter_map(|found| parse_key(&found.key)).collect();
        let consumers: BTreeSet<&Consumer> = failed.iter().chain(&sampled).map(Key::consumer).collect();
        let mut exact: Vec<_> =
            consumers.into_iter().flat_map(|consumer| readings(consumer, &self.text)).collect();
        exact.extend(inbox.show(self.text.trim()).await?.and_then(|letter| letter.named_key()));
        let similar =
            failed.iter().chain(&sampled).filter(|key| self.matches(key)).take(self.limit).cloned().collect();
        Ok((read_all(store, exact).await?, read_all(store, similar).await?))
    }

    /// Whether the key has each word of the text, or the text is its hash in the log.
    fn matches(&self, key: &Key) -> bool {
        let wanted = self.text.trim().to_lowercase();
        if wanted.contains('#')
            && key.clone().in_logs(KeyInLogs::Hashed).to_string().to_lowercase().ends_with(&wanted)
        {
            return true;
        }
        let shown = display(key.consumer().as_str(), key.text()).to_lowercase();
        wanted.trim_end_matches('…').split_whitespace().all(|word| shown.contains(word))
    }
}

async fn read_all(store: &Store, keys: Vec<Key>) -> Result<Hits, BoxError> {
    let read = async |key: Key| {
        Ok::<_, BoxError>(retry(async || store.read(&key).await).await?.map(|stored| (key, stored)))
    };
    Ok(try_join_all(keys.into_iter().map(read)).await?.into_iter().flatten().collect())
}
