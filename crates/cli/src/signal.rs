//! `pushonce signal`.

use clap::Args;
use pushonce::__private::DELAYED;
use pushonce::inbox::{Depth, EventRow, EventStatus, Inbox, Signalled};
use pushonce::key::Key;
use pushonce_core::__private::signal_name;
use serde_json::json;
use serde_json::value::RawValue;

use crate::event_row::awaited_signal;
use crate::key_text::{display, find_name, first_recorded, full_readings};
use crate::near_miss::find_near_miss;
use crate::output::{escape, refuse, render};
use crate::store::StoreArgs;
use crate::survey::{Reach, Survey};
use crate::target::{self, Target};
use crate::{BoxError, Output};

/// Sends a signal to the handler of a key
///
/// The handler gets it from `wait_for`, even if it waits only later. The first value of a name counts, so it is safe to
/// repeat.
#[derive(Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Signal {
    #[command(flatten)]
    store: StoreArgs,
    #[arg(value_name = "TARGET", help = target::ABOUT)]
    target: String,
    /// The name that the handler waits for
    name: String,
    /// The signal's value
    #[arg(value_name = "JSON", default_value = "null", allow_negative_numbers = true)]
    value: String,
    /// Sends it to a key without a record, even if the store knows a similar key
    #[arg(long)]
    force: bool,
}

const HELP: &str = "\
Example:
  pushonce signal 'trials:acme | ada' paid '{\"cents\": 1250}'

With --json it prints consumer, key, name, and result: sent, already-sent, late, or delayed (the handler gets it at its
deadline).

Exit codes: 0 the signal or an earlier one counts; 1 it is late, or its key is mistyped; 2 an error.";

impl Signal {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let value: &RawValue =
            serde_json::from_str(&self.value).map_err(|error| match self.value.trim() {
                "VALUE" => "replace VALUE with the JSON that the handler expects, or with null".to_owned(),
                text if text.starts_with(['{', '[', '"']) => format!("the value is not JSON: {error}"),
                _ => r#"the value is not JSON: a string needs its own quotes, as in '"yes"'"#.to_owned(),
            })?;
        let store = self.store.open()?;
        let survey = Survey::new(&self.store, &store);
        // A key needs no record, and `Inbox::signal` checks its consumer.
        let key = match first_recorded(&store, full_readings(&self.target)).await? {
            Some(key) => key,
            None => Box::pin(Target::resolve(&survey, &self.target, Reach::FirstPage))
                .await?
                .into_key()
                .map_err(|(name, why)| format!("{name}: {why}"))?,
        };
        if !self.force
            && let Some(why) = Box::pin(find_near_miss(&survey, &key)).await?
        {
            return Ok(refuse(&format!(
                "{}: it has no record. {why} If it has had no event yet, use --force",
                escape(&self.target)
            )));
        }
        let inbox = Inbox::new(&store);
        // The signal makes any wait due, so look at the wait first.
        let found = inbox.events_of(&key, Depth::Named).await?;
        let steps = found.stored.iter().flat_map(|stored| stored.record.steps().unwrap_or_default());
        let waits = steps.map(|step| signal_name(&step.name).to_owned());
        let signal = find_name(
            &self.name,
            &Vec::from_iter(waits.chain(found.row().and_then(|event| event.step.clone()))),
        );
        let signalled = inbox.signal(&key, &signal, value).await?;
        let (name, shown) = (escape(&signal), display(&key));
        let text = match signalled {
            Signalled::AlreadySent => {
                format!(
                    "{shown} has the signal `{name}` already, and its first value counts. If that value fails the handler, `pushonce show` has the remedy"
                )
            }
            Signalled::Late => match status_of(&inbox, &key).await? {
                None => format!("The signal is late: {shown} has ended"),
                Some(status) if status > EventStatus::Waiting => {
                    format!("The signal is late: {shown} is {status}")
                }
                Some(status) => format!(
                    "The signal is late: the wait for `{name}` has timed out or has another value, and {shown} is {status}"
                ),
            },
            Signalled::Delayed => format!("Sent `{name}` to {shown}, but {DELAYED}"),
            _ => format!("Sent `{name}` to {shown}{}", explain(found.row(), &signal)),
        };
        let report = json!({
            "consumer": key.consumer().as_str(), "key": key.text(), "name": signal, "result": signalled.name(),
        });
        render(self.store.json, &report, || format!("{text}.\n"), signalled == Signalled::Late)
    }
}

/// Why no handler may run now.
fn explain(event: Option<&EventRow>, name: &str) -> String {
    match (event.map(|event| event.status), event.and_then(awaited_signal).filter(|awaited| *awaited != name))
    {
        (None, _) => ", which has no run yet. If you expected one, check its spelling".to_owned(),
        (_, Some(awaited)) => {
            format!(", which waits for `{}` instead. Check the name's spelling", escape(awaited))
        }
        (Some(status), _) if status.needs_attention() => {
            format!(", which is {status}, and gets it only in a retry or a replay")
        }
        _ => String::new(),
    }
}

async fn status_of(inbox: &Inbox, key: &Key) -> Result<Option<EventStatus>, BoxError> {
    Ok(inbox.events_of(key, Depth::SearchUnlessDone).await?.row().map(|event| event.status))
}
