//! `pushonce dead-letters`: the hidden commands of release 0.1.2, as adapters with their JSON and exit codes.

mod show;

use clap::{Args, Subcommand};
use futures_util::future::try_join_all;
use pushonce::Store;
use pushonce::dead_letter::{DeadLetterEntry, DeadLetterState, DeadLetters as Letters};
use pushonce::inbox::{EventStatus, Inbox};
use pushonce::store::{Page, StoreError};
use serde::Serialize;
use serde_json::json;

use crate::change::discard::{discard, into_events};
use crate::key_text::display;
use crate::output::{escape, format_time, line, render};
use crate::redrive::{self, is_from_subscription};
use crate::rows::{Limit, Listed, Row, list};
use crate::show::request::LetterReport;
use crate::store::StoreArgs;
use crate::target::Target;
use crate::{BoxError, Output};

/// Deprecated: use list, show, redrive and discard
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct DeadLetters {
    #[command(flatten)]
    store: StoreArgs,
    #[command(subcommand)]
    command: Command,
}

const HELP: &str = "\
With --json, `show` prints one document (null if the dead letter does not exist), and `list` prints one object per line. Fields without
a value are omitted:
  id, state           `dl-` and 32 digits; kept, redriven, discarded
  source              attempts (Pub/Sub used up its delivery attempts), handler (it rejected the message),
                      failures (the route's maximum), unfinished (a kept request that has not succeeded),
                      duplicate (acked because another event with its key was rejected)
  route               the method and path of the stored request, which `pushonce replay` needs
  omitted             what that request lacks: header:NAME, query:NAME, path:NAME
  reason              why the handler rejected the message
  consumer, key       the handler's name, and the key that is recorded as rejected
  source_message_id, message_id, subscription, attempts, published_at, received_at
  attributes, ordering_key
  data_len, whole     the length of the data in bytes; whether it is kept (`show --data` writes it)
  headers, query      with `show --request`: pairs of name and value, and the query as it was encoded
  redriven            message_id, topic, at
  discarded_at
`redrive` prints one object per line: id, outcome (published, before, would-publish, refused, failed), and if known
message_id, topic, at, consumer, key, task, bytes, error. `discard` prints id, discarded (true, false), state, error; for
several ids, one object per line.

Exit codes: 0 success; 1 there is no such dead letter, or it was refused; 2 an error.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Lists dead letters in storage order
    List(List),
    /// Shows a dead letter without its data
    #[command(alias = "get")]
    Show(show::Show),
    /// Republishes dead letters, each once
    Redrive(redrive::Options),
    /// Deletes the data of dead letters, which rules out a replay or a redrive
    Discard {
        /// Their ids or keys
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
    },
}

#[derive(Debug, Args)]
struct List {
    /// Filters by state
    #[arg(long, value_parser = ["kept", "redriven", "discarded"])]
    state: Option<String>,
    /// Filters by subscription (short or full name)
    #[arg(long, value_name = "NAME")]
    subscription: Option<String>,
    #[command(flatten)]
    limit: Limit,
}

impl DeadLetters {
    pub(crate) fn writes_a_file(&self) -> bool {
        matches!(&self.command, Command::Show(show) if show.writes_a_file())
    }

    /// Whether the command only reads, and writes no file.
    pub(crate) fn is_read_only(&self) -> bool {
        match &self.command {
            Command::List(_) => true,
            Command::Show(show) => !show.writes_a_file(),
            Command::Redrive(_) | Command::Discard { .. } => false,
        }
    }

    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let json = self.store.json;
        match &self.command {
            Command::List(wanted) => {
                list(json, &wanted.limit, async |page| wanted.read(&store, page).await).await
            }
            Command::Show(show) => Box::pin(show.run(&store, json)).await,
            Command::Redrive(redrive) => Box::pin(redrive.run(&self.store, store)).await,
            Command::Discard { ids } => Box::pin(discard_all(&store, ids, json)).await,
        }
    }
}

#[derive(Serialize)]
struct LetterRow {
    #[serde(flatten)]
    report: LetterReport,
    event_status: Option<&'static str>,
    #[serde(skip)]
    detail: String,
}

impl Row for LetterRow {
    const HEAD: &'static [&'static str] = &["ID", "STATUS", "RECEIVED", "KEY", "DETAIL"];

    fn cells(&self) -> Vec<String> {
        let entry = &self.report.entry;
        let key =
            entry.consumer.as_ref().zip(entry.key.as_ref()).map(|(consumer, key)| display(consumer, key));
        vec![
            entry.id.clone(),
            self.event_status.unwrap_or("-").to_owned(),
            format_time(Some(entry.received_at)),
            key.unwrap_or_else(|| "-".to_owned()),
            self.detail.clone(),
        ]
    }
}

/// Prints a document for one id, and otherwise a line each.
async fn discard_all(store: &Store, texts: &[String], json: bool) -> Result<Output, BoxError> {
    let (inbox, mut results) = (Inbox::new(store), Vec::new());
    for text in texts {
        let target = Target::named(store, text).await?;
        let missing = json!({ "id": text, "discarded": false, "state": null });
        results.extend(target.is_none().then(|| (missing.clone(), unknown(text))));
        for event in into_events(store, Vec::from_iter(target)).await? {
            let (id, change) = match event {
                Ok(event) => (event.id.clone(), discard(store, &event, false).await?),
                Err(refusal) => (None, refusal),
            };
            let Some(entry) = inbox.show(id.as_deref().unwrap_or_default()).await? else {
                results.push((missing.clone(), change.text()));
                continue;
            };
            let report = match entry.state {
                DeadLetterState::Kept => {
                    json!({ "id": id, "discarded": false, "state": null, "error": change.text().trim_end() })
                }
                state => {
                    json!({ "id": id, "discarded": state == DeadLetterState::Discarded, "state": state })
                }
            };
            results.push((report, change.text()));
        }
    }
    let refused = results.iter().any(|(report, _)| report["discarded"] != true);
    if let [(report, text)] = &results[..] {
        return render(json, report, || text.clone(), refused);
    }
    let lines = results.into_iter().map(|(report, text)| if json { line(&report) } else { Ok(text) });
    Ok(Output { text: lines.collect::<Result<_, _>>()?, refused })
}

impl List {
    async fn read(&self, store: &Store, page: &Page) -> Result<Listed<LetterRow>, StoreError> {
        let (inbox, letters) = (Inbox::new(store), Letters::new(store.clone()).list(page).await?);
        let row = |entry| {
            let is_wanted = self.matches(&entry);
            is_wanted.then(|| LetterRow {
                report: LetterReport::of(entry),
                event_status: None,
                detail: String::new(),
            })
        };
        let mut listed = Listed::select(letters, "a dead letter", row);
        try_join_all(listed.rows.iter_mut().flatten().map(async |row| {
            let event = inbox.event(&row.report.entry.id).await?;
            row.event_status = event.as_ref().map(|event| event.status).map(EventStatus::name);
            row.detail = event.map(|event| event.detail).unwrap_or_default();
            Ok::<_, StoreError>(())
        }))
        .await?;
        Ok(listed)
    }

    fn matches(&self, entry: &DeadLetterEntry) -> bool {
        self.state.as_ref().is_none_or(|state| *state == entry.state.to_string())
            && self.subscription.as_ref().is_none_or(|name| is_from_subscription(entry, name))
    }
}

fn unknown(id: &str) -> String {
    format!("There is no dead letter {}.\n", escape(id))
}
