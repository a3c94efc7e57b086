//! The inbox: the events that are not done yet, and what an operator can do about them.
//!
//! A route with [`keep_requests`](crate::IdempotentLayer::keep_requests) stores each event until it is done, and any
//! route stores an event once it has failed. `docs/failures.md` is the guide.
//!
//! ```
//! use pushonce::inbox::Inbox;
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let (store, app) = (pushonce::Store::memory(), axum::Router::<()>::new());
//! let inbox = Inbox::new(store);
//! for failure in inbox.failures().await?.found {
//!     if let Some(id) = failure.id {
//!         let replayed = inbox.replay(id).send(app.clone()).await?;
//!         println!("{}, without {:?}", replayed.outcome.name(), replayed.omitted);
//!     }
//! }
//! # Ok(()) }
//! ```

pub(crate) mod change;
pub(crate) mod list;
pub(crate) mod state;
pub(crate) mod storage;

pub use self::change::cancel::Cancelled;
pub use self::change::close::{DiscardError, Discarded};
pub use self::change::erase::Erased;
pub use self::change::receive::{NotKept, Received, Receiver, receiver};
pub use self::change::redrive::error::RedriveError;
pub use self::change::redrive::{Redrive, Redriven};
pub use self::change::replay::{Replay, ReplayError, ReplayOutcome, Replayed};
pub use self::change::signal::{SignalError, Signalled};
pub use self::list::Listing;
pub use self::state::row::EventRow;
pub use self::state::status::EventStatus;
pub use self::storage::finding::Finding;
pub use self::storage::request::{Republished, Source, StoredRequest};
pub use self::storage::wait::WaitReason;
pub use crate::listed::Listed;
// For the CLI.
#[doc(hidden)]
pub use self::{
    list::{Query, by_key::Depth, by_key::KeyEvents, search::Unfinished},
    state::row::format_time,
};
use pushonce_core::store::Store;

/// Lists and manages a store's unfinished events, with the same operations as the CLI. See [the module](crate::inbox).
///
/// If the store still fails after a few tries, a method returns a [`StoreError`](crate::store::StoreError). Every
/// method is safe to call again.
///
/// ```
/// use pushonce::{Store, inbox::Inbox};
///
/// async fn count_failures(store: &Store) -> pushonce::Result<usize> {
///     Ok(Inbox::new(store).failures().await?.found.len())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Inbox {
    store: Store,
}

impl Inbox {
    /// The inbox of this store.
    pub fn new(store: impl Into<Store>) -> Self {
        Self { store: store.into() }
    }
}
