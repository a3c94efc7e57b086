//! The life of `pushonce run`: starts the service, serves, drains, and stops the service.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;
use std::{env, io, process};

use futures_util::FutureExt as _;
use pushonce_core::__private::env::Env;
use pushonce_core::task;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{Run, port, reaper};
use crate::BoxError;
use crate::proxy::Server;
use crate::proxy::dispatch::Unrouted;
use crate::proxy::laptop::Laptop;

/// How long the service may take to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The same if the drain gave up on a handler, which must not outlive its lease.
const CANCELLED_STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// A launcher such as npm relays the Ctrl-C that the terminal has already sent here.
const REPEATED_INTERRUPT_DELAY: Duration = Duration::from_millis(500);
const KILLED: u8 = 128 + 9;

/// Returns the service's exit code.
pub(super) async fn supervise(run: Run) -> Result<u8, BoxError> {
    let Run { command, service_port, start_timeout, options } = run;
    let Env { bind, port: public, cloud_run, push_auth: [auth, ..], .. } = Env::read();
    let public = SocketAddr::new(bind?, public?);
    let held = port::hold_public(public)?;
    let laptop = Laptop::find(&options);
    let (port, _reserved) = port::reserve(service_port, public.port())?;
    let (stop, kill) = (CancellationToken::new(), CancellationToken::new());
    drop(tokio::spawn(watch_signals(stop.clone(), kill.clone())?));
    let to = format!("http://127.0.0.1:{port}").parse()?;
    let server = Server::new(options, &to, Unrouted::Reject);
    let Some(server) = stop.run_until_cancelled(Box::pin(server)).await.transpose()? else { return Ok(0) };
    let upstream = server.upstream.clone();
    let service = Service::spawn(&command, port, server.local)?;
    let keeper = service.keeper;

    let watch = async {
        let code = kill.run_until_cancelled(service.wait()).await.unwrap_or(Ok(KILLED));
        if !stop.is_cancelled() {
            tracing::error!(status = code.as_ref().ok(), "the service has exited, so the proxy stops");
        }
        upstream.exited.cancel();
        stop.cancel();
        code
    };
    let serve = async {
        let Some(address) = stop.run_until_cancelled(port::wait_for_listener(port, start_timeout)).await
        else {
            return Ok(());
        };
        upstream.set_address(address?);
        if cloud_run.is_none() && port::is_exposed(port) {
            let why = format!(
                "the service's port {port} is not on loopback only, so other machines can bypass the guard: bind it to 127.0.0.1"
            );
            // A laptop checks no tokens, and must start without a setting.
            if matches!(auth.as_deref(), Ok("verify" | "platform")) {
                return Err(why.into());
            }
            tracing::warn!("{why}");
        }
        let _registered = laptop.and_then(|laptop| laptop.announce(&server.paths));
        drop(held);
        server.serve(Some(stop.clone())).await
    };
    let serve_and_stop = async {
        let served = serve.await;
        stop.cancel();
        if !upstream.exited.is_cancelled() {
            let _ = kill_process(keeper, Signal::TERM);
        }
        let limit = task::cancelled().now_or_never().map_or(STOP_TIMEOUT, |()| CANCELLED_STOP_TIMEOUT);
        if timeout(limit, upstream.exited.cancelled()).await.is_err() {
            tracing::warn!("the service is killed, because it still runs {limit:?} after SIGTERM");
            kill.cancel();
        }
        served
    };
    let (code, served) = tokio::join!(watch, serve_and_stop);
    served?;
    Ok(code?)
}

/// SIGTERM and Ctrl-C stop gracefully, and a second Ctrl-C kills.
fn watch_signals(stop: CancellationToken, kill: CancellationToken) -> io::Result<impl Future<Output = ()>> {
    let (mut term, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = interrupt.recv() => {}
        }
        stop.cancel();
        let since = Instant::now();
        while interrupt.recv().await.is_some() && since.elapsed() < REPEATED_INTERRUPT_DELAY {}
        kill.cancel();
    })
}

/// The keeper and everything below it, which is killed when this is dropped.
struct Service {
    keeper: Pid,
    /// The children of a script that has `exec`ed the proxy.
    inherited: Vec<Pid>,
}

impl Service {
    fn spawn(arguments: &[OsString], port: u16, local: SocketAddr) -> io::Result<Self> {
        let inherited = reaper::children();
        reaper::adopt_orphans();
        let mut command = Command::new(env::current_exe()?);
        command.args(["keeper", &process::id().to_string(), "--"]).env("PUSHONCE_LOCAL", local.to_string());
        port::configure(&mut command, arguments, port);
        Ok(Self { keeper: Pid::from_child(&command.spawn()?), inherited })
    }

    async fn wait(self) -> io::Result<u8> {
        let mut exits = signal(SignalKind::child())?;
        let (mut usr1, mut usr2) =
            (signal(SignalKind::user_defined1())?, signal(SignalKind::user_defined2())?);
        loop {
            if let Some(status) = reaper::reap(self.keeper) {
                return Ok(reaper::exit_code(status));
            }
            let relayed = tokio::select! {
                _ = exits.recv() => continue,
                _ = usr1.recv() => Signal::USR1,
                _ = usr2.recv() => Signal::USR2,
            };
            let _ = kill_process(self.keeper, relayed);
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = kill_process_group(self.keeper, Signal::KILL);
        reaper::kill_descendants(&self.inherited);
    }
}
