//! What the tests of the simulator add to the fixture.

use pushonce::Store;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::MethodRouter;
use pushonce::{IdempotentLayer, Outcome};
use pushonce_testing::{Chaos, Ending, Push, PushSimulator, SimulationReport};

use crate::fixture::{Runs, World, app, secs};

impl World {
    /// The same store behind `chaos`.
    pub(crate) fn behind(&self, chaos: &Arc<Chaos>) -> Store {
        Store::from(chaos).with_clock(self.store.clock().clone())
    }

    /// The layer of the consumer `orders`. A second copy does not wait, so that the times are round numbers.
    pub(crate) fn impatient_layer(&self) -> IdempotentLayer {
        self.layer().wait(Duration::ZERO)
    }

    /// A subscription that pushes to this route under `impatient_layer`, and retries after 10 to 600 s.
    pub(crate) fn subscription(&self, route: MethodRouter) -> PushSimulator<Router> {
        PushSimulator::new(app(route, self.impatient_layer())).retry_policy(secs(10), secs(600))
    }
}

/// A simulator for a service without the layer that answers these statuses in turn.
pub(crate) fn bare(statuses: &[u16]) -> PushSimulator<Router> {
    PushSimulator::new(Router::new().route("/", Runs::default().answering(statuses)))
}

/// A message with this id and order number.
pub(crate) fn order(id: &str, po: &str) -> Push {
    Push::empty().id(id).attribute("po_id", po)
}

/// The send times of a message.
pub(crate) fn sent(report: &SimulationReport, id: &str) -> Vec<Duration> {
    report.of(id).map(|attempt| attempt.sent).collect()
}

/// The endings of a message's deliveries.
pub(crate) fn endings(report: &SimulationReport, id: &str) -> Vec<Ending> {
    report.of(id).map(|attempt| attempt.ending.clone()).collect()
}

/// The outcome of each delivery of a message. `None` if there was no answer.
pub(crate) fn outcomes(report: &SimulationReport, id: &str) -> Vec<Option<Outcome>> {
    report.of(id).map(|attempt| attempt.answer.as_ref().and_then(|answer| answer.outcome)).collect()
}

/// The whole seconds at which the message was sent.
pub(crate) fn sent_seconds(report: &SimulationReport, id: &str) -> Vec<u64> {
    sent(report, id).iter().map(Duration::as_secs).collect()
}
