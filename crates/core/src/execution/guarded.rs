//! `Guarded`: the builder that all three modes share.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use super::job::{Job, Work};
use super::log::log;
use super::run::{run, unguarded};
use super::settings::Settings;
use crate::disabled::disabled;
use crate::key::{InvalidKey, Key};
use crate::lease::{Entry, Holder, Lease, Misuse, ReceiptFields, RunError, Skip};
use crate::store::{BoxError, BoxFuture, Store};
use crate::task::outlive_caller;

/// Marks a [`Guarded`] of [`lock`](super::lock).
#[derive(Debug, Clone, Copy)]
pub enum Lock {}
/// Marks a [`Guarded`] of [`mutex`](super::mutex).
#[derive(Debug, Clone, Copy)]
pub enum Mutex {}
/// Marks a [`Guarded`] of [`at_most_once`](super::at_most_once).
#[derive(Debug, Clone, Copy)]
pub enum AtMostOnce {}

mod sealed {
    use crate::store::record::RunMode;

    pub trait Named {
        const MODE: RunMode;
    }

    impl Named for super::Lock {
        const MODE: RunMode = RunMode::Lock;
    }
    impl Named for super::Mutex {
        const MODE: RunMode = RunMode::Mutex;
    }
    impl Named for super::AtMostOnce {
        const MODE: RunMode = RunMode::AtMostOnce;
    }
}

/// The modes whose keys become done, and so have a ttl.
pub trait Recorded: sealed::Named {}
impl Recorded for Lock {}
impl Recorded for AtMostOnce {}

/// A hook for keys whose work succeeded but could not be recorded.
type OnUncertain = Arc<dyn Fn(&Key) + Send + Sync>;

/// A key, a store and settings, made by [`lock`](super::lock), [`mutex`](super::mutex) and
/// [`at_most_once`](super::at_most_once). Nothing happens before `run`.
///
/// If you drop the future of `run` after the work has begun, the work continues and is recorded, and
/// [`drain`](crate::task::drain) waits for it. If you keep that future, await it, because nothing else polls the work.
/// The work must not use task-locals of its caller.
#[must_use = "nothing happens before `run`"]
pub struct Guarded<V> {
    key: Result<Key, InvalidKey>,
    store: Store,
    settings: Settings,
    on_uncertain: Option<OnUncertain>,
    mode: PhantomData<V>,
}

impl<V> fmt::Debug for Guarded<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guarded")
            .field("key", &self.key)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl<V: sealed::Named> Guarded<V> {
    pub(super) fn new(key: Result<Key, InvalidKey>, store: Store) -> Self {
        let settings = Settings::new(V::MODE);
        Self { key, store, settings, on_uncertain: None, mode: PhantomData }
    }

    /// How soon the key is free if its holder crashes. Default 30 seconds.
    ///
    /// The lease is renewed while the work runs, so the work may take longer.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = lease;
        self
    }

    /// Cancels the work after this time, with the error [`TimedOut`](crate::lease::TimedOut). Default 15 minutes.
    ///
    /// Things that the work has started may continue, so the key is free only when its lease is over.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.settings.time_limit = limit;
        self
    }

    /// Waits at most this long while another run holds the key. Default 5 seconds; zero is allowed.
    ///
    /// At most 16 runs wait for one key in a process. The wait ends when the caller drops the run.
    pub fn wait(mut self, most: Duration) -> Self {
        self.settings.wait = most;
        self
    }

    /// Calls `hook` with each key whose work succeeded but could not be recorded. A panic in it is ignored.
    pub fn on_uncertain(mut self, hook: impl Fn(&Key) + Send + Sync + 'static) -> Self {
        self.on_uncertain = Some(Arc::new(hook));
        self
    }

    async fn execute<T: Send + 'static>(self, work: Work<'static, T>) -> Result<T, RunError> {
        let key = self.key.map_err(RunError::Key)?;
        self.settings.checked().map_err(|setting| RunError::Misuse(Misuse::Setting(setting.to_string())))?;
        let disabled = disabled().map_err(|switch| RunError::Misuse(Misuse::Setting(switch.to_string())))?;
        let entry = Arc::new(Entry { store: self.store, key });
        let job = Job {
            entry,
            settings: self.settings,
            digest: None,
            fields: ReceiptFields::default(),
            entity: None,
        };
        let hook = self.on_uncertain;
        let guarded = outlive_caller(move |caller| async move {
            let ran = if disabled {
                let (Entry { store, key }, limit) = (&*job.entry, job.settings.time_limit);
                let lease = Holder::unguarded(job.entry.clone(), limit);
                let work = Box::pin(async { work(lease).await });
                // Boxed, to keep the usual future small.
                Box::pin(unguarded(key.consumer(), store.clock(), limit, work)).await
            } else {
                run(&job, caller, work).await
            };
            log(&job, &ran, hook.as_deref());
            ran.result
        });
        guarded.await
    }
}

impl<V: Recorded> Guarded<V> {
    /// How long a recorded key skips duplicates. Default 7 days, as long as Pub/Sub keeps a message.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.settings.ttl = ttl;
        self
    }
}

// The three modes differ only in the type that `run` returns. Its future is boxed, because the compiler would report a
// wrong type of the work three times for an `async fn`.
macro_rules! runs {
    ($mode:ty, $value:ty, $map:expr) => {
        impl Guarded<$mode> {
            /// Runs the work under the key. `?` takes any error in it. Wrap a future with another error type:
            /// `async { Ok(f().await?) }`.
            ///
            /// # Errors
            /// [`RunError`]. Each variant says whether the work was started, and what to do. Work that succeeded is
            /// never an error, even if it could not be recorded.
            pub fn run<T, W>(self, work: W) -> BoxFuture<'static, Result<$value, RunError>>
            where
                T: Send + 'static,
                W: Future<Output = Result<T, BoxError>> + Send + 'static,
            {
                Box::pin(async { ($map)(self.execute(Box::new(|_| Box::pin(work))).await) })
            }

            /// Like [`run`](Self::run), for work that needs its [`Lease`]: fence, history, effect ids.
            ///
            /// # Errors
            /// As [`run`](Self::run).
            pub fn run_with<T, F, W>(self, work: F) -> BoxFuture<'static, Result<$value, RunError>>
            where
                T: Send + 'static,
                F: FnOnce(Lease) -> W + Send + 'static,
                W: Future<Output = Result<T, BoxError>> + Send + 'static,
            {
                Box::pin(async { ($map)(self.execute(Box::new(|lease| Box::pin(work(lease)))).await) })
            }
        }
    };
}

runs!(Lock, T, |ran| ran);
runs!(Mutex, T, |ran| ran);
runs!(AtMostOnce, Option<T>, unless_done);

/// Turns a duplicate into `Ok(None)`, for a [`lock`](super::lock) that guards one step of several.
///
/// Without it, `?` on a step that is already done fails the delivery with 500, because an ack would lose the steps
/// that follow.
///
/// ```
/// use pushonce::{Store, guard::{RunError, lock, unless_done}};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), RunError> {
/// # let store = Store::memory();
/// let mail = || lock(("mail", "po-123"), &store).run(async { Ok("mailed") });
/// assert_eq!(unless_done(mail().await)?, Some("mailed"));
/// assert_eq!(unless_done(mail().await)?, None);
/// # Ok(()) }
/// ```
///
/// # Errors
/// Every other [`RunError`], unchanged.
pub fn unless_done<T>(ran: Result<T, RunError>) -> Result<Option<T>, RunError> {
    match ran {
        Ok(value) => Ok(Some(value)),
        Err(RunError::Skipped(Skip::Duplicate { .. })) => Ok(None),
        Err(error) => Err(error),
    }
}
