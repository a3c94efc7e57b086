//! `pushonce redrive`.

mod reach;
mod report;
mod run;

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::sync::Arc;

use clap::Args;
use pushonce::Store;
use pushonce::inbox::{Inbox, Source, StoredRequest};
use pushonce::publish::{Message, PublishError, Publisher};
use pushonce::store::{BoxFuture, Page, StoreError};
use pushonce_submit::publish::CloudPubSub;

use self::reach::Reach;
use self::run::Run;
use crate::actions::FORWARDED;
use crate::change::discard::into_events;
use crate::output::{escape, unless_closed};
use crate::pubsub::{EMULATOR_HOST, PubSub, parse_name, parse_topic, short_name, trim_name};
use crate::queue::Queued;
use crate::store::{StoreArgs, retry};
use crate::survey::{self, Survey, for_each};
use crate::target::{Target, is_request_id};
use crate::{BoxError, Output};

/// Publishes received dead letters to their topic again
///
/// It is for what `replay` can't reach, such as a function. Store the dead letters with `receive` first, unless a receiver
/// does that. Each resumes under its original key, and those that were redriven before are skipped. It stops at an error
/// that would affect the rest too, such as a missing topic. Messages of one ordering key are published oldest first.
///
/// --all also takes the dead letters that pushonce itself gave up on. It holds back a dead letter whose copy may repeat
/// work, and later ones of its ordering key. Name such a dead letter by its id to redrive it anyway.
#[derive(Clone, Args)]
#[command(after_long_help = REDRIVE_HELP)]
pub(crate) struct Redrive {
    #[command(flatten)]
    store: StoreArgs,
    /// The ids of dead letters, or their keys
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// Redrives all kept dead letters of one subscription
    #[arg(long, requires = "subscription", conflicts_with = "ids")]
    all: bool,
    /// That subscription's short or full name
    #[arg(long, value_name = "NAME", requires = "all")]
    subscription: Option<String>,
    /// Destination, as projects/PROJECT/topics/TOPIC, or only TOPIC if it is in the project of the dead letters' subscription
    #[arg(long, value_name = "TOPIC", value_parser = parse_topic_or_id)]
    topic: String,
    /// Also redrives what may repeat work: messages that are held back, whose steps are no longer recorded, that other routes can't skip, or that were redriven to another topic
    #[arg(long)]
    from_start: bool,
    /// Only prints what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

const REDRIVE_HELP: &str = "\
The pushonce routes of the topic's other subscriptions skip the copies. If they couldn't, as under a message transform,
nothing is published. The check needs roles/pubsub.viewer on the topic and on its subscriptions.

With --json it prints one object per line: id, detail, outcome (published, before, would-publish, refused, failed), and if
known message_id, topic, at, consumer, key, task, bytes, error. A dry run adds repeats_steps if it may repeat finished steps.
The other text goes to stderr.

Exit codes: 0 success; 1 one was refused or held back; 2 an error.";

/// The dead letters to redrive.
#[derive(Default)]
struct Selection {
    letters: Vec<Queued>,
    /// The subscriptions of the kept dead letters that `--all` has left out.
    other_subscriptions: BTreeSet<String>,
    /// The error of a record that can't be read. The others are still redriven.
    unreadable: Option<StoreError>,
}

impl Redrive {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let (args, store) = (&self.store, self.store.open()?);
        let emulator = args.emulator("Pub/Sub", EMULATOR_HOST)?;
        let (publisher, pubsub) = (publisher(emulator.clone())?, PubSub::new(emulator)?);
        let Selection { mut letters, other_subscriptions, unreadable } = match &self.subscription {
            Some(subscription) => Box::pin(select_all(&store, subscription)).await?,
            None => Box::pin(select_named(args, &store, &self.ids)).await?,
        };
        if self.all || letters.iter().any(|letter| letter.ordering_key.is_some()) {
            letters.sort_by_key(|letter| letter.age);
        }
        let say = |text: &str| match args.json {
            true => unless_closed(writeln!(io::stderr(), "{text}")).map(drop),
            false => unless_closed(writeln!(io::stdout(), "{text}")).map(drop),
        };
        let asked = Self { topic: complete_topic(&self.topic, &letters)?, ..self.clone() };
        let Reach { subscriptions, sentences, may_repeat } =
            Box::pin(reach::find(&pubsub, &asked.topic, &letters)).await;
        sentences.iter().try_for_each(|sentence| say(&escape(sentence)))?;
        if may_repeat && !self.from_start {
            say(
                "Nothing is published. Use `pushonce replay`, which reaches only each message's own route, or accept the repeats with --from-start.",
            )?;
            return Ok(Output { text: String::new(), refused: true });
        }
        let mut run = Run::new(&asked, store, publisher, subscriptions);
        let ended = Box::pin(run.redrive(&letters)).await;
        match self.subscription.as_ref().filter(|_| letters.is_empty()) {
            Some(_) if unreadable.is_some() || args.json => {}
            Some(subscription) => say(&describe_nothing(subscription, &other_subscriptions))?,
            None => say(&run.totals())?,
        }
        ended?;
        unreadable
            .map_or(Ok(Output { text: String::new(), refused: run.has_refused }), |error| Err(error.into()))
    }
}

fn parse_topic_or_id(text: &str) -> Result<String, String> {
    parse_topic(text).or_else(|error| parse_name(text, "TOPIC").map_err(|_| error))
}

/// Puts a short name into the project of the dead letters' subscriptions, if they all have the same one.
fn complete_topic(topic: &str, letters: &[Queued]) -> Result<String, String> {
    let projects =
        letters.iter().map(|letter| Some(letter.subscription.as_ref()?.split_once("/subscriptions/")?.0));
    match Vec::from_iter(projects.collect::<BTreeSet<_>>())[..] {
        _ if topic.contains('/') || letters.is_empty() => Ok(topic.to_owned()),
        [Some(project)] => parse_topic(&format!("{project}/topics/{topic}")),
        _ => Err(format!(
            "the dead letters don't name one project, so write --topic projects/PROJECT/topics/{topic}"
        )),
    }
}

async fn select_all(store: &Store, subscription: &str) -> Result<Selection, BoxError> {
    let (letters, mut page, mut selection) = (Inbox::new(store), Page::default(), Selection::default());
    loop {
        let listed = retry(async || letters.letters(&page).await).await?;
        for entry in listed.found {
            match entry {
                Err(error) => selection.unreadable = Some(error),
                Ok(entry) if !entry.is_open() => {}
                // A function's failed event has no other way back, and may have no retries.
                Ok(entry) if entry.source == Source::Unfinished && entry.can_replay() => {}
                Ok(entry) if is_from_subscription(&entry, subscription) => {
                    selection.letters.push(Queued::of(&entry));
                }
                Ok(entry) => {
                    selection
                        .other_subscriptions
                        .extend(entry.subscription.as_deref().map(short_name).map(escape));
                }
            }
        }
        let Some(next) = listed.next else { return Ok(selection) };
        page.after = Some(next);
    }
}

async fn select_named(args: &StoreArgs, store: &Store, texts: &[String]) -> Result<Selection, BoxError> {
    let (survey, inbox) = (Survey::new(args, store), Inbox::new(store));
    let resolve = async |text: &String| match is_request_id(text) {
        true => Ok(Target::Unknown(text.clone(), String::new())),
        false => Target::resolve(&survey, text, survey::Reach::WholeInbox).await,
    };
    let events = into_events(store, for_each(texts, resolve).await?).await?;
    let letters = for_each(texts.iter().zip(events), async |(text, events)| {
        let id = match &events.into_iter().flatten().filter_map(|event| event.id).collect::<Vec<_>>()[..] {
            [] => text.clone(),
            [id] => id.clone(),
            ids => {
                return Err(
                    format!("{text:?} has several dead letters, so name one: {}", ids.join(", ")).into()
                );
            }
        };
        // The redrive reads it again, and reports any error as that dead letter's.
        let entry = inbox.show(&id).await.ok().flatten();
        Ok(entry.map_or_else(|| Queued::unknown(id), |entry| Queued::of(&entry)))
    });
    Ok(Selection { letters: letters.await?, ..Selection::default() })
}

fn describe_nothing(subscription: &str, others: &BTreeSet<String>) -> String {
    let others = match others.iter().map(String::as_str).collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => String::new(),
        names => format!(" It has some of {names}."),
    };
    format!(
        "Nothing to redrive: the store has no open dead letter of {}.{others}\n{FORWARDED}",
        escape(subscription)
    )
}

fn is_from_subscription(entry: &StoredRequest, name: &str) -> bool {
    let full = entry.subscription.as_deref().unwrap_or_default();
    [full, short_name(full)].contains(&trim_name(name))
}

fn publisher(emulator: Option<String>) -> Result<Arc<dyn Publisher>, BoxError> {
    let google = CloudPubSub::builder();
    Ok(Arc::new(Retrying(match emulator {
        Some(host) => google.emulator(host).build()?,
        None => google.build()?,
    })))
}

/// All copies of a dead letter run under one key, so even a publish that may have succeeded can be repeated.
#[derive(Debug)]
struct Retrying(CloudPubSub);

impl Publisher for Retrying {
    fn publish<'a>(
        &'a self,
        topic: &'a str,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        Box::pin(pushonce_core::retry::retry(PublishError::is_transient, || self.0.publish(topic, message)))
    }
}
