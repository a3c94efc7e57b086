//! `pushonce keys cancel`.

use pushonce::inbox::{Cancelled, Inbox};
use serde_json::json;

use super::{KeyArgs, reject_lookalike};
use crate::output::{escape, render};
use crate::store::StoreArgs;
use crate::{BoxError, Output};

pub(super) async fn cancel(args: &StoreArgs, named: &KeyArgs) -> Result<Output, BoxError> {
    if named.entity {
        return Err("an entity can't be cancelled: name the key of its event".into());
    }
    let (store, key) = named.resolve(args).await?;
    reject_lookalike(&store, &key, named.key.as_ref().unwrap_or(&named.consumer)).await?;
    let (found, text) = describe(Inbox::new(store).cancel(&key).await?);
    let report = json!({ "consumer": key.consumer().as_str(), "key": key.text(), "found": found });
    render(args.json, &report, || format!("{} {text}.\n", escape(&key.to_string())), false)
}

/// Its name in JSON, and what it says about the key.
pub(crate) fn describe(found: Cancelled) -> (&'static str, &'static str) {
    match found {
        Cancelled::Running => {
            ("running", "is cancelled. It was running, so one more step may have its effect")
        }
        Cancelled::NotBegun => (
            "not-begun",
            "is cancelled before any run, so a deferred or later event is a duplicate. If you expected a run, check its spelling",
        ),
        Cancelled::AlreadyDone => ("already-done", "was done already"),
        _ => ("unfinished", "is cancelled"),
    }
}
