//! `pushonce keys`: the hidden commands of release 0.1.2, with their arguments, JSON and exit codes.

mod event_report;
mod find;
mod list;

use std::io::{self, Write as _};

use clap::{Args, Subcommand};
use pushonce::inbox::{Depth, Inbox};
use pushonce::store::Reset;
use pushonce::{IntoKey as _, Key, Store};
use serde_json::json;

use crate::change::{cancel, erase, reset};
use crate::key_text::{entity_named, first_recorded, full_readings, readings};
use crate::output::{escape, line, render};
use crate::rows::Limit;
use crate::show::page::{Extras, Page};
use crate::store::StoreArgs;
use crate::target::{Target, describe_unknown_consumer, reject_lookalike};
use crate::{BoxError, Output, purge};

/// Deprecated: use show, list, reset, cancel, erase and purge
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Keys {
    #[command(flatten)]
    store: StoreArgs,
    #[command(subcommand)]
    command: Command,
}

const HELP: &str = "\
With --json, `get` prints one document (null if the key has no record), and `list` and `find` print one object per line:
  consumer, key   the consumer name and the idempotency key
  display         both as people read them; every command accepts this form
  event_status    as in `pushonce list`
  status          held, lapsed, released, started, done, expired
  left_seconds    the remaining lease or ttl; null if the key is free
  state           claimed, released, done: the state in the record, at any age
  verb            the execution mode: lock, mutex, at_most_once
  fence           the fencing token, which rises with each claim and release
  runs            how many runs began before this claim and recorded no success
  ended           how the last of them ended: fresh, failed, unknown
  age_seconds, lease_seconds, ttl_seconds
  receipt         null, or progress (started, finished, rejected), at, message, delivery
  written_at, expires_at, data_bytes
  steps           what the next run need not repeat: name, at, finished, and value with --values
  attempts        the last five runs: run, at, duration_ms, outcome, step, error, trace_id, replay
  version         only for an entity of `newest`: the newest that it has begun
  due_at          only for a key that waits for a timer
  signal          from `get`, only for a key that waits for one: its name
  signals         from `get`, only if it has been sent some: name, sent_at
  is_cancelled    only for a key that an operator has made done
  failure         from `get`: null, or what `list --state failed` prints for this key
`list --state failed` prints consumer, key, display, step, error, runs, since, last_at, is_running, and
  kind            failing (its sender may retry), stuck (no result), dead-lettered, lost (at most once),
                  incomplete (acked although a step failed)
  pattern         the error, with * for ids and numbers
  dead_letter     null, or id, state, source, can_replay, subscription, needs_from_start, received_at, omitted
`reset` prints reset (freed, free, held, overtaken), consumer, key, left_seconds, steps, or null if the key has no record. `purge` prints purged.
`cancel` prints consumer, key, and found: unfinished, running, not-begun, already-done.
`erase` prints one such object per line, with requests (how many it had) and has_record (whether its text stays) and
earlier_keys (under which its events are still stored).
`find` prints a stored event as id, consumer, key, display, status (its state), event_id, reason, received_at.

Exit codes: 0 success; 1 the key has no record, is held (`reset`) or is not wholly erased; 2 an error.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Shows a key; exit code 1 if it has no record
    #[command(alias = "show")]
    Get {
        #[command(flatten)]
        named: KeyArgs,
        /// Names an entity of `serialize` instead of a key
        #[arg(long)]
        entity: bool,
        /// Includes step values, which may be confidential
        #[arg(long)]
        values: bool,
    },
    /// Finds keys by their text or an event's id; exit code 1 unless one matches exactly
    Find(find::Find),
    /// Lists keys in storage order
    List(list::List),
    /// Frees a key, so that its work runs again
    Reset {
        #[command(flatten)]
        named: KeyArgs,
        #[command(flatten)]
        options: reset::Options,
    },
    /// Makes a key done without running the rest of its work
    Cancel {
        #[command(flatten)]
        named: KeyArgs,
        #[arg(long, hide = true)]
        entity: bool,
    },
    /// Removes the attempts, steps, results, responses and requests of keys
    Erase {
        /// Keys as CONSUMER:KEY, or a consumer and then its keys
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        /// Also deletes the keys themselves, so that a late copy runs again
        #[arg(long)]
        forget: bool,
    },
    /// Deletes all expired records
    Purge(Limit),
}

#[derive(Debug, Args)]
struct KeyArgs {
    /// The handler's consumer name, or CONSUMER:KEY as lists show it
    consumer: String,
    /// The key (after `--` if it starts with `-`)
    key: Option<String>,
}

impl Keys {
    /// Whether the command only reads.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.command, Command::Get { .. } | Command::Find(_) | Command::List(_))
    }

    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        match &self.command {
            Command::Get { named, entity, values } => Box::pin(self.get(named, *entity, *values)).await,
            Command::Find(find) => Box::pin(find.run(&self.store)).await,
            Command::List(list) => Box::pin(list.run(&self.store)).await,
            Command::Reset { named, options } => Box::pin(self.reset(named, options)).await,
            Command::Cancel { entity: true, .. } => {
                Err("an entity can't be cancelled: name the key of its event".into())
            }
            Command::Cancel { named, .. } => Box::pin(self.cancel(named)).await,
            Command::Erase { keys, forget } => Box::pin(self.erase(keys, *forget)).await,
            Command::Purge(limit) => Box::pin(purge::purge(&self.store, limit)).await,
        }
    }

    async fn get(&self, named: &KeyArgs, is_entity: bool, values: bool) -> Result<Output, BoxError> {
        let (store, key) = named.resolve(&self.store, is_entity).await?;
        let page =
            Page::read(&store, Target::Key(key.clone()), Extras { values, request: false }, Depth::Named)
                .await?;
        let text = page.as_ref().map(Page::text);
        let Some(record) = page.and_then(|page| page.record) else {
            return self.unknown(&store, &key, text).await;
        };
        let record = record.with_failure(Inbox::new(&store).failures_of(&key).await?.into_iter().next());
        render(self.store.json, &record, || text.unwrap_or_default(), false)
    }

    async fn unknown(&self, store: &Store, key: &Key, rest: Option<String>) -> Result<Output, BoxError> {
        let mut text =
            format!("There is no record of {}.\n{}", escape(&key.to_string()), rest.unwrap_or_default());
        if !self.store.json {
            text += &list::other_consumers(store, key.consumer().as_str()).await.unwrap_or_default();
        }
        render(self.store.json, &json!(null), || text, true)
    }

    async fn reset(&self, named: &KeyArgs, options: &reset::Options) -> Result<Output, BoxError> {
        let (store, key) = named.resolve(&self.store, options.entity).await?;
        let (Some((result, steps)), change) = options.reset(&store, &key, false).await? else {
            return self.unknown(&store, &key, None).await;
        };
        let (word, left) = match result {
            Reset::Freed => ("freed", None),
            Reset::Free => ("free", None),
            Reset::Held { left } => ("held", Some(left.as_secs_f64())),
            Reset::Overtaken => ("overtaken", None),
        };
        let report = json!({
            "reset": word, "consumer": key.consumer().as_str(), "key": key.text(), "left_seconds": left, "steps": steps,
        });
        render(self.store.json, &report, || change.text(), change.is_refused())
    }

    async fn cancel(&self, named: &KeyArgs) -> Result<Output, BoxError> {
        let (store, key) = named.resolve(&self.store, false).await?;
        reject_lookalike(&store, &key, named.key.as_ref().unwrap_or(&named.consumer)).await?;
        if store.read(&key).await?.is_none()
            && let Some(mistyped) = describe_unknown_consumer(&store, key.consumer().as_str()).await?
        {
            writeln!(io::stderr(), "pushonce: warning: {mistyped}")?;
        }
        let (found, change) = cancel::cancel(&store, &key, (Depth::Named, Vec::new()), false).await?;
        let report =
            json!({ "consumer": key.consumer().as_str(), "key": key.text(), "found": cancel::name(found) });
        render(self.store.json, &report, || change.text(), false)
    }

    async fn erase(&self, words: &[String], forgets: bool) -> Result<Output, BoxError> {
        let (store, mut keys) = (self.store.open()?, Vec::new());
        let named = match words {
            [consumer, texts @ ..] if !consumer.contains(':') && !texts.is_empty() => {
                texts.iter().map(|text| format!("{consumer}:{text}")).collect()
            }
            _ => words.to_vec(),
        };
        for (index, text) in named.iter().enumerate() {
            let key = first_recorded(&store, full_readings(text)).await?;
            let key =
                key.ok_or_else(|| format!("key {} is not CONSUMER:KEY, so nothing is erased", index + 1))?;
            reject_lookalike(&store, &key, text).await?;
            keys.extend(Some(key).filter(|key| !keys.contains(key)));
        }
        let (mut output, mut keyless) = (Output::default(), 0);
        for (erased, change) in erase::erase(&store, &keys, forgets).await? {
            keyless = erased.keyless;
            let report = json!({
                "consumer": erased.key.consumer().as_str(), "key": erased.key.text(), "found": cancel::name(erased.found),
                "requests": erased.requests, "has_record": erased.has_record, "earlier_keys": erase::earlier_keys(&erased),
            });
            output.text += &if self.store.json { line(&report)? } else { change.text() };
            output.refused |= change.is_refused();
        }
        if !self.store.json {
            output.text += &erase::describe_keyless(keyless);
        }
        Ok(output)
    }
}

impl KeyArgs {
    async fn resolve(&self, args: &StoreArgs, is_entity: bool) -> Result<(Store, Key), BoxError> {
        let named =
            self.key.as_deref().map(|text| (&*self.consumer, text)).or_else(|| self.consumer.split_once(':'));
        let (consumer, text) = named.ok_or("expected CONSUMER KEY, or CONSUMER:KEY")?;
        if is_entity {
            let store = args.open()?;
            let key = entity_named(&store, &format!("{consumer}:{text}")).await?;
            return Ok((store, key));
        }
        let (literal, store) = ((consumer, text).into_key()?, args.open()?);
        let key = first_recorded(&store, readings(literal.consumer(), text)).await?;
        Ok((store, key.unwrap_or(literal)))
    }
}
