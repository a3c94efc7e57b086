//! The engine of `rehearse`: it plays histories against a route, and compares their effects.
//!
//! Applications use `pushonce-testing`, or the Python or Node.js package. This crate is plumbing between those, and may
//! change in any release. It is a crate of its own because the CLI must not get the test features of `pushonce-testing`.

#![doc(hidden)]

mod earlier;
mod effects;
mod fault;
mod judge;
mod language;
mod plan;
mod play;
mod random;
mod reply;
mod together;

use axum::Router;
use axum::extract::Request;

pub use self::fault::{Fault, Faults, lock};
pub use self::language::Language;
pub use self::plan::{Passed, Rehearsal, check_reset};
pub use self::reply::{Reply, is_clock_paused};
pub use self::together::{Checked, History, Moment, Pair, Together};

/// The message with which the user's test fails.
pub type Failed = String;

/// The app, the events and the fakes of one rehearsal.
pub trait Stage {
    /// Resets the fakes, and builds the app on a new store.
    fn set_up(&self, faults: &Faults) -> impl Future<Output = Result<Router, Failed>>;

    /// The request that delivers the event with this index. `retries` is the number of its earlier deliveries.
    fn request(&self, event: usize, retries: u32) -> Request;

    /// Reads the fakes once a history has ended.
    fn observe(&self) -> impl Future<Output = Result<Observed, Failed>>;
}

/// What the fakes have seen in one history.
#[derive(Debug, Default)]
pub struct Observed {
    pub effects: Vec<String>,
    /// For each call of `may_fail`, the step that had begun last.
    pub calls: Vec<Option<String>>,
    /// The effects at each crash, and at the end of its run. JavaScript still runs `catch` blocks after a simulated crash,
    /// so the effects between the two are not the handler's fault.
    pub around_crashes: Vec<[Vec<String>; 2]>,
    /// The exception of the last run, if the handler is in another process.
    pub error: Option<String>,
}
