//! `pushonce proxy`: deduplicates messages in front of a service in any language
//!
//! Two servers run in one process. Senders call the public one, whose layer is that of the library and whose handler is
//! the service behind it ([`forward`]). The service calls the local one, for its steps ([`steps`]) and to submit tasks.

mod aliases;
mod dispatch;
mod dotenv;
mod forward;
#[cfg(unix)]
pub(crate) mod function;
mod headers;
mod laptop;
mod named_sender;
mod pass_through;
mod path;
pub(crate) mod rehearse;
mod request_log;
mod response_body;
mod route;
pub(crate) mod run;
mod settings;
mod steps;
mod terminal;
mod upstream;

use std::future::pending;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use http::Uri;
use pushonce::__private::setting::clean;
use pushonce::__private::{serve_front, serve_steps};
use pushonce::inbox::Inbox;
use pushonce::{Store, store};
use pushonce_submit::publish::CloudPubSub;
use pushonce_submit::{Submitter, routes};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::dispatch::{Dispatcher, Unrouted};
use self::laptop::Laptop;
pub(crate) use self::named_sender::{NamedSender, sender_by_name, sender_of_route};
use self::route::{Parts, Route};
use self::settings::Settings;
use self::steps::Runs;
use self::upstream::Upstream;
use crate::{BoxError, Output};

/// Deduplicates messages in front of an HTTP service in any language.
///
/// Senders call the proxy on $PORT (8080 by default), and it forwards to the same path of the service.
/// docs/proxy.md is the guide.
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Proxy {
    /// The service, such as http://127.0.0.1:3000
    #[arg(long, value_name = "URL", env = "PUSHONCE_TO", value_parser = settings::service)]
    to: Uri,
    #[command(flatten)]
    options: Options,
}

// What `proxy` and `run` share.
#[derive(Debug, Args)]
struct Options {
    /// Streams every request without a route to the service, including WebSockets
    #[arg(long, env = "PUSHONCE_PASS_THROUGH", value_parser = settings::switch)]
    pass_through: bool,
    /// Forwards nothing without a route, not even GET; the default of `run`
    #[arg(long, env = "PUSHONCE_ROUTES_ONLY", value_parser = settings::switch)]
    routes_only: bool,
    /// Checks the service's health with a GET of this path, instead of a TCP connection
    #[arg(long, value_name = "PATH", env = "PUSHONCE_HEALTH_PATH")]
    health_path: Option<String>,
    /// The store's connection URL; keep passwords in the variable
    #[arg(long, value_name = "URL", env = "PUSHONCE_STORE", hide_env_values = true)]
    store: Option<String>,
    /// Listener for the service's steps, signals and tasks; port 0 picks one
    #[arg(long, value_name = "ADDRESS", env = "PUSHONCE_LOCAL", default_value = "127.0.0.1:0")]
    local: SocketAddr,
    /// The topic of submitted tasks, as projects/PROJECT/topics/TOPIC
    #[arg(long, value_name = "TOPIC", env = "PUSHONCE_TASKS")]
    tasks: Option<String>,
    /// TOML file of routes, replacing the options below [default: ./routes.toml]
    #[arg(long, value_name = "FILE")]
    routes: Option<PathBuf>,
    #[command(flatten)]
    route: Route,
}

const HELP: &str = "\
A file for --routes has a table for each route. Its keys are the options above without `--`:
  [[route]]
  path = \"/orders\"
  consumer = \"orders\"
  key = \"/order/id\"

  [[route]]
  path = \"/stripe\"
  consumer = \"payments\"
  sender = \"stripe\"
  secret-from = \"STRIPE_SECRET\"
In a container, the variable PUSHONCE_ROUTES can hold the file's contents instead.";

impl Proxy {
    pub(crate) fn run(self) -> Result<Output, BoxError> {
        block_on(async {
            settings::reject_self_loop(&self.to)?;
            let laptop = Laptop::find(&self.options);
            let server = Server::new(self.options, &self.to, Unrouted::ForwardReads).await?;
            let _registered = laptop.and_then(Laptop::register);
            let upstream = server.upstream.clone();
            drop(tokio::spawn(async move {
                if !upstream.is_up().await {
                    tracing::warn!("the service at {} does not respond", upstream.authority());
                }
            }));
            server.serve(None).await.map(|()| Output::default())
        })
    }
}

fn block_on<T>(main: impl Future<Output = Result<T, BoxError>>) -> Result<T, BoxError> {
    pushonce_core::__private::IS_PROXY.store(true, std::sync::atomic::Ordering::Relaxed);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let main = Box::pin(main);
    let result = runtime.block_on(async {
        pushonce::telemetry::init()?;
        main.await
    });
    runtime.shutdown_background();
    result
}

/// A proxy whose configuration is valid, and whose public port is not open yet.
struct Server {
    dispatcher: Dispatcher,
    upstream: Arc<Upstream>,
    #[cfg_attr(not(unix), expect(dead_code, reason = "only `run` reads it"))]
    local: SocketAddr,
    paths: Vec<String>,
}

impl Options {
    fn routes_file(&self) -> Option<PathBuf> {
        self.routes.clone().or_else(|| settings::find_default_file(&self.route))
    }
}

impl Server {
    async fn new(options: Options, to: &Uri, default_mode: Unrouted) -> Result<Self, BoxError> {
        let unrouted = match (options.pass_through, options.routes_only) {
            (true, true) => return Err("--pass-through contradicts --routes-only: remove one".into()),
            (true, false) => Unrouted::PassThrough,
            (false, true) => Unrouted::Reject,
            (false, false) => default_mode,
        };
        let file = options.routes_file();
        let health_path = settings::health_path(&options.health_path.unwrap_or_default())?;
        let settings = Settings::read(file.as_deref(), options.route)?;
        let url = options.store.as_deref().map(str::trim).filter(|url| !url.is_empty());
        let store = url.map_or_else(store::from_env, store::connect)?;
        let topic = options.tasks.map(|topic| clean(&topic).to_owned()).filter(|topic| !topic.is_empty());
        let submitter = topic.map(|topic| submitter(&store, topic, options.local)).transpose()?;
        let local = TcpListener::bind(options.local)
            .await
            .map_err(|error| format!("--local {}: {error}", options.local))?;
        let (runs, upstream) =
            (Runs::at(local.local_addr()?, Inbox::new(&store)), Upstream::new(to, health_path));
        let parts = Parts::new(store, runs, Arc::new(upstream), submitter.as_ref().map(Submitter::tasks));
        let dispatcher = Dispatcher::new(&settings.routes, &parts, unrouted)?;
        let local_routes = parts.runs.router().merge(parts.runs.signals_router()).merge(
            submitter.map(|submitter| routes(submitter).without_tenants().router()).unwrap_or_default(),
        );
        parts.store.ready().await?;
        // It runs until the process exits, because the service needs it while it starts and during the drain.
        drop(tokio::spawn(serve_steps(local_routes).listener(local).until(pending()).into_future()));
        let paths = settings.routes.iter().map(|route| route.path().to_owned()).collect();
        Ok(Self { dispatcher, upstream: parts.upstream, local: parts.runs.at, paths })
    }

    /// Serves until `stop`, or else until SIGTERM, and drains.
    async fn serve(self, stop: Option<CancellationToken>) -> Result<(), BoxError> {
        let mut public = serve_front(self.dispatcher);
        if let Some(stop) = stop {
            public = public.until(stop.cancelled_owned());
        }
        Ok(public.await?)
    }
}

fn submitter(store: &Store, topic: String, local: SocketAddr) -> Result<Submitter, BoxError> {
    if local.port() == 0 {
        return Err(
            "--tasks: the service must know where to submit them, so choose a port with --local".into()
        );
    }
    Ok(Submitter::new(store.clone(), Arc::new(CloudPubSub::from_env()?), topic).checked()?)
}
