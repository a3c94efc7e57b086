//! Runs the subcommands that the page asks for.
//!
//! `POST /run` takes the arguments as a JSON array. It responds with the output, a NUL, and a JSON object with the exit
//! code and the errors. `POST /stop` ends a read or a replay, because Cloud Run doesn't pass on a disconnect.

use std::collections::VecDeque;
use std::env;
use std::process::Stdio;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use clap::Parser as _;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::{Semaphore, watch};
use tokio_util::io::ReaderStream;

use super::access::{Operator, Rejection};
use super::{Console, Server, audit};
use crate::{BoxError, Cli, Command as Subcommand};

/// The maximum size in bytes of errors that the page shows.
const MAX_STDERR_BYTES: u64 = 64 * 1024;
/// The console's credentials must reach no other server, and no other audience.
const FIXED_OPTIONS: [&str; 7] =
    ["--audience", "--emulator", "--header", "--id-token", "--path", "--store", "--url"];

/// The id that the page gives a command.
const RUN_HEADER: &str = "pushonce-run";
const MAX_STOPPED: usize = 256;

/// The ids of the last commands that were stopped. A stop may overtake its command.
pub(super) type Stopped = watch::Sender<VecDeque<HeaderValue>>;

/// Each command is a process with its own connections to the store.
static RUNNING: Semaphore = Semaphore::const_new(8);

pub(super) async fn stop(
    State(server): State<Arc<Server>>,
    headers: HeaderMap,
) -> Result<StatusCode, Rejection> {
    server.access.check_origin(&headers)?;
    server.stopped.send_modify(|ids| {
        ids.extend(headers.get(RUN_HEADER).cloned());
        ids.drain(..ids.len().saturating_sub(MAX_STOPPED));
    });
    Ok(StatusCode::NO_CONTENT)
}

/// If the page stops it or stops listening, a command that only reads is killed. So is a replay, which is safe to
/// interrupt, and may wait an hour for its service.
pub(super) async fn run(
    State(server): State<Arc<Server>>,
    Extension(operator): Extension<Operator>,
    headers: HeaderMap,
    Json(arguments): Json<Vec<String>>,
) -> Result<Response, Rejection> {
    server.access.check_origin(&headers)?;
    let is_read_only = is_read_only(&arguments)?;
    if !is_read_only {
        audit::log_write(&operator, &arguments);
        match &operator {
            Operator { may_write: true, .. } => {}
            Operator { email: None, .. } => {
                return Err(forbidden("the console is read-only: start it with --write"));
            }
            Operator { email: Some(email), .. } => {
                return Err(forbidden(&format!("{email} is not one of the writers")));
            }
        }
    }
    let may_stop = is_read_only || arguments[0] == "replay";
    let failed = |error: BoxError| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    let permit = RUNNING.acquire().await.map_err(|error| failed(error.into()))?;
    let mut command = build(&server.console, &arguments).map_err(failed)?;
    let mut child = command.kill_on_drop(may_stop).spawn().map_err(|error| failed(error.into()))?;
    let (Some(output), Some(errors)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(failed("the subcommand has no output".into()));
    };
    let errors = tokio::spawn(async move {
        let mut bytes = Vec::new();
        let _ = errors.take(MAX_STDERR_BYTES).read_to_end(&mut bytes).await;
        String::from_utf8_lossy(&bytes).into_owned()
    });
    let end = stream::once(async move {
        let (code, errors) = (child.wait().await?.code(), errors.await?);
        drop(permit);
        Ok(format!("\0{}", json!({ "code": code, "errors": errors })).into())
    });
    let (id, mut stopped) =
        (headers.get(RUN_HEADER).filter(|_| may_stop).cloned(), server.stopped.subscribe());
    let stop =
        async move { drop(stopped.wait_for(|ids| id.as_ref().is_some_and(|id| ids.contains(id))).await) };
    Ok(Body::from_stream(ReaderStream::new(output).chain(end).take_until(stop)).into_response())
}

/// Fails if nobody may run the subcommand from the page.
fn is_read_only(arguments: &[String]) -> Result<bool, Rejection> {
    let mut options = arguments.iter().take_while(|argument| *argument != "--");
    if options.any(|option| FIXED_OPTIONS.iter().any(|name| option.starts_with(name))) {
        return Err(forbidden("the page can't choose the store or the service"));
    }
    let name = "pushonce".to_owned();
    let parsed = Cli::try_parse_from(std::iter::once(&name).chain(arguments));
    match parsed.map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?.command {
        Subcommand::Failures(_) | Subcommand::List(_) => Ok(true),
        Subcommand::Show(show) if !show.writes_a_file() => Ok(true),
        Subcommand::Signal(_) => Ok(false),
        Subcommand::Redrive(redrive) => Ok(redrive.dry_run),
        Subcommand::Cancel(cancel) => Ok(cancel.dry_run),
        Subcommand::Discard(discard) => Ok(discard.dry_run),
        Subcommand::Dismiss(dismiss) => Ok(dismiss.dry_run),
        Subcommand::Reset(reset) => Ok(reset.dry_run),
        Subcommand::Erase(erase) => Ok(erase.dry_run),
        Subcommand::Replay(replay) => Ok(replay.dry_run),
        Subcommand::Tasks(tasks) => Ok(tasks.is_read_only()),
        _ => Err(forbidden("the console doesn't run this command")),
    }
}

fn build(console: &Console, arguments: &[String]) -> Result<Command, BoxError> {
    let (subcommand, rest) = arguments.split_first().ok_or("no subcommand")?;
    let mut command = Command::new(env::current_exe()?);
    // Its options come first, because a key may follow a `--`.
    command.arg(subcommand).arg("--json");
    console.store.pass_on(&mut command)?;
    console.service.pass_on(&mut command);
    command.args(rest).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Ok(command)
}

fn forbidden(why: &str) -> Rejection {
    (StatusCode::FORBIDDEN, format!("{why}\n"))
}
