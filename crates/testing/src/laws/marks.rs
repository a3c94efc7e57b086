//! Conformance tests of `at_most_once`, which marks a key before the work.

use super::client::{Client, expect};
use super::trial::{LONG, MOMENT, Trial, progress};
use super::{Breach, must};
use pushonce_core::key::Key;
use pushonce_core::lease::{HolderWrite, Op};
use pushonce_core::store::record::{Ended, Progress, Receipt, RunMode, State};

fn marker(t: &Trial, key: &Key) -> Client {
    t.client(key).mode(RunMode::AtMostOnce)
}

async fn learns(client: &Client, right: Progress) -> Result<Option<Receipt>, Breach> {
    let (receipt, _) = client.is_done().await?;
    let found = progress(receipt.as_ref());
    must!(found == Some(right), "a duplicate learned {found:?}, expected {right:?}");
    Ok(receipt)
}

pub(super) async fn a_marked_key_never_runs_again(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    // After the lease, the holder has crashed. The mark still counts until the ttl ends.
    let mut claim = marker(t, &key).wins().await?;
    let current = t.expire(&mut claim).await?.record;
    must!(current.state == State::Done, "a marked key is {:?}", current.state);
    learns(&marker(t, &key), Progress::Started).await?;
    learns(&t.client(&key), Progress::Started).await?;
    // Failed work doesn't run again either.
    expect(&mut claim, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
    learns(&marker(t, &key), Progress::Started).await.map(drop)
}

pub(super) async fn a_finished_mark_keeps_its_ttl(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = marker(t, &key).message("m-1");
    let mut claim = client.wins().await?;
    let least = t.wait_for_age(&key, t.noticeable()).await?.age;
    expect(&mut claim, &client.completes(), HolderWrite::Recorded).await?;
    let current = t.current(&key).await?;
    let age = current.record.aged + current.age;
    must!(age + t.subject().grain() >= least, "a mark of age {least:?} became a receipt of age {age:?}");
    must!(current.record.fence == claim.record.fence, "finishing a mark changed its fence");
    must!(current.record.ttl == LONG, "finishing a mark changed its ttl to {:?}", current.record.ttl);
    let receipt = learns(&client, Progress::Finished).await?;
    must!(
        receipt.and_then(|receipt| receipt.message).as_deref() == Some("m-1"),
        "the receipt names another message"
    );
    // A receipt never changes.
    expect(&mut claim, &client.completes(), HolderWrite::Recorded).await?;
    must!(t.current(&key).await?.version == current.version, "a finished mark was written again");
    Ok(())
}

pub(super) async fn a_rejected_mark_keeps_its_ttl(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = marker(t, &key).message("m-1");
    let mut claim = client.wins().await?;
    let least = t.wait_for_age(&key, t.noticeable()).await?.age;
    // A renewal shows that the holder is alive.
    expect(&mut claim, &Op::Renew, HolderWrite::Recorded).await?;
    client.is_held().await?;
    expect(&mut claim, &client.rejects(), HolderWrite::Recorded).await?;
    let current = t.current(&key).await?;
    let age = current.record.aged + current.age;
    must!(age + t.subject().grain() >= least, "a mark of age {least:?} became a receipt of age {age:?}");
    must!(current.record.fence == claim.record.fence, "rejecting a mark changed its fence");
    let receipt = learns(&client, Progress::Rejected).await?;
    must!(
        receipt.and_then(|receipt| receipt.message).as_deref() == Some("m-1"),
        "the receipt names another message"
    );
    expect(&mut claim, &client.rejects(), HolderWrite::Recorded).await?;
    must!(t.current(&key).await?.version == current.version, "a rejected mark was written again");
    Ok(())
}

pub(super) async fn a_mark_is_free_after_its_ttl(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let first = marker(t, &key).ttl(MOMENT).wins().await?;
    t.wait_for_expiry(&key).await?;
    let second = marker(t, &key).wins().await?;
    must!(second.record.fence > first.record.fence, "a mark over an old one did not raise the fence");
    let mut released = t.client(&t.key("released")?).wins().await?;
    expect(&mut released, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
    let mark = marker(t, &released.entry.key).wins().await?;
    must!(mark.record.fence > released.record.fence, "a mark over a release did not raise the fence");
    marker(t, &released.entry.key).is_held().await.map(drop)
}

pub(super) async fn a_mark_can_be_undone_before_the_work(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut mark = marker(t, &key).wins().await?;
    let (fence, unaware) = (mark.record.fence, mark.twin());
    let op = Op::Undo(mark.found.clone());
    expect(&mut mark, &op, HolderWrite::Recorded).await?;
    let current = t.current(&key).await?.record;
    must!(current.state == State::Released, "an undone mark is {:?}", current.state);
    must!(current.fence > fence, "undoing a mark changed the fence from {fence} to {}", current.fence);
    must!(current.receipt.is_none(), "undoing a mark left the receipt {:?}", current.receipt);
    expect(&mut mark, &Op::Renew, HolderWrite::FencedOut).await?;
    for mut claim in [mark, unaware] {
        expect(&mut claim, &t.client(&key).completes(), HolderWrite::FencedOut).await?;
    }
    marker(t, &key).wins().await.map(drop)
}
