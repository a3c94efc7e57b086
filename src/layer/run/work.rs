//! Runs the handler while the event holds its lease, and deals with a failure or a sleep.

use http::{Request, StatusCode};

use super::attempt::diagnose;
use super::context::Run;
use super::end::{RunEnd, RunNotes};
use super::give_up::{check_failures, give_up_if_due, record_incomplete};
use super::handler::{Handler, Unsuccessful, call};
use super::park::{self, Retry};
use super::slices::{publish_next_slice, until_next_slice};
use super::stale::{list_if_overtaken, list_stale};
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::layer::request::RequestWriter;
use crate::layer::request::marker::{mark_failure, report_remarks, store_after_crash};
use pushonce_core::__private::{Acquired, FOREIGN_STEPS, HELD_BACK, Point, Remark, UnfinishedStep};
use pushonce_core::execution::{RunResult, unguarded};
use pushonce_core::lease::{Continued, History, Lease};
use pushonce_core::outcome::{Outcome, Verdict};
use pushonce_core::store::BoxError;
use pushonce_core::task::box_in_place;

pub(in crate::layer) async fn run<B: Send + 'static>(
    config: &Config,
    event: &Event,
    writer: &mut RequestWriter,
    acquired: Option<Acquired>,
    notes: &mut RunNotes,
    (ready, request): (impl Handler<B>, Request<B>),
) -> RunResult<()> {
    let heartbeat = event.job.is_none().then(|| Box::pin(writer.heartbeat()));
    let heartbeat = async {
        match heartbeat {
            Some(heartbeat) => heartbeat.await,
            None => std::future::pending().await,
        }
    };
    let stale = acquired
        .as_ref()
        .and_then(|acquired| Some(Box::new((acquired.stale()?.clone(), acquired.record().has_effects()))));
    let foreign = acquired.as_ref().filter(|acquired| acquired.has_foreign_steps());
    let foreign = foreign.map(|acquired| acquired.record().last_finished_step().unwrap_or_default());
    let work = async |lease: Option<Lease>| {
        let (lease, writer, notes) = (lease.as_ref(), writer, notes);
        let run = &mut Run { config, event, writer, lease };
        if let Some(stale) = &stale {
            return Err(notes.stop(Box::pin(list_stale(run, stale)).await));
        }
        if let Some(step) = &foreign {
            Box::pin(report_remarks(
                &config.store,
                event,
                vec![Remark::finding(step, FOREIGN_STEPS.to_owned())],
            ))
            .await;
        }
        if let Some(lease) = lease.filter(|lease| matches!(lease.history(), History::Unknown { .. }))
            && run.writer.stores_failure(event)
            && run.writer.record().is_none()
        {
            Box::pin(store_after_crash(run.writer, event, lease)).await;
            // Another run may have taken the key during a slow write.
            if !lease.holder().is_fresh() {
                let verdict = Verdict::new(Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE);
                let why = "the handler did not run, because storing its request took most of the lease";
                return Err(notes.stop((RunEnd::Parked(verdict, why.into()), Continued.into())));
            }
        }
        let reason = run.writer.open_record().and_then(|own| own.meta.error.as_ref().or(own.reason.as_ref()));
        if event.overrides.is_named && reason.is_some_and(|reason| reason.contains(HELD_BACK)) {
            lease.inspect(|lease| lease.holder().release_new_steps());
        }
        let waiting = lease.filter(|_| config.queue().is_some());
        if let Some(lease) = waiting
            && let Some(rest) = park::begin(run, lease)
        {
            return Err(notes.stop(Box::pin(park::pause(run, lease, rest)).await));
        }
        let checked = match lease.zip(Retry::by_default(run).max_failures(run)) {
            Some((lease, max)) => Box::pin(check_failures(max, event, lease)).await,
            None => Ok(()),
        };
        let mut result = match (checked, lease) {
            (Err(failed), _) => Err(failed),
            (_, Some(lease)) if config.next_slices.is_some() || waiting.is_some() => {
                Box::pin(until_next_slice(call(ready, request, Some(lease.clone()), config), lease)).await
            }
            _ => call(ready, request, lease.cloned(), config).await,
        };
        if let Some(lease) = lease {
            lease.holder().clear_suspects().await;
        }
        if config.newest.is_some()
            && let Some(listed) = Box::pin(list_if_overtaken(run)).await
        {
            return Err(notes.stop(listed));
        }
        if let Some(lease) = waiting {
            if let (Err(Unsuccessful::NotReached), Some(again)) = (&result, park::current_wait(run)) {
                return Err(notes.stop(Box::pin(park::pause(run, lease, again)).await));
            }
            let has_failed = !matches!(result, Ok(_) | Err(Unsuccessful::SliceEnded));
            match park::reached_sleep(run, lease, has_failed) {
                Some(Ok(next)) => {
                    Box::pin(audit(config, event, lease)).await;
                    Box::pin(lease.holder().forget_failures()).await;
                    return Err(notes.stop(Box::pin(park::pause(run, lease, next)).await));
                }
                Some(Err(failed)) => result = Err(failed),
                None => {}
            }
        }
        if let Some(lease) = lease.filter(|lease| lease.holder().may_have_steps() && result.is_ok()) {
            lease.holder().pass(Point::End);
            Box::pin(audit(config, event, lease)).await;
        }
        match result {
            Ok(mut response) => {
                notes.end = Some(match response.extensions_mut().remove::<UnfinishedStep>() {
                    None => RunEnd::Succeeded(response),
                    Some(step) => {
                        record_incomplete(run, step);
                        RunEnd::Incomplete(response)
                    }
                });
                Ok(())
            }
            // No route matched, which must not count as a failed run. The `Continued` error only releases the key.
            Err(Unsuccessful::NotRouted(response, why)) => {
                Err(notes.stop((RunEnd::NotRouted(*response, why), Continued.into())))
            }
            Err(failed) => Err(Box::pin(stop(run, failed, notes)).await),
        }
    };
    match (acquired, &event.job) {
        (Some(acquired), Some(job)) => {
            acquired.run(job, Box::new(|lease| box_in_place(|| work(Some(lease))))).await
        }
        // The event has no key. Box this rare case, because otherwise it would make every delivery's future larger.
        (entity, _) => {
            let ran = Box::pin(async {
                let work = Box::pin(work(None));
                match entity.zip(event.keyless_job.as_deref()) {
                    Some((entity, job)) => {
                        RunResult { lease: None, ..entity.run(job, Box::new(|_| work)).await }
                    }
                    None => {
                        unguarded(&config.consumer, config.store.clock(), config.settings.time_limit, work)
                            .await
                    }
                }
            });
            tokio::select! {
                biased;
                ran = ran => ran,
                never = heartbeat => match never {},
            }
        }
    }
}

/// This comes before the key is completed or parked, so that after a crash the next run finds the same.
async fn audit(config: &Config, event: &Event, lease: &Lease) {
    let steps = lease.holder().steps().unwrap_or_default();
    if steps.reopened_signal.is_some() {
        config.warn_once(
            "the handler waits for a signal again after `wait_for` has timed out, so a signal between the two waits is \
             dropped as late: call `interim_wait` (`interimWait` in TypeScript) for every wait but the last",
        );
    }
    if steps.has_signals && !event.has_derived_key {
        tracing::warn!(event = "signal-other-key", key = %lease.key(),
            "this event waits for signals under another key than the route's key rule now gives it, so it gets no signal that \
             was sent to the rule's key: signal this key too, until the events from before the change have ended");
    }
    report_remarks(&config.store, event, lease.holder().audit().await).await;
}

/// Writes the dead letter, timer or marker of an unsuccessful run. The returned error releases or rejects the key.
async fn stop(run: &mut Run<'_>, mut failed: Unsuccessful, notes: &mut RunNotes) -> BoxError {
    let Run { config, event, lease, .. } = *run;
    if matches!(failed, Unsuccessful::SliceEnded) {
        return notes.stop(publish_next_slice(config, event, lease).await);
    }
    let retry = Retry::of(run, &mut failed);
    let diagnosis = diagnose(lease, &failed);
    let max_failures = retry.max_failures(run).filter(|_| diagnosis.outcome != Outcome::InProgress);
    notes.diagnosis = Some(diagnosis.error.clone());
    lease.inspect(|lease| lease.holder().report().diagnosis = Some(diagnosis));
    if let Unsuccessful::Responded(handler) = &mut failed {
        notes.handler_status = Some(handler.status);
        notes.end = Some(RunEnd::Failed {
            verdict: handler.verdict(),
            response: std::mem::take(&mut handler.response),
        });
    }
    let (mut end, error) = give_up_if_due(run, failed, max_failures).await;
    if let (None, Some(lease), Some(why)) = (&end, lease, &notes.diagnosis) {
        end = park::retry_later(run, lease, retry, why).await;
    }
    if let (None, Some(lease)) = (&end, lease) {
        mark_failure(run.writer, event, lease).await;
    }
    notes.end = end.or(notes.end.take());
    error
}
