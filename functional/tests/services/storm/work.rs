//! The service whose effect is a request to a supplier, which drops repeats by their effect id.

use pushonce::Store;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::key::attribute;
use pushonce::store::record::State;
use pushonce::store::{BoxError, BoxFuture, Swap};
use pushonce::{Ack, Failure, History, IdempotentLayer, Lease, Outcome};
use pushonce_testing::support::faulty_store::FaultyStore;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::storm::crash_plan::{Own, Point};
use crate::storm::journal::{self, Name};
use crate::storm::rng::Dice;

pub(crate) const CONSUMER: &str = "orders";
/// The attribute with the key.
pub(crate) const ORDER: &str = "order";
/// Short, so that an interrupted run is soon repeated. A claim may take a third of it.
pub(crate) const LEASE: Duration = Duration::from_secs(3);
/// One run in 25 takes longer than its lease and than the ack deadline.
const LONG: u64 = 25;

/// Where the effects are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// At a supplier that drops repeats of an effect id.
    Supplier,
    /// In the database of the keys, in the same transaction.
    Transaction,
    /// At that supplier, by a service behind `pushonce proxy`.
    Proxy,
}

impl Mode {
    pub(crate) const fn points(self) -> &'static [Point] {
        match self {
            Self::Supplier => &Point::KEYED,
            Self::Transaction => &Point::TRANSACTION,
            Self::Proxy => &Point::PROXIED,
        }
    }

    /// The names of an order's effects.
    pub(crate) fn effects(self, order: &str) -> Vec<String> {
        match self {
            Self::Supplier | Self::Proxy => vec![order.to_owned()],
            Self::Transaction => vec![order.to_owned(), reserved(order)],
        }
    }
}

/// The name of the effect that is a step in a transaction of its own.
pub(crate) fn reserved(order: &str) -> String {
    format!("{order}, reserved")
}

/// The layer of both modes. It writes the outcome of each run to the journal.
pub(crate) fn layer(store: Store) -> IdempotentLayer {
    // No waiting, so that many duplicates find a running holder.
    let layer = IdempotentLayer::new(CONSUMER, store).key(attribute(ORDER)).lease(LEASE).wait(Duration::ZERO);
    Outcome::ALL.iter().filter(|outcome| **outcome != Outcome::Unauthorized).fold(layer, |layer, outcome| {
        layer.on(*outcome, |report| {
            if let Some(lease) = report.lease {
                journal::ended(&Name::of(lease), report.outcome.name());
            }
            Ok(())
        })
    })
}

/// A service that requests one effect for each order from the supplier.
pub(crate) fn service(store: Store, supplier: SocketAddr, own: Own, dice: Dice) -> Router {
    let (own, dice) = (Arc::new(own), Arc::new(dice));
    let store = reporting_completions(store, own.clone(), dice.clone());
    let handler = move |lease: Lease| {
        let (own, dice) = (own.clone(), dice.clone());
        async move {
            let run = Name::of(&lease);
            journal::began(&run, lease.history());
            own.at(Point::Begun, &run);
            tokio::time::sleep(dice.millis(0, 60)).await;
            let asked = journal::now();
            let charge = async |id: String| {
                journal::step_began(&run, asked);
                effect(supplier, lease.history(), &id, &run, &own).await
            };
            lease.run_step("charge", charge).await?;
            journal::step_kept(&run);
            own.at(Point::StepKept, &run);
            tokio::time::sleep(rest(&dice)).await;
            Ok::<_, Failure>(Ack)
        }
    };
    Router::new().route("/", post(handler).layer(layer(store)))
}

/// How long a run goes on after its effect.
pub(crate) fn rest(dice: &Dice) -> Duration {
    if dice.roll(LONG) == 0 { LEASE + dice.millis(3000, 4000) } else { dice.millis(0, 60) }
}

// Written by hand, because an HTTP client doesn't stop between the request and its answer.
pub(crate) async fn effect(
    supplier: SocketAddr,
    history: History,
    id: &str,
    run: &Name,
    own: &Own,
) -> Result<(), BoxError> {
    let Name { key, fence } = run;
    let process = std::process::id();
    let request = format!(
        "POST /charges HTTP/1.1\r\nhost: {supplier}\r\nconnection: close\r\ncontent-length: 0\r\n\
         idempotency-key: {id}\r\npushonce-fence: {fence}\r\npushonce-history: {history:?}\r\n\
         order: {key}\r\nprocess: {process}\r\n\r\n"
    );
    let mut socket = TcpStream::connect(supplier).await?;
    socket.write_all(request.as_bytes()).await?;
    own.at(Point::EffectSent, run);
    let mut answer = Vec::new();
    socket.read_to_end(&mut answer).await?;
    if !answer.starts_with(b"HTTP/1.1 200 ") {
        return Err("the supplier refused".into());
    }
    own.at(Point::EffectAnswered, run);
    Ok(())
}

fn reporting_completions(store: Store, own: Arc<Own>, dice: Arc<Dice>) -> Store {
    let store = FaultyStore::over(store).on_swap(async move |write| {
        if write.next.state != State::Done || write.key.consumer().as_str() != CONSUMER {
            return write.send().await;
        }
        let run = Name { key: write.key.text().to_owned(), fence: write.next.fence };
        own.at(Point::BeforeComplete, &run);
        let mut sent: BoxFuture<'_, _> = Box::pin(write.send());
        let swapped = under_way(&mut sent, &dice, || own.at(Point::CompleteSent, &run)).await;
        if let Ok(Swap::Written(_)) = swapped {
            journal::recorded(&run);
            own.at(Point::CompleteAnswered, &run);
        }
        swapped
    });
    store.build()
}

/// Sends a request, calls `strike` a moment later, and then waits for the answer.
pub(crate) async fn under_way<T>(sent: &mut BoxFuture<'_, T>, dice: &Dice, strike: impl FnOnce()) -> T {
    let answer = tokio::time::timeout(Duration::from_micros(dice.roll(3000)), &mut *sent).await;
    strike();
    match answer {
        Ok(answer) => answer,
        Err(_) => sent.await,
    }
}
