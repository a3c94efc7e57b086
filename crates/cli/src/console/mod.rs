//! `pushonce console`: a page for one store in the browser.
//!
//! The page runs the subcommands of the CLI and shows their JSON, so it can't do more than they do.

mod access;
mod assets;
mod audit;
mod command;
mod demo;

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use clap::Args;
use futures_util::future::OptionFuture;
use http::HeaderMap;
use pushonce_core::__private::env::Env;
use serde_json::json;
use tokio::net::TcpListener;

use self::access::{Access, AccessArgs, Operator, Rejection};
use self::demo::Demo;
use crate::replay::service::ServiceArgs;
use crate::store::StoreArgs;
use crate::{BoxError, Output};

/// Shows the handlers and events of a store in the browser
///
/// Without --iap-audience, only programs on this machine can reach the page, and only with the printed URL. It changes
/// nothing without --write.
#[derive(Args)]
pub(crate) struct Console {
    #[command(flatten)]
    store: StoreArgs,
    /// Port to listen on; by default a free one
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    service: ServiceArgs,
    /// Shows a sample shop in a temporary store instead, whose failures can be replayed
    #[arg(long)]
    demo: bool,
}

struct Server {
    console: Console,
    access: Access,
    store_name: String,
    stopped: command::Stopped,
}

impl Console {
    pub(crate) async fn run(mut self) -> Result<Output, BoxError> {
        let mut shutdown = pin!(shutdown_signal()?);
        self.access.write |= self.demo;
        let access = Access::new(&self.access)?;
        let demo = tokio::select! {
            demo = OptionFuture::from(self.demo.then(Demo::start)) => demo.transpose()?,
            () = &mut shutdown => return Ok(Output::default()),
        };
        if let Some(demo) = &demo {
            self.store.set_url(&demo.store_url);
            self.service = ServiceArgs::default();
            self.service.url = Some(demo.service_url.clone());
        }
        self.store.open()?;
        self.service = self.service.or_local(&self.store);
        self.service.url.take_if(|url| url.trim().is_empty());
        if Env::read().is_cloud_run_service {
            self.service.use_own_tokens();
        }
        if self.service.url.is_some() {
            self.service.check()?;
        }
        let listener = self.listen(&access).await?;
        let store_name = if self.demo { "a temporary store".to_owned() } else { self.store.name()? };
        let server = Arc::new(Server { console: self, access, store_name, stopped: Default::default() });
        let router = Router::new()
            .route("/", get(page))
            .route("/page/{*name}", get(assets::file))
            .route("/store", post(name_store))
            .route("/run", post(command::run))
            .route("/stop", post(command::stop))
            .layer(from_fn_with_state(server.clone(), identify))
            .with_state(server);
        tokio::select! {
            served = async { axum::serve(listener, router).await } => served?,
            () = shutdown => {}
        }
        Ok(Output::default())
    }

    async fn listen(&self, access: &Access) -> Result<TcpListener, BoxError> {
        let Env { bind, port, .. } = Env::read();
        let address = match access {
            Access::Local { .. } => SocketAddr::new(Ipv4Addr::LOCALHOST.into(), self.port.unwrap_or(0)),
            Access::Iap { .. } => SocketAddr::new(bind?, self.port.map_or(port, Ok)?),
        };
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|error| format!("--port {}: {error}", address.port()))?;
        let address = listener.local_addr()?;
        match access {
            Access::Local { token, .. } => writeln!(
                io::stdout(),
                "Open this URL on this machine or through a tunnel, and stop the console with Ctrl-C:\n\n\
                 http://{address}/#{token}"
            )?,
            Access::Iap { writers, .. } => {
                // No filter may hide the log of writes.
                pushonce::telemetry::init_logs(Some("info"))?;
                tracing::info!(writers = writers.len(), "the console listens on {address}");
            }
        }
        Ok(listener)
    }
}

async fn identify(
    State(server): State<Arc<Server>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Rejection> {
    let operator = server.access.identify(request.headers()).await?;
    request.extensions_mut().insert(operator);
    Ok(next.run(request).await)
}

async fn page(State(server): State<Arc<Server>>, Extension(operator): Extension<Operator>) -> Response {
    let Console { store, service, demo, .. } = &server.console;
    let Operator { email, may_write } = operator;
    assets::index(&json!({
        "write": may_write,
        "replay": may_write && service.url.is_some(),
        // The page refreshes itself only if the store does not bill each read.
        "live": !store.bills_reads(),
        "demo": demo,
        "operator": email,
    }))
}

/// The page itself needs no token, so it must not contain the store's address.
async fn name_store(State(server): State<Arc<Server>>, headers: HeaderMap) -> Result<String, Rejection> {
    server.access.check_origin(&headers).map(|()| server.store_name.clone())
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
