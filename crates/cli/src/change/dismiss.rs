//! `pushonce dismiss`.

use clap::Args;
use futures_util::{StreamExt as _, stream};
use pushonce::inbox::{Finding, Inbox, KeyEvents};

use super::{Change, FILTERS_NEED_ALL, HELP, Outcome, overlap, print_all};
use crate::filter::Filter;
use crate::store::StoreArgs;
use crate::survey::{Reach, Survey, for_each};
use crate::target::{self, Target, refuse_unknown_consumer};
use crate::{BoxError, Output};

/// Removes the audit's reports of repeated or missed work
///
/// Nothing else changes: a done key stays done, and a waiting event keeps waiting.
#[derive(Args)]
#[command(after_long_help = HELP, mut_arg("statuses", |status| status.hide(true)))]
pub(crate) struct Dismiss {
    #[command(flatten)]
    store: StoreArgs,
    #[arg(value_name = "TARGET", required_unless_present = "all", help = target::ABOUT)]
    targets: Vec<String>,
    /// Takes every finding that matches the filters
    #[arg(long, conflicts_with_all = ["targets", "statuses"])]
    all: bool,
    #[command(flatten)]
    filter: Filter,
    /// Only prints what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Dismiss {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let (inbox, mut refusals, mut findings) = (Inbox::new(&store), Vec::new(), Vec::new());
        if self.all {
            findings = self.filter.failures(&inbox).await?.findings;
            if findings.is_empty() {
                let text = if self.store.json { "" } else { "No finding matches.\n" }.to_owned();
                return Ok(refuse_unknown_consumer(&store, &self.filter)
                    .await?
                    .unwrap_or(Output { text, refused: false }));
            }
        } else if !self.filter.is_empty() {
            return Err(FILTERS_NEED_ALL.into());
        }
        let survey = Survey::new(&self.store, &store);
        for found in for_each(&self.targets, async |text| Self::findings_of(&survey, text).await).await? {
            match found {
                Ok(own) => findings.extend(own),
                Err(refusal) => refusals.push(refusal),
            }
        }
        let changes = overlap(findings.into_iter().map(|finding| self.dismiss(&inbox, finding)));
        print_all(self.store.json, stream::iter(refusals).map(Ok).chain(changes)).await
    }

    async fn findings_of(survey: &Survey<'_>, text: &str) -> Result<Result<Vec<Finding>, Change>, BoxError> {
        let inbox = Inbox::new(survey.store);
        let key = match Box::pin(Target::resolve(survey, text, Reach::WholeInbox)).await?.into_key() {
            Ok(key) => key,
            Err(unknown) => return Ok(Err(Change::refusal(unknown))),
        };
        let none =
            || Change::of_key(&key, &KeyEvents::default()).with(Outcome::Refused, "it has no finding.");
        Ok(Some(inbox.findings_of(&key).await?).filter(|own| !own.is_empty()).ok_or_else(none))
    }

    async fn dismiss(&self, inbox: &Inbox, finding: Finding) -> Result<Change, BoxError> {
        if !self.dry_run {
            inbox.dismiss(&finding).await?;
        }
        let rest = format!("Its event stays as it is. The finding: {}.", finding.detail);
        Ok(Change::of_key(&finding.key, &KeyEvents::default()).changed(self.dry_run, "dismissed", &rest))
    }
}
