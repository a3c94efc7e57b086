//! Conformance tests of resets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::client::{Client, expect, put};
use super::late::Link;
use super::lost::LOST;
use super::trial::{LONG, MOMENT, Trial};
use super::{Breach, must};
use crate::support::faulty_store::FaultyStore;
use pushonce_core::key::Key;
use pushonce_core::lease::{Claim, Force, HolderWrite, Op, Reset};
use pushonce_core::store::chaos::On;
use pushonce_core::store::record::{Ended, Record, RunMode, State};
use pushonce_core::store::{Store, StoreError};

/// Resets a key, and tries again while the store fails.
async fn resets(t: &Trial, key: &Key, force: Force) -> Result<Reset, Breach> {
    Ok(t.poller("a reset gets a response").retry(|| t.store().reset(key, force)).await??)
}

/// Resets a key, checks that it is free, and returns its record.
async fn frees(t: &Trial, key: &Key, force: Force) -> Result<Record, Breach> {
    let reset = resets(t, key, force).await?;
    // The key is free already if an earlier try was written although the store failed.
    must!(matches!(reset, Reset::Freed | Reset::Free), "a reset of a resettable key returned {reset:?}");
    let record = t.current(key).await?.record;
    must!(record.state == State::Released, "a reset key is {:?}", record.state);
    must!(record.holder.is_none(), "a reset key has a holder");
    Ok(record)
}

/// Holders to reset, and whether that needs force.
async fn holders(t: &Trial) -> Result<Vec<(Claim, Force)>, Breach> {
    let mut holders = Vec::new();
    for mode in [RunMode::Lock, RunMode::Mutex, RunMode::AtMostOnce] {
        let live = t.client(&t.key(&format!("{mode} live"))?).mode(mode);
        holders.push((live.wins().await?, Force::Yes));
        let lapsed = t.client(&t.key(&format!("{mode} lapsed"))?).mode(mode);
        let mut lapsed = lapsed.wins().await?;
        t.shorten(&mut lapsed).await?;
        holders.push((lapsed, Force::No));
        if mode != RunMode::Mutex {
            let done = t.client(&t.key(&format!("{mode} done"))?).mode(mode);
            let claim = done.wins().await?;
            // This claim doesn't know that its key is done, as after a lost response.
            expect(&mut claim.twin(), &done.completes(), HolderWrite::Recorded).await?;
            holders.push((claim, Force::No));
        }
    }
    for (claim, _) in &holders {
        if claim.record.lease == MOMENT {
            t.wait_for_expiry(&claim.entry.key).await?;
        }
    }
    Ok(holders)
}

pub(super) async fn a_reset_fences_out_the_holder(t: &Trial) -> Result<(), Breach> {
    for (claim, force) in holders(t).await? {
        let key = claim.entry.key.clone();
        frees(t, &key, force).await?;
        let before = t.current(&key).await?;
        expect(&mut claim.twin(), &t.client(&key).completes(), HolderWrite::FencedOut).await?;
        for op in [Op::Renew, Op::Release(Ended::Failed), Op::Undo(None)] {
            // The holder of a mark already knows it as done, so some operations don't ask the store.
            let commit = put(&mut claim.twin(), &op).await?;
            must!(commit != HolderWrite::Recorded, "after a reset of {key}, {op:?} returned {commit:?}");
        }
        must!(
            t.current(&key).await?.version == before.version,
            "after a reset, the old holder wrote to {key}"
        );
    }
    Ok(())
}

pub(super) async fn a_reset_raises_the_fence_and_deletes_nothing(t: &Trial) -> Result<(), Breach> {
    let nothing = t.key("nothing")?;
    must!(resets(t, &nothing, Force::Yes).await? == Reset::Free, "a key without a record was reset");
    must!(t.read(&nothing).await?.is_none(), "a reset of a key without a record created one");
    for (claim, force) in holders(t).await? {
        let key = &claim.entry.key;
        let record = frees(t, key, force).await?;
        let (before, after) = (claim.record.fence, record.fence);
        must!(after > before, "a reset of {key} changed the fence from {before} to {after}");
        let version = t.current(key).await?.version;
        must!(resets(t, key, Force::Yes).await? == Reset::Free, "a released key was reset");
        must!(t.current(key).await?.version == version, "a reset of a released key wrote something");
    }
    Ok(())
}

pub(super) async fn a_live_claim_is_reset_only_when_forced(t: &Trial) -> Result<(), Breach> {
    for mode in [RunMode::Lock, RunMode::Mutex, RunMode::AtMostOnce] {
        let key = t.key(&mode.to_string())?;
        let client = t.client(&key).mode(mode);
        let mut claim = client.wins().await?;
        let before = t.current(&key).await?;
        match resets(t, &key, Force::No).await? {
            Reset::Held { left } => must!(left <= LONG, "a lease of {LONG:?} has {left:?} left"),
            other => return Err(Breach::new(format!("a reset of a live {mode} returned {other:?}"))),
        }
        must!(t.current(&key).await?.version == before.version, "a reset that was refused wrote something");
        let op = Op::Undo(claim.found.clone());
        expect(&mut claim, &op, HolderWrite::Recorded).await?;
        client.crashes().await?;
        let record = frees(t, &key, Force::Yes).await?;
        let history = (record.ended, record.runs);
        must!(history == (Ended::Unknown, 1), "a reset of a live {mode} left the history {history:?}");
    }
    Ok(())
}

pub(super) async fn a_reset_key_runs_again(t: &Trial) -> Result<(), Breach> {
    for (claim, force) in holders(t).await? {
        let key = claim.entry.key.clone();
        frees(t, &key, force).await?;
        let client = t.client(&key).mode(claim.record.mode);
        let mut next = client.wins().await?;
        let history = (next.record.ended, next.record.runs);
        must!(history == (Ended::Unknown, 1), "after a reset {key} has the history {history:?}");
        let op =
            if next.record.mode == RunMode::Mutex { Op::Release(Ended::Fresh) } else { client.completes() };
        expect(&mut next, &op, HolderWrite::Recorded).await?;
    }
    let key = t.key("expired")?;
    let client = t.client(&key).ttl(MOMENT);
    expect(&mut client.wins().await?, &client.completes(), HolderWrite::Recorded).await?;
    t.wait_for_expiry(&key).await?;
    frees(t, &key, Force::No).await?;
    let next = client.wins().await?;
    let history = (next.record.ended, next.record.runs);
    must!(history == (Ended::Fresh, 0), "a reset after the ttl left the history {history:?}");
    Ok(())
}

pub(super) async fn a_reset_whose_answer_was_lost_is_done_once(t: &Trial) -> Result<(), Breach> {
    for (at, fault) in LOST.into_iter().enumerate() {
        let key = t.key(&format!("k{at}"))?;
        let client = t.client(&key);
        let _completed = client.run_to_completion().await?;
        let link = Link::new(t);
        link.chaos.next(On::Release, fault);
        let store = link.store(|_| {}).with_clock(t.store().clock().clone());
        let result = store.reset(&key, Force::No).await?;
        must!(!link.chaos.has_next(), "there was no reset for the fault {fault:?}");
        must!(result == Reset::Freed, "a reset with the fault {fault:?} returned {result:?}");
        let mut next = client.wins().await?;
        must!(next.record.runs == 1, "{fault:?}: one run was counted {} times", next.record.runs);
        let before = t.current(&key).await?;
        link.deliver(t).await?;
        must!(t.current(&key).await?.version == before.version, "{fault:?}: the reset was written twice");
        expect(&mut next, &client.completes(), HolderWrite::Recorded).await?;
    }
    Ok(())
}

/// When another client claims the key during a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Taken {
    /// Before the reset's write, which is then lost.
    Before,
    /// After the reset's write, whose response is lost.
    After,
}

/// A store on which another client claims the key during the first reset.
fn build_overtaking_store(t: &Trial, key: &Key, taken: Taken, completes: bool) -> Store {
    let (successor, over) = (t.client(key), Arc::new(AtomicBool::new(false)));
    let store = FaultyStore::over(t.store()).on_swap(move |write| async move {
        if over.swap(true, Ordering::SeqCst) {
            return write.send().await;
        }
        if taken == Taken::Before {
            take(&successor, completes).await?;
        }
        let result = write.send().await;
        if taken == Taken::After {
            take(&successor, completes).await?;
            return Err(StoreError::unanswered("a lost response"));
        }
        result
    });
    store.build()
}

async fn take(successor: &Client, completes: bool) -> Result<(), StoreError> {
    let claim = if completes { successor.run_to_completion().await } else { successor.wins().await };
    claim.map(drop).map_err(|breach| StoreError::Corrupt { what: breach.to_string() })
}

pub(super) async fn a_reset_never_affects_a_later_claim(t: &Trial) -> Result<(), Breach> {
    for (at, (taken, completes)) in
        [(Taken::Before, false), (Taken::Before, true), (Taken::After, false), (Taken::After, true)]
            .into_iter()
            .enumerate()
    {
        let key = t.key(&format!("k{at}"))?;
        let _crashed = t.expired_claim(&key).await?;
        let store = build_overtaking_store(t, &key, taken, completes);
        let result = store.reset(&key, Force::Yes).await?;
        must!(result == Reset::Overtaken, "a reset overtaken {taken:?} its write returned {result:?}");
        if completes {
            t.client(&key).is_done().await?;
        } else {
            t.client(&key).is_held().await?;
        }
    }
    Ok(())
}
