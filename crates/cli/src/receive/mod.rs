//! `pushonce receive`: does once what the receiver of dead letters does all the time.

mod pull;

use std::collections::HashSet;
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::sync::Arc;

use chrono::Utc;
use clap::Args;
use futures_util::stream::{self, StreamExt as _};
use google_cloud_gax::error::rpc::Code;
use http::HeaderMap;
use pushonce::__private::letters::{self, Origins};
use pushonce::inbox::{Received, receiver};
use pushonce::pubsub::dead_letter::{CONSUMER, SUBSCRIPTION, SUBSCRIPTION_PROJECT};
use pushonce::{Delivery, Store};
use pushonce_submit::Tasks;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::pull::{Puller, QUIET};
use crate::key_text::display_text;
use crate::output::{escape, line, refuse, unless_closed};
use crate::pubsub::{EMULATOR_HOST, PubSub, describe_refusal, parse_subscription, short_name};
use crate::store::StoreArgs;
use crate::{BoxError, Output, progress};

const CONCURRENT_WRITES: usize = 32;
/// Other messages are held until the end, because a nack would bring them back at once and use up their delivery attempts.
const MAX_OTHERS: usize = 100;

/// Stores the messages that Pub/Sub has given up on, for `replay`
///
/// It pulls each dead letter, stores it, and only then acks it, so it is safe to interrupt and to repeat. Afterwards `list`,
/// `show`, `replay` and `discard` work on them. It ends after 15 seconds without a new dead letter. Any other message stays
/// in the subscription.
#[derive(Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Receive {
    #[command(flatten)]
    store: StoreArgs,
    /// The subscription of the dead-letter topic, as projects/PROJECT/subscriptions/SUBSCRIPTION
    #[arg(value_parser = parse_subscription)]
    subscription: String,
    /// Only prints what would be stored, and acks nothing
    #[arg(long)]
    dry_run: bool,
}

const HELP: &str = "\
Besides write access to the store, it needs roles/pubsub.subscriber and roles/pubsub.viewer on the subscription.

With --json it prints one object per line: outcome (stored, before, would-store, no-dead-letter), message_id, and if known
id, subscription (the one that gave up), consumer, key.

Exit codes: 0 success; 1 the subscription pushes, or has a message that is no dead letter; 2 an error.";

/// Scripts depend on the names of these fields.
#[derive(Debug, Default, Serialize)]
struct Report {
    outcome: &'static str,
    message_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subscription: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
}

#[derive(Default)]
struct Tally {
    letters: usize,
    others: usize,
}

impl Receive {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let store = self.store.open()?;
        let pubsub = PubSub::new(self.store.emulator("Pub/Sub", EMULATOR_HOST)?)?;
        if let Some(why) = self.check_subscription(&pubsub).await? {
            return Ok(refuse(&why));
        }
        let mut puller = Puller::new(&pubsub, &self.subscription);
        let mut tally = Tally::default();
        let pulled = self.pull(&store, &mut puller, &mut tally).await;
        puller.release().await;
        if let Err(error) = pulled {
            writeln!(
                io::stderr(),
                "pushonce: what is not stored stays in the subscription, so run it again"
            )?;
            return Err(error);
        }
        let mut text = self.summarize(&tally)?;
        if self.store.json {
            write!(io::stderr(), "{}", std::mem::take(&mut text))?;
        }
        Ok(Output { text, refused: tally.others > 0 })
    }

    /// Returns the reason for a refusal.
    async fn check_subscription(&self, pubsub: &PubSub) -> Result<Option<String>, BoxError> {
        let name = &self.subscription;
        let request = pubsub.subscriptions().await?.get_subscription().set_subscription(name);
        let found = pubsub.call(request.send()).await?.map_err(|status| match status.code {
            Code::NotFound => format!("{name} doesn't exist. The Terraform module names it NAME-dead-letter"),
            _ => format!(
                "can't read {name}: {}",
                describe_refusal(&status, "roles/pubsub.viewer and roles/pubsub.subscriber")
            ),
        })?;
        if found.push_config.is_none_or(|push| push.push_endpoint.is_empty()) {
            return Ok(None);
        }
        Ok(Some(match found.dead_letter_policy {
            Some(policy) => format!(
                "{name} pushes to a service. Its dead letters go to {}, so name a subscription of that topic",
                policy.dead_letter_topic
            ),
            None => format!(
                "{name} pushes to a service. If that is the receiver of dead letters, they are stored already: see \
                 `pushonce list --status dead-lettered`"
            ),
        }))
    }

    async fn pull(&self, store: &Store, puller: &mut Puller<'_>, tally: &mut Tally) -> Result<(), BoxError> {
        let (bar, mut seen, mut deadline) =
            (progress::start(None, "received"), HashSet::new(), Instant::now() + QUIET);
        let origins = &Origins::new(store);
        while tally.others < MAX_OTHERS
            && let Some(batch) = puller.next(deadline).await?
        {
            let results = stream::iter(batch)
                .map(async |(ack_id, message)| (ack_id, self.keep(store, origins, message).await));
            let (mut results, mut stored) = (results.buffer_unordered(CONCURRENT_WRITES), Vec::new());
            while let Some((ack_id, report)) = results.next().await {
                let report = report?;
                stored.extend((report.id.is_some() && !self.dry_run).then_some(ack_id));
                if !seen.insert(report.message_id.clone()) {
                    continue;
                }
                if report.id.is_some() {
                    tally.letters += 1;
                    deadline = Instant::now() + QUIET;
                    bar.inc(1);
                } else {
                    tally.others += 1;
                }
                let text = if self.store.json { line(&report)? } else { report.text() };
                if bar.suspend(|| unless_closed(io::stdout().write_all(text.as_bytes())))?.is_break() {
                    return Err("the output was closed".into());
                }
            }
            puller.ack(stored).await?;
        }
        Ok(())
    }

    /// A dead letter that someone has republished keeps its attributes, but they name the subscription that it is back in.
    fn is_dead_letter(&self, message: &Value) -> bool {
        let text = |name| message["attributes"][name].as_str().map(str::trim).filter(|text| !text.is_empty());
        let is_own = |source| {
            let project = text(SUBSCRIPTION_PROJECT).map(|project| format!("projects/{project}/"));
            short_name(source) == short_name(&self.subscription)
                && project.is_none_or(|project| self.subscription.starts_with(&project))
        };
        text(SUBSCRIPTION).map_or(text(CONSUMER).is_some(), |source| !is_own(source))
    }

    async fn keep(&self, store: &Store, origins: &Arc<Origins>, message: Value) -> Result<Report, BoxError> {
        let message_id = message["messageId"].as_str().unwrap_or_default().to_owned();
        if !self.is_dead_letter(&message) {
            return Ok(Report { outcome: "no-dead-letter", message_id, ..Report::default() });
        }
        let pushed = json!({ "subscription": self.subscription, "message": message });
        let delivery = Delivery::decode(&HeaderMap::new(), pushed.to_string().into())?;
        let (outcome, key, entry) = if self.dry_run {
            let entry = letters::parse(&delivery, Utc::now())?;
            ("would-store", origins.key_of(&entry).await?, entry)
        } else {
            match receiver(store)
                .in_command(origins.clone())
                .follow(Tasks::new(store))
                .keep(&delivery)
                .await?
            {
                Received::Kept(entry) => ("stored", entry.named_key(), entry),
                Received::Copy(entry) => ("before", entry.named_key(), entry),
            }
        };
        Ok(Report {
            outcome,
            message_id,
            id: Some(entry.id),
            subscription: entry.subscription,
            consumer: key.as_ref().map(|key| key.consumer().to_string()),
            key: key.map(|key| key.text().to_owned()),
        })
    }

    fn summarize(&self, Tally { letters: count, others }: &Tally) -> Result<String, BoxError> {
        let mut text = String::new();
        let verb = if self.dry_run { "would be stored" } else { "stored" };
        writeln!(text, "{count} dead letter{} {verb}.", if *count == 1 { "" } else { "s" })?;
        if *others > 0 {
            writeln!(
                text,
                "{others} other messages stay unacked. Is this the subscription of a dead-letter topic?"
            )?;
        }
        if *others < MAX_OTHERS {
            let sign = match self.store.uses_emulator() {
                true => "you expected more",
                false => "its metric num_undelivered_messages stays above zero",
            };
            let quiet = QUIET.as_secs();
            writeln!(
                text,
                "No more came for {quiet} seconds. That doesn't prove that the subscription is empty, so run it again if {sign}."
            )?;
        }
        if *count > 0 && !self.dry_run {
            let flag = if self.store.uses_emulator() { " --emulator" } else { "" };
            writeln!(text, "Once the handler is fixed: pushonce replay --all{flag}")?;
        }
        Ok(text)
    }
}

impl Report {
    fn text(&self) -> String {
        let Some(id) = &self.id else {
            return format!("message {}: no dead letter, so it is not acked\n", escape(&self.message_id));
        };
        let verb = match self.outcome {
            "stored" => "stored",
            "before" => "stored before",
            _ => "would be stored",
        };
        match self.consumer.as_deref().zip(self.key.as_deref()) {
            Some((consumer, key)) => format!("{id}: {verb}, for the key {}\n", display_text(consumer, key)),
            None => format!("{id}: {verb}\n"),
        }
    }
}
