//! `pushonce reset`.

use clap::Args;
use futures_util::{StreamExt as _, stream};
use pushonce::inbox::{Depth, EventStatus, Inbox, KeyEvents};
use pushonce::store::{self, Force, Status};
use pushonce::{Key, Store};
use pushonce_core::__private::is_step_or_item;

use super::{Change, HELP, Outcome, into_keys, name_steps, own_status, print_all, step_names};
use crate::event_row::can_replay;
use crate::key_text::entity_named;
use crate::output::format_duration;
use crate::store::StoreArgs;
use crate::target::{self, Target};
use crate::{BoxError, Output};

/// Frees a key, so that its work can run again even if it is done
///
/// It runs nothing itself: replay the event, or send it again. An unfinished key resumes after its steps, and one that
/// is done or cancelled repeats them all. Instances that cache done keys (`Cached`) may skip it for another 30 seconds.
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Reset {
    #[command(flatten)]
    store: StoreArgs,
    #[arg(value_name = "TARGET", required = true, help = target::ABOUT)]
    targets: Vec<String>,
    #[command(flatten)]
    options: Options,
    /// Only prints what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Frees even a running or waiting key; two runs may then overlap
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
    /// Names an entity of `serialize` as CONSUMER:ENTITY, which then forgets its newest version
    #[arg(long)]
    pub(crate) entity: bool,
}

/// What a reset has found, and the steps that the key keeps.
pub(crate) type Freed = (store::Reset, Vec<String>);

impl Reset {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let mut keys = Vec::new();
        if self.options.entity {
            for text in &self.targets {
                keys.push(Ok(entity_named(&store, text).await?));
            }
        } else {
            keys = into_keys(Target::resolve_all(&self.store, &store, &self.targets).await?);
        }
        let changes = stream::iter(keys).then(async |key| match key {
            Ok(key) => Ok(Box::pin(self.options.reset(&store, &key, self.dry_run)).await?.1),
            Err(unknown) => Ok(Change::refusal(unknown)),
        });
        print_all(self.store.json, changes).await
    }
}

impl Options {
    /// `None` if the key has no record.
    pub(crate) async fn reset(
        &self,
        store: &Store,
        key: &Key,
        is_dry_run: bool,
    ) -> Result<(Option<Freed>, Change), BoxError> {
        let inbox = Inbox::new(store);
        let before = inbox.events_of(key, Depth::Named).await?;
        let change = Change::of_key(key, &before);
        let Some(stored) = &before.stored else {
            return Ok((
                None,
                change.with(Outcome::Refused, "it has no record, so its next delivery runs anyway."),
            ));
        };
        let steps = step_names(store, key, Some(stored)).await;
        let (result, kept) = match is_dry_run {
            true => self.predict(Status::of(stored), &steps)?,
            false => {
                let result = self.apply(&inbox, key).await?;
                (result, step_names(store, key, store.read(key).await?.as_ref()).await)
            }
        };
        let is_waiting = stored.record.parked().is_some();
        let refusal = match result {
            store::Reset::Held { .. } if is_waiting => {
                "it waits for its timer: use `pushonce cancel` to stop it, or `pushonce replay --now` to run it.".to_owned()
            }
            store::Reset::Held { left } => {
                format!("it is running, or has crashed and is free in {}: wait, or use --force.", format_duration(left))
            }
            store::Reset::Overtaken => "a run has claimed it meanwhile: check it again.".to_owned(),
            _ => {
                let deleted_steps = steps.into_iter().filter(|step| !kept.contains(step)).collect();
                let rest = self.describe(&before, &kept, is_waiting);
                let change = Change { deleted_steps, ..change }.changed(is_dry_run, "reset", &rest);
                return Ok((Some((result, kept)), change));
            }
        };
        Ok((Some((result, Vec::new())), change.with(Outcome::Refused, refusal)))
    }

    async fn apply(&self, inbox: &Inbox, key: &Key) -> Result<store::Reset, store::StoreError> {
        let force = if self.force { Force::Yes } else { Force::No };
        match (&self.step, &self.skip_step) {
            (Some(step), _) => inbox.rerun_step(key, step, force).await,
            (_, Some(step)) => inbox.skip_step(key, step, force).await,
            _ if self.drop_steps => inbox.restart(key, force).await,
            _ => inbox.reset(key, force).await,
        }
    }

    fn predict(&self, status: Status, steps: &[String]) -> Result<Freed, BoxError> {
        if let Some(name) = self.step.as_ref().or(self.skip_step.as_ref())
            && !steps.iter().any(|step| is_step_or_item(step, name))
        {
            return Err(
                format!("the key has no recorded step `{name}`: `pushonce show` lists their names").into()
            );
        }
        let is_dropped = |step: &String| {
            self.drop_steps || self.step.as_ref().is_some_and(|name| is_step_or_item(step, name))
        };
        let result = match status {
            Status::Held { left } if !self.force => store::Reset::Held { left },
            _ => store::Reset::Freed,
        };
        Ok((result, steps.iter().filter(|step| !is_dropped(step)).cloned().collect()))
    }

    fn describe(&self, before: &KeyEvents, kept: &[String], is_waiting: bool) -> String {
        if self.entity {
            return "It has no version, so even an old event runs. Send the latest one now, after a reset of its key if \
                    it has run before."
                .to_owned();
        }
        let next =
            match before.events.iter().any(|event| can_replay(event) && event.status <= EventStatus::Stale) {
                _ if is_waiting => "Its timer still wakes it.",
                true => "It runs with its next delivery, or with `pushonce replay`.",
                false => "It runs with its next delivery, so if its message was acked, send it again.",
            };
        let steps = match own_status(before) {
            _ if !kept.is_empty() => {
                format!("That run skips {}, unless you add --step NAME or --drop-steps.", name_steps(kept))
            }
            Some(EventStatus::Done | EventStatus::Cancelled) => {
                "That run repeats every step, because a success or a cancel deletes their record.".to_owned()
            }
            _ => "That run begins with the first step.".to_owned(),
        };
        format!("{next} {steps}")
    }
}
