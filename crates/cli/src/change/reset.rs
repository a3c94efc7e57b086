//! `pushonce reset`.

use clap::Args;
use pushonce::Store;
use pushonce::inbox::{Depth, Inbox};
use pushonce::key::Key;
use pushonce::store::{self, Force, Status};

use super::{Change, HELP, into_keys, overlap, print_all};
use crate::actions::{Action, Case, StepChange};
use crate::key_text::{entity_named, find_name};
use crate::store::StoreArgs;
use crate::survey::{Reach, Survey, for_each};
use crate::target::{self, Target};
use crate::{BoxError, Output};

/// Frees a key, so that its work can run again even if it is done
///
/// It runs nothing itself: replay the event, or send it again. An unfinished key resumes after its steps, and one that
/// is done or cancelled repeats them all.
#[derive(Args)]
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
struct Options {
    /// Frees even a running or waiting key; two runs may then overlap
    #[arg(long)]
    force: bool,
    /// Also drops the recorded steps and the signals, so that the next run repeats them
    #[arg(long)]
    drop_steps: bool,
    /// Drops only this step or signal, so that the next run repeats it
    #[arg(long, value_name = "NAME", conflicts_with_all = ["drop_steps", "skip_step"])]
    step: Option<String>,
    /// Accepts this step, whose value could not be stored; later runs get null for it
    #[arg(long, value_name = "NAME", conflicts_with = "drop_steps")]
    skip_step: Option<String>,
    /// Names an entity of `serialize` as CONSUMER:ENTITY, which then forgets its newest version
    #[arg(long)]
    entity: bool,
}

const ENTITY_RESET: &str = "It has no version, so even an old event runs. Send the latest one now, after a reset of its key if it has run before.";

impl Reset {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let keys = if self.options.entity {
            for_each(&self.targets, async |text| entity_named(&store, text).await.map(Ok)).await?
        } else {
            let survey = Survey::new(&self.store, &store);
            into_keys(Target::resolve_all(&survey, &self.targets, Reach::WholeInbox).await?)
        };
        let changes = keys.into_iter().map(async |key| match key {
            Ok(key) => Box::pin(self.options.reset(&store, &key, self.dry_run)).await,
            Err(unknown) => Ok(Change::refusal(unknown)),
        });
        print_all(self.store.json, overlap(changes)).await
    }
}

impl Options {
    async fn reset(&self, store: &Store, key: &Key, is_dry_run: bool) -> Result<Change, BoxError> {
        let inbox = Inbox::new(store);
        let before = inbox.events_of(key, Depth::Named).await?;
        let (change, case) = (Change::of_key(key, &before), Case::of_key(store, key, &before).await);
        let steps = self.step_change(&case.step_names());
        let planned = case.plan(&Action::Reset { is_forced: self.force, steps: steps.clone() });
        let Some(stored) = &before.stored else {
            return Ok(change.refused(&planned.err().unwrap_or_default()));
        };
        let result = match Status::of(stored) {
            _ if !is_dry_run => self.apply(&inbox, key, &steps).await?,
            status => {
                check_step(&case, &steps)?;
                if let (Status::Held { left }, false) = (status, self.force) {
                    store::Reset::Held { left }
                } else {
                    store::Reset::Freed
                }
            }
        };
        if matches!(result, store::Reset::Held { .. } | store::Reset::Overtaken) {
            let why =
                planned.err().unwrap_or_else(|| "a run has claimed it meanwhile: check it again".to_owned());
            return Ok(change.refused(&why));
        }
        // A lease may have expired since the plan.
        let planned =
            planned.or_else(|_| case.plan(&Action::Reset { is_forced: true, steps: steps.clone() }))?;
        let rest = if self.entity { ENTITY_RESET } else { &planned.consequence };
        let kept = case.kept_steps(&steps);
        let deleted_steps = case.step_names().into_iter().filter(|step| !kept.contains(step)).collect();
        Ok(Change { deleted_steps, ..change }.changed(is_dry_run, "reset", rest))
    }

    fn step_change(&self, known: &[String]) -> StepChange {
        match (&self.step, &self.skip_step) {
            (Some(step), _) => StepChange::Drop(find_name(step, known)),
            (_, Some(step)) => StepChange::Skip(find_name(step, known)),
            _ if self.drop_steps => StepChange::DropAll,
            _ => StepChange::Keep,
        }
    }

    async fn apply(
        &self,
        inbox: &Inbox,
        key: &Key,
        steps: &StepChange,
    ) -> Result<store::Reset, store::StoreError> {
        let force = if self.force { Force::Yes } else { Force::No };
        match steps {
            StepChange::Drop(step) => inbox.rerun_step(key, step, force).await,
            StepChange::Skip(step) => inbox.skip_step(key, step, force).await,
            StepChange::DropAll => inbox.restart(key, force).await,
            StepChange::Keep => inbox.reset(key, force).await,
        }
    }
}

/// Fails a dry run as the store fails the real one.
fn check_step(case: &Case, change: &StepChange) -> Result<(), String> {
    let (StepChange::Drop(name) | StepChange::Skip(name)) = change else { return Ok(()) };
    match case.steps.iter().find(|step| step.name == *name) {
        None => Err(format!(
            "the key has no recorded step `{name}`. A key that has succeeded keeps none, so it can't repeat a single one. A failing step needs no reset. `pushonce show` lists the names"
        )),
        Some(step) if matches!(change, StepChange::Skip(_)) && !step.lacks_value() => {
            Err(format!("the step `{name}` is recorded, and later runs skip it already"))
        }
        Some(_) => Ok(()),
    }
}
