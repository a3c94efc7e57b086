//! `pushonce keys find`.

use std::io::{self, Write as _};

use clap::Args;
use pushonce::inbox::{Depth, Inbox};
use pushonce::store::Inspected;

use super::event_report::EventReport;
use crate::lookup::{Lookup, Reach};
use crate::rows::print_rows;
use crate::scan::Scan;
use crate::show::record::KeyReport;
use crate::store::StoreArgs;
use crate::{BoxError, Output};

#[derive(Debug, Args)]
pub(super) struct Find {
    /// A key as it is displayed or logged, any of its parts, an event's id, or a dead letter's id
    text: String,
    /// Maximum count
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    scan: Scan,
}

impl Find {
    pub(super) async fn run(&self, args: &StoreArgs) -> Result<Output, BoxError> {
        let (store, json) = (args.open()?, args.json);
        let hits = Lookup { text: &self.text, limit: self.limit, scan: &self.scan, reach: Reach::WholeInbox }
            .run(args, &store)
            .await?;
        let (inbox, mut events, mut keys) = (Inbox::new(&store), Vec::new(), Vec::new());
        for (event, state) in hits.events.iter().take(self.limit) {
            events.push(EventReport::of(event.clone(), *state, inbox.status(&event.id).await?));
        }
        for (key, stored) in hits.exact.iter().chain(&hits.similar).take(self.limit - events.len()) {
            let report = KeyReport::of(key.consumer().as_str(), key.text(), &Inspected::from(stored.clone()));
            let mut report =
                report.with_event(inbox.events_of(key, Depth::Named).await?.summary(), Vec::new());
            report.is_partial = !hits.exact.contains_key(key);
            keys.push(report);
        }
        let mut parts = vec![print_rows(json, &events, "")?.text, print_rows(json, &keys, "")?.text];
        parts.retain(|text| !text.is_empty());
        let refused = hits.exact.is_empty() && hits.events.is_empty();
        if refused && !json {
            parts.insert(0, hits.verdict() + "\n");
        } else if parts.is_empty() && !hits.is_complete {
            writeln!(io::stderr(), "{}", hits.verdict())?;
        }
        Ok(Output { text: parts.join(if json { "" } else { "\n" }), refused })
    }
}
