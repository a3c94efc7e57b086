//! Under `newest`, turns a stale event into a dead letter if it needs an operator, such as when it is half done.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::context::Run;
use super::end::RunEnd;
use super::give_up::give_up;
use super::republish::RepublishError;
use crate::inbox::storage::request::Source;
use pushonce_core::__private::Stale;
use pushonce_core::chain::chain_about;
use pushonce_core::lease::{Rejected, UnconfirmedClaim};
use pushonce_core::store::BoxError;

/// How long a run retries the check of whether another event has taken over its entity.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const OVERTAKEN: &str = "stale: its run lost the entity to another event, and may have overwritten newer state. Check \
    that state, finish any remaining steps by hand, then discard this event";

pub(super) async fn list_stale(run: &mut Run<'_>, (stale, has_steps): &(Stale, bool)) -> (RunEnd, BoxError) {
    let reason = match stale {
        Stale::OtherSteps { .. } => stale.to_string(),
        _ if *has_steps => format!(
            "stale and half done: {stale}. If the newer event replaces it, discard it, and set `supersede` on the route. \
             Otherwise finish the rest by hand, or with `pushonce replay --allow-stale`, which can overwrite newer state"
        ),
        _ => format!(
            "stale: {stale}. Its handler may have continued after a timeout or a crash, and may have overwritten newer \
             state, or its steps have expired. Check that state, then discard this event"
        ),
    };
    match list(run, &reason).await {
        (RunEnd::GivenUp, error) if !matches!(stale, Stale::OtherSteps { .. }) => (RunEnd::Stale, error),
        listed => listed,
    }
}

/// Makes the event a dead letter if another event took over its entity during this run. Otherwise, or if unsure, `None`.
pub(super) async fn list_if_overtaken(run: &mut Run<'_>) -> Option<(RunEnd, BoxError)> {
    let lease = run.lease?;
    let key = lease.key();
    let give_up_at = Instant::now() + CHECK_TIMEOUT.min(lease.holder().time_left() / 2);
    let mut checked = lease.holder().is_overtaken().await;
    while checked.is_err() && Instant::now() < give_up_at {
        sleep(CHECK_INTERVAL).await;
        checked = lease.holder().is_overtaken().await;
    }
    match checked {
        Ok(true) if !matches!(lease.holder().prove().await, Err(UnconfirmedClaim::Committed)) => {}
        Ok(_) => return None,
        Err(error) => {
            tracing::error!(%key, error = chain_about(key, &error),
                "the run may have lost its entity and overwritten newer state: check that state");
            lease.holder().note_unobserved_end().await;
            return None;
        }
    }
    let listed = list(run, OVERTAKEN).await;
    // If the run has lost its key as well as its entity, `list` stores nothing. A retry would then be acked as stale, and
    // nobody would learn that newer state may be overwritten. So store the dead letter without holding the key.
    if matches!(listed.0, RunEnd::NotGivenUp) && run.config.stores_dead_letters() {
        let _ = run.writer.give_up(run.event, Source::Stale, OVERTAKEN).await;
    }
    Some(listed)
}

async fn list(run: &mut Run<'_>, reason: &str) -> (RunEnd, BoxError) {
    let why = match give_up(run, Source::Stale, reason).await {
        Ok(()) => return (RunEnd::GivenUp, Rejected { source: reason.into() }.into()),
        Err(UnconfirmedClaim::Committed) => "its key is committed".to_owned(),
        Err(UnconfirmedClaim::Unknown(why)) => why,
    };
    (
        RunEnd::NotGivenUp,
        RepublishError { what: "not sent to the dead letters", why, source: reason.into() }.into(),
    )
}
