//! Maps the result of a run to the HTTP response. `docs/answers.md` shows the mapping as a table.

use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Response, StatusCode};

use crate::follow::End;
use crate::layer::config::{Config, Mode};
use crate::layer::read::key::Event;
use crate::layer::rejection::{Acked, NotRun, Rejection};
use crate::layer::run::end::{RunEnd, RunNotes};
use crate::layer::run::handler::inner_verdict;
use crate::layer::stored_response;
use pushonce_core::__private::UnfinishedStep;
use pushonce_core::chain::chain;
use pushonce_core::execution::{RunResult, Uncertain};
use pushonce_core::lease::{AfterCommit, DeadLetter, Entry, Lease, RunError, Skip};
use pushonce_core::outcome::{Outcome, Verdict, outcome_of};
use pushonce_core::store::BoxError;
use pushonce_core::store::record::{Progress, RunMode};

/// The largest `Retry-After`, in seconds: the longest backoff of Pub/Sub.
const MAX_RETRY_AFTER: u64 = 600;
const FAILED: Verdict = Verdict::new(Outcome::Failed, StatusCode::INTERNAL_SERVER_ERROR);

pub(in crate::layer) struct Reply {
    pub(in crate::layer) verdict: Verdict,
    pub(in crate::layer) response: Response<Bytes>,
    pub(in crate::layer) handler_status: Option<StatusCode>,
    pub(in crate::layer) error: Option<BoxError>,
    /// The result to report to the task that `follow` tracks. `None` if there is no final result yet, as before a retry.
    pub(in crate::layer) end: Option<End>,
    /// Whether the key's record has the result, so that a redelivery would not run the handler again.
    pub(in crate::layer) recorded: bool,
    /// If true, the status is final, and `Config::for_sender` doesn't adapt it to the sender.
    pub(in crate::layer) has_own_status: bool,
}

impl Reply {
    fn new(verdict: Verdict, error: impl Into<BoxError>) -> Self {
        let (response, error) = (Response::default(), Some(error.into()));
        Self {
            verdict,
            response,
            handler_status: None,
            error,
            end: None,
            recorded: true,
            has_own_status: false,
        }
    }

    pub(in crate::layer) fn rejected(config: &Config, why: Rejection) -> Self {
        // `IdempotencyKey` normally turns a conflict into 422, which tells the client that its payload differs. `Unowned`
        // only means that the key may belong to another caller, so keep the 409.
        let has_own_status = matches!(why, Rejection::Unowned(_)) && config.mode == Mode::Api;
        Self { has_own_status, ..Self::new(why.verdict(), why) }
    }

    pub(in crate::layer) fn not_admitted(config: &Config, event: &Event, why: NotRun) -> Self {
        match why {
            NotRun::Skipped(other, why) => {
                // A function has no replay, so the proxy turns this extension into a failure.
                let mut reply = Self::not_admitted(config, event, *why);
                reply.response.extensions_mut().insert(other);
                reply
            }
            NotRun::Acked(why) => {
                let end = match why {
                    // An earlier wake may have succeeded, then crashed before updating the `follow` task. Update it now.
                    Acked::Done { .. } | Acked::DoneElsewhere => {
                        event.is_wake().then_some(End::Completed(None))
                    }
                    Acked::GivenUp(_) | Acked::NewerVersion { .. } | Acked::OtherWork(..) => {
                        Some(End::DeadLettered)
                    }
                    _ => None,
                };
                Self { end, ..Self::new(why.verdict(), why) }
            }
            // A stale event will never run, so its `follow` task is completed. After a stale replay without `supersede`,
            // leave the task unchanged, because the operator can still run the event with `--allow-stale`.
            NotRun::Rejected(why @ Rejection::Stale { .. })
                if why.verdict().outcome == Outcome::Stale
                    && (config.supersedes || !event.delivery.is_stored_replay()) =>
            {
                Self { end: Some(End::Completed(None)), ..Self::rejected(config, why) }
            }
            NotRun::Rejected(Rejection::Run(RunError::Skipped(skip))) => Self::skipped(config, event, skip),
            NotRun::Rejected(Rejection::Run(error)) => Self::new(outcome_of(&error), error),
            NotRun::Rejected(why) => Self::rejected(config, why),
        }
    }

    /// `lease` is `None` if the event has no key, or its handler never began.
    pub(in crate::layer) fn from_run(
        config: &Config,
        event: &Event,
        lease: Option<&Lease>,
        RunResult { result, uncertain, .. }: RunResult<()>,
        RunNotes { end, handler_status, .. }: RunNotes,
    ) -> Self {
        let result_of = |lease: &Lease| lease.holder().reported(|report| report.result.clone());
        let completed = || Some(End::Completed(lease.and_then(result_of)));
        let succeeded = |body| Self { end: completed(), ..Self::succeeded(config, event, body, uncertain) };
        let reply = match (result, end) {
            (Ok(()), Some(RunEnd::Succeeded(response) | RunEnd::Incomplete(response))) => succeeded(response),
            (Ok(()), _) => succeeded(Response::default()),
            (Err(RunError::Work(error)), _) if error.is::<AfterCommit>() => {
                Self { end: completed(), handler_status, ..Self::new(outcome_of(&*error), error) }
            }
            (Err(RunError::Work(error)), end) => {
                let reply = Self::stopped(event, error, end, uncertain);
                let is_asleep = reply.verdict.outcome == Outcome::Waiting;
                Self {
                    handler_status: reply.handler_status.or(handler_status.filter(|_| !is_asleep)),
                    ..reply
                }
            }
            // The error comes from the store, a shutdown or the handler's transaction, and not from the handler itself.
            (Err(error), _) => Self::new(outcome_of(&error), error),
        };
        let late = lease.and_then(|lease| lease.holder().steps()?.late);
        let reply = match late.filter(|_| reply.verdict.outcome == Outcome::Ran) {
            Some(UnfinishedStep { name, cause }) => Self {
                verdict: Verdict::new(Outcome::Incomplete, reply.verdict.status),
                error: Some(format!("the step `{name}` did not run: {cause}").into()),
                ..reply
            },
            None => reply,
        };
        // Under `at_most_once` a failed run is never retried, so report the work as lost.
        if config.settings.mode == RunMode::AtMostOnce
            && lease.is_some()
            && !reply.verdict.status.is_success()
        {
            let verdict = Verdict::new(Outcome::Lost, reply.verdict.status);
            return Self { verdict, end: Some(End::Lost), recorded: true, ..reply };
        }
        reply
    }

    fn succeeded(
        config: &Config,
        event: &Event,
        response: Response<Bytes>,
        doubt: Option<Uncertain>,
    ) -> Self {
        let outcome = match doubt {
            _ if event.job.is_none() => Outcome::Unguarded,
            None => Outcome::Ran,
            Some(_) => Outcome::Uncertain,
        };
        // Pub/Sub treats only some 2xx statuses as an ack, so events always get 200.
        let status = if config.mode == Mode::Api { response.status() } else { StatusCode::OK };
        Self {
            verdict: Verdict::new(outcome, status),
            handler_status: Some(response.status()),
            response,
            error: doubt.map(|why| format!("done, but not recorded, so it may run again: {why}").into()),
            end: None,
            recorded: doubt.is_none(),
            has_own_status: false,
        }
    }

    /// The reply for a run that didn't complete its work: it failed, became a dead letter, or continues later.
    fn stopped(event: &Event, error: BoxError, end: Option<RunEnd>, doubt: Option<Uncertain>) -> Self {
        let reply = |outcome, status, error: BoxError| Self::new(Verdict::new(outcome, status), error);
        let listed =
            |outcome, error| Self { end: Some(End::DeadLettered), ..reply(outcome, StatusCode::OK, error) };
        let cause = error.source().map(chain).unwrap_or_default();
        let sent = |but| format!("sent to the dead letters, but {but}: {cause}").into();
        match end {
            Some(RunEnd::Stale) if doubt.is_none() && event.delivery.is_stored_replay() => {
                listed(Outcome::Stale, error)
            }
            Some(RunEnd::GivenUp | RunEnd::Stale) => match doubt {
                None => listed(Outcome::DeadLettered, error),
                // The dead letter was written, but the key's record was not. Ack, or a retry would add a second dead letter.
                Some(Uncertain::Unrecorded) => {
                    Self { recorded: false, ..listed(Outcome::DeadLettered, sent("not recorded yet")) }
                }
                // Another run took over the key before this run could mark it as rejected. Nack, and let the new run decide.
                Some(Uncertain::FencedOut) => {
                    reply(Outcome::DeadLettered, FAILED.status, sent("another run has the key now"))
                }
            },
            Some(RunEnd::NotGivenUp) => reply(Outcome::DeadLettered, FAILED.status, error),
            Some(RunEnd::Continued) => reply(Outcome::Continued, StatusCode::OK, error),
            Some(RunEnd::Parked(verdict, why)) => Self::new(verdict, why),
            Some(RunEnd::NotRouted(response, why)) => {
                let status = response.status();
                Self { response, handler_status: Some(status), ..reply(Outcome::Refused, status, why.into()) }
            }
            Some(RunEnd::Failed { verdict, response }) if DeadLetter::find(&*error).is_some() => {
                let why = "this route stores no dead letters, and has no topic for them";
                Self { response, ..Self::new(verdict, format!("{why}: {}", chain(&*error))) }
            }
            Some(RunEnd::Failed { verdict, response }) => Self { response, ..Self::new(verdict, error) },
            _ => match outcome_of(&*error) {
                // The handler panicked or reached its time limit.
                found @ Verdict { outcome: Outcome::Failed, .. } => Self::new(found, error),
                found => Self::new(inner_verdict(found, FAILED.status), error),
            },
        }
    }

    /// The error text that operators see in listings. Prefers `diagnosis`, the more detailed error of a failed handler.
    pub(in crate::layer) fn error_to_store(
        &self,
        config: &Config,
        diagnosis: Option<String>,
    ) -> Option<String> {
        let error = diagnosis.or_else(|| Some(chain(&**self.error.as_ref()?))).unwrap_or_default();
        Some(config.text_to_store(&error)).filter(|error| !error.is_empty())
    }

    fn skipped(config: &Config, event: &Event, skip: Skip) -> Self {
        let (verdict, end) = match &skip {
            Skip::InProgress { .. } => (outcome_of(&skip), None),
            _ if event.is_nacked_conflict(config, &skip) => {
                let is_by_id = config.is_keyed_by_id(event.task_id.as_deref());
                let status = if is_by_id { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::CONFLICT };
                (Verdict::new(Outcome::Conflict, status), None)
            }
            // The original run may have crashed before updating its `follow` task, so a duplicate reports the result again.
            Skip::Duplicate { receipt, .. } => match receipt.as_ref().map(|receipt| receipt.progress) {
                // An `at_most_once` run began and never recorded a success. It must not run again, so the work is lost.
                Some(Progress::Started) => {
                    (Verdict::new(Outcome::Lost, StatusCode::NO_CONTENT), Some(End::Lost))
                }
                Some(Progress::Rejected) => (outcome_of(&skip), Some(End::DeadLettered)),
                Some(Progress::Finished) | None => {
                    let result = receipt.as_ref().and_then(|receipt| receipt.result.clone());
                    (outcome_of(&skip), Some(End::Completed(result)))
                }
            },
        };
        if let Skip::Duplicate { receipt, conflict: false } = &skip
            && config.mode == Mode::Api
            && verdict.outcome == Outcome::Duplicate
        {
            let response =
                stored_response::to_response(receipt.as_ref().and_then(|receipt| receipt.result.as_ref()));
            let (status, verdict) = (response.status(), verdict.with_status(response.status()));
            return Self { response, end, handler_status: Some(status), ..Self::new(verdict, skip) };
        }
        let mut response = Response::default();
        if let Skip::InProgress { left } = &skip {
            let seconds = left.as_secs().saturating_add(1).min(MAX_RETRY_AFTER);
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        Self { response, end, ..Self::new(verdict, skip) }
    }

    /// Adapts the status for a wake. A busy key or a failed handler gets 409 or 500, because 429 or 503 would make Cloud
    /// Tasks slow down its whole queue.
    pub(in crate::layer) fn for_timer(self) -> Self {
        let status = match (self.verdict.outcome, self.verdict.status) {
            (Outcome::InProgress, _) => StatusCode::CONFLICT,
            (Outcome::Failed, status) if !status.is_success() => StatusCode::INTERNAL_SERVER_ERROR,
            (_, status) => status,
        };
        Self { verdict: self.verdict.with_status(status), has_own_status: true, ..self }
    }

    /// Loads the body of a stored response, if it was large enough to be stored in chunks.
    pub(in crate::layer) async fn with_large_body(mut self, entry: &Entry) -> Self {
        match stored_response::load_body(entry, &mut self.response).await {
            Ok(()) => self,
            Err(error) => Self::new(outcome_of(&error), error),
        }
    }

    /// Handles a failed update of the `follow` task. If the key's record has the run's result, nack: the redelivery skips
    /// the handler and retries the update. If not, a redelivery would repeat the work, so keep the response and only log the
    /// error.
    pub(in crate::layer) fn note_task_not_updated(&mut self, error: BoxError) {
        if self.recorded {
            let verdict = Verdict::new(Outcome::Unavailable, StatusCode::SERVICE_UNAVAILABLE);
            *self = Self { handler_status: self.handler_status, ..Self::new(verdict, error) };
            return;
        }
        let before = self.error.take().map(|error| format!("{}; and ", chain(&*error))).unwrap_or_default();
        self.error = Some(format!("{before}{}", chain(&*error)).into());
    }
}
