//! The inbox: the events that are not done yet, and what an operator can do about them.
//!
//! A route with [`keep_requests`](crate::IdempotentLayer::keep_requests) stores each event until it is done, and any
//! route stores its dead letters. `docs/failures.md` is the guide.
//!
//! ```
//! use pushonce::inbox::Inbox;
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let (store, app) = (pushonce::Store::memory(), axum::Router::<()>::new());
//! let inbox = Inbox::new(store);
//! for failure in inbox.failures().await?.found {
//!     if let Some(request) = failure.request {
//!         let replayed = inbox.replay(request.id).send(app.clone()).await?;
//!         println!("{}, without {:?}", replayed.outcome.name(), replayed.omitted);
//!     }
//! }
//! # Ok(()) }
//! ```

mod addressee;
mod cancel;
pub(crate) mod close;
mod erase;
pub(crate) mod error;
mod events;
mod failure;
pub(crate) mod half_done;
mod letters;
mod listing;
pub(crate) mod locked;
mod operator;
mod query;
pub(crate) mod reopen;
pub(crate) mod replay;
mod search;
pub(crate) mod signal;
mod sources;
pub(crate) mod spelling;
pub(crate) mod state;
mod status;
pub(crate) mod storage;
mod summary;
pub(crate) mod topic;
mod waiting;

pub use self::cancel::Cancelled;
pub use self::close::Discarded;
pub use self::erase::Erased;
pub use self::error::{DiscardError, NotKept, RedriveError};
pub use self::failure::OpenFailure;
pub use self::listing::Failures;
pub use self::operator::Inbox;
pub use self::replay::{Replay, ReplayError, ReplayOutcome, Replayed};
pub use self::signal::{SignalError, Signalled};
pub use self::status::EventStatus;
pub use self::storage::finding::Finding;
pub use self::storage::letter::{DeadLetterEntry, DeadLetterState, Republished, Source};
pub use self::storage::wait::WaitReason;
pub use self::topic::redrive::{Redrive, Redriven};
pub use self::waiting::Waiting;
pub use crate::listed::Listed;

// The CLI's view of events.
#[doc(hidden)]
pub use self::{
    events::KeyEvents,
    query::{Depth, Events, Query},
    search::Unfinished,
    state::EventState,
    summary::{Summary, format_time},
};
