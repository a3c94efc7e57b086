//! One cell of the matrix: its own key, a store with a fault, and rivals that want the same key.

use pushonce::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use pushonce::guard::{RunError, Skip, mutex};
use pushonce::key::Key;
use pushonce::store::Backend;
use pushonce::store::record::{RunMode, State};
use pushonce::{History, Lease, lock};
use tokio::time::timeout;

use super::column::Member;
use super::faults::Fault;
use super::injector::{CallEnd, Injection, Injector};
use super::rows::{Call, Row};
use crate::faults::fixture::eventually;
use crate::faults::proxy::Proxy;
use crate::support::LONG_LEASE;

/// How long a delayed request may take to arrive.
const LANDING: Duration = Duration::from_secs(5);

pub(crate) struct Cell {
    pub(crate) row: Row,
    pub(crate) fault: Fault,
    pub(crate) key: Key,
    /// The store with the fault.
    pub(crate) store: Arc<Injector>,
    /// The same records without faults, as another process sees them.
    pub(crate) direct: Store,
    pub(crate) proxy: Option<Arc<Proxy>>,
    pub(crate) member: Option<Member>,
    /// The fault that loses the answer of the preceding call, and the fault of this cell.
    pub(crate) lost: Injection,
    pub(crate) strike: Injection,
    pub(crate) activity: Activity,
}

/// Counts the runs of the key.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    runs: AtomicU32,
    busy: AtomicBool,
}

impl Cell {
    pub(crate) fn store(&self) -> Store {
        self.store.clone().into()
    }

    pub(crate) fn direct(&self) -> Store {
        self.direct.clone()
    }

    /// Whether a call waits for the server, and not for a fault to end.
    pub(crate) fn awaits_server(&self) -> bool {
        self.store.is_calling() && self.proxy.as_ref().is_some_and(|proxy| proxy.awaits_server())
    }

    /// Sets the faults. The step may begin.
    pub(crate) async fn aim(&self) {
        if let Some(member) = &self.member {
            member.ready().await;
        }
        // Connect first, like a process that has run for a while.
        while let Err(error) = self.store.read(&self.key).await {
            assert!(error.is_transient(), "{error:?}");
        }
        let (before, call) = self.row.calls();
        if let Some(before) = before {
            self.store.aim(before, self.lost.clone());
        }
        self.store.aim(call, self.strike.clone());
    }

    /// Called after the step: releases a delayed request, which must not change a settled key.
    pub(crate) async fn answered(&self) {
        if let Some(member) = &self.member {
            member.answered();
        }
        let settled = async || {
            let stored = self.direct.read(&self.key).await.ok().flatten();
            stored.filter(|stored| stored.record.state != State::Claimed)
        };
        let before = if self.fault.keeps() { settled().await } else { None };
        self.land().await;
        if let (Some(before), Some(after)) = (before, settled().await) {
            assert_eq!(before.version, after.version, "a late write has changed a settled key");
        }
    }

    /// Releases the delayed request.
    pub(crate) async fn land(&self) {
        if !self.fault.keeps() {
            return;
        }
        match (&self.proxy, &self.strike) {
            (Some(proxy), _) if !proxy.is_waiting() => {
                // A cancelled request may never get an answer.
                let _ = timeout(LANDING, proxy.go_on()).await;
            }
            (None, Injection::Fake(_, fake)) => tokio::time::sleep(Fault::lasts(*fake)).await,
            _ => {}
        }
    }

    /// The handler: checks that it runs alone and that a rival can't claim the key.
    pub(crate) async fn work(self: Arc<Self>, mode: RunMode, lease: Lease) -> (u64, History) {
        assert!(!self.activity.busy.swap(true, Ordering::SeqCst), "two runs hold the key at once");
        self.enter();
        // On another task, because a run that claims its own key gets an error.
        let rival = self.clone();
        let rival = async move { rival.claim(mode, &rival.direct(), |_| async { Ok(()) }).await };
        match tokio::spawn(rival).await.expect("the rival panicked") {
            Err(RunError::Skipped(Skip::InProgress { .. })) => {}
            // The server may be down.
            Err(RunError::Store(error)) if error.is_transient() => {}
            rival => panic!("the key is held, but a rival got {rival:?}"),
        }
        self.activity.busy.store(false, Ordering::SeqCst);
        (lease.fence(), lease.history())
    }

    pub(crate) fn enter(&self) {
        self.activity.runs.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn runs(&self) -> u32 {
        self.activity.runs.load(Ordering::SeqCst)
    }

    /// Runs the handler under the key.
    pub(crate) async fn claim<T, W>(
        &self,
        mode: RunMode,
        store: &Store,
        work: impl FnOnce(Lease) -> W + Send + 'static,
    ) -> Result<T, RunError>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, pushonce::store::BoxError>> + Send + 'static,
    {
        match mode {
            RunMode::Mutex => {
                mutex(&self.key, store).wait(Duration::ZERO).lease(LONG_LEASE).run_with(work).await
            }
            _ => lock(&self.key, store).wait(Duration::ZERO).lease(LONG_LEASE).run_with(work).await,
        }
    }

    /// Checks that the next run gets the key.
    pub(crate) async fn next(self: &Arc<Self>, mode: RunMode) -> (u64, History) {
        let direct = self.direct();
        eventually("the next run has the key", async || {
            let cell = self.clone();
            match self
                .claim(mode, &direct, move |lease| async move { Ok(cell.work(mode, lease).await) })
                .await
            {
                Ok(ran) => Some(ran),
                Err(RunError::Skipped(Skip::InProgress { .. })) => None,
                Err(RunError::Store(error)) if error.is_transient() => None,
                Err(error) => panic!("the next run got {error:?}"),
            }
        })
        .await
    }

    /// Checks that the fault happened, and that the error describes it correctly.
    pub(crate) fn judge(&self) {
        let (_, call) = self.row.calls();
        let missed = self.proxy.as_ref().is_some_and(|proxy| proxy.is_waiting());
        assert!(!missed, "the fault never happened: no request matched");
        let said =
            self.store.said().unwrap_or_else(|| panic!("the fault never happened: there was no {call:?}"));
        match said {
            CallEnd::Answered if self.member.is_some() && self.proxy.is_some() => {
                panic!("the fault never happened: the server has answered");
            }
            CallEnd::Refused => panic!("a transient fault was reported as permanent"),
            CallEnd::Unavailable { may_have_written: false } if call.writes() && self.fault.may_land() => {
                panic!("the write may have happened, but the error denies it");
            }
            CallEnd::Unavailable { may_have_written: true } if call == Call::Read => {
                panic!("a failed read was reported as a possible write");
            }
            _ => {}
        }
    }
}
