//! The arguments that choose a store, and the runtime for its calls.

use std::convert::Infallible;
use std::io::Write as _;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;
use std::{env, io};

use clap::Args;
use pushonce::store::{self, Store, StoreError};
use pushonce_core::store::address::normalize;
use tokio::process::Command;

use crate::local::LocalService;
use crate::{BoxError, Output};

/// The store of `pushonce run` outside Cloud Run.
pub(crate) const DEFAULT_STORE: &str = "sqlite://pushonce.db";
/// The same for a function. Firebase's emulator reloads when a file changes, unless it is hidden.
pub(crate) const FUNCTION_STORE: &str = "sqlite://.pushonce.db";
/// The parameters that tell two stores on one server apart.
const NAMING_PARAMETERS: [&str; 7] = ["collection", "host", "kind", "namespace", "prefix", "schema", "table"];

/// How long one call may take. Most stores have shorter limits.
const STORE_CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for unfinished writes at the end. After that, a lease that is still held ends by itself.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The store and the output format.
#[derive(Clone, Args)]
pub(crate) struct StoreArgs {
    /// The store's connection URL; by default that of the proxy in this folder, or its pushonce.db
    ///
    /// If it has a password, use the variable, because every user of the machine can see arguments, and the shell keeps
    /// them in its history. The CLI never prints the URL.
    #[arg(long, value_name = "URL", env = "PUSHONCE_STORE", hide_env_values = true, global = true)]
    store: Option<ConnectionUrl>,
    /// Uses the emulators in DATASTORE_EMULATOR_HOST, FIRESTORE_EMULATOR_HOST and PUBSUB_EMULATOR_HOST
    ///
    /// Without this flag, the CLI refuses to run if one of them is set and would be used. A variable that is left
    /// over from a test would send a production message to an emulator and mark it as sent.
    #[arg(long, global = true)]
    emulator: bool,
    /// Prints JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

/// A URL, which may contain a password and so has no `Debug`.
#[derive(Clone)]
pub(crate) struct ConnectionUrl(String);

impl ConnectionUrl {
    pub(crate) fn new(text: &str) -> Self {
        Self(normalize(text))
    }

    /// The URL, if it has no secret, and means the same store whatever the environment's credentials and emulators are.
    pub(crate) fn if_shareable(&self) -> Option<String> {
        let has_no_secret = self.is_local() || self.0 == self.name();
        (has_no_secret && !self.bills_reads()).then(|| self.0.clone())
    }

    /// Whether other machines can't see the store.
    pub(crate) fn is_local(&self) -> bool {
        self.0.starts_with("sqlite:") || self.0 == "memory:"
    }

    fn bills_reads(&self) -> bool {
        ["datastore:", "firestore:", "gs:", "s3:"].iter().any(|scheme| self.0.starts_with(scheme))
    }

    /// An operator's command must not delete what it is about to show or count.
    fn without_purging(&self) -> String {
        let is_sql = ["postgres", "mysql", "mariadb", "sqlite", "jdbc:"]
            .iter()
            .any(|scheme| self.0.starts_with(scheme));
        if !is_sql {
            return self.0.clone();
        }
        let (base, query) = self.0.split_once('?').unwrap_or((&self.0, ""));
        let others = query.split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("purge_every="));
        format!("{base}?{}", others.chain(["purge_every=0"]).collect::<Vec<_>>().join("&"))
    }

    /// The URL without its credentials.
    pub(crate) fn name(&self) -> String {
        let (base, query) = self.0.split_once('?').unwrap_or((&self.0, ""));
        let (scheme, place) = base.split_once("://").unwrap_or((base, ""));
        // A password with an unencoded `?` would be on both sides.
        if query.contains('@') || self.0 == "memory:" {
            return scheme.to_owned();
        }
        let is_naming = |pair: &&str| NAMING_PARAMETERS.contains(&pair.split('=').next().unwrap_or_default());
        let query = query.split('&').filter(is_naming).collect::<Vec<_>>().join("&");
        let place = place.rsplit('@').next().unwrap_or_default();
        format!("{scheme}://{place}?{query}").trim_end_matches('?').to_owned()
    }
}

impl FromStr for ConnectionUrl {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self::new(text))
    }
}

impl StoreArgs {
    /// Returns the store. It doesn't connect yet.
    ///
    /// # Errors
    /// The URL is missing or wrong, or its store is in memory.
    pub(crate) fn open(&self) -> Result<Store, BoxError> {
        let address = &self.url()?;
        if address == "memory:" {
            return Err(
                "`memory:` is the memory of the service's own process, which the CLI can't see".into()
            );
        }
        // Otherwise SQLite would create an empty file for a mistyped name.
        if let Some(file) =
            address.strip_prefix("sqlite://").map(|rest| rest.split('?').next().unwrap_or(rest))
            && !file.contains('%')
            && !file.is_empty()
            && !Path::new(file).exists()
        {
            return Err(format!("{file}: no such file").into());
        }
        let store = store::connect(&ConnectionUrl::new(address).without_purging())?;
        if address.starts_with("datastore:") {
            self.emulator("Datastore", "DATASTORE_EMULATOR_HOST")?;
        } else if address.starts_with("firestore:") {
            self.emulator("Firestore", "FIRESTORE_EMULATOR_HOST")?;
        }
        Ok(store)
    }

    /// Returns handles of the store that share no connection and never purge. Fails like [`open`](Self::open).
    pub(crate) fn open_clients(&self, count: usize) -> Result<Vec<Store>, BoxError> {
        self.open()?;
        let address = self.address()?.without_purging();
        (0..count).map(|_| Ok(store::connect(&address)?)).collect()
    }

    pub(crate) fn set_url(&mut self, url: &str) {
        self.store = Some(ConnectionUrl(url.to_owned()));
    }

    pub(crate) fn is_set(&self) -> bool {
        self.store.as_ref().is_some_and(|url| !url.0.trim().is_empty())
    }

    /// What people call the store.
    pub(crate) fn name(&self) -> Result<String, BoxError> {
        Ok(self.address()?.name())
    }

    fn url(&self) -> Result<String, BoxError> {
        Ok(self.address()?.0)
    }

    /// Gives another run of the CLI the same store.
    pub(crate) fn pass_on(&self, command: &mut Command) -> Result<(), BoxError> {
        command.env("PUSHONCE_STORE", self.url()?).args(self.emulator.then_some("--emulator"));
        Ok(())
    }

    /// The emulator that the variable names, or `None` for Google Cloud.
    ///
    /// # Errors
    /// The variable is set without `--emulator`, or `--emulator` is given without the variable.
    pub(crate) fn emulator(&self, service: &str, variable: &str) -> Result<Option<String>, BoxError> {
        let host = env::var(variable).unwrap_or_default().trim().to_owned();
        match (self.emulator, host.is_empty()) {
            (false, true) => Ok(None),
            (false, false) => Err(format!(
                "{variable} names an emulator at {host}: unset it to use Google Cloud, or add --emulator"
            )
            .into()),
            (true, true) => {
                Err(format!("--emulator: set {variable} to the host:port of the emulator").into())
            }
            (true, false) => {
                writeln!(io::stderr(), "pushonce: {service} is the emulator at {host}")?;
                Ok(Some(host))
            }
        }
    }

    pub(crate) fn uses_emulator(&self) -> bool {
        self.emulator
    }

    /// Whether the store bills each read of a record, so that no call should be repeated.
    pub(crate) fn bills_reads(&self) -> bool {
        self.store.as_ref().is_some_and(ConnectionUrl::bills_reads)
    }

    fn address(&self) -> Result<ConnectionUrl, BoxError> {
        const REMEDY: &str = "set PUSHONCE_STORE, or use --store URL";
        if let Some(url) = &self.store {
            // A blank variable is a script's mistake.
            return if self.is_set() { Ok(url.clone()) } else { Err(format!("no store: {REMEDY}").into()) };
        }
        match LocalService::find() {
            Some(LocalService { store: Some(url), .. }) => Ok(ConnectionUrl(url)),
            Some(LocalService { store_name, .. }) => Err(format!(
                "the service in this folder uses {store_name}, which needs credentials: {REMEDY}"
            )
            .into()),
            None => [DEFAULT_STORE, FUNCTION_STORE]
                .into_iter()
                .find(|url| Path::new(url.trim_start_matches("sqlite://")).is_file())
                .map(ConnectionUrl::new)
                .ok_or_else(|| format!("no store: {REMEDY}").into()),
        }
    }

    /// The URL of the proxy in this folder, if it uses this store.
    pub(crate) fn find_local_service(&self) -> Option<String> {
        let local = LocalService::find()?;
        (local.store_name == self.name().ok()?).then_some(local.url)
    }
}

/// Calls a store, and tries again after a transient error.
pub(crate) async fn retry<T>(call: impl AsyncFn() -> Result<T, StoreError>) -> Result<T, StoreError> {
    let bounded = || async {
        let result = tokio::time::timeout(STORE_CALL_TIMEOUT, call()).await;
        result.unwrap_or_else(|_| Err(StoreError::unavailable("no response within a minute")))
    };
    pushonce_core::retry::retry(StoreError::is_transient, bounded).await
}

/// Runs a subcommand that uses a store. Its runtime has its own threads, which keep connections alive while a slow
/// reader blocks stdout.
pub(crate) fn run(command: impl Future<Output = Result<Output, BoxError>>) -> Result<Output, BoxError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(async {
        let result = Box::pin(command).await;
        // Unfinished writes, such as a release, continue in the background.
        let _ = pushonce::drain(DRAIN_TIMEOUT).await;
        result
    });
    runtime.shutdown_background();
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_store_has_no_password() {
        for (url, name) in [
            ("postgres://app:pa55@db:5432/shop?sslmode=require&table=t", "postgres://db:5432/shop?table=t"),
            ("postgres://app:p@a/55@db/shop", "postgres://db/shop"),
            ("postgres://app:p@a?55@db/shop", "postgres"),
            ("jdbc:mysql://db/shop?user=app&password=pa55", "jdbc:mysql://db/shop"),
            ("redis://:pa55@a:1,b:2?cluster=true", "redis://a:1,b:2"),
            ("firestore://p/(default)", "firestore://p/(default)"),
        ] {
            assert_eq!(ConnectionUrl(url.to_owned()).name(), name);
        }
    }
}
