//! Conformance tests of abandoned claims, which must be undone.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use super::client::{Client, expect};
use super::late::Link;
use super::trial::{LONG, MOMENT, Trial, progress};
use super::{Breach, must};
use crate::support::faulty_store::FaultyStore;
use pushonce_core::key::Key;
use pushonce_core::lease::{HolderWrite, Op};
use pushonce_core::store::chaos::{Chaos, Fault, On};
use pushonce_core::store::record::{Ended, Progress, Record, RunMode, State};
use pushonce_core::store::{Store, StoreError};
use pushonce_core::time::{Clock, duration_micros};

/// A claim doesn't retry a read that is refused, so it fails without learning what became of its write.
fn refuse_reads(chaos: &Chaos) {
    chaos.always(On::Read, Fault::Refuse);
}

/// A claim whose writes meet these faults. The last gets no response, and then the store can't be read for a while.
async fn gives_up(t: &Trial, client: &Client, faults: &[Fault]) -> Result<Link, Breach> {
    let link = Link::new(t);
    for fault in faults {
        link.chaos.next(On::Claim, *fault);
    }
    let claim = client.clone().store(link.store(refuse_reads)).try_claim().await;
    must!(claim.is_err(), "a claim without any response returned {claim:?}");
    must!(!link.chaos.has_next(), "there was no claim for the faults {faults:?}");
    link.chaos.heal();
    Ok(link)
}

/// Waits until the key is free. An abandoned claim must not block it until its lease ends.
async fn is_free(t: &Trial, key: &Key) -> Result<Option<Record>, Breach> {
    let mut poller = t.poller("an abandoned claim is undone");
    loop {
        match t.read(key).await? {
            Some(stored) if stored.record.state != State::Released => poller.wait().await?,
            stored => return Ok(stored.map(|stored| stored.record)),
        }
    }
}

pub(super) async fn a_failed_claim_leaves_the_key_free(t: &Trial) -> Result<(), Breach> {
    for (at, fault) in [Fault::LoseAnswer, Fault::LoseBefore].into_iter().enumerate() {
        let key = t.key(&format!("k{at}"))?;
        let link = gives_up(t, &t.client(&key), &[fault]).await?;
        let mut poller = t.poller("an abandoned claim is undone");
        let free = loop {
            match is_free(t, &key).await? {
                Some(record) => break record,
                None => poller.wait().await?,
            }
        };
        must!(free.runs == 0 && free.ended == Ended::Fresh, "a claim without work left a history");
        link.deliver(t).await?;
        let claim = t.client(&key).wins().await?;
        must!(claim.record.runs == 0, "a claim without work was counted as a run");
    }
    Ok(())
}

pub(super) async fn a_failed_create_cannot_arrive_later(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let link = gives_up(t, &t.client(&key), &[Fault::LoseBefore]).await?;
    let mut poller = t.poller("a record prevents the late create");
    while t.read(&key).await?.is_none() {
        poller.wait().await?;
    }
    is_free(t, &key).await?;
    let before = t.current(&key).await?;
    link.deliver(t).await?;
    must!(t.current(&key).await?.version == before.version, "a failed create arrived late and was written");
    Ok(())
}

pub(super) async fn a_failed_takeover_leaves_the_holder_its_claim(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut holder = t.expired_claim(&key).await?;
    let before = t.wait_for_age(&key, t.noticeable()).await?;
    // The claim first tries a create, which fails. The take-over is its second write.
    let link = gives_up(t, &t.client(&key), &[Fault::Fail, Fault::LoseBefore]).await?;
    let mut poller = t.poller("an abandoned take-over is undone");
    let undone = loop {
        let stored = t.current(&key).await?;
        if stored.version != before.version {
            break stored;
        }
        poller.wait().await?;
    };
    let record = &undone.record;
    must!(record.holder == Some(holder.holder), "an undone take-over changed the holder");
    must!(record.state == State::Claimed, "an undone take-over left the key {:?}", record.state);
    must!(record.fence == before.record.fence, "an undone take-over changed the fence");
    must!(
        record.aged + t.subject().grain() >= before.age,
        "an undone take-over changed a claim's age from {:?} to {:?}",
        before.age,
        record.aged
    );
    link.deliver(t).await?;
    expect(&mut holder, &t.client(&key).completes(), HolderWrite::Recorded).await?;
    t.client(&key).is_done().await.map(drop)
}

pub(super) async fn an_unconfirmed_mark_is_undone(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key).mode(RunMode::AtMostOnce);
    gives_up(t, &client, &[Fault::LoseAnswer]).await?;
    let free = is_free(t, &key).await?;
    must!(free.is_some_and(|record| record.receipt.is_none()), "an undone mark left no record, or a receipt");
    client.wins().await.map(drop)
}

pub(super) async fn a_dropped_claim_restores_the_record(t: &Trial) -> Result<(), Breach> {
    for (at, (mode, fault)) in
        [(RunMode::Lock, None), (RunMode::AtMostOnce, None), (RunMode::AtMostOnce, Some(Fault::LoseAnswer))]
            .into_iter()
            .enumerate()
    {
        let key = t.key(&format!("k{at}"))?;
        // The first run completes, the second fails, and the third claim is dropped.
        let first = t.client(&key).ttl(MOMENT).message("first");
        let _completed = first.run_to_completion().await?;
        t.wait_for_expiry(&key).await?;
        let mut second = first.wins().await?;
        expect(&mut second, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;

        let chaos = Chaos::new(t.store().clone());
        chaos.next(On::Claim, Fault::Fail);
        if let Some(fault) = fault {
            chaos.next(On::Claim, fault);
        }
        let dropped = t.client(&key).mode(mode).message("dropped").store(chaos.clone());
        match dropped.try_claim().await? {
            Ok(claim) => drop(claim),
            other => return Err(Breach::new(format!("a claim of a released key returned {other:?}"))),
        }
        must!(!chaos.has_next(), "there was no claim for the fault {fault:?}");
        let Some(free) = is_free(t, &key).await? else {
            return Err(Breach::new("dropping a claim deleted the record"));
        };
        must!(free.fence > second.record.fence, "dropping a claim did not raise the fence");
        let found = (free.ended, free.runs);
        must!(found == (Ended::Failed, 1), "a dropped {mode} left the history {found:?}");
        let receipt = free.receipt;
        must!(
            progress(receipt.as_ref()) == Some(Progress::Finished)
                && receipt.as_ref().is_some_and(|receipt| receipt.message.as_deref() == Some("first")),
            "a dropped {mode} left the receipt {receipt:?}"
        );
    }
    Ok(())
}

/// A machine that is suspended during some calls. Its wall clock jumps, but its monotonic clock doesn't.
#[derive(Debug)]
struct Suspended {
    inner: Store,
    times: AtomicU64,
    slept: AtomicU64,
}

impl Suspended {
    /// A client on such a machine, which sleeps for `each` during its first `times` writes.
    fn client(t: &Trial, key: &Key, times: u64, each: Duration) -> Client {
        let machine = Arc::new(Self { inner: t.store().clone(), times: times.into(), slept: 0.into() });
        let clock = machine.clone();
        let store = FaultyStore::over(t.store()).on_swap(move |write| async move {
            let result = write.send().await;
            let times = machine.times.load(Ordering::SeqCst);
            if times > 0 {
                machine.times.store(times - 1, Ordering::SeqCst);
                machine.slept.fetch_add(duration_micros(each), Ordering::SeqCst);
            }
            result
        });
        t.client(key).store(store.build()).clock(clock)
    }
}

impl Clock for Suspended {
    fn wall(&self) -> SystemTime {
        self.inner.clock().wall() + Duration::from_micros(self.slept.load(Ordering::SeqCst))
    }

    fn monotonic(&self) -> Duration {
        self.inner.clock().monotonic()
    }
}

pub(super) async fn a_claim_needs_half_its_lease_to_start(t: &Trial) -> Result<(), Breach> {
    for slept in [LONG / 2, LONG * 6 / 10] {
        let client = Suspended::client(t, &t.key(&format!("once {slept:?}"))?, 1, slept);
        let mut claim = client.wins().await?;
        must!(claim.left() > LONG / 2, "a claim won with only {:?} of {LONG:?} left", claim.left());
        expect(&mut claim, &client.completes(), HolderWrite::Recorded).await?;
    }

    // Suspended at each renewal too, the claim must fail and release the key.
    let key = t.key("always")?;
    let client = Suspended::client(t, &key, 3, LONG * 6 / 10);
    let claim = client.try_claim().await;
    let failed = claim.as_ref().is_err_and(StoreError::is_transient);
    must!(failed, "a claim with less than half its lease left returned {claim:?}");
    let free = is_free(t, &key).await?;
    must!(
        free.is_some_and(|record| record.runs == 0),
        "a failed claim left no record, or was counted as a run"
    );
    Ok(())
}
