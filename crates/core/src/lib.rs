//! The core of pushonce runs work once for each key, over any store that can compare and swap.
//!
//! A service depends on [`pushonce`](https://docs.rs/pushonce) instead. To write a store, implement [`store::Backend`].
//! Apart from that trait and the types of its methods, this crate is internal, and may change in any release.
//!
//! | module | what it has |
//! |---|---|
//! | [`key`] | the key: a consumer and a string |
//! | [`store`] | the record of a key, the trait `Backend`, and a store in memory |
//! | [`lease`] | claims, renews and ends a key. `machine.rs` has the rules, as pure functions over a record |
//! | `steps` | steps, sleeps and signals, which a lease records in its key |
//! | [`execution`] | `lock`, `mutex` and `at_most_once`. `run.rs` has the whole life of a run |
//! | [`outcome`] | how a push is acked or nacked, and logged, for each error |
//! | [`measure`], [`meter`] | the names of the metrics, and the code that counts |
//! | [`task`] | work that outlives its caller, and the shutdown |
//!
//! This happens to a key under `lock`:
//!
//! 1. `execution/acquire.rs` claims the key, or waits while another run holds it. `lease/claim.rs` writes a record in the
//!    state `claimed`, with a new holder id and a higher fence.
//! 2. `execution/run.rs` runs the work. `lease/renewal.rs` renews the lease whenever a third of it has passed.
//! 3. `execution/settle.rs` writes `done` after a success and `released` after an error. If the store fails, it tries for
//!    five seconds before the answer, and then in the background.
//! 4. Until the ttl has passed, each later claim finds the record `done`, and the work is skipped.
#![warn(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    clippy::unwrap_used
)]

mod background;
pub mod chain;
pub mod disabled;
pub mod env;
pub mod execution;
#[cfg(feature = "google")]
pub mod google;
#[expect(missing_docs, reason = "internal to the pushonce crates")]
mod history;
pub mod key;
pub mod lease;
pub mod measure;
pub mod meter;
mod operator;
pub mod outcome;
pub mod random;
pub mod retry;
mod steps;
pub mod store;
mod sync;
pub mod task;
pub mod time;
mod timeouts;
pub mod unseen;

/// Plumbing between the crates of pushonce. It is not public API, and may change in any release.
#[doc(hidden)]
pub mod __private {
    pub use crate::background::IS_PROXY;
    #[cfg(feature = "testing")]
    pub use crate::background::isolate_background;
    pub use crate::execution::{Acquired, NotAcquired, acquire};
    pub use crate::history::{
        DEAD_LETTER_TTL, EventTag, KeyHistory, Subject, TrackedEvent, UrlTag, event_name, short_digest,
    };
    pub use crate::lease::machine::{has_other_payload, has_payload_value};
    pub use crate::lease::plumbing::*;
    pub use crate::measure::CONSUMERS as MAX_CONSUMERS;
    pub use crate::operator::reopen::{dismissed, reopened};
    pub use crate::store::activity::Activity;
    pub use crate::timeouts::heartbeat_period;
    pub use crate::{env, store::startup};
}
