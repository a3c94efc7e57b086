//! `pushonce failures`.

mod group;

use clap::Args;
use pushonce::inbox::{EventStatus, Inbox, Listing};

use crate::actions::FORWARDED;
use crate::filter::Filter;
use crate::rows::print_rows;
use crate::store::StoreArgs;
use crate::target::refuse_unknown_consumer;
use crate::{BoxError, Output, finding};

/// Pub/Sub never gives up on a message earlier.
const MIN_DELIVERY_ATTEMPTS: u32 = 5;

/// Shows what needs attention, grouped by consumer, step and error
///
/// With the same filters, `list` shows the events and `replay --all` runs them again.
#[derive(Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Failures {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    filter: Filter,
}

const HELP: &str = "\
With --json it prints one object per line:
  consumer, step
  event_status    null for findings of the audit, whose `kind` is finding
  error           what the errors have in common, with * for the rest
  pattern         the same with * for every id and number
  count, replayable, since, last_at

Exit codes: 0 success, even if there are failures; 1 the consumer is unknown; 2 an error.";

impl Failures {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let inbox = Inbox::new(&store);
        let listing = self.filter.failures(&inbox).await?;
        inbox.tidy(&listing).await;
        let Listing { found: failures, findings, .. } = listing;
        let has_findings = !findings.is_empty();
        let may_be_forwarded = failures.iter().any(|event| {
            let may_be_push = event.request.as_ref().is_none_or(|request| request.subscription.is_some());
            event.status == EventStatus::Failing
                && may_be_push
                && event.wait.is_none()
                && event.runs >= MIN_DELIVERY_ATTEMPTS
        });
        let groups = group::group(failures, findings);
        if groups.is_empty()
            && let Some(refusal) = refuse_unknown_consumer(&store, &self.filter).await?
        {
            return Ok(refusal);
        }
        let mut output = print_rows(self.store.json, &groups, &self.filter.no_failure())?;
        if !self.store.json && has_findings {
            output.text += &format!("\n{}\n", finding::ADVICE);
        }
        if !self.store.json && may_be_forwarded {
            output.text += &format!("\nA failing event is retried until its sender gives up. {FORWARDED}\n");
        }
        if !self.store.json && !groups.is_empty() && !self.filter.details.scan.is_wanted() {
            output.text += &format!("\n{}", self.filter.coverage());
        }
        Ok(output)
    }
}
