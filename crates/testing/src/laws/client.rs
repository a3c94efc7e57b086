//! A client that claims a key, and tries again while the store fails.

use std::sync::Arc;
use std::time::Duration;

use super::trial::{LONG, Poller, Trial};
use super::{Breach, must};
use pushonce_core::key::Key;
use pushonce_core::lease::{Claim, Entry, HolderWrite, Op, claim};
use pushonce_core::lease::{ClaimDenied, ClaimRequest, ReceiptFields};
use pushonce_core::random;
use pushonce_core::store::record::{Receipt, RunMode};
use pushonce_core::store::{Store, StoreError};
use pushonce_core::time::Clock;

/// Claims one key, like the deliveries of one message.
#[derive(Debug, Clone)]
pub(super) struct Client {
    entry: Entry,
    mode: RunMode,
    lease: Duration,
    ttl: Duration,
    digest: Option<[u8; 32]>,
    fields: ReceiptFields,
}

impl Trial {
    /// A client that uses `lock` with a long lease and ttl.
    pub(super) fn client(&self, key: &Key) -> Client {
        let entry = Entry { store: self.store().clone(), key: key.clone() };
        Client {
            entry,
            mode: RunMode::Lock,
            lease: LONG,
            ttl: LONG,
            digest: None,
            fields: ReceiptFields::default(),
        }
    }
}

impl Client {
    pub(super) fn mode(mut self, mode: RunMode) -> Self {
        self.mode = mode;
        self
    }

    pub(super) fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    pub(super) fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    pub(super) fn digest(mut self, digest: [u8; 32]) -> Self {
        self.digest = Some(digest);
        self
    }

    pub(super) fn message(mut self, message: &str) -> Self {
        self.fields.message = Some(message.into());
        self
    }

    pub(super) fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.entry.store = self.entry.store.with_clock(clock);
        self
    }

    /// The same client on another store.
    pub(super) fn store(mut self, store: impl Into<Store>) -> Self {
        let clock = self.entry.store.clock().clone();
        self.entry.store = store.into().with_clock(clock);
        self
    }

    /// Claims the key once.
    pub(super) async fn try_claim(&self) -> Result<Result<Claim, ClaimDenied>, StoreError> {
        let mut request = ClaimRequest::new(self.mode, self.lease, self.ttl, random::id());
        request.digest = self.digest;
        request.fields = self.fields.clone();
        claim(Arc::new(self.entry.clone()), request).await
    }

    /// Claims the key, and tries again while the store fails.
    pub(super) async fn ask(&self) -> Result<Result<Claim, ClaimDenied>, Breach> {
        Ok(self.poller("a claim gets a response").retry(|| self.try_claim()).await??)
    }

    /// Claims the key and begins to work. Waits while another client holds it.
    pub(super) async fn wins(&self) -> Result<Claim, Breach> {
        let mut poller = self.poller("the key can be claimed");
        loop {
            match self.ask().await? {
                Ok(mut claim) => {
                    claim.begin();
                    return Ok(claim);
                }
                Err(ClaimDenied::Held { .. }) => poller.wait().await?,
                // Under faults, an abandoned mark looks done until it is undone.
                Err(ClaimDenied::Done { .. }) if self.mode == RunMode::AtMostOnce => poller.wait().await?,
                Err(ClaimDenied::Done { .. }) => return Err(Breach::new("a free key was reported as done")),
                Err(ClaimDenied::Misuse { current }) => {
                    return Err(Breach::new(format!("a free key was reported as used by {current}")));
                }
            }
        }
    }

    /// Claims the key and records its completion.
    pub(super) async fn run_to_completion(&self) -> Result<Claim, Breach> {
        let mut claim = self.wins().await?;
        expect(&mut claim, &self.completes(), HolderWrite::Recorded).await?;
        Ok(claim)
    }

    /// Claims the key, begins to work, and crashes.
    pub(super) async fn crashes(&self) -> Result<(), Breach> {
        self.wins().await.map(drop)
    }

    /// Checks that another client holds the key. Returns the rest of its lease.
    pub(super) async fn is_held(&self) -> Result<Duration, Breach> {
        match self.ask().await? {
            Err(ClaimDenied::Held { left }) => Ok(left),
            other => Err(Breach::new(format!("a held key was reported as {}", short(other)))),
        }
    }

    /// Checks that the key is done. Returns its receipt, and whether the payload is different.
    pub(super) async fn is_done(&self) -> Result<(Option<Receipt>, bool), Breach> {
        match self.ask().await? {
            Err(ClaimDenied::Done { receipt, conflict }) => Ok((receipt, conflict)),
            other => Err(Breach::new(format!("a done key was reported as {}", short(other)))),
        }
    }

    /// Checks that another execution mode uses the key.
    pub(super) async fn is_misused(&self) -> Result<(), Breach> {
        match self.ask().await? {
            Err(ClaimDenied::Misuse { .. }) => Ok(()),
            other => Err(Breach::new(format!("a key of another verb was reported as {}", short(other)))),
        }
    }

    pub(super) fn completes(&self) -> Op {
        Op::Complete(self.fields.clone())
    }

    pub(super) fn rejects(&self) -> Op {
        Op::Reject(self.fields.clone())
    }

    fn poller(&self, what: &'static str) -> Poller {
        Poller::new(self.entry.store.clock(), what)
    }
}

fn short(claimed: Result<Claim, ClaimDenied>) -> &'static str {
    match claimed {
        Ok(mut claim) => {
            claim.begin();
            "won"
        }
        Err(ClaimDenied::Held { .. }) => "held",
        Err(ClaimDenied::Done { .. }) => "done",
        Err(ClaimDenied::Misuse { .. }) => "misuse",
    }
}

/// Performs a holder's operation, and tries again while the store fails.
pub(super) async fn put(claim: &mut Claim, op: &Op) -> Result<HolderWrite, Breach> {
    let mut poller = Poller::new(claim.entry.store.clock(), "a holder's write gets a response");
    loop {
        match claim.write(op).await {
            Err(error) if error.is_transient() => poller.wait().await?,
            result => return Ok(result?),
        }
    }
}

/// Performs a holder's operation and checks the result.
pub(super) async fn expect(claim: &mut Claim, op: &Op, result: HolderWrite) -> Result<(), Breach> {
    let commit = put(claim, op).await?;
    must!(commit == result, "{op:?} returned {commit:?}, expected {result:?}");
    Ok(())
}
