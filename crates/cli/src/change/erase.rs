//! `pushonce erase`.

use std::io::{self, Write as _};

use clap::Args;
use futures_util::stream;
use pushonce::Store;
use pushonce::inbox::{Cancelled, Depth, Erased, Inbox};
use pushonce::key::Key;
use pushonce_core::__private::Mailbox;

use super::{Change, HELP, into_keys, print_all};
use crate::actions::{Action, Case};
use crate::key_text::display;
use crate::store::StoreArgs;
use crate::survey::{Reach, Survey, for_each};
use crate::target::{self, Target};
use crate::{BoxError, Output};

/// Removes the attempts, steps, results and requests of keys
///
/// Each key stays, so that a late copy is still a duplicate, and an unfinished one is cancelled. A message id covers each
/// subscription's run under that consumer. It reads every record of the store, so name all keys at once. It is safe to
/// repeat.
#[derive(Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Erase {
    #[command(flatten)]
    store: StoreArgs,
    #[arg(value_name = "TARGET", required = true, help = target::ABOUT)]
    targets: Vec<String>,
    /// Also deletes the keys themselves, so that a late copy runs again
    #[arg(long)]
    forget: bool,
    /// Only prints what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Erase {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let (mut keys, mut changes) = (Vec::new(), Vec::new());
        let survey = Survey::new(&self.store, &store);
        for key in into_keys(Target::resolve_all(&survey, &self.targets, Reach::WholeInbox).await?) {
            match key {
                Ok(key) => keys.push(key),
                Err(unknown) => changes.push(Change::refusal(unknown)),
            }
        }
        let keys = Inbox::new(&store).with_other_runs(&keys).await?;
        let keyless = match self.dry_run {
            _ if keys.is_empty() => 0,
            true => {
                changes.extend(predict_all(&store, &keys, self.forget).await?);
                count_keyless(&store).await?
            }
            false => {
                let (erased, done): (Vec<_>, Vec<_>) =
                    erase(&store, &keys, self.forget).await?.into_iter().unzip();
                changes.extend(done);
                erased.first().map_or(0, |erased| erased.keyless)
            }
        };
        let output = print_all(self.store.json, stream::iter(changes.into_iter().map(Ok))).await?;
        if !self.store.json {
            write!(io::stdout(), "{}", describe_keyless(keyless))?;
        }
        Ok(output)
    }
}

async fn erase(store: &Store, keys: &[Key], forgets: bool) -> Result<Vec<(Erased, Change)>, BoxError> {
    let (inbox, before) = (Inbox::new(store), read_all(store, keys).await?);
    let erased = if forgets { inbox.forget(keys).await? } else { inbox.erase(keys).await? };
    let describe = |(erased, mut before): (Erased, Before)| {
        before.change.deleted_requests = erased.open_requests;
        let mut change = describe(before, erased.found, forgets, false);
        if forgets && erased.has_record && erased.found != Cancelled::Running {
            change.detail +=
                " This store or role can't delete, so the key's text stays until its empty record expires.";
        }
        if !erased.earlier_keys.is_empty() {
            change.detail += &format!(
                " Its event is still stored under another key rule, so also erase {}.",
                erased.earlier_keys.iter().map(display).collect::<Vec<_>>().join(", ")
            );
            change.is_partial = true;
        }
        (erased, change)
    };
    Ok(erased.into_iter().zip(before).map(describe).collect())
}

async fn predict_all(store: &Store, keys: &[Key], forgets: bool) -> Result<Vec<Change>, BoxError> {
    let requests = Inbox::new(store).requests_of(keys).await?;
    let predict_one = |mut before: Before| {
        before.change.deleted_requests =
            before.case.key.as_ref().and_then(|key| requests.get(key)).map_or(0, Vec::len);
        let found = match before.case.found.unwrap_or(Cancelled::NotBegun) {
            Cancelled::NotBegun if before.change.deleted_requests > 0 => Cancelled::Unfinished,
            Cancelled::NotBegun if before.case.record.is_some() => Cancelled::AlreadyDone,
            found => found,
        };
        describe(before, found, forgets, true)
    };
    Ok(read_all(store, keys).await?.into_iter().map(predict_one).collect())
}

/// What a key has before its erasure.
struct Before {
    case: Case,
    change: Change,
    /// Whether it has findings or early signals, which need no record.
    has_extras: bool,
}

async fn read_all(store: &Store, keys: &[Key]) -> Result<Vec<Before>, BoxError> {
    let inbox = Inbox::new(store);
    for_each(keys, async |key| {
        let found = inbox.events_of(key, Depth::Named).await?;
        let case = Case::of_key(store, key, &found).await;
        let change = Change { deleted_steps: case.step_names(), ..Change::of_key(key, &found) };
        let has_extras =
            !inbox.findings_of(key).await?.is_empty() || !Mailbox::of(store, key)?.list().await?.is_empty();
        Ok(Before { case, change, has_extras })
    })
    .await
}

fn describe(before: Before, found: Cancelled, forgets: bool, is_dry_run: bool) -> Change {
    let Before { case, change, has_extras } = before;
    let done = match found {
        Cancelled::NotBegun if has_extras => "erased, with its signals and findings",
        Cancelled::NotBegun => {
            return change.refused("it has nothing stored. `pushonce show` checks its spelling");
        }
        Cancelled::Running => "erased and cancelled",
        _ if forgets => "erased and forgotten",
        Cancelled::AlreadyDone => "erased",
        _ => "erased and cancelled",
    };
    let planned = Case { found: Some(found), ..case }.plan(&Action::Erase { forgets });
    let rest = &planned.map(|effect| effect.consequence).unwrap_or_default();
    Change { is_partial: found == Cancelled::Running, ..change }.changed(is_dry_run, done, rest)
}

async fn count_keyless(store: &Store) -> Result<usize, BoxError> {
    let failures = Inbox::new(store).failures().await?.found;
    Ok(failures.iter().filter(|failure| failure.key.is_none()).count())
}

fn describe_keyless(count: usize) -> String {
    match count {
        0 => String::new(),
        _ => format!("Stored events without a key were not searched: `pushonce list` shows {count}.\n"),
    }
}
