//! Tests of the layer, the verbs, their logs and their metrics, without a server.

mod alone;
mod chaos;
mod configuration;
mod delivery;
mod execution;
#[cfg(feature = "sns")]
mod failures;
mod fixture;
mod found_by_simulation;
mod layer;
#[cfg(feature = "telemetry")]
mod logs;
mod maintain;
#[cfg(feature = "prometheus")]
mod metrics;
#[cfg(feature = "oidc")]
mod oidc;
mod one_transaction;
mod records;
mod rehearsal;
mod rehearsal_together;
#[cfg(feature = "sns")]
mod senders;
mod simulator;
mod sizing;
mod testing;
mod two_events;
