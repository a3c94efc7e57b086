//! Decides whether a step runs, is replayed, waits for the next delivery or is refused.

use std::future::pending;
use std::mem::DropGuard;
use std::sync::Arc;

use tokio::time::{Instant, sleep};

use super::error::StepError;
use super::format::Step;
use super::record::{self, Doubt, gather_steps};
use super::state::{AFTER_COMMIT, Origin, PROBE_INTERVAL, PollMonitor, REUSED_NAME};
use super::{deploy, transfer};
use crate::lease::{Claims, Holder, Intent, MAX_ATTEMPTS, Misuse, Point};
use crate::store::BoxError;
use crate::store::record::RunMode;
use crate::task::run_in_task;
use crate::time::micros;

const IN_MUTEX: &str = "the next run of a `mutex` is for another message, so it keeps no steps; use `lock`";
const NAME_OF_WAIT: &str = "an earlier sleep or wait has this name: give the step a name of its own";

tokio::task_local! {
    /// Set while the work of a step runs. An inner step never waits for the next delivery, because its outer step waits
    /// for it.
    pub(super) static IN_STEP: ();
    pub(crate) static OUTER_STEP: Option<String>;
}

/// The step whose work is running here.
pub(super) fn outer_step() -> Option<String> {
    OUTER_STEP.try_with(Clone::clone).ok().flatten()
}

/// A step that runs now, until this is dropped.
#[derive(Debug)]
pub(super) struct Running {
    holder: Arc<Holder>,
    name: String,
    began: Instant,
    pub(super) monitor: Arc<PollMonitor>,
    pub(super) doubt: Doubt,
}

impl Running {
    fn new(holder: &Arc<Holder>, name: &str, monitor: Arc<PollMonitor>) -> Self {
        Self { holder: holder.clone(), name: name.into(), began: Instant::now(), monitor, doubt: Doubt::None }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.doubt == Doubt::Commit {
            // The next step then renews the lease first, and the record shows whether this step was committed.
            self.holder.mark_lost();
        }
        let mut steps = self.holder.steps.lock();
        if let Some(name) = steps.slice.stop(&self.name, self.began.elapsed()) {
            steps.outcomes.stop(name);
        }
        steps.slice.end_if_idle(&self.holder.slice_ended);
        if self.doubt == Doubt::Mark {
            steps.pending.withdraw(std::mem::take(&mut self.name));
        }
    }
}

pub(super) enum Start {
    Run(Running),
    /// The step has ended before.
    Replay(Arc<Step>),
}

pub(super) async fn begin(holder: &Arc<Holder>, name: &str) -> Result<Start, BoxError> {
    Intent::forget();
    let mut origin = Origin { task: tokio::task::try_id(), is_needed: IN_STEP.try_with(|()| ()).is_ok() };
    let Some(claims) = &holder.claims else {
        return Ok(Start::Run(Running::new(holder, name, Arc::default())));
    };
    let outer = outer_step();
    if holder.steps.lock().outcomes.call(name, outer.as_deref()) {
        tracing::warn!(target: "pushonce_core::lease::steps::progress", key = %holder.key(), step = name,
            "a step begins under the name of one that has failed in this run, and its success will hide that \
             failure: unless it is a retry, name each step by its item's id");
    }
    if holder.steps.lock().deploy.is_new() {
        Box::pin(deploy::check(holder, name, outer.as_deref())).await?;
    }
    if outer.is_none() {
        holder.steps.lock().waits.warn_of_race(holder.key(), name);
    }
    loop {
        holder.entry.store.budget().wait_for_room().await;
        let free = claims.try_lock().ok().filter(|_| !holder.left().is_zero());
        let start = match free
            .map(|mut held| start(holder, held.as_deref_mut(), name, outer.as_deref(), origin))
        {
            Some(start) => start?,
            // In a task, for the reason that `record.rs` gives.
            None => {
                run_in_task(confirm_and_start(holder.clone(), name.to_owned(), outer.clone(), origin)).await?
            }
        };
        if let Some(Start::Replay(step)) = &start {
            if step.is_interim {
                holder.steps.lock().waits.mark_interim(name);
            }
            if let Some(blob) = step.evicted_to {
                return Ok(Start::Replay(Box::pin(transfer::download(holder, name, blob)).await?));
            }
        }
        if let Some(Start::Run(_)) = start {
            holder.pass(Point::Before(name));
        }
        if let Some(start) = start {
            return Ok(start);
        }
        wait_for_next_slice(holder).await;
        origin.is_needed = true;
    }
}

/// Waits for the claims. If the lease has expired, a new step first proves that the run has its key and entity.
async fn confirm_and_start(
    holder: Arc<Holder>,
    name: String,
    outer: Option<String>,
    origin: Origin,
) -> Result<Option<Start>, BoxError> {
    let mut held = holder.claims().await;
    let mut claims = held.as_deref_mut().and_then(Option::as_deref_mut);
    if let Some(claims) = &mut claims
        && holder.left().is_zero()
        && find(&holder, claims, &name, outer.as_deref())?.is_none()
    {
        record::store(&holder, &name, claims).await?;
        if let Some(entity) = &mut claims.entity {
            match holder.renew_entity(entity, MAX_ATTEMPTS).await {
                Ok(true) => {}
                Ok(false) => return Err(StepError::FencedOut { name }.into()),
                Err(source) => return Err(StepError::Store { name, source }.into()),
            }
        }
    }
    start(&holder, claims, &name, outer.as_deref(), origin)
}

/// Returns `None` if the step belongs to the next slice.
fn start(
    holder: &Arc<Holder>,
    claims: Option<&mut Claims>,
    name: &str,
    outer: Option<&str>,
    origin: Origin,
) -> Result<Option<Start>, BoxError> {
    let Some(claims) = claims else {
        tracing::error!(target: "pushonce_core::lease::steps::progress", event = "late-step", key = %holder.key(), step = name,
            "a step did not run, because the work has ended: await every step before the handler returns");
        return Err(holder.misuse(name, "the work has ended").into());
    };
    if let Some(step) = find(holder, claims, name, outer)? {
        let mut steps = holder.steps.lock();
        steps.note_visit(name, false, micros(holder.now()));
        steps.deploy.pass(&step, &mut claims.key.record);
        return Ok(Some(Start::Replay(step)));
    }
    let (journal, mut steps) = (claims.key.journal()?, holder.steps.lock());
    if !journal.has_room(name, steps.slice.running()) {
        let error = StepError::TooMany { name: name.to_owned() };
        steps.outcomes.reject(name, &error.to_string());
        return Err(error.into());
    }
    if steps.slice.must_wait(holder.slice_deadline, origin) {
        return Ok(None);
    }
    steps.outcomes.start(name);
    steps.deploy.begin(name, &mut claims.key.record);
    steps.note_visit(name, true, micros(holder.now()));
    Ok(Some(Start::Run(Running::new(holder, name, steps.slice.start(name, origin)))))
}

/// Returns the step if it has ended. Fails if the handler may not call it here.
fn find(
    holder: &Holder,
    claims: &mut Claims,
    name: &str,
    outer: Option<&str>,
) -> Result<Option<Arc<Step>>, BoxError> {
    let misuse = |why| Err(holder.misuse(name, why).into());
    if claims.key.record.mode == RunMode::Mutex {
        return misuse(IN_MUTEX);
    }
    gather_steps(holder, claims);
    let journal = claims.key.journal()?;
    let (found, mut steps) = (journal.get(name).cloned(), holder.steps.lock());
    // If the checkpoint belongs to another, finished outer step, two inner steps share this name. A retry skips that outer
    // step and never sees the first use, so count the name as used here.
    let first = found.as_ref().and_then(|step| step.outer.as_deref()).filter(|first| Some(*first) != outer);
    if first.is_some_and(|first| journal.get(first).is_some()) {
        steps.outcomes.note_returned(name);
    }
    let is_running = steps.slice.is_running(name);
    if is_running || steps.waits.has_name(name) || steps.outcomes.has_returned(name) {
        let why = if steps.waits.has_name(name) { NAME_OF_WAIT } else { REUSED_NAME };
        steps.outcomes.reject(name, why);
        return misuse(if is_running { "it already runs: give each step its own name" } else { why });
    }
    if found.is_none() && claims.is_committing() {
        steps.outcomes.reject_late(name);
        return misuse(AFTER_COMMIT);
    }
    match steps.failed_sleep() {
        Some((sleep, cause)) if found.is_none() && outer.is_none() && sleep != name => {
            Err(Misuse::Setting(format!("no step runs after the failed sleep `{sleep}`: {cause}")).into())
        }
        _ => Ok(found),
    }
}

/// Waits until the handler is dropped. Returns only if the running steps can't end without this step.
async fn wait_for_next_slice(holder: &Holder) {
    holder.steps.lock().slice.count_waiting(1);
    let _waiting = DropGuard::new((), |()| holder.steps.lock().slice.count_waiting(-1));
    let (began, limit) = (Instant::now(), holder.time_left() / 4);
    loop {
        {
            let slice = &mut holder.steps.lock().slice;
            if slice.end_if_idle(&holder.slice_ended) {
                break;
            }
            if slice.needs_waiting_step(began.elapsed(), limit) {
                return;
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
    pending::<()>().await;
}
