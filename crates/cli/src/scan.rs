//! `--scan`: reads every record of a store, and shows its progress.

use std::io::{self, Write as _};

use clap::Args;
use pushonce::Store;
use pushonce::key::{Consumer, Key};
use pushonce::store::{Filter, Page, Stored};
use serde_json::json;

use crate::output::{chain, print_error};
use crate::store::retry;
use crate::{BoxError, progress};

const PAGE_SIZE: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Scan {
    /// Reads every record instead of the index of failures; Datastore, Firestore and buckets bill each read
    #[arg(long)]
    scan: bool,
    /// Prints `{"scanned":N}` after each page, for the console
    #[arg(long, hide = true)]
    progress: bool,
}

impl Scan {
    pub(crate) fn is_wanted(&self) -> bool {
        self.scan
    }

    /// Takes the number of records read so far.
    pub(crate) fn show_progress(&self) -> impl FnMut(u64) + Send + use<> {
        let (bar, prints) = (progress::start(None, "scanned"), self.progress);
        move |count| {
            bar.set_position(count);
            if prints {
                // The output of the result reports a closed stdout.
                let _ = writeln!(io::stdout(), "{}", json!({ "scanned": count }));
            }
        }
    }

    /// Visits each record with its key as `consumer:text`. An unreadable one is reported and left out.
    pub(crate) async fn run(
        &self,
        store: &Store,
        mut visit: impl FnMut(&str, &Stored),
    ) -> Result<(), BoxError> {
        let (mut show, mut count, mut page) =
            (self.show_progress(), 0, Page { after: None, limit: PAGE_SIZE });
        loop {
            let listing = retry(async || store.list(&Filter::default(), &page).await).await?;
            for found in &listing.found {
                match &found.stored {
                    Ok(stored) => visit(&found.key, stored),
                    Err(error) => print_error(&*BoxError::from(format!("{}: {}", found.key, chain(error)))),
                }
            }
            count += listing.found.len() as u64;
            show(count);
            let Some(next) = listing.next else { return Ok(()) };
            page.after = Some(next);
        }
    }
}

/// `None` for the records of pushonce itself.
pub(crate) fn parse_key(shown: &str) -> Option<Key> {
    let (consumer, text) = shown.split_once(':')?;
    Key::new(Consumer::new(consumer).ok()?, text).ok()
}
