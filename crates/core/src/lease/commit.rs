//! Completes a key in the same transaction as the work's effect.

use std::marker::PhantomData;
use std::sync::Arc;

use super::holder::Holder;
use super::machine::{Decision, HolderWrite, Op, ReceiptFields};
use super::{Claim, Claims, CommitError, Lease, MAX_ATTEMPTS, Misuse, Point};
use crate::store::record::RunMode;
use crate::store::{Backend, Commits, Completes, StoreError, Version};

/// The error if the transaction belongs to another store than the lease.
const WRONG_STORE: &str = "the transaction must be in the database of the layer's or the verb's store, so a test needs that \
    kind of store instead of the memory store: Google's emulator for Datastore or Firestore, or your SQL database";

impl Lease {
    /// Completes the key in `tx`, as its last statement, and commits `tx`. So the effects in that transaction and
    /// their record are committed together, or not at all. Call it through `CommitExt` of the store's crate.
    ///
    /// The statement and the commit may take five seconds each. It works once for each lease, and only under `lock`,
    /// which is the layer's default mode. With `PUSHONCE_DISABLED` it only commits.
    ///
    /// Above READ COMMITTED, the database rejects the statement if the lease was renewed while the transaction was
    /// open. If you need such a level, or a transaction that is open for longer than a third of the lease, take the
    /// [`completion`](Self::completion) before you begin it.
    ///
    /// # Errors
    /// [`CommitError`]. Return it, or any error, and don't repeat the work. The record decides about the response.
    #[doc(hidden)]
    pub async fn commit_to<B, Tx>(&self, tx: Tx) -> Result<(), CommitError>
    where
        B: Commits<Tx>,
        Tx: Send + 'static,
    {
        let given = hand_over::<B>(&self.holder, false).await?;
        let committed = complete_and_commit::<B, Tx>(&self.holder, given, tx).await;
        self.holder.with_claims(|claims| claims.commit = Some(committed.clone())).await;
        committed
    }

    /// Returns the statement that completes the key, if you want to commit yourself. Take it before the transaction
    /// begins, and run it as the last statement of the transaction. `B` is the backend of the layer's or the lock's
    /// store.
    ///
    /// Above READ COMMITTED, or in a transaction that is open for longer than a third of the lease, use this instead of
    /// `commit`, whose statement the database rejects if the lease was renewed meanwhile.
    ///
    /// The lease is renewed a last time, so commit before it is over. From here on, the record decides whether the
    /// transaction was committed, and the work's result does not. It works once for each lease, and only under `lock`.
    ///
    /// # Errors
    /// [`CommitError`]. Return it, and begin no transaction.
    pub async fn completion<B: Backend>(&self) -> Result<Completion<B>, CommitError> {
        let given = hand_over::<B>(&self.holder, true).await?;
        Ok(Completion { given, backend: PhantomData })
    }
}

/// Gives the claim to a transaction of the work, and ends its renewals. With `renew`, a lease that is not nearly new
/// is renewed a last time. `None` under `PUSHONCE_DISABLED`.
async fn hand_over<B: Backend>(
    holder: &Arc<Holder>,
    renew: bool,
) -> Result<Option<TransactionClaim>, CommitError> {
    holder.pass(Point::End);
    let Some(mut held) = holder.claims().await else { return Ok(None) };
    let misuse = |why| CommitError::Misuse(Misuse::Transaction { key: holder.key().clone(), why });
    let Some(Claims { key, commit, .. }) = held.as_deref_mut() else {
        return Err(misuse("the work has ended"));
    };
    if commit.is_some() {
        return Err(misuse("`commit` or `completion` was already called for this lease"));
    }
    let begun = match check_completable::<B>(key) {
        Ok(()) if holder.unfinished_step().is_some() => {
            Err(misuse("a step has not finished, and no retry would run it after the commit"))
        }
        Err(why) => Err(misuse(why)),
        Ok(()) if renew && key.since.steady() > key.record.lease / 10 => {
            match key.renew_with(MAX_ATTEMPTS).await {
                Ok(HolderWrite::Recorded) => {
                    holder.renewed(key);
                    Ok(())
                }
                Ok(HolderWrite::AlreadyDone | HolderWrite::FencedOut) => {
                    Err(CommitError::FencedOut { key: holder.key().clone() })
                }
                Err(error) => Err(CommitError::RolledBack { source: Some(Arc::new(error)) }),
            }
        }
        Ok(()) => Ok(()),
    };
    holder.note_end(key);
    // Unknown until the commit has ended. After `completion` only the record knows.
    *commit = Some(begun.clone().and(Err(CommitError::Unknown { source: None })));
    begun.map(|()| {
        Some(TransactionClaim { claim: key.twin(), fields: holder.success_fields(), holder: holder.clone() })
    })
}

async fn complete_and_commit<B, Tx>(
    holder: &Holder,
    given: Option<TransactionClaim>,
    mut tx: Tx,
) -> Result<(), CommitError>
where
    B: Commits<Tx>,
    Tx: Send + 'static,
{
    if let Some(TransactionClaim { mut claim, fields, .. }) = given {
        claim.write_in_transaction::<B, Tx>(&Op::Complete(fields), &mut tx).await?;
        holder.confirm_entity().await?;
    }
    commit_only::<B, Tx>(holder, tx).await.map(drop)
}

pub(crate) async fn commit_only<B, Tx>(holder: &Holder, tx: Tx) -> Result<Option<Version>, CommitError>
where
    B: Commits<Tx>,
    Tx: Send + 'static,
{
    let entry = &holder.entry;
    let misuse = || CommitError::Misuse(Misuse::Transaction { key: entry.key.clone(), why: WRONG_STORE });
    let backend = entry.store.backend::<B>().ok_or_else(misuse)?;
    entry.commit(backend, tx).await.map_err(|error| {
        let is_unknown = error.may_have_written();
        let source = Some(Arc::new(error));
        if is_unknown { CommitError::Unknown { source } } else { CommitError::RolledBack { source } }
    })
}

/// Checks that the key can be completed in a transaction of that backend. The error says why not.
fn check_completable<B: Backend>(key: &Claim) -> Result<(), &'static str> {
    match key.record.mode {
        RunMode::Mutex => Err("a `mutex` is never done, so there is nothing to complete; use `lock`"),
        RunMode::AtMostOnce => Err(
            "`at_most_once` has marked it before the work began, so a rollback would lose the message; use `lock`, \
             which loses nothing",
        ),
        RunMode::Lock if key.entry.store.backend::<B>().is_none() => Err(WRONG_STORE),
        RunMode::Lock => Ok(()),
    }
}

/// Completes a key inside a transaction that you commit. Made by [`Lease::completion`].
///
/// The lease is not renewed any more, so commit before it is over.
#[derive(Debug)]
#[must_use = "without it the commit is not recorded, and the work runs again"]
pub struct Completion<B> {
    given: Option<TransactionClaim>,
    backend: PhantomData<fn() -> B>,
}

impl<B> Completion<B> {
    /// Runs the completing statement. Make it the last one of the transaction, because it locks the record. After a
    /// rollback you may run it again in another transaction. At most one of them can be committed.
    ///
    /// With `PUSHONCE_DISABLED` it does nothing.
    ///
    /// # Errors
    /// [`CommitError`]. Roll the transaction back, and return the error.
    pub async fn execute<Tx>(&self, tx: &mut Tx) -> Result<(), CommitError>
    where
        B: Completes<Tx>,
        Tx: Send,
    {
        let Some(TransactionClaim { claim, fields, holder }) = &self.given else { return Ok(()) };
        claim.twin().write_in_transaction::<B, Tx>(&Op::Complete(fields.clone()), tx).await?;
        holder.confirm_entity().await
    }
}

/// The claim for a transaction of the work, and the note for its receipt.
#[derive(Debug)]
struct TransactionClaim {
    claim: Claim,
    fields: ReceiptFields,
    holder: Arc<Holder>,
}

impl Claim {
    /// Writes in a transaction of the work. If a renewal or another claim's undo has changed the version, it tries once
    /// more on the new one.
    pub(crate) async fn write_in_transaction<B, Tx>(
        &mut self,
        op: &Op,
        tx: &mut Tx,
    ) -> Result<(), CommitError>
    where
        B: Completes<Tx>,
        Tx: Send,
    {
        let rolled_back = |error| CommitError::RolledBack { source: Some(Arc::new(error)) };
        let entry = self.entry.clone();
        let fenced_out = || CommitError::FencedOut { key: entry.key.clone() };
        let backend =
            entry.store.backend::<B>().ok_or_else(|| rolled_back(StoreError::refused(WRONG_STORE)))?;
        for tries in 0.. {
            if !matches!(op, Op::Complete(_)) {
                Box::pin(self.write_chunks_in(backend, tx)).await.map_err(rolled_back)?;
            }
            let Decision::Write(next) = self.decide(op) else { return Err(fenced_out()) };
            if tries > 1 {
                break;
            }
            if entry.swap_in(backend, tx, &self.version, &next).await.map_err(rolled_back)? {
                if let Some(version) = backend.version_of(&next) {
                    self.version = version;
                }
                self.record = next;
                return Ok(());
            }
            let stored = entry.read().await.map_err(rolled_back)?.ok_or_else(fenced_out)?;
            self.rebase_on(stored);
        }
        Err(rolled_back(StoreError::unavailable(
            "the key is still claimed, but the transaction can't see that: check that it is on the store's database. Otherwise \
             the key's record changes too often",
        )))
    }
}
