//! The names, labels, units and buckets of all metrics.
//!
//! pushonce counts with the crate [`metrics`]. The program installs a recorder for the process, for example that of the
//! feature `prometheus` of pushonce. Without one, nothing is counted. You may install it at any time, and it counts
//! from then on. A recorder for one thread ([`metrics::with_local_recorder`]) is not supported.
//!
//! Names, labels and their values are part of the API, because dashboards and alerts use them. No label holds a key, a
//! message id, an error or an address. `docs/telemetry.md` says how to read the metrics.

/// One metric.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Metric {
    /// The name.
    pub name: &'static str,
    /// The kind.
    pub kind: Kind,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// The meaning, in a few words.
    pub description: &'static str,
    /// The upper bounds of a histogram's buckets, in seconds. Empty for other kinds.
    pub buckets: &'static [f64],
}

/// The kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A number that only rises.
    Counter,
    /// A number that rises and falls.
    Gauge,
    /// Durations, in seconds.
    Histogram,
}

/// Each push to a layer and each run outside a layer, counted once.
pub const DELIVERIES: Metric = Metric {
    name: "pushonce_deliveries_total",
    kind: Kind::Counter,
    labels: &["consumer", "outcome"],
    description: "Deliveries and runs, by outcome",
    buckets: &[],
};
/// Pushes whose token was rejected. They never reach a layer.
pub const UNAUTHORIZED: Metric = Metric {
    name: "pushonce_unauthorized_total",
    kind: Kind::Counter,
    labels: &["reason"],
    description: "Pushes whose token was refused, by reason",
    buckets: &[],
};
/// Runs whose key is being claimed, whose work runs, or whose end is being recorded. The answer may already be sent.
pub const IN_FLIGHT: Metric = Metric {
    name: "pushonce_in_flight",
    kind: Kind::Gauge,
    labels: &["consumer"],
    description: "Runs that are being claimed, worked on or settled",
    buckets: &[],
};
/// The time from before the claim until its result is known. It includes the wait for a holder, and for the entity of
/// `serialize`.
pub const CLAIM: Metric = seconds(
    "pushonce_claim_seconds",
    &["consumer"],
    "Time to claim a key, or to learn that it is not free",
    TRIP_BUCKETS,
);
/// The time of the handler, or of work outside a layer, with any result.
pub const WORK: Metric =
    seconds("pushonce_work_seconds", &["consumer"], "Time of the work, with any result", WORK_BUCKETS);
/// The time to complete or release the key before the answer, at most five seconds.
pub const COMPLETE: Metric = seconds(
    "pushonce_complete_seconds",
    &["consumer"],
    "Time to complete or release the key before the answer",
    TRIP_BUCKETS,
);
/// What was left of the lease when the work ended. Zero if it had expired. Under `at_most_once` it is the ttl.
pub const LEASE_LEFT: Metric = seconds(
    "pushonce_lease_left_seconds",
    &["consumer"],
    "What was left of the lease when the work ended",
    LEFT_BUCKETS,
);
/// The calls to all stores.
pub const TRIPS: Metric = Metric {
    name: "pushonce_store_trips_total",
    kind: Kind::Counter,
    labels: &["operation", "result"],
    description: "Round trips to the store, by operation and result",
    buckets: &[],
};
/// The time of each call, with any result.
pub const TRIP: Metric =
    seconds("pushonce_store_trip_seconds", &["operation"], "Time of a round trip to the store", TRIP_BUCKETS);

/// All metrics.
pub const ALL: &[Metric] =
    &[DELIVERIES, UNAUTHORIZED, IN_FLIGHT, CLAIM, WORK, COMPLETE, LEASE_LEFT, TRIPS, TRIP];

/// The values of the label `reason`. The module `pushonce::oidc` explains them. A webhook has only `signature`.
pub const REASONS: &[&str] = &[
    "missing",
    "elsewhere",
    "malformed",
    "algorithm",
    "signature-removed",
    "signature-present",
    "unknown-key",
    "signature",
    "claim-missing",
    "issuer",
    "audience",
    "expired",
    "not-yet-valid",
    "email-unverified",
    "caller",
    "keys-unavailable",
];
/// The values of the label `operation`.
pub const OPERATIONS: &[&str] = &["read", "create", "update", "commit"];
/// The values of the label `result`: written or read, lost to another writer, failed.
pub const RESULTS: &[&str] = &["made", "lost", "failed"];

/// The most values of the label `consumer`. If a program makes more names, the later ones are counted together as
/// [`OTHERS`].
pub const CONSUMERS: usize = 256;
/// The label `consumer` of all consumers beyond [`CONSUMERS`]. No consumer can have this name.
pub const OTHERS: &str = "pushonce-others";

const fn seconds(
    name: &'static str,
    labels: &'static [&'static str],
    description: &'static str,
    buckets: &'static [f64],
) -> Metric {
    Metric { name, kind: Kind::Histogram, labels, description, buckets }
}

/// A call takes some milliseconds. It is given up after five seconds, and a claim after ten.
const TRIP_BUCKETS: &[f64] = &[0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// Up to the longest request of Cloud Run. 600 s is the longest ack deadline.
const WORK_BUCKETS: &[f64] =
    &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0, 3600.0];
/// The first bucket counts the leases that had expired.
const LEFT_BUCKETS: &[f64] = &[0.0, 1.0, 5.0, 15.0, 30.0, 60.0, 120.0, 300.0, 600.0, 900.0, 3600.0];
