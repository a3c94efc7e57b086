//! `pushonce rehearse`: the proxy as the child of a test, whose handler it rehearses on the memory store.
//!
//! It talks only to its parent, in lines of JSON on stdin and stdout, and ends when stdin closes. The parent starts it with
//! an empty environment. The proxy's README has the protocol.

mod fake;
mod message;
mod parent;
mod routes;
mod stage;
mod steps;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use chrono::{DateTime, Utc};
use clap::Args;
use pushonce_rehearsal::{Language, Rehearsal, Together};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use self::parent::Parent;
use self::routes::NoRoute;
use self::stage::Client;
use crate::BoxError;

/// Internal to the clients.
#[derive(Debug, Args)]
pub(crate) struct Rehearse {
    /// Serves the messages of `FakeProxy` instead.
    #[arg(long)]
    fake: bool,
}

/// The arguments of the parent's `rehearse`. Its first line is a list, with one of these for each event.
#[derive(Deserialize)]
struct Start {
    /// Set if two events are rehearsed together.
    name: Option<String>,
    #[serde(default)]
    allow_duplicate: bool,
    language: Language,
    /// By the test's clock, which may be frozen.
    now: DateTime<Utc>,
    /// With any query.
    path: String,
    /// In base64.
    data: String,
    headers: BTreeMap<String, String>,
    attributes: BTreeMap<String, String>,
    period: Option<String>,
    routes: Option<PathBuf>,
    strict: Option<bool>,
    #[serde(default)]
    signals: Vec<(String, Box<RawValue>)>,
    tolerate: Vec<String>,
    /// The options of a function. Its `data` is a structured CloudEvent.
    function: Option<Map<String, Value>>,
}

impl Rehearse {
    pub(crate) fn run(self) -> Result<ExitCode, BoxError> {
        // One thread handles the parent's requests in their order, so each rehearsal of a handler plays the same way.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        if self.fake {
            return runtime.block_on(fake::serve()).map(|()| ExitCode::SUCCESS);
        }
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        // As a task, it takes its turn among the steps. The future of `block_on` would be polled after them.
        let end = match runtime.block_on(runtime.spawn(async move { Box::pin(rehearse(&line)).await }))? {
            Ok(passed) => json!({ "ask": "end", "passed": passed }),
            Err(error) if error.is::<NoRoute>() => json!({ "ask": "end", "invalid": error.to_string() }),
            Err(error) => json!({ "ask": "end", "failed": error.to_string() }),
        };
        parent::write(&end);
        runtime.shutdown_background();
        Ok(ExitCode::SUCCESS)
    }
}

async fn rehearse(line: &str) -> Result<Value, BoxError> {
    let starts: Vec<Start> = serde_json::from_str(line)?;
    let names = <[String; 2]>::try_from(Vec::from_iter(starts.iter().filter_map(|start| start.name.clone())));
    let first = starts.first().ok_or("there is no event")?;
    let (language, signals, tolerated, allows_duplicate) =
        (first.language, first.signals.clone(), first.tolerate.clone(), first.allow_duplicate);
    let stage = Client::new(Parent::listen(), starts)?;
    Ok(match names {
        Ok(names) => json!(Together { stage, language, names, tolerated, allows_duplicate }.run().await?),
        Err(_) => json!(Rehearsal { stage, language, signals, tolerated }.run().await?),
    })
}
