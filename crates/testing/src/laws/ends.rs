//! Conformance tests of the end of a run, and what the next claim finds.

use std::time::Duration;

use super::client::expect;
use super::trial::{LONG, MOMENT, Trial, expect_progress};
use super::{Breach, must};
use pushonce_core::key::Key;
use pushonce_core::lease::{HolderWrite, Op};
use pushonce_core::store::record::{Ended, Progress, RunMode, State};
use pushonce_core::time::{duration_micros, micros};

pub(super) async fn a_completed_key_skips_duplicates_with_its_receipt(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key).message("m-1");
    let claim = client.run_to_completion().await?;
    let before = t.current(&key).await?;
    must!(before.record.fence == claim.record.fence, "a completion changed the fence");
    for _ in 0..2 {
        let (receipt, conflict) = t.client(&key).message("m-2").is_done().await?;
        expect_progress(receipt.as_ref(), Progress::Finished)?;
        let message = receipt.and_then(|receipt| receipt.message);
        must!(message.as_deref() == Some("m-1"), "a duplicate's receipt names the message {message:?}");
        must!(!conflict, "a payload without a check was in conflict");
    }
    must!(t.current(&key).await?.version == before.version, "a duplicate wrote something");
    Ok(())
}

pub(super) async fn a_rejected_key_skips_duplicates_as_rejected(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key).message("m-1");
    let mut claim = client.wins().await?;
    // A completion may be this late too.
    t.expire(&mut claim).await?;
    expect(&mut claim, &client.rejects(), HolderWrite::Recorded).await?;
    let before = t.current(&key).await?;
    must!(before.record.fence == claim.record.fence, "a rejection changed the fence");
    for _ in 0..2 {
        let (receipt, _) = t.client(&key).message("m-2").is_done().await?;
        expect_progress(receipt.as_ref(), Progress::Rejected)?;
        let message = receipt.and_then(|receipt| receipt.message);
        must!(message.as_deref() == Some("m-1"), "a duplicate's receipt names the message {message:?}");
        expect(&mut claim, &client.rejects(), HolderWrite::Recorded).await?;
    }
    must!(t.current(&key).await?.version == before.version, "a rejected key was written again");
    Ok(())
}

pub(super) async fn a_done_key_is_free_after_its_ttl(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key).ttl(MOMENT);
    let first = client.run_to_completion().await?;
    t.wait_for_expiry(&key).await?;
    let second = client.wins().await?;
    must!(second.record.fence > first.record.fence, "a claim after the ttl did not raise the fence");
    let (ended, runs) = (second.record.ended, second.record.runs);
    must!(
        ended == Ended::Fresh && runs == 0,
        "a claim after the ttl found the history {ended:?}, {runs} runs"
    );
    Ok(())
}

pub(super) async fn a_late_completion_is_recorded(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key);
    let mut claim = client.wins().await?;
    let lapsed = t.expire(&mut claim).await?;
    must!(
        claim.left().is_zero(),
        "the holder still counts on a lease that lapsed; the record's age is {:?}",
        lapsed.age
    );
    expect(&mut claim, &client.completes(), HolderWrite::Recorded).await?;
    client.is_done().await.map(drop)
}

pub(super) async fn completing_twice_does_not_extend_the_ttl(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key);
    let mut claim = client.wins().await?;
    let mut unaware = claim.twin();
    expect(&mut claim, &client.completes(), HolderWrite::Recorded).await?;
    let before = t.current(&key).await?;
    expect(&mut claim, &client.completes(), HolderWrite::Recorded).await?;
    expect(&mut unaware, &client.completes(), HolderWrite::Recorded).await?;
    must!(t.current(&key).await?.version == before.version, "a second completion was written");
    Ok(())
}

pub(super) async fn a_done_key_is_neither_renewed_nor_released(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key);
    let mut claim = client.wins().await?;
    let unaware = claim.twin();
    expect(&mut claim, &client.completes(), HolderWrite::Recorded).await?;
    let before = t.current(&key).await?;
    for op in [Op::Renew, Op::Release(Ended::Failed), Op::Undo(None)] {
        expect(&mut claim.twin(), &op, HolderWrite::AlreadyDone).await?;
        expect(&mut unaware.twin(), &op, HolderWrite::AlreadyDone).await?;
    }
    must!(t.current(&key).await?.version == before.version, "a done key was written");
    client.is_done().await.map(drop)
}

pub(super) async fn a_release_never_deletes(t: &Trial) -> Result<(), Breach> {
    for (mode, ended) in [(RunMode::Lock, Ended::Failed), (RunMode::Mutex, Ended::Fresh)] {
        let key = t.key(&mode.to_string())?;
        let mut claim = t.client(&key).mode(mode).wins().await?;
        let fence = claim.record.fence;
        expect(&mut claim, &Op::Release(ended), HolderWrite::Recorded).await?;
        let current = t.current(&key).await?.record;
        must!(current.state == State::Released, "a released key is {:?}", current.state);
        must!(current.fence > fence, "a release changed the fence from {fence} to {}", current.fence);
    }
    Ok(())
}

pub(super) async fn a_renewal_starts_the_lease_anew(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut claim = t.client(&key).wins().await?;
    let old = t.wait_for_age(&key, t.noticeable()).await?;
    let sent = t.stopwatch();
    expect(&mut claim, &Op::Renew, HolderWrite::Recorded).await?;
    let new = t.current(&key).await?;
    let most = sent.elapsed() + t.subject().grain();
    let age = new.record.aged + new.age;
    must!(age <= most, "a lease renewed at most {most:?} ago has the age {age:?}");
    must!(claim.left() + most >= LONG, "the holder of a renewed lease counts on only {:?}", claim.left());
    let kept = (old.record.fence, old.record.runs, old.record.ended, old.record.holder);
    let is = (new.record.fence, new.record.runs, new.record.ended, new.record.holder);
    must!(kept == is, "a renewal changed fence, runs, history or holder from {kept:?} to {is:?}");
    t.client(&key).is_held().await.map(drop)
}

pub(super) async fn another_payload_under_a_done_key_is_a_conflict(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key).digest([1; 32]);
    let _completed = client.run_to_completion().await?;
    for (asks, conflicts) in
        [(client.clone(), false), (t.client(&key).digest([2; 32]), true), (t.client(&key), false)]
    {
        let (_, conflict) = asks.is_done().await?;
        must!(conflict == conflicts, "{asks:?} got conflict: {conflict}");
    }
    Ok(())
}

pub(super) async fn every_write_extends_the_retention(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key);
    let kept_until = async |key: &Key, least: Duration, what: &str| {
        let record = t.current(key).await?.record;
        // The same clock wrote the record, so it can't be earlier now.
        let day = Duration::from_secs(24 * 60 * 60);
        let least = record.written.saturating_add(duration_micros(least + day));
        must!(
            record.expires >= least,
            "after {what} the record may be deleted at {}, expected {least} or later",
            record.expires
        );
        Ok(record.written)
    };
    let began = micros(t.store().clock().wall());
    let mut claim = client.wins().await?;
    must!(kept_until(&key, LONG + LONG, "a claim").await? >= began, "a claim was not written now");
    expect(&mut claim, &Op::Renew, HolderWrite::Recorded).await?;
    kept_until(&key, LONG + LONG, "a renewal").await?;
    expect(&mut claim, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
    kept_until(&key, LONG, "a release").await?;
    let _completed = client.run_to_completion().await?;
    kept_until(&key, LONG, "a completion").await?;
    let key = t.key("rejected")?;
    let mut claim = t.client(&key).wins().await?;
    expect(&mut claim, &client.rejects(), HolderWrite::Recorded).await?;
    kept_until(&key, LONG, "a rejection").await.map(drop)
}

pub(super) async fn a_failed_run_is_remembered(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    for runs in 0..3 {
        let mut claim = t.client(&key).wins().await?;
        let found = (claim.record.ended, claim.record.runs);
        let right = (if runs == 0 { Ended::Fresh } else { Ended::Failed }, runs);
        must!(found == right, "after {runs} failed runs a claim found {found:?}");
        expect(&mut claim, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
    }
    Ok(())
}

pub(super) async fn a_crash_is_remembered(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    for runs in 0..3 {
        let claim = t.expired_claim(&key).await?;
        let found = (claim.record.ended, claim.record.runs);
        let right = (if runs == 0 { Ended::Fresh } else { Ended::Unknown }, runs);
        must!(found == right, "after {runs} crashed runs a claim found {found:?}");
    }
    Ok(())
}

pub(super) async fn a_successful_mutex_leaves_no_history(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key).mode(RunMode::Mutex);
    for ended in [Ended::Failed, Ended::Fresh] {
        let mut claim = client.wins().await?;
        expect(&mut claim, &Op::Release(ended), HolderWrite::Recorded).await?;
    }
    let found = client.wins().await?.record.clone();
    must!(
        (found.ended, found.runs) == (Ended::Fresh, 0),
        "after a success a mutex found {:?}, {} runs",
        found.ended,
        found.runs
    );
    Ok(())
}
