//! `pushonce console`: a page for one store in the browser.
//!
//! The page runs the subcommands of the CLI and shows their JSON, so it can't do more than they do. `POST /run`
//! takes the arguments as a JSON array, and responds with the output, a NUL, and a JSON object with the exit code and
//! the errors.
//!
//! No other site can use it. Each request needs the token, which follows the `#` in the page's URL and so reaches
//! no server, and must come from the page itself. The page moves the token into the browser's storage for this
//! origin, so its links don't carry it.

mod assets;
mod demo;

use std::env;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::pin::pin;
use std::process::Stdio;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use clap::{Args, Parser as _};
use futures_util::future::OptionFuture;
use futures_util::{StreamExt as _, stream};
use http::header::{HOST, ORIGIN};
use http::{HeaderMap, StatusCode};
use pushonce_core::random;
use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio_util::io::ReaderStream;

use self::demo::Demo;
use crate::replay::service::ServiceArgs;
use crate::store::StoreArgs;
use crate::{BoxError, Cli, Command as Subcommand, Output};

const TOKEN: &str = "pushonce-token";
/// The maximum size in bytes of errors that the page shows.
const MAX_STDERR_BYTES: u64 = 64 * 1024;

/// Shows the failures, keys, tasks and dead letters of a store in the browser
///
/// Only programs on this machine can reach the page, and only with the printed URL. It changes nothing without
/// --write.
#[derive(Debug, Args)]
pub(crate) struct Console {
    #[command(flatten)]
    store: StoreArgs,
    /// Port to listen on; 0 picks one
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// Allows reset, cancel, redrive and discard, and with --url also replay
    #[arg(long)]
    write: bool,
    #[command(flatten)]
    service: ServiceArgs,
    /// Shows a sample shop in a temporary store instead, whose failures can be replayed
    #[arg(long)]
    demo: bool,
}

struct ConsoleState {
    console: Console,
    host: String,
    token: String,
}

impl Console {
    pub(crate) async fn run(mut self) -> Result<Output, BoxError> {
        let mut shutdown = pin!(shutdown_signal()?);
        let demo = tokio::select! {
            demo = OptionFuture::from(self.demo.then(Demo::start)) => demo.transpose()?,
            () = &mut shutdown => return Ok(Output::default()),
        };
        if let Some(demo) = &demo {
            self.store.set_url(&demo.store_url);
            (self.write, self.service) = (true, ServiceArgs::default());
            self.service.url = Some(demo.service_url.clone());
        }
        self.store.open()?;
        self.service.url.take_if(|url| url.trim().is_empty());
        if self.service.url.is_some() {
            self.service.check()?;
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).await;
        let listener = listener.map_err(|error| format!("--port {}: {error}", self.port))?;
        let (host, token) = (listener.local_addr()?.to_string(), random::id().to_string());
        writeln!(
            io::stdout(),
            "Open this URL on this machine, and stop the console with Ctrl-C:\n\nhttp://{host}/#{token}"
        )?;
        let open = Arc::new(ConsoleState { console: self, host, token });
        let router = Router::new()
            .route("/", get(page))
            .route("/page/{*name}", get(assets::file))
            .route("/run", post(run))
            .with_state(open);
        tokio::select! {
            served = async { axum::serve(listener, router).await } => served?,
            () = shutdown => {}
        }
        Ok(Output::default())
    }
}

async fn page(State(open): State<Arc<ConsoleState>>) -> Response {
    let Console { write, store, service, demo, .. } = &open.console;
    // The page refreshes itself only if the store does not bill each read.
    let (live, replay) = (!store.bills_reads(), *write && service.url.is_some());
    assets::index(&json!({ "write": write, "live": live, "replay": replay, "demo": demo }))
}

/// Listens for Ctrl-C and SIGTERM from now on, so that a demo can delete its store.
fn shutdown_signal() -> io::Result<impl Future<Output = ()>> {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let (mut interrupt, mut term) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        Ok(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = term.recv() => {}
            }
        })
    }
    #[cfg(not(unix))]
    Ok(async { drop(tokio::signal::ctrl_c().await) })
}

/// Runs a subcommand of the CLI. If the page stops listening, a command that only reads is killed.
async fn run(
    State(open): State<Arc<ConsoleState>>,
    headers: HeaderMap,
    Json(arguments): Json<Vec<String>>,
) -> Result<Response, (StatusCode, String)> {
    open.authenticate(&headers)?;
    let is_read_only = open.may_run(&arguments)?;
    let failed = |error: BoxError| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    let mut command = open.command(&arguments).map_err(failed)?;
    let mut child = command.kill_on_drop(is_read_only).spawn().map_err(|error| failed(error.into()))?;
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
        Ok(format!("\0{}", json!({ "code": code, "errors": errors })).into())
    });
    Ok(Body::from_stream(ReaderStream::new(output).chain(end)).into_response())
}

impl ConsoleState {
    /// Whether the request comes from the page.
    fn authenticate(&self, headers: &HeaderMap) -> Result<(), (StatusCode, String)> {
        let is = |name: &str, value: &str| headers.get(name).is_some_and(|given| given == value);
        let is_ours = |host: &str| is(HOST.as_str(), host) && is(ORIGIN.as_str(), &format!("http://{host}"));
        let named = self.host.replace("127.0.0.1", "localhost");
        if (is_ours(&self.host) || is_ours(&named)) && is(TOKEN, &self.token) {
            return Ok(());
        }
        Err((StatusCode::FORBIDDEN, "open the URL that `pushonce console` has printed\n".to_owned()))
    }

    /// Whether the subcommand only reads. It is rejected if the page may not run it.
    fn may_run(&self, arguments: &[String]) -> Result<bool, (StatusCode, String)> {
        // The operator's credentials must reach no other server.
        let mut options = arguments.iter().take_while(|argument| *argument != "--");
        if options.any(|option| ["--url", "--store", "--path"].iter().any(|name| option.starts_with(name))) {
            return Err((
                StatusCode::FORBIDDEN,
                "the page can't choose the store or the service\n".to_owned(),
            ));
        }
        let name = "pushonce".to_owned();
        let parsed = Cli::try_parse_from(std::iter::once(&name).chain(arguments));
        let is_read_only = match parsed.map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?.command
        {
            Subcommand::Failures(_) => true,
            Subcommand::Replay(replay) => replay.is_read_only(),
            Subcommand::Keys(keys) => keys.is_read_only(),
            Subcommand::Tasks(tasks) => tasks.is_read_only(),
            Subcommand::DeadLetters(letters) => letters.is_read_only(),
            _ => return Err((StatusCode::FORBIDDEN, "the console doesn't run this command\n".to_owned())),
        };
        if is_read_only || self.console.write {
            return Ok(is_read_only);
        }
        Err((StatusCode::FORBIDDEN, "the console is read-only: start it with --write\n".to_owned()))
    }

    fn command(&self, arguments: &[String]) -> Result<Command, BoxError> {
        let (subcommand, rest) = arguments.split_first().ok_or("no subcommand")?;
        let mut command = Command::new(env::current_exe()?);
        // Its options come first, because a key may follow a `--`.
        command.arg(subcommand).arg("--json");
        self.console.store.pass_on(&mut command)?;
        self.console.service.pass_on(&mut command);
        command.args(rest).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(command)
    }
}
