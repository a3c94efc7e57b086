//! `pushonce function`: the proxy as the child of a function, which has no port for it to stand before.
//!
//! The parent writes one line of [`Start`] to stdin, and reads one line of JSON from stdout, with `url` or `error`. The URL
//! has a secret, so no other process can hand over events. The child ends when stdin closes.

mod handover;

use std::fs::File;
use std::future::pending;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use std::{env, thread};

use clap::Args;
use http::Uri;
use pushonce::__private::letters::FUNCTION_PATH;
use pushonce::__private::serve_steps;
use pushonce::inbox::Inbox;
use pushonce::{Store, store};
use pushonce_core::__private::env::Env;
use pushonce_core::__private::startup::register_consumers;
use pushonce_core::random;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::handover::Handover;
use super::route::{Parts, Route};
use super::steps::Runs;
use super::upstream::Upstream;
use crate::BoxError;
use crate::output::chain;
use crate::store::{ConnectionUrl, FUNCTION_STORE};

/// How long the child may take to release its keys after its parent has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Firebase and `gcloud functions deploy` give a function this long.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Internal to the clients.
#[derive(Debug, Args)]
pub(crate) struct Function;

#[derive(Deserialize)]
struct Start {
    /// The function's name, which tells two functions with one consumer apart.
    name: String,
    /// The type of its CloudEvents.
    event_type: String,
    /// Keys of `routes.toml`.
    route: Map<String, Value>,
    /// The function's timeout, if the client knows it.
    timeout_seconds: Option<u64>,
    /// Whether the client has seen that the function's trigger retries.
    #[serde(default)]
    is_retried: bool,
}

impl Function {
    pub(crate) fn run(self) -> Result<ExitCode, BoxError> {
        let mut parent = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        // The parent reads only one line, so the logs join its own.
        rustix::stdio::dup2_stdout(io::stderr())?;
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        let served = super::block_on(async {
            let (url, parent_exited) = start(serde_json::from_str(&line)?).await?;
            writeln!(parent, "{}", json!({ "url": url }))?;
            let exited = parent_exited.clone();
            thread::spawn(move || {
                let _ = io::copy(&mut io::stdin(), &mut io::sink());
                exited.cancel();
            });
            parent_exited.cancelled().await;
            let _ = pushonce::drain(DRAIN_TIMEOUT).await;
            Ok(())
        });
        let Err(error) = served else { return Ok(ExitCode::SUCCESS) };
        writeln!(parent, "{}", json!({ "error": chain(&*error) }))?;
        Ok(ExitCode::from(2))
    }
}

/// Returns the URL for events, and the token that fails all their runs. It doesn't wait for the store.
async fn start(start: Start) -> Result<(String, CancellationToken), BoxError> {
    let Start { name, event_type, route, timeout_seconds, is_retried } = start;
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let route = Route::of_function(format!("{FUNCTION_PATH}{name}"), &event_type, is_retried, route)?;
    let store = open_store()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let runs = Runs::at(listener.local_addr()?, Inbox::new(&store));
    // The upstream is a placeholder. A function has no HTTP service: its process asks for each event's run itself.
    let parts = Parts::new(store, runs, Arc::new(Upstream::new(&Uri::default(), None)), None);
    let path = format!("/events/{}", random::id());
    let seconds = timeout_seconds.or_else(|| env::var("CLOUD_RUN_TIMEOUT_SECONDS").ok()?.parse().ok());
    let timeout = seconds.filter(|seconds| *seconds > 0).map_or(DEFAULT_TIMEOUT, Duration::from_secs);
    let handover = Handover::new(route.endpoint(&parts)?.router, route.path().parse()?, timeout);
    drop(tokio::spawn(check_store(parts.store.clone(), handover.first_claim.clone())));
    let routes = parts.runs.router().merge(handover.router(&path));
    register_consumers();
    drop(tokio::spawn(serve_steps(routes).listener(listener).until(pending()).into_future()));
    Ok((format!("http://{}{path}", parts.runs.at), parts.upstream.exited.clone()))
}

/// Only logs, because a function that runs on such a store must keep running. It waits, so as not to slow a cold start.
async fn check_store(store: Store, first_claim: CancellationToken) {
    first_claim.cancelled().await;
    while let Err(error) = store.check().await {
        if !error.is_transient() {
            return tracing::error!(
                error = chain(&error),
                "the store has failed its check, so work may repeat"
            );
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn open_store() -> Result<Store, BoxError> {
    let Env { store, cloud_run, .. } = Env::read();
    if cloud_run.is_none() && store.as_deref().is_ok_and(str::is_empty) {
        tracing::warn!(
            "`PUSHONCE_STORE` is not set, so keys are kept in a local SQLite file, {FUNCTION_STORE}"
        );
        return Ok(store::connect(FUNCTION_STORE)?);
    }
    if cloud_run.is_some() && store.is_ok_and(|url| ConnectionUrl::new(&url).is_local()) {
        return Err("each instance of a function has a disk and a memory of its own, and loses them when it stops: set \
            `PUSHONCE_STORE` to a shared store, such as firestore://PROJECT/DATABASE"
            .into());
    }
    Ok(store::from_env()?)
}
