//! `pushonce dead-letters discard`.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pushonce::dead_letter::{DeadLetters, DiscardError, Discarded, Source};
use serde_json::{Value, json};

use super::unknown;
use crate::output::{escape, line, render};
use crate::{BoxError, Output};

const CONCURRENT_DISCARDS: usize = 8;

pub(super) async fn discard(letters: &DeadLetters, ids: &[String], json: bool) -> Result<Output, BoxError> {
    let results = stream::iter(ids).map(|id| discard_one(letters, id)).buffered(CONCURRENT_DISCARDS);
    let results: Vec<_> = results.try_collect().await?;
    let refused = results.iter().any(|(report, _)| report["discarded"] != true);
    if let [(report, text)] = &results[..] {
        return render(json, report, || text.clone(), refused);
    }
    let lines = results.into_iter().map(|(report, text)| if json { line(&report) } else { Ok(text) });
    Ok(Output { text: lines.collect::<Result<_, _>>()?, refused })
}

/// The result as JSON and as text.
async fn discard_one(letters: &DeadLetters, id: &str) -> Result<(Value, String), BoxError> {
    let shown = escape(id);
    let done = match letters.discard(id).await {
        Err(busy @ DiscardError::InProgress { .. }) => Err(busy.to_string()),
        done => Ok(done?),
    };
    let error = done.as_ref().err().cloned();
    let (discarded, state, text) = match done {
        Err(busy) => (false, None, format!("{shown}: {busy}.\n")),
        Ok(Discarded::Discarded(entry)) => {
            let caveat = match entry.source {
                Source::Unfinished => " If it was failing and not acked yet, its sender's retry still runs.",
                Source::Handler | Source::Failures if entry.key.is_some() => {
                    " A new event with its key is listed instead of run, until `pushonce keys reset`."
                }
                _ => "",
            };
            (true, Some(entry.state), format!("{shown} is discarded.{caveat}\n"))
        }
        Ok(Discarded::Redriven(entry)) => {
            (false, Some(entry.state), format!("{shown} was redriven before, and stays as it is.\n"))
        }
        Ok(Discarded::Unknown) => (false, None, unknown(id)),
    };
    let mut report = json!({"id": id, "discarded": discarded, "state": state});
    if let Some(error) = error {
        report["error"] = error.into();
    }
    Ok((report, text))
}
