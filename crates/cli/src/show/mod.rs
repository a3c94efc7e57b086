//! `pushonce show`.

mod attempt;
mod batch;
pub(crate) mod page;
pub(crate) mod record;
pub(crate) mod request;
mod signals;
pub(crate) mod story;

use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::Args;
use futures_util::future::try_join_all;
use pushonce::Store;
use pushonce::inbox::{Depth, Inbox};

use self::page::{Extras, Page, Partial};
use self::request::{is_stdout, write_data};
use crate::event_row::{FIELDS, Printed};
use crate::key_text::{entity_named, full_readings};
use crate::lookup::{Hits, Lookup};
use crate::near_miss::find_near_miss;
use crate::output::{line, refuse};
use crate::rows::print_rows;
use crate::scan::Scan;
use crate::store::StoreArgs;
use crate::survey::{Reach, Survey};
use crate::target::{self, NO_REQUEST, Target, describe_unknown_consumer, is_request_id};
use crate::{BoxError, Output};

const MAX_SIMILAR: usize = 100;

/// Shows an event's status, steps and failed attempts
///
/// It takes a key with or without its consumer. If nothing has that name, it lists the keys that contain the text.
#[derive(Args)]
#[command(after_long_help = format!("With --json it prints one object per line:\n  {FIELDS}\n{HELP}"))]
pub(crate) struct Show {
    #[command(flatten)]
    store: StoreArgs,
    #[arg(value_name = "TARGET", help = target::ABOUT)]
    target: String,
    #[command(flatten)]
    extras: Extras,
    /// Writes the event's data to this file; - writes only the data to stdout
    #[arg(long, value_name = "FILE")]
    data: Option<PathBuf>,
    /// Names an entity of `serialize` as CONSUMER:ENTITY, with the version that `newest` remembers
    #[arg(long)]
    entity: bool,
    #[command(flatten)]
    scan: Scan,
}

const HELP: &str = "  is_partial      true for a key that only contains the text, which has no further fields
  record          null, or the key's record: steps, story, attempts, signals, receipt, fence, verb, lease_seconds and more
  request         null, or its stored request: route, omitted, attributes, data_len and more
  other_events    those with the same key. With has_unread_events, only --scan finds all of them
  findings        those of the audit, as in `list --findings`
  note, actions   what to do next. Each action has command, summary, consequence, is_suggested, and resend: whether a
                  copy from the sender then runs or is skipped

Exit codes: 0 it is found; 1 it isn't, or only a scan could tell; 2 an error.";

impl Show {
    pub(crate) fn writes_a_file(&self) -> bool {
        self.data.as_deref().is_some_and(|file| !is_stdout(file))
    }

    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let survey = Survey::new(&self.store, &store);
        let (mut pages, mut hits) = (Vec::from_iter(self.read_named(&store).await?), Hits::default());
        if pages.is_empty() && !self.entity {
            // A whole key needs no search of the whole inbox, whereas an event's id does.
            let is_whole = is_request_id(&self.target) || !full_readings(&self.target).is_empty();
            let is_key = is_whole && !self.scan.is_wanted();
            let reach = if is_key { Reach::FirstPage } else { Reach::WholeInbox };
            let lookup = Lookup { text: &self.target, limit: MAX_SIMILAR, scan: &self.scan, reach };
            hits = lookup.run(&survey).await?;
            let mut targets = Target::all(&Inbox::new(&store), &hits).await?;
            if let Some(named) = full_readings(&self.target).pop().filter(|_| targets.is_empty()) {
                targets = Box::pin(Target::by_event_id(&survey, &named, reach)).await?;
            }
            for target in targets {
                pages.extend(Page::read(&store, target, self.extras, self.depth(Depth::Search)).await?);
            }
        }
        // A replayed dead letter may have run under its request's id, so the search for a key comes first.
        if is_request_id(&self.target) && pages.is_empty() {
            return Ok(refuse(NO_REQUEST));
        }
        if pages.is_empty() {
            return self.print_similar(&survey, hits).await;
        }
        if let Some(to) = &self.data {
            let [Page { request: Some(request), .. }] = &pages[..] else {
                return Ok(refuse(
                    "--data needs exactly one event with a stored request: name a key or an id that `show` prints without --data",
                ));
            };
            if let Some(output) = write_data(request.data.as_deref(), to)? {
                return Ok(output);
            }
        }
        let text = match self.store.json {
            true => pages.iter().map(line).collect::<Result<_, _>>()?,
            false => pages.iter().map(Page::text).collect::<Vec<_>>().join("\n"),
        };
        if self.store.uses_emulator() && !self.store.json && text.contains("`pushonce ") {
            writeln!(io::stderr(), "pushonce: add --emulator to the commands below")?;
        }
        Ok(Output { text, refused: false })
    }

    fn depth(&self, by_default: Depth) -> Depth {
        if self.scan.is_wanted() { Depth::All } else { by_default }
    }

    /// The page of a whole key or of a request's id.
    async fn read_named(&self, store: &Store) -> Result<Option<Page>, BoxError> {
        let target = match self.entity {
            true => Some(Target::Key(entity_named(store, &self.target).await?)),
            false => Target::named(store, &self.target).await?,
        };
        let Some(target) = target else { return Ok(None) };
        Page::read(store, target, self.extras, self.depth(Depth::SearchUnlessDone)).await
    }

    async fn print_similar(&self, survey: &Survey<'_>, hits: Hits) -> Result<Output, BoxError> {
        let (store, mut verdict) = (survey.store, hits.verdict());
        if let Some(key) = full_readings(&self.target).pop() {
            if let Some(mistyped) = describe_unknown_consumer(survey, key.consumer().as_str()).await? {
                verdict = format!("{verdict} Also, {mistyped}.");
            } else if let Some(meant) = find_near_miss(survey, &key).await? {
                verdict = format!("{verdict} {meant}");
            }
        }
        let inbox = Inbox::new(store);
        let similar = try_join_all(hits.similar.keys().map(|key| inbox.events_of(key, Depth::Named))).await?;
        let rows: Vec<_> =
            similar.iter().filter_map(|found| found.row().cloned().map(Printed::from)).collect();
        if !self.store.json {
            let table = print_rows(false, &rows, "")?.text;
            return Ok(Output {
                text: format!("{verdict}\n{}{table}", if rows.is_empty() { "" } else { "\n" }),
                refused: true,
            });
        }
        writeln!(io::stderr(), "{verdict}")?;
        Ok(Output {
            text: rows
                .iter()
                .map(|row| line(&Partial { row, is_partial: true }))
                .collect::<Result<_, _>>()?,
            refused: true,
        })
    }
}
