//! `Store`: a cloneable handle of a store.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::mem::DropGuard;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use tokio::time::timeout;

use super::admission::{Admission, Permit};
use super::advance::AdvancedClock;
use super::budget::Budget;
use super::counts::Counts;
use super::directory::Registered;
use super::startup::{self, Readiness};
use super::{Backend, Memory, StoreError};
use crate::disabled::cloud_run;
use crate::sync::lock;
use crate::time::{Clock, system_clock};
use crate::timeouts::CLAIM_TIMEOUT;

/// By the backend's address, so that handles which are made from one `Arc` share their load.
static BACKENDS: Mutex<BTreeMap<usize, Weak<Shared>>> = Mutex::new(BTreeMap::new());

/// A store, for the layer, `lock`, `mutex` and `at_most_once`. Its clones are the same store.
///
/// ```
/// use pushonce::Store;
///
/// let store = Store::memory(); // or `store::from_env()`, or `store::connect("postgres://..")`
/// # let _ = store;
/// ```
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
    clock: Arc<dyn Clock>,
}

// Aligned, so that reading it doesn't contend with the reference count, which every message changes.
#[repr(align(64))]
struct Shared {
    backend: Arc<dyn Backend>,
    admission: Admission,
    budget: Budget,
    counts: Counts,
    registered: Registered,
    /// Set while the check of [`Store::ready`] has yet to pass.
    needs_check: AtomicBool,
    checking: tokio::sync::Mutex<()>,
    /// Replaces the clock of each handle once a test has moved or paused the time.
    advanced: OnceLock<(Arc<AdvancedClock>, Arc<dyn Clock>)>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        let (mut backends, address) = (lock(&BACKENDS), address(&*self.backend));
        if backends.get(&address).is_some_and(|shared| shared.strong_count() == 0) {
            backends.remove(&address);
        }
    }
}

fn address(backend: &dyn Backend) -> usize {
    std::ptr::from_ref(backend).cast::<()>().addr()
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("backend", &self.shared.backend).field("clock", &self.clock).finish()
    }
}

impl Store {
    /// A store over a backend.
    pub fn new(backend: impl Backend) -> Self {
        Arc::new(backend).into()
    }

    /// A store in the memory of this process, for tests, demos and services of one process.
    pub fn memory() -> Self {
        Self::new(Memory::new())
    }

    /// The same store with another clock for leases. For tests.
    #[must_use]
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock, ..self }
    }

    /// Checks the store, before a service starts.
    ///
    /// Only a permanent error, such as a wrong password or a missing table, is returned. During an outage the service
    /// should start: pushes and the startup probe of `serve` get 503 until the store passes the check. Both cases log an
    /// error with the event `unavailable`.
    ///
    /// On Cloud Run, a missing IAM permission is retried for up to ten minutes, because a new grant takes time to
    /// apply.
    ///
    /// # Errors
    /// [`StoreError`] says what to correct. Don't start the service.
    pub async fn ready(&self) -> Result<(), StoreError> {
        let limit = cloud_run().map_or(Duration::ZERO, |_| startup::GRANT_TIMEOUT);
        match startup::check_until_granted(self, limit).await {
            Ok(()) => startup::watch(self, Readiness::Ready),
            Err(error) if error.is_transient() => {
                startup::log_unavailable(
                    &error,
                    "starting without the store; pushes get 503 until it is back",
                );
                self.shared.needs_check.store(true, Ordering::Release);
                startup::watch(self, Readiness::NeedsCheck);
            }
            Err(error) => {
                startup::log_unavailable(&error, "the store has failed its startup check");
                return Err(error);
            }
        }
        Ok(())
    }

    /// Admits a claim if that takes no waiting.
    pub(crate) fn try_admit(&self) -> Option<Permit<'_>> {
        self.admission().try_admit().filter(|_| !self.shared.needs_check.load(Ordering::Acquire))
    }

    /// Admits a claim. If the store was away at startup, it must pass its check first, because it may lose writes.
    pub(crate) async fn admit_within(&self, limit: Duration) -> Result<Permit<'_>, StoreError> {
        let Shared { admission, needs_check, checking, .. } = &*self.shared;
        let permit = admission.admit(limit).await?;
        if needs_check.load(Ordering::Acquire) {
            let check = async {
                let _turn = checking.lock().await;
                if needs_check.load(Ordering::Acquire) {
                    self.check().await?;
                    needs_check.store(false, Ordering::Release);
                    startup::watch(self, Readiness::Ready);
                }
                Ok(())
            };
            let late =
                |_| StoreError::unavailable("it was away at startup, and has not passed its check yet");
            timeout(CLAIM_TIMEOUT / 2, check).await.map_err(late)??;
        }
        Ok(permit)
    }

    pub(crate) fn admission(&self) -> &Admission {
        &self.shared.admission
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.shared.budget
    }

    /// The clock by which leases are counted.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        self.shared.advanced.get().map_or(&self.clock, |(_, clock)| clock)
    }

    fn advanced_clock(&self) -> &Arc<AdvancedClock> {
        let (clock, _) = self.shared.advanced.get_or_init(|| {
            let clock = Arc::new(AdvancedClock::new(self.clock.clone()));
            (clock.clone(), clock)
        });
        clock
    }

    /// The backend, if it is a `B` or wraps one.
    pub fn backend<B: Backend>(&self) -> Option<&B> {
        let mut backend = Some(&*self.shared.backend);
        while let Some(found) = backend {
            let any: &dyn Any = found;
            if let Some(found) = any.downcast_ref() {
                return Some(found);
            }
            backend = found.inner();
        }
        None
    }

    /// Whether both handles are the same store.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    pub(super) fn counts(&self) -> &Counts {
        &self.shared.counts
    }

    pub(super) fn registered(&self) -> &Registered {
        &self.shared.registered
    }

    pub(super) fn downgrade(&self) -> Weak<dyn Backend> {
        Arc::downgrade(&self.shared.backend)
    }

    /// A number that is unique among the stores of this process.
    pub(crate) fn address(&self) -> usize {
        address(&*self.shared.backend)
    }
}

#[doc(hidden)]
impl Store {
    /// Admits new work that calls the store before its claim. Hold the permit during those calls.
    pub async fn admit(&self) -> Result<Permit<'_>, StoreError> {
        self.admit_within(CLAIM_TIMEOUT).await
    }

    /// The clock that senders sign by, which [`advance`](Self::advance) doesn't move.
    pub fn senders_clock(&self) -> &dyn Clock {
        &*self.clock
    }

    /// Moves the wall clock of all handles forward, for a test. In memory, the records age too.
    pub fn advance(&self, by: Duration) {
        self.advanced_clock().by.add(by);
        self.backend::<Memory>().inspect(|memory| memory.advance.add(by));
    }

    /// Keeps real time from moving the wall clock of all handles, for a test, until the result is dropped.
    pub fn pause_clock(&self) -> impl Send + Sync + use<> {
        let clock = self.advanced_clock().clone();
        clock.set_paused(true);
        DropGuard::new((), move |()| clock.set_paused(false))
    }
}

/// Gives access to the calls of [`Backend`].
impl Deref for Store {
    type Target = dyn Backend;

    fn deref(&self) -> &Self::Target {
        &*self.shared.backend
    }
}

impl<B: Backend> From<Arc<B>> for Store {
    fn from(backend: Arc<B>) -> Self {
        Self::from(backend as Arc<dyn Backend>)
    }
}

impl From<Arc<dyn Backend>> for Store {
    fn from(backend: Arc<dyn Backend>) -> Self {
        // A wrapper, such as a cache, inherits the check that its store still owes.
        let needs_check = std::iter::successors(backend.inner(), |backend| backend.inner()).any(|inner| {
            let shared = lock(&BACKENDS).get(&address(inner)).and_then(Weak::upgrade);
            shared.is_some_and(|shared| shared.needs_check.load(Ordering::Acquire))
        });
        let mut backends = lock(&BACKENDS);
        let known = backends.entry(address(&*backend)).or_default();
        let shared = known.upgrade().unwrap_or_else(|| {
            let (admission, checking) = Default::default();
            Arc::new(Shared {
                backend,
                admission,
                budget: Budget::default(),
                counts: Counts::default(),
                registered: Registered::default(),
                needs_check: needs_check.into(),
                checking,
                advanced: OnceLock::new(),
            })
        });
        *known = Arc::downgrade(&shared);
        Self { shared, clock: system_clock() }
    }
}

impl<S: Clone + Into<Self>> From<&S> for Store {
    fn from(store: &S) -> Self {
        store.clone().into()
    }
}
