//! The modes: `lock` (once), `mutex` (one at a time), `at_most_once` (marked before it runs).
//!
//! | | [`lock`] | [`mutex`] | [`at_most_once`] |
//! |---|---|---|---|
//! | the work succeeded | recorded; skipped until the ttl has passed | released; the next one runs | recorded |
//! | the work failed or crashed | runs again | runs again | never runs again |
//! | a later run of the key | [`Skip::Duplicate`](crate::lease::Skip::Duplicate) | runs | `Ok(None)` |
//! | a second run while the first is in progress | waits up to 5 s, then [`Skip::InProgress`](crate::lease::Skip::InProgress) | the same | the same |
//! | meant for | one run for each message or order | messages of one order, one at a time | better lost than twice |

mod acquire;
mod guarded;
mod job;
mod log;
mod run;
mod settings;
mod settle;

pub use self::acquire::NotAcquired;
pub use self::guarded::{AtMostOnce, Guarded, Lock, Mutex, Recorded, unless_done};
pub use self::job::{Job, RunResult, Uncertain, Work};
pub use self::run::{Acquired, acquire};
pub use self::run::{panic_message, run, unguarded};
pub use self::settings::{DEFAULT_LEASE, DEFAULT_TIME_LIMIT, DEFAULT_TTL, InvalidSetting};
pub use self::settings::{SERIALIZE_WAIT, Settings};
use crate::key::IntoKey;
use crate::store::Store;

/// Runs work once: after a success, the key is skipped until its ttl has passed. Work that failed, or whose
/// process crashed, runs again.
///
/// ```
/// use pushonce::{Store, guard::{RunError, Skip, lock}};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), RunError> {
/// let store = Store::memory();
/// let sent = lock(("orders", "po-123"), &store).run(async { Ok("sent") }).await?;
/// assert_eq!(sent, "sent");
///
/// let again = lock(("orders", "po-123"), &store).run(async { Ok("sent") }).await;
/// assert!(matches!(again, Err(RunError::Skipped(Skip::Duplicate { .. }))));
/// # Ok(()) }
/// ```
#[doc(alias("once", "deduplicate"))]
pub fn lock(key: impl IntoKey, store: impl Into<Store>) -> Guarded<Lock> {
    Guarded::new(key.into_key(), store.into())
}

/// Runs work one at a time: when it has ended, the next run of the key can begin. The runs have no fixed order.
///
/// ```
/// use pushonce::{Store, guard::{RunError, mutex}};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), RunError> {
/// let store = Store::memory();
/// for status in ["packed", "shipped"] {
///     mutex(("orders", "po-123"), &store).run(async move { Ok(status) }).await?;
/// }
/// # Ok(()) }
/// ```
pub fn mutex(key: impl IntoKey, store: impl Into<Store>) -> Guarded<Mutex> {
    Guarded::new(key.into_key(), store.into())
}

/// Runs work at most once: marks the key before the work runs, and never runs it again. `Ok(None)` means that an
/// earlier run has marked the key. Work that fails or crashes is lost.
///
/// ```
/// use pushonce::{Store, guard::{RunError, at_most_once}};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), RunError> {
/// let store = Store::memory();
/// assert_eq!(at_most_once("mail-7", &store).run(async { Ok("mailed") }).await?, Some("mailed"));
/// assert_eq!(at_most_once("mail-7", &store).run(async { Ok("mailed") }).await?, None);
/// # Ok(()) }
/// ```
pub fn at_most_once(key: impl IntoKey, store: impl Into<Store>) -> Guarded<AtMostOnce> {
    Guarded::new(key.into_key(), store.into())
}
