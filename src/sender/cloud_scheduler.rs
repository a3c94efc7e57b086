//! Cloud Scheduler.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};

use super::{Content, NotAccepted, Profile, Request, RetryPolicy, Sender, Signing};
use crate::delivery::{Delivery, Origin};
use pushonce_core::key::{join, split};

/// A schedule time this far ahead belongs to a forced run. Anything less is taken for clock skew.
const FORCED_LEAD: TimeDelta = TimeDelta::seconds(10);

const JOB_NAME: &str = "x-cloudscheduler-jobname";

/// An extension with which a test says whether its request is a forced run, whatever the time is.
#[derive(Debug, Clone, Copy)]
pub struct IsForced(pub bool);

/// Google Cloud Scheduler with an HTTP target. The key is the job and the time of its tick. **A forced run then repeats
/// the job**, so to run it once a day, use a key of `key::calendar`.
///
/// A forced run can carry the time of the next tick. If that is 10 seconds or more ahead, the run gets a key of its
/// own, so the tick still runs. A retry of it that arrives later looks like the tick, and a second forced run before
/// the same tick looks like a retry. A request without a time needs
/// [`allow_unguarded`](crate::IdempotentLayer::allow_unguarded).
///
/// The headers prove nothing. With `PUSHONCE_PUSH_AUTH` the layer checks the job's token.
#[derive(Debug, Clone, Copy)]
pub struct CloudScheduler;

impl CloudScheduler {
    pub(crate) const SCHEDULE_TIME: &str = "x-cloudscheduler-scheduletime";

    /// The key of a forced run, from that of its tick.
    pub(crate) fn forced_key(tick: String) -> String {
        join(&[tick, "forced".to_owned()])
    }

    /// The reverse of [`forced_key`](Self::forced_key). `None` for any other id.
    pub(crate) fn tick_of(id: &str) -> Option<&str> {
        match split(id)?[..] {
            [tick, "forced"] if split(tick).is_some() => Some(tick),
            _ => None,
        }
    }

    /// Whether a delivery began as a forced run. Its id says so, even after it was stored, enqueued or redriven.
    #[cfg(feature = "calendar")]
    pub(crate) fn is_forced(delivery: &Delivery) -> bool {
        let copied = [crate::key_rule::EVENT_ID, crate::pubsub::dead_letter::REDRIVEN_FROM];
        let mut ids = copied.iter().filter_map(|name| delivery.attribute(name)).chain(delivery.message_id());
        ids.any(|id| Self::tick_of(id).is_some())
    }
}

impl Sender for CloudScheduler {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        let tick = request.headers(self.profile().id_headers);
        let due =
            request.header(Self::SCHEDULE_TIME).and_then(|time| DateTime::parse_from_rfc3339(time).ok());
        let is_forced = match request.head.extensions.get() {
            Some(IsForced(is_forced)) => *is_forced,
            None => due.is_some_and(|due| due.to_utc() - DateTime::<Utc>::from(request.now) >= FORCED_LEAD),
        };
        let event = if is_forced {
            Delivery::new(tick.map(Self::forced_key), request.body.clone()).with_origin(Origin::ForcedRun)
        } else {
            Delivery::new(tick, request.body.clone())
        };
        Ok(event.with_headers(&request.head.headers)?.into())
    }

    /// A job has no retries unless it asks for them.
    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy { timeout: Duration::MAX, window: Duration::ZERO }
    }

    fn profile(&self) -> Profile {
        Profile { id_headers: &[JOB_NAME, Self::SCHEDULE_TIME], has_google_token: true, ..Profile::default() }
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        let Some(time) = request.time else { return Ok(()) };
        request.default_header("x-cloudscheduler", "true")?;
        request.default_header(JOB_NAME, request.id)?;
        request.default_header(Self::SCHEDULE_TIME, time)
    }
}
