//! The conformance tests ("laws") that every store must pass, and a macro that runs them.
//!
//! Implement [`Subject`] and write one line. `crates/testing/src/laws/write-a-store.md` explains each step.
//!
//! ```
//! # mod laws {
//! use std::sync::Arc;
//! use pushonce_testing::laws::Subject;
//! use pushonce::store::{BoxFuture, Memory};
//! use pushonce::{Store, key::Key};
//!
//! struct InMemory(Arc<Memory>);
//!
//! impl Subject for InMemory {
//!     fn store(&self) -> Store {
//!         self.0.clone().into()
//!     }
//!     fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
//!         self.0.forget(key);
//!         Box::pin(async {})
//!     }
//! }
//!
//! pushonce_testing::laws!(InMemory(Arc::new(Memory::new())));
//! # }
//! ```

mod age;
#[cfg(test)]
mod broken;
mod claims;
mod client;
mod content;
mod ends;
#[cfg(test)]
mod flawed;
mod keys;
mod late;
mod list;
mod lost;
mod maintain;
mod marks;
mod paced;
mod resets;
#[cfg(test)]
mod slow;
mod steps;
mod swaps;
mod trial;
mod undone;
mod waivers;
mod zombies;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub use self::list::LAWS;
use self::trial::Trial;
pub use self::waivers::Waiver;
use pushonce_core::key::Key;
use pushonce_core::store::chaos::Chaos;
use pushonce_core::store::{BoxFuture, Store, StoreError};

/// The share of calls that fail when a test runs again under random faults.
const FAULT_RATE: f64 = 0.1;
/// The seed of these faults.
const SEED: u64 = 1;

/// Which lost swaps always return the current record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reports {
    /// None. A duplicate costs two calls.
    Never,
    /// Creates. A duplicate costs one call.
    Creates,
    /// Creates and updates.
    Swaps,
}

/// A store to test, with what the tests need to know about it.
#[doc(alias = "fixture")]
pub trait Subject: Send + Sync + 'static {
    /// The store, with the clock that its clients use. The tests use new keys, so they can share one store.
    fn store(&self) -> Store;

    /// Deletes the key's record, like garbage collection or an operator. The record must be gone when the
    /// future ends. Panic if it can't be deleted.
    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()>;

    /// Which lost swaps always return the current record in the same call. Default: [`Reports::Never`].
    fn reports_current(&self) -> Reports {
        Reports::Never
    }

    /// The tests that the store can't pass, each with the reason. Default: none.
    ///
    /// A waived test doesn't run; [`waived`](Self::waived) is called instead. An unknown name makes every test
    /// fail, and so does a test that [can't be waived](Law::is_waivable).
    fn waives(&self) -> &'static [Waiver] {
        &[]
    }

    /// The precision of the ages that the store reports. Default 100 ms.
    fn grain(&self) -> Duration {
        Duration::from_millis(100)
    }

    /// The time that the store needs between two writes of one key. Default zero. If the store rejects a
    /// write that comes too early, the tests send it again.
    fn pace(&self) -> Duration {
        Duration::ZERO
    }

    /// The reserved key space in which the tests run, for a store that keeps such keys apart. Default: a
    /// normal consumer's.
    #[doc(hidden)]
    fn space(&self) -> Option<pushonce_core::key::spaces::Space> {
        None
    }

    /// Called for each test that passed. Use it for a report.
    fn passed(&self, law: &Law) {
        let _ = law;
    }

    /// Called for each test that was waived, with the reason. Use it for a report.
    fn waived(&self, law: &Law, reason: &str) {
        let _ = (law, reason);
    }
}

/// A conformance test, which every store must pass.
#[derive(Debug, Clone, Copy)]
#[doc(alias = "conformance test")]
pub struct Law {
    name: &'static str,
    says: &'static str,
    group: Group,
    requirement: Requirement,
    run: Run,
    #[cfg(test)]
    flaws: &'static [flawed::Flaw],
}

type Run = for<'a> fn(&'a Trial) -> BoxFuture<'a, Result<(), Breach>>;

/// How to run a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Group {
    /// Tests the store's own calls.
    Port,
    /// Tests leases on the store. These tests run again under random faults.
    Lease,
    /// Tests leases on the store, without random faults. They would change the expected result, for example
    /// the exact history.
    Exact,
    /// Tests what an operator does, such as purging and listing.
    Maintenance,
}

/// Whether a store may waive a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Requirement {
    /// No. The library depends on the test, which is about exclusivity, fencing or lost responses.
    Mandatory,
    /// Yes, with a reason.
    Waivable,
}

impl Law {
    /// The name of the test.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// What the test demands, in one sentence.
    pub fn says(&self) -> &'static str {
        self.says
    }

    /// Whether a store may [waive](Subject::waives) the test. Tests of exclusivity, fencing and lost
    /// responses can't be waived, because the library depends on them.
    pub fn is_waivable(&self) -> bool {
        self.requirement == Requirement::Waivable
    }

    /// Runs the test on a store, unless the store waives it. Tests of leases run again under random faults.
    ///
    /// # Errors
    /// [`Breach`]. The store failed the test, returned an error, or has an invalid waiver.
    pub async fn check(&self, subject: Arc<dyn Subject>) -> Result<(), Breach> {
        if let Some(reason) = waivers::reason(self, subject.waives())? {
            subject.waived(self, reason);
            return Ok(());
        }
        let store = paced::wrap_store(&*subject);
        self.check_on(&subject, store.clone()).await?;
        if self.group == Group::Lease {
            let chaos =
                Store::from(Chaos::random(&store, SEED, FAULT_RATE)).with_clock(store.clock().clone());
            let under_faults = self.check_on(&subject, chaos).await;
            under_faults
                .map_err(|breach| breach.with(&format!("under random faults with the seed {SEED}")))?;
        }
        subject.passed(self);
        Ok(())
    }

    async fn check_on(&self, subject: &Arc<dyn Subject>, store: Store) -> Result<(), Breach> {
        let trial = Trial::new(subject.clone(), store);
        (self.run)(&trial).await.map_err(|breach| breach.with(self.says))
    }
}

/// Why a conformance test failed.
#[derive(Clone, PartialEq, Eq)]
#[doc(alias = "violation")]
pub struct Breach(String);

impl Breach {
    fn new(what: impl Into<String>) -> Self {
        Self(what.into())
    }

    fn with(self, law: &str) -> Self {
        Self(format!("{law}: {}", self.0))
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

// A failed test prints this.
pushonce_core::debug_as_text!(Breach);

impl std::error::Error for Breach {}

impl From<StoreError> for Breach {
    fn from(error: StoreError) -> Self {
        Self(format!("the store failed: {error}"))
    }
}

/// The subject of one test. Boxed, because a copy of [`check`] for each test would take minutes to compile.
#[doc(hidden)]
pub type Opened = Pin<Box<dyn Future<Output = Arc<dyn Subject>>>>;

/// Runs one conformance test. The functions of [`laws!`](crate::laws!) call this.
#[doc(hidden)]
pub fn check(name: &str, subject: fn() -> Opened) -> Result<(), Breach> {
    let law = LAWS.iter().find(|law| law.name == name);
    let law = law.ok_or_else(|| Breach::new("there is no law with this name"))?;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| Breach::new(format!("cannot start a runtime: {error}")))?;
    runtime.block_on(async { law.check(subject().await).await })
}

/// Fails the test with this message if the condition is false.
macro_rules! must {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err($crate::laws::Breach::new(format!($($text)+)));
        }
    };
}
use must;
