//! `pushonce doctor`: checks a real store, subscription and Cloud Run service.

mod cloud_run;
mod dead_letter;
mod deployment;
mod endpoint;
mod google;
mod iam;
mod probes;
mod report;
mod resources;
mod service;
mod settings;
mod sizing;
mod store;
mod subscription;
mod timers;

use std::time::Duration;

use clap::Args;
use futures_util::future::OptionFuture;
use tokio::time::Instant;

use self::google::Google;
use self::report::Report;
use self::sizing::HandlerTimes;
use crate::pubsub::{parse_name, parse_subscription};
use crate::store::StoreArgs;
use crate::{BoxError, Output, duration, output};

/// Leaves time for the runtime's shutdown within a minute.
const MAX_TIMEOUT: Duration = Duration::from_secs(50);

/// Finds deployed settings that can lose or repeat messages
///
/// Writes a few short-lived records to the store, under the consumer `pushonce-doctor`. Only reads the subscription
/// and the service, with Application Default Credentials. What it can't read is reported as not checked.
///
/// Exit codes: 0 no check failed; 1 a check failed, or the subscription or service can't be read; 2 invalid arguments.
#[derive(Args)]
pub(crate) struct Doctor {
    #[command(flatten)]
    store: StoreArgs,
    /// The push subscription: projects/PROJECT/subscriptions/NAME
    #[arg(long, value_name = "NAME", value_parser = parse_subscription)]
    subscription: Option<String>,
    /// Its Cloud Run service: projects/PROJECT/locations/REGION/services/NAME
    #[arg(long, value_name = "NAME", value_parser = parse_service, requires = "subscription")]
    service: Option<String>,
    #[command(flatten)]
    times: HandlerTimes,
    /// Treats warnings and skipped checks as failures
    #[arg(long)]
    strict: bool,
    /// Overall timeout, at most 50s
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "45s")]
    timeout: Duration,
}

impl Doctor {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        if !self.store.is_set() && self.subscription.is_none() {
            return Err(
                "nothing to check: set PUSHONCE_STORE, or use --store URL or --subscription NAME".into()
            );
        }
        let deadline = Instant::now() + self.timeout;
        let clients = self.store.is_set().then(|| self.store.open_clients(probes::CLIENTS)).transpose()?;
        let emulator = match self.subscription {
            Some(_) => self.store.emulator("Pub/Sub", "PUBSUB_EMULATOR_HOST")?,
            None => None,
        };
        let google = self.subscription.as_ref().map(|_| Google::new(emulator, deadline)).transpose()?;
        let store = clients.as_ref().map(|clients| Box::pin(store::check(clients, deadline)));
        let deployment = google.as_ref().zip(self.subscription.as_ref()).map(|(google, subscription)| {
            Box::pin(deployment::check(google, subscription, self.service.as_deref(), &self.times))
        });
        let (store, deployment) = tokio::join!(OptionFuture::from(store), OptionFuture::from(deployment));
        let report = Report::new(store.into_iter().chain(deployment).flatten().collect(), self.strict);
        output::render(self.store.json, &report, || report.to_string(), report.failed)
    }
}

fn parse_service(name: &str) -> Result<String, String> {
    parse_name(name, "projects/PROJECT/locations/REGION/services/NAME")
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration::parse(text)?;
    if timeout.is_zero() || timeout > MAX_TIMEOUT {
        return Err(format!("expected 1s to {MAX_TIMEOUT:?}"));
    }
    Ok(timeout)
}
