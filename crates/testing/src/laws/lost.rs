//! Conformance tests of lost responses. A holder must recognise its own write.

use std::sync::Arc;
use std::time::Duration;

use super::client::{Client, expect};
use super::late::Link;
use super::trial::Trial;
use super::{Breach, must};
use pushonce_core::key::Key;
use pushonce_core::lease::{Claim, HolderWrite, Op};
use pushonce_core::store::chaos::{Chaos, Fault, On};
use pushonce_core::store::record::{Ended, Progress, RunMode, State};

/// Three ways to lose a response: the write never arrives, has arrived, or arrives later.
pub(super) const LOST: [Fault; 3] =
    [Fault::LoseBefore, Fault::LoseAnswer, Fault::Late(Duration::from_millis(30))];

/// The client on a store that fails as planned.
fn faulty(t: &Trial, client: &Client) -> (Client, Arc<Chaos>) {
    let chaos = Chaos::new(t.store().clone());
    (client.clone().store(chaos.clone()), chaos)
}

/// One key for each fault.
fn cases(t: &Trial) -> Result<Vec<(Key, Fault)>, Breach> {
    LOST.into_iter().enumerate().map(|(at, fault)| Ok((t.key(&format!("k{at}"))?, fault))).collect()
}

/// Claims once, while a response is lost. The claim must still win.
async fn wins(client: &Client, fault: Fault) -> Result<Claim, Breach> {
    match client.try_claim().await? {
        Ok(mut claim) => {
            claim.begin();
            Ok(claim)
        }
        other => Err(Breach::new(format!("a claim with the fault {fault:?} returned {other:?}"))),
    }
}

/// Checks that the record belongs to this claim, that no other client gets the key, and that its holder can complete.
async fn is_won_once(t: &Trial, claim: &mut Claim, fault: Fault) -> Result<(), Breach> {
    let key = claim.entry.key.clone();
    let current = t.current(&key).await?.record;
    must!(current.fence == claim.record.fence, "{fault:?}: the winner got another fence than the record has");
    must!(
        current.holder == Some(claim.holder),
        "{fault:?}: the record does not name the winner as its holder"
    );
    if current.state == State::Claimed {
        t.client(&key).is_held().await?;
    }
    expect(claim, &t.client(&key).completes(), HolderWrite::Recorded).await?;
    t.client(&key).is_done().await.map(drop)
}

pub(super) async fn a_claim_whose_answer_was_lost_is_won_once(t: &Trial) -> Result<(), Breach> {
    for (key, fault) in cases(t)? {
        let (client, chaos) = faulty(t, &t.client(&key));
        chaos.next(On::Claim, fault);
        let mut claim = wins(&client, fault).await?;
        must!(!chaos.has_next(), "there was no claim for the fault {fault:?}");
        is_won_once(t, &mut claim, fault).await?;
    }
    Ok(())
}

pub(super) async fn a_takeover_whose_answer_was_lost_is_won_once(t: &Trial) -> Result<(), Breach> {
    for (key, fault) in cases(t)? {
        let crashed = t.expired_claim(&key).await?;
        let (client, chaos) = faulty(t, &t.client(&key));
        // The claim first tries a create, which fails. The take-over is its second write.
        chaos.next(On::Claim, Fault::Fail);
        chaos.next(On::Claim, fault);
        let mut claim = wins(&client, fault).await?;
        must!(!chaos.has_next(), "there was no take-over for the fault {fault:?}");
        must!(claim.record.fence > crashed.record.fence, "{fault:?}: a take-over did not raise the fence");
        must!(claim.record.runs == 1, "{fault:?}: the crash was counted {} times", claim.record.runs);
        is_won_once(t, &mut claim, fault).await?;
    }
    Ok(())
}

pub(super) async fn a_mark_whose_answer_was_lost_is_won_once(t: &Trial) -> Result<(), Breach> {
    for (key, fault) in cases(t)? {
        let (client, chaos) = faulty(t, &t.client(&key).mode(RunMode::AtMostOnce));
        chaos.next(On::Claim, fault);
        let mut claim = wins(&client, fault).await?;
        must!(!chaos.has_next(), "there was no mark for the fault {fault:?}");
        t.client(&key).mode(RunMode::AtMostOnce).is_held().await?;
        is_won_once(t, &mut claim, fault).await?;
    }
    Ok(())
}

/// A claim whose next write of this kind will have the fault.
async fn holder(t: &Trial, key: &Key, on: On, fault: Fault) -> Result<(Claim, Arc<Chaos>), Breach> {
    let (client, chaos) = faulty(t, &t.client(key));
    let claim = client.wins().await?;
    chaos.next(on, fault);
    Ok((claim, chaos))
}

pub(super) async fn a_renewal_whose_answer_was_lost_is_recorded(t: &Trial) -> Result<(), Breach> {
    for (key, fault) in cases(t)? {
        let (mut claim, chaos) = holder(t, &key, On::Renew, fault).await?;
        let fence = claim.record.fence;
        expect(&mut claim, &Op::Renew, HolderWrite::Recorded).await?;
        must!(!chaos.has_next(), "there was no renewal for the fault {fault:?}");
        must!(claim.record.fence == fence, "{fault:?}: a renewal changed the fence");
        is_won_once(t, &mut claim, fault).await?;
    }
    Ok(())
}

pub(super) async fn a_completion_whose_answer_was_lost_is_recorded(t: &Trial) -> Result<(), Breach> {
    for (key, fault) in cases(t)? {
        let (mut claim, chaos) = holder(t, &key, On::Complete, fault).await?;
        expect(&mut claim, &t.client(&key).completes(), HolderWrite::Recorded).await?;
        must!(!chaos.has_next(), "there was no completion for the fault {fault:?}");
        t.client(&key).is_done().await?;
    }
    Ok(())
}

pub(super) async fn a_rejection_whose_answer_was_lost_is_recorded(t: &Trial) -> Result<(), Breach> {
    for (key, fault) in cases(t)? {
        let (mut claim, chaos) = holder(t, &key, On::Complete, fault).await?;
        expect(&mut claim, &t.client(&key).rejects(), HolderWrite::Recorded).await?;
        must!(!chaos.has_next(), "there was no rejection for the fault {fault:?}");
        let (receipt, _) = t.client(&key).is_done().await?;
        must!(
            receipt.is_some_and(|receipt| receipt.progress == Progress::Rejected),
            "{fault:?}: the key is not done as rejected"
        );
    }
    Ok(())
}

pub(super) async fn a_release_whose_answer_was_lost_is_recorded(t: &Trial) -> Result<(), Breach> {
    for (key, fault) in cases(t)? {
        let (mut claim, chaos) = holder(t, &key, On::Release, fault).await?;
        let unaware = claim.twin();
        expect(&mut claim, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
        must!(!chaos.has_next(), "there was no release for the fault {fault:?}");
        let mut next = t.client(&key).wins().await?;
        must!(next.record.runs == 1, "{fault:?}: one failed run was counted {} times", next.record.runs);
        // The first release has arrived, and another client holds the key when it is repeated.
        expect(&mut unaware.twin(), &Op::Release(Ended::Failed), HolderWrite::FencedOut).await?;
        t.client(&key).is_held().await?;
        expect(&mut next, &t.client(&key).completes(), HolderWrite::Recorded).await?;
    }
    Ok(())
}

pub(super) async fn a_late_write_changes_nothing(t: &Trial) -> Result<(), Breach> {
    for (at, (on, op)) in [
        (On::Renew, Op::Renew),
        (On::Complete, t.client(&t.key("k")?).completes()),
        (On::Release, Op::Release(Ended::Failed)),
    ]
    .into_iter()
    .enumerate()
    {
        let key = t.key(&format!("k{at}"))?;
        let link = Link::new(t);
        let mut claim = t.client(&key).store(link.store(|_| {})).wins().await?;
        link.chaos.next(on, Fault::LoseBefore);
        expect(&mut claim, &op, HolderWrite::Recorded).await?;
        must!(!link.chaos.has_next(), "there was no write for the late fault");
        if on == On::Renew {
            expect(&mut claim, &Op::Release(Ended::Fresh), HolderWrite::Recorded).await?;
        }
        if on != On::Complete {
            t.client(&key).crashes().await?;
        }
        let before = t.current(&key).await?;
        link.deliver(t).await?;
        must!(t.current(&key).await?.version == before.version, "a late {on:?} was written");
    }
    Ok(())
}
