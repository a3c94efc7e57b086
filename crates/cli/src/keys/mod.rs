//! `pushonce keys`: shows, lists, resets, cancels, erases and purges keys.

mod attempt;
pub(crate) mod cancel;
mod erase;
mod event_report;
mod find;
mod list;
mod purge;
mod report;
mod signals;

use clap::{Args, Subcommand};
use pushonce::inbox::Inbox;
use pushonce::store::{Force, Reset};
use pushonce::{IntoKey as _, Key, Store};
use serde_json::json;

use self::report::KeyReport;
use self::signals::SignalReport;
use crate::key_text::{display, entity_readings, full_readings, readings, spell_out};
use crate::list::Limit;
use crate::output::{escape, format_duration, render};
use crate::store::{StoreArgs, retry};
use crate::{BoxError, Output};

/// Shows, lists, resets, cancels, erases and purges keys.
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
    Get(GetArgs),
    /// Finds keys by their text or an event's id, without knowing the consumer; exit code 1 if none is found
    ///
    /// Without --scan it finds whole keys, and unfinished work by its event's id or a part of its key. If only a scan
    /// can tell, it says so.
    Find(find::Find),
    /// Lists keys in storage order
    List(list::List),
    /// Frees a key, so that its work runs again
    ///
    /// The next delivery runs the work again, even if it was done before. A reset publishes nothing. If the message was
    /// acked, publish it again. Instances that cache done keys (`Cached`) may skip the message for another 30 seconds.
    ///
    /// The record stays, and the old holder can't write any more. If the key is held, the CLI changes nothing,
    /// prints the remaining lease time, and exits with 1.
    ///
    /// The next run resumes after the steps that an unfinished run has recorded. The output lists them.
    Reset(ResetArgs),
    /// Makes a key done without running the rest of its work
    ///
    /// Its steps and stored requests are deleted, and its timer does nothing. A run in flight can't record another step.
    /// A key without a record is done for 7 days.
    Cancel(KeyArgs),
    /// Removes the attempts, steps, results, responses and requests of keys
    ///
    /// Each key stays, so that a late copy is still a duplicate, and an unfinished one is cancelled. It reads every
    /// record of the store, so name all keys at once. It is safe to repeat.
    Erase(erase::Erase),
    /// Deletes all expired records
    ///
    /// This only saves space, because an expired key is free anyway. On Datastore and Firestore use a TTL policy
    /// instead, because a purge reads every record and each read is billed. Buckets can't be purged, so use a lifecycle rule.
    Purge(Limit),
}

#[derive(Debug, Args)]
struct KeyArgs {
    /// The handler's consumer name, or CONSUMER:KEY as lists show it
    consumer: String,
    /// The key (after `--` if it starts with `-`)
    key: Option<String>,
    /// Names an entity of `serialize` instead of a key, with the version that `newest` remembers
    #[arg(long)]
    entity: bool,
}

#[derive(Debug, Args)]
struct GetArgs {
    #[command(flatten)]
    named: KeyArgs,
    /// Includes step values, which may be confidential
    #[arg(long)]
    values: bool,
}

#[derive(Debug, Args)]
struct ResetArgs {
    #[command(flatten)]
    named: KeyArgs,
    /// Frees even a held key; two runs may then overlap
    #[arg(long)]
    force: bool,
    /// Also drops the recorded steps and the signals, so that the next run repeats them
    #[arg(long, alias = "from-start")]
    drop_steps: bool,
    /// Drops only this step or signal, so that the next run repeats it
    #[arg(long, value_name = "NAME", conflicts_with_all = ["drop_steps", "skip_step"])]
    step: Option<String>,
    /// Accepts this step, whose value could not be stored; later runs get null for it
    #[arg(long, value_name = "NAME", conflicts_with = "drop_steps")]
    skip_step: Option<String>,
}

impl Keys {
    /// Whether the command only reads.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.command, Command::Get(_) | Command::Find(_) | Command::List(_))
    }

    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        match &self.command {
            Command::Get(get) => self.get(get).await,
            Command::Find(find) => find.run(&self.store).await,
            Command::List(list) => list.run(&self.store).await,
            Command::Reset(reset) => self.reset(reset).await,
            Command::Cancel(named) => cancel::cancel(&self.store, named).await,
            Command::Erase(erase) => erase.run(&self.store).await,
            Command::Purge(limit) => purge::purge(&self.store, limit).await,
        }
    }

    async fn get(&self, args: &GetArgs) -> Result<Output, BoxError> {
        let (store, key) = args.named.resolve(&self.store).await?;
        let key = &key;
        let Some(found) = store.inspect(key).await? else { return self.unknown(&store, key).await };
        let steps = match found.record.steps() {
            // They are in chunks.
            Err(pushonce::store::StoreError::Refused { .. }) => store.steps(key, &found.record).await?,
            steps => steps.unwrap_or_default(),
        };
        let mut report = KeyReport::of(key.consumer().as_str(), key.text(), &found).with_steps(&steps);
        report = report.with_failures(Inbox::new(&store).failures_of(key).await?.into_iter().map(Into::into));
        if found.record.parked().is_some() {
            report = report.with_wait(Inbox::new(&store).waiting_for(key).await?);
        }
        report.signals = SignalReport::all(&store, key).await?;
        if args.values {
            report = report.with_values(&found, steps);
        }
        render(self.store.json, &report, || report.details(), false)
    }

    async fn unknown(&self, store: &Store, key: &Key) -> Result<Output, BoxError> {
        let mut text = format!("There is no record of {}.\n", escape(&key.to_string()));
        if !self.store.json {
            for signal in SignalReport::all(store, key).await? {
                text += &format!("It has the signal {}.\n", escape(&signal.description()));
            }
            text += &list::other_consumers(store, key.consumer().as_str()).await.unwrap_or_default();
        }
        render(self.store.json, &json!(null), || text, true)
    }

    async fn reset(&self, args: &ResetArgs) -> Result<Output, BoxError> {
        let force = if args.force { Force::Yes } else { Force::No };
        let (store, key) = args.named.resolve(&self.store).await?;
        let key = &key;
        let inbox = Inbox::new(&store);
        let done = match (&args.step, &args.skip_step) {
            (Some(step), _) => inbox.rerun_step(key, step, force).await?,
            (_, Some(step)) => inbox.skip_step(key, step, force).await?,
            _ if args.drop_steps => inbox.restart(key, force).await?,
            _ => inbox.reset(key, force).await?,
        };
        let (word, left, text) = match done {
            Reset::Freed if args.named.entity => {
                ("freed", None, "is free and has no version, so even an old event runs. Send the latest one now, after a reset of its key if it has run before".to_owned())
            }
            Reset::Freed => {
                ("freed", None, "is free: its work runs again with the next delivery or replay. If its message was acked and is not stored, publish it again".to_owned())
            }
            Reset::Free => ("free", None, "was free already".to_owned()),
            Reset::Held { left } if inbox.waiting_for(key).await?.is_some() => {
                ("held", Some(left), "waits for its timer: use `keys cancel` to stop it, or `replay --now` to run it".to_owned())
            }
            Reset::Held { left } => {
                let left_words = format_duration(left);
                ("held", Some(left), format!("is held for another {left_words}: wait, or use --force"))
            }
            Reset::Overtaken => {
                ("overtaken", None, "was claimed meanwhile, so it was not reset: check it again".to_owned())
            }
        };
        let (consumer, shown) = (key.consumer().as_str(), escape(&key.to_string()));
        let left = left.map(|left| left.as_secs_f64());
        let refused = matches!(done, Reset::Held { .. } | Reset::Overtaken);
        let record = if refused { None } else { store.inspect(key).await?.map(|found| found.record) };
        if record.is_none() && !refused {
            return self.unknown(&store, key).await;
        }
        let steps = match record {
            Some(record) => store.steps(key, &record).await?,
            None => Vec::new(),
        };
        let steps: Vec<_> = steps.into_iter().map(|step| step.name).collect();
        let report = json!({
            "reset": word, "consumer": consumer, "key": key.text(), "left_seconds": left, "steps": steps,
        });
        let kept = match steps.as_slice() {
            [] => String::new(),
            steps => {
                let steps = escape(&steps.join(", "));
                format!(
                    "It keeps these steps, which will not run again: {steps}. To repeat them, use --step NAME or --drop-steps.\n"
                )
            }
        };
        render(self.store.json, &report, || format!("{shown} {text}.\n{kept}"), refused)
    }
}

impl KeyArgs {
    async fn resolve(&self, args: &StoreArgs) -> Result<(Store, Key), BoxError> {
        let named =
            self.key.as_deref().map(|text| (&*self.consumer, text)).or_else(|| self.consumer.split_once(':'));
        let (consumer, text) = named.ok_or("expected CONSUMER KEY, or CONSUMER:KEY")?;
        if self.entity {
            let store = args.open()?;
            let key = first_recorded(&store, entity_readings(consumer, text)).await?;
            return Ok((store, key.ok_or("the entity is blank")?));
        }
        let (literal, store) = ((consumer, text).into_key()?, args.open()?);
        let key = first_recorded(&store, readings(literal.consumer(), text)).await?;
        Ok((store, key.unwrap_or(literal)))
    }
}

/// Fails if two keys are displayed as this text, before a change that can't be undone.
async fn reject_lookalike(store: &Store, key: &Key, typed: &str) -> Result<(), BoxError> {
    let show = |key: &Key| display(key.consumer().as_str(), key.text());
    let shown = show(key);
    if !typed.trim().ends_with(shown.split_once(':').unwrap_or_default().1) {
        return Ok(());
    }
    for other in full_readings(&shown).into_iter().filter(|other| other != key && show(other) == shown) {
        if retry(async || store.read(&other).await).await?.is_some() {
            let (one, other) = (spell_out(key), spell_out(&other));
            return Err(format!("two keys are displayed like this: name one as '{one}' or '{other}'").into());
        }
    }
    Ok(())
}

/// The first of these readings that has a record, or else the last, which is the most interpreted.
pub(crate) async fn first_recorded(store: &Store, mut readings: Vec<Key>) -> Result<Option<Key>, BoxError> {
    let last = readings.pop();
    for key in readings {
        if retry(async || store.read(&key).await).await?.is_some() {
            return Ok(Some(key));
        }
    }
    Ok(last)
}
