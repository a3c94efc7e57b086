//! Helps with a proxy outside Cloud Run: lets the commands find it, and warns of settings that it doesn't use.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use pushonce_core::__private::env::Env;

use super::Options;
use super::dotenv::read_dotenv;
use crate::local::{LocalService, Registration};
use crate::store::{ConnectionUrl, DEFAULT_STORE};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A proxy on a developer's machine.
pub(super) struct Laptop(LocalService);

impl Laptop {
    /// `None` on Cloud Run, and if the system has yet to choose the port.
    pub(super) fn find(options: &Options) -> Option<Self> {
        let Env { bind: Ok(bind), port: Ok(port @ 1..), cloud_run: None, .. } = Env::read() else {
            return None;
        };
        let public =
            SocketAddr::new(if bind.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { bind }, port);
        let store = options.store.as_deref().filter(|url| !url.trim().is_empty());
        let store = ConnectionUrl::new(store.unwrap_or(DEFAULT_STORE));
        // Reading the file could point a laptop at production.
        if let Some((file, url)) =
            read_dotenv("PUSHONCE_STORE").ok().flatten().filter(|(_, url)| !url.trim().is_empty())
            && ConnectionUrl::new(&url).name() != store.name()
        {
            tracing::warn!(
                "`PUSHONCE_STORE` in {file} is ignored, and the store is {}: to use the other, set the variable in your shell",
                store.name()
            );
        }
        let routes = options.routes_file();
        if let Some(file) = &routes {
            drop(tokio::spawn(watch_routes(file.clone(), std::fs::read(file).ok())));
        }
        let url = format!("http://{public}");
        Some(Self(LocalService { url, store_name: store.name(), store: store.if_shareable(), routes }))
    }

    pub(super) fn announce(self, paths: &[String]) -> Option<Registration> {
        let urls: Vec<_> = paths.iter().map(|path| format!("{}{path}", self.0.url)).collect();
        tracing::info!("send requests to {}", urls.join(", "));
        self.register()
    }

    /// Logs nothing, because scripts take the port in the log of `pushonce proxy` as the sign that it listens.
    pub(super) fn register(self) -> Option<Registration> {
        self.0.register().ok()
    }
}

/// An app's server reloads its code, so people expect the same of the routes.
async fn watch_routes(file: PathBuf, loaded: Option<Vec<u8>>) {
    let mut seen = loaded.clone();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let text = std::fs::read(&file).ok();
        if text != seen && text != loaded {
            tracing::warn!(
                "{} has changed, but the old routes still apply: restart pushonce",
                file.display()
            );
        }
        seen = text;
    }
}
