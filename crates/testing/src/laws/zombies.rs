//! Conformance tests of zombies: holders that were replaced, released or deleted. They can't write any more.

use super::client::expect;
use super::trial::Trial;
use super::{Breach, must};
use pushonce_core::lease::{Claim, HolderWrite, Op};
use pushonce_core::store::record::Ended;

/// A holder whose lease has expired, and the holder that replaced it.
async fn replaced(t: &Trial, text: &str) -> Result<(Claim, Claim), Breach> {
    let key = t.key(text)?;
    let zombie = t.expired_claim(&key).await?;
    let successor = t.client(&key).wins().await?;
    Ok((zombie, successor))
}

fn ops(t: &Trial, claim: &Claim) -> [Op; 5] {
    let client = t.client(&claim.entry.key);
    [client.completes(), client.rejects(), Op::Renew, Op::Release(Ended::Failed), Op::Undo(None)]
}

/// Checks that the zombie is fenced out, and that its successor can continue.
async fn changes_nothing(t: &Trial, op: &Op) -> Result<(), Breach> {
    let (mut zombie, mut successor) = replaced(t, "k").await?;
    let key = zombie.entry.key.clone();
    let before = t.current(&key).await?;
    expect(&mut zombie, op, HolderWrite::FencedOut).await?;
    must!(t.current(&key).await?.version == before.version, "a zombie's {op:?} was written");
    t.client(&key).is_held().await?;
    expect(&mut successor, &Op::Renew, HolderWrite::Recorded).await?;
    expect(&mut successor, &t.client(&key).completes(), HolderWrite::Recorded).await
}

pub(super) async fn a_zombie_cannot_complete(t: &Trial) -> Result<(), Breach> {
    changes_nothing(t, &t.client(&t.key("k")?).completes()).await
}

pub(super) async fn a_zombie_cannot_reject(t: &Trial) -> Result<(), Breach> {
    changes_nothing(t, &t.client(&t.key("k")?).rejects()).await
}

pub(super) async fn a_zombie_cannot_renew(t: &Trial) -> Result<(), Breach> {
    changes_nothing(t, &Op::Renew).await
}

pub(super) async fn a_zombie_cannot_release(t: &Trial) -> Result<(), Breach> {
    changes_nothing(t, &Op::Release(Ended::Failed)).await
}

pub(super) async fn a_zombie_cannot_change_a_completed_key(t: &Trial) -> Result<(), Breach> {
    let (zombie, mut successor) = replaced(t, "k").await?;
    let client = t.client(&zombie.entry.key).message("successor");
    expect(&mut successor, &client.completes(), HolderWrite::Recorded).await?;
    let before = t.current(&zombie.entry.key).await?;
    for op in ops(t, &zombie) {
        expect(&mut zombie.twin(), &op, HolderWrite::FencedOut).await?;
    }
    must!(t.current(&zombie.entry.key).await?.version == before.version, "a zombie wrote over a done key");
    let (receipt, _) = client.is_done().await?;
    let message = receipt.and_then(|receipt| receipt.message);
    must!(message.as_deref() == Some("successor"), "a duplicate's receipt names the message {message:?}");
    Ok(())
}

pub(super) async fn a_released_claim_cannot_write(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut claim = t.client(&key).wins().await?;
    let unaware = claim.twin();
    expect(&mut claim, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
    let before = t.current(&key).await?;
    for claim in [claim, unaware] {
        for op in [t.client(&key).completes(), t.client(&key).rejects(), Op::Renew] {
            expect(&mut claim.twin(), &op, HolderWrite::FencedOut).await?;
        }
        expect(&mut claim.twin(), &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
    }
    must!(t.current(&key).await?.version == before.version, "a released claim was written again");
    t.client(&key).wins().await.map(drop)
}

pub(super) async fn a_holder_whose_record_was_deleted_is_fenced_out(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let claim = t.client(&key).wins().await?;
    t.subject().forget(&key).await;
    for op in ops(t, &claim) {
        expect(&mut claim.twin(), &op, HolderWrite::FencedOut).await?;
        must!(t.read(&key).await?.is_none(), "{op:?} of a deleted claim created a record");
    }
    Ok(())
}

pub(super) async fn a_deleted_claims_holder_cannot_change_a_new_claim(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let old = t.client(&key).wins().await?;
    t.subject().forget(&key).await;
    let mut new = t.client(&key).wins().await?;
    let before = t.current(&key).await?;
    for op in ops(t, &old) {
        expect(&mut old.twin(), &op, HolderWrite::FencedOut).await?;
    }
    must!(
        t.current(&key).await?.version == before.version,
        "the holder of a deleted claim changed the new claim"
    );
    expect(&mut new, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
    t.client(&key).wins().await.map(drop)
}
