//! Conformance tests of the steps of a handler, which a record keeps as data.

use super::client::{expect, put};
use super::trial::Trial;
use super::{Breach, must};
use pushonce_core::__private::VALUE_LIMIT;
use pushonce_core::execution::lock;
use pushonce_core::lease::{HolderWrite, Lease, Op};
use pushonce_core::store::BoxError;
use pushonce_core::store::record::{Ended, State};

const STEPS: &[u8] = br#"{"steps":[{"name":"charge","at_us":1,"value":12}]}"#;

pub(super) async fn a_finished_step_outlives_its_run(t: &Trial) -> Result<(), Breach> {
    for crashes in [false, true] {
        let key = t.key(if crashes { "crashes" } else { "fails" })?;
        let mut claim = t.client(&key).wins().await?;
        claim.record.data = STEPS.into();
        expect(&mut claim, &Op::Renew, HolderWrite::Recorded).await?;
        if crashes {
            t.expire(&mut claim).await?;
        } else {
            expect(&mut claim, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
        }
        let next = t.client(&key).wins().await?;
        must!(next.record.data == STEPS, "the next run found {:?}", next.record.data);
    }
    Ok(())
}

pub(super) async fn a_replaced_holder_records_no_step(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut former = t.expired_claim(&key).await?;
    let mut holder = t.client(&key).wins().await?;
    holder.record.data = STEPS.into();
    expect(&mut holder, &Op::Renew, HolderWrite::Recorded).await?;
    former.record.data = "{}".into();
    let result = put(&mut former, &Op::Renew).await?;
    must!(result == HolderWrite::FencedOut, "a replaced holder's step was {result:?}");
    let current = t.current(&key).await?.record;
    must!(current.data == STEPS && current.state == State::Claimed, "the holder's step is gone");
    Ok(())
}

pub(super) async fn the_largest_value_is_replayed(t: &Trial) -> Result<(), Breach> {
    let key = t.key("large")?;
    let value: String = ('a'..='z').cycle().take(VALUE_LIMIT - 2).collect();
    let stored = value.clone();
    let first = lock(&key, t.store())
        .run_with(|lease: Lease| async move {
            lease.run_step("large", async |_| Ok::<_, BoxError>(stored)).await?;
            Err::<(), _>("a later step".into())
        })
        .await;
    let replay = |lease: Lease| async move {
        Ok(lease.run_step("large", async |_| Err::<String, _>("it ran again")).await?)
    };
    let is_same = lock(&key, t.store()).run_with(replay).await.map(|replayed| replayed == value);
    must!(matches!(is_same, Ok(true)), "a large value was not replayed: {is_same:?} after {first:?}");
    Ok(())
}
