//! `pushonce redrive`.

mod report;

use std::io::{self, Write as _};
use std::ops::ControlFlow;
use std::sync::Arc;

use clap::Args;
use indicatif::ProgressBar;
use pushonce::Store;
use pushonce::publish::Publisher;
use pushonce::store::Page;
use pushonce_submit::Tasks;
use pushonce_submit::dead_letter::{DeadLetterEntry, DeadLetterState, DeadLetters, Source};

use self::report::{RedriveReport, is_fatal};
use crate::actions::REDRIVE_REACH;
use crate::change::discard::into_events;
use crate::output::{escape, line, unless_closed};
use crate::progress;
use crate::store::{StoreArgs, retry};
use crate::target::{Target, is_request_id};
use crate::{BoxError, Output};

/// Republishes dead letters to a topic
///
/// It is for messages that came through a dead-letter topic, which `replay` can't run. It first resets a rejected key,
/// and skips messages that were redriven before. It stops at an error that would affect the rest too, such as a missing
/// topic.
#[derive(Debug, Args)]
#[command(after_long_help = REDRIVE_HELP)]
pub(crate) struct Redrive {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    options: Options,
}

const REDRIVE_HELP: &str = "\
With --json it prints one object per line: id, outcome (published, before, would-publish, refused, failed), and if known
message_id, topic, at, consumer, key, task, bytes, error.

Exit codes: 0 success; 1 one was refused; 2 an error.";

impl Redrive {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        Box::pin(self.options.run(&self.store, self.store.open()?)).await
    }
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The ids of dead letters, or their keys
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// Redrives all kept dead letters of one subscription
    #[arg(long, requires = "subscription", conflicts_with = "ids")]
    all: bool,
    /// That subscription's short or full name
    #[arg(long, value_name = "NAME", requires = "all")]
    subscription: Option<String>,
    /// Destination, as projects/PROJECT/topics/TOPIC
    #[arg(long, value_name = "TOPIC", value_parser = topic)]
    topic: String,
    /// Also redrives messages whose key's history is gone, so that all of their steps run
    #[arg(long)]
    from_start: bool,
    /// Only prints what would happen
    #[arg(long)]
    dry_run: bool,
}

/// A redrive under way.
struct Run {
    letters: DeadLetters,
    tasks: Tasks,
    publisher: Arc<dyn Publisher>,
    progress: ProgressBar,
    json: bool,
    refused: bool,
}

impl Options {
    pub(crate) async fn run(&self, args: &StoreArgs, store: Store) -> Result<Output, BoxError> {
        let total = (!self.all).then_some(self.ids.len());
        let mut run = Run {
            letters: DeadLetters::new(store.clone()),
            tasks: Tasks::new(store.clone()),
            publisher: publisher(args)?,
            progress: progress::start(total, "redriven"),
            json: args.json,
            refused: false,
        };
        match &self.subscription {
            None => {
                for text in &self.ids {
                    let id = Box::pin(find_id(args, &store, text)).await?;
                    if run.one(self, &id).await? == ControlFlow::Break(()) {
                        break;
                    }
                }
            }
            Some(subscription) => Box::pin(run.all(self, subscription)).await?,
        }
        let text = if self.dry_run && !run.json && !run.refused {
            format!("{REDRIVE_REACH}\n")
        } else {
            String::new()
        };
        Ok(Output { text, refused: run.refused })
    }
}

impl Run {
    async fn all(&mut self, asked: &Options, subscription: &str) -> Result<(), BoxError> {
        let mut page = Page::default();
        let mut unreadable = None;
        loop {
            let listed = retry(async || self.letters.list(&page).await).await?;
            for entry in listed.found {
                let entry = match entry {
                    Ok(entry) => entry,
                    // The others are still redriven.
                    Err(error) => {
                        unreadable = Some(error);
                        continue;
                    }
                };
                let wanted = entry.state == DeadLetterState::Kept
                    && entry.source != Source::Unfinished
                    && is_from_subscription(&entry, subscription);
                if wanted && self.one(asked, &entry.id).await? == ControlFlow::Break(()) {
                    return Ok(());
                }
            }
            let Some(next) = listed.next else { return unreadable.map_or(Ok(()), |error| Err(error.into())) };
            page.after = Some(next);
        }
    }

    /// Redrives one dead letter. Returns `Break` if stdout is closed.
    async fn one(&mut self, asked: &Options, id: &str) -> Result<ControlFlow<()>, BoxError> {
        let redrive = self.letters.redrive(id).follow(self.tasks.clone());
        let redrive = if asked.dry_run { redrive.dry_run() } else { redrive };
        let redrive = if asked.from_start { redrive.from_start() } else { redrive };
        let done = redrive.to(&self.publisher, &asked.topic).await;
        let shared = done.as_ref().is_err_and(is_fatal);
        self.refused |= done.is_err();
        let report = RedriveReport::of(id, &done);
        let text = if self.json {
            line(&report)?
        } else {
            format!("{}: {}\n", escape(id), escape(&report.description))
        };
        let flow = self.progress.suspend(|| unless_closed(io::stdout().write_all(text.as_bytes())))?;
        self.progress.inc(1);
        match done {
            Err(error) if shared => Err(error.into()),
            _ => Ok(flow),
        }
    }
}

/// The id of the one dead letter that this text stands for. Any other text is returned, and refused as an unknown id.
async fn find_id(args: &StoreArgs, store: &Store, text: &str) -> Result<String, BoxError> {
    if is_request_id(text) {
        return Ok(text.to_owned());
    }
    let events = into_events(store, vec![Target::resolve(args, store, text).await?]).await?;
    match &events.into_iter().flatten().filter_map(|event| event.id).collect::<Vec<_>>()[..] {
        [] => Ok(text.to_owned()),
        [id] => Ok(id.clone()),
        ids => Err(format!("{text:?} has several dead letters, so name one: {}", ids.join(", ")).into()),
    }
}

/// Whether the dead letter is from this subscription: `projects/p/subscriptions/s`, or `s`.
pub(crate) fn is_from_subscription(entry: &DeadLetterEntry, name: &str) -> bool {
    let full = entry.subscription.as_deref().unwrap_or_default();
    full == name || full.rsplit('/').next() == Some(name)
}

/// A topic by its full name.
fn topic(text: &str) -> Result<String, String> {
    let parts: Vec<_> = text.split('/').collect();
    match parts[..] {
        ["projects", project, "topics", topic] if !project.is_empty() && !topic.is_empty() => {
            Ok(text.to_owned())
        }
        _ => Err("expected projects/PROJECT/topics/TOPIC".to_owned()),
    }
}

fn publisher(args: &StoreArgs) -> Result<Arc<dyn Publisher>, BoxError> {
    let google = pushonce_submit::publish::CloudPubSub::builder();
    Ok(Arc::new(match args.emulator("Pub/Sub", "PUBSUB_EMULATOR_HOST")? {
        Some(host) => google.emulator(host).build()?,
        None => google.build()?,
    }))
}
