//! A worker that pulls from a subscription. `lock` guards the work of each message.
//!
//! Each message charges an order by writing a line to a file. The key is the order's number (the attribute `po_id`), or
//! the message's id if the attribute is missing. So an order that is published twice, or delivered again, is charged
//! once. If the worker is killed after it has written the line, and before it has completed the key, it writes the line
//! again.
//!
//! The worker acks a message if its order is charged, now or before, and nacks it otherwise. Give the subscription a
//! retry policy, because without one Pub/Sub delivers a nacked message again at once.
//!
//! | variable | default |
//! |---|---|
//! | `SUBSCRIPTION`: `projects/p/subscriptions/s` | must be set |
//! | `PUBSUB_EMULATOR_HOST`: `host:port` | Google, with the credentials of the environment |
//! | `PUSHONCE_STORE`: an address for `store::connect` | `memory:`, which forgets everything when the process ends |
//! | `LEDGER`: the file of the charges | `charges.log` |
//!
//! At SIGTERM the worker takes no more messages. The running work then has eight seconds to end.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use google_cloud_auth::credentials::anonymous;
use google_cloud_pubsub::client::Subscriber;
use google_cloud_pubsub::model::Message;
use google_cloud_pubsub::subscriber::handler::Handler;
use pushonce::{Lease, Store, lock, unless_done};
use tokio::fs::OpenOptions;
use tokio::io::AsyncWriteExt as _;
use tokio::signal::unix::{SignalKind, signal};

type BoxError = Box<dyn Error + Send + Sync>;

/// Cloud Run kills the process ten seconds after SIGTERM.
const DRAIN: Duration = Duration::from_secs(8);
const LAST_ACKS: Duration = Duration::from_secs(9);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let subscription = variable("SUBSCRIPTION").ok_or("`SUBSCRIPTION` is not set")?;
    let ledger = PathBuf::from(variable("LEDGER").unwrap_or_else(|| "charges.log".to_owned()));
    let store = pushonce::store::connect(variable("PUSHONCE_STORE").as_deref().unwrap_or("memory:"))?;

    // The library extends a message's ack deadline while its work runs, for up to an hour.
    let mut messages = subscriber().await?.subscribe(subscription).set_max_outstanding_messages(100).build();
    let taking = messages.shutdown_token();
    let mut term = signal(SignalKind::terminate())?;
    loop {
        tokio::select! {
            _ = term.recv() => break,
            next = messages.next() => match next.transpose()? {
                Some((message, handler)) => {
                    tokio::spawn(settle(store.clone(), ledger.clone(), message, handler));
                }
                None => break,
            },
        }
    }
    tracing::info!("stopping");
    // Closes the stream, because Pub/Sub would still send messages to it.
    drop(messages);
    // `drain` waits until the running work is recorded, and `shutdown` until the last acks are sent.
    let (drained, acked) =
        tokio::join!(pushonce::drain(DRAIN), tokio::time::timeout(LAST_ACKS, taking.shutdown()));
    tracing::info!(left = drained.left, acks_sent = acked.is_ok(), "stopped");
    Ok(())
}

/// Runs the work of a message unless it is done, then acks or nacks the message.
async fn settle(store: Store, ledger: PathBuf, message: Message, handler: Handler) {
    let id = message.message_id.clone();
    let key = match message.attributes.get("po_id") {
        Some(order) => ("orders", order.clone()),
        None => ("messages", id.clone()),
    };
    // A copy that arrives while the first one runs waits for it. Otherwise it would be nacked and delivered again.
    let guarded = lock(key, &store).wait(Duration::from_secs(5));
    let ran = guarded.run_with(move |lease| charge(lease, ledger, message)).await;
    match unless_done(ran) {
        Ok(Some(())) => tracing::info!(id, "charged"),
        Ok(None) => tracing::info!(id, "charged before, so acked without a charge"),
        Err(error) => {
            tracing::warn!(id, error = &error as &dyn Error, "not charged, to be delivered again");
            return handler.nack();
        }
    }
    handler.ack();
}

/// Charges the order. If the line is written again, it has the same effect id, so a reader can drop the repeat.
async fn charge(lease: Lease, ledger: PathBuf, message: Message) -> Result<(), BoxError> {
    tracing::info!(key = %lease.key(), "charging");
    let line = format!("{} {}\n", String::from_utf8_lossy(&message.data), lease.effect_id("charge"));
    let mut file = OpenOptions::new().create(true).append(true).open(ledger).await?;
    file.write_all(line.as_bytes()).await?;
    file.flush().await?;
    Ok(())
}

/// The library does not read `PUBSUB_EMULATOR_HOST` itself.
async fn subscriber() -> Result<Subscriber, BoxError> {
    let builder = Subscriber::builder();
    let builder = match variable("PUBSUB_EMULATOR_HOST") {
        Some(host) => builder
            .with_endpoint(format!("http://{host}"))
            .with_credentials(anonymous::Builder::new().build()),
        None => builder,
    };
    Ok(builder.build().await?)
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.trim().is_empty())
}
