//! Conformance tests of claims: who gets a key, and when.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::json;

use super::client::{Client, expect, put};
use super::trial::{LONG, MOMENT, Trial};
use super::{Breach, must};
use pushonce_core::lease::{Claim, ClaimDenied, HolderWrite, Op};
use pushonce_core::store::record::{Ended, Record, RunMode, State};
use pushonce_core::time::Clock;

/// How many clients claim at once.
const RACERS: usize = 8;

pub(super) async fn the_first_claim_of_a_key_wins(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let claim = t.client(&key).wins().await?;
    let current = t.current(&key).await?.record;
    must!(current.state == State::Claimed, "a claimed key is {:?}", current.state);
    must!(current.holder == Some(claim.holder), "the record does not name the winner as its holder");
    must!(
        current.fence == claim.record.fence && current.fence > 0,
        "the winner got another fence than the record has"
    );
    Ok(())
}

pub(super) async fn a_live_claim_excludes_others(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut holder = t.client(&key).wins().await?;
    let before = t.current(&key).await?;
    for _ in 0..3 {
        let left = t.client(&key).is_held().await?;
        must!(left <= LONG, "a lease of {LONG:?} has {left:?} left");
    }
    must!(t.current(&key).await?.version == before.version, "a claim that was refused wrote something");
    expect(&mut holder, &t.client(&key).completes(), HolderWrite::Recorded).await
}

pub(super) async fn a_crashed_holders_key_is_free_after_its_lease(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let crashed = t.expired_claim(&key).await?;
    let successor = t.client(&key).wins().await?;
    must!(successor.record.fence > crashed.record.fence, "a take-over did not raise the fence");
    t.client(&key).is_held().await.map(drop)
}

pub(super) async fn a_released_key_is_claimed_at_once(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut first = t.client(&key).wins().await?;
    expect(&mut first, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
    let second = t.client(&key).wins().await?;
    must!(second.record.fence > first.record.fence, "a claim after a release did not raise the fence");
    Ok(())
}

pub(super) async fn of_many_claims_one_wins(t: &Trial) -> Result<(), Breach> {
    for round in 0..3 {
        let key = t.key(&format!("round {round}"))?;
        one_wins(&t.client(&key)).await?;
    }
    Ok(())
}

pub(super) async fn of_many_takeovers_one_wins(t: &Trial) -> Result<(), Breach> {
    for round in 0..2 {
        let key = t.key(&format!("round {round}"))?;
        let _crashed = t.expired_claim(&key).await?;
        one_wins(&t.client(&key)).await?;
    }
    Ok(())
}

/// Checks that exactly one client gets the key, and that the others find it held.
async fn one_wins(client: &Client) -> Result<(), Breach> {
    let claims = join_all((0..RACERS).map(|_| client.ask())).await;
    let mut winners = Vec::new();
    for claim in claims {
        match claim? {
            Ok(mut claim) => {
                claim.begin();
                winners.push(claim);
            }
            Err(ClaimDenied::Held { .. }) => {}
            Err(ClaimDenied::Done { .. }) | Err(ClaimDenied::Misuse { .. }) => {
                return Err(Breach::new("a racing claim was neither won nor held"));
            }
        }
    }
    must!(winners.len() <= 1, "{} of {RACERS} racing claims won", winners.len());
    // An abandoned claim may have blocked all others until it was undone.
    let mut winner = match winners.pop() {
        Some(winner) => winner,
        None => client.wins().await?,
    };
    client.is_held().await?;
    expect(&mut winner, &client.completes(), HolderWrite::Recorded).await
}

pub(super) async fn a_mutex_is_never_done(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let client = t.client(&key).mode(RunMode::Mutex);
    let mut fence = 0;
    for round in 0..4 {
        let mut claim = client.wins().await?;
        must!(claim.record.fence > fence, "round {round} of a mutex did not raise the fence");
        fence = claim.record.fence;
        client.is_held().await?;
        let ended = if round % 2 == 0 { Ended::Fresh } else { Ended::Failed };
        expect(&mut claim, &Op::Release(ended), HolderWrite::Recorded).await?;
        let state = t.current(&key).await?.record.state;
        must!(state == State::Released, "a released mutex is {state:?}");
    }
    Ok(())
}

pub(super) async fn a_live_key_of_another_verb_is_misuse(t: &Trial) -> Result<(), Breach> {
    for (at, (current, asked)) in [
        (RunMode::Lock, RunMode::Mutex),
        (RunMode::AtMostOnce, RunMode::Mutex),
        (RunMode::Mutex, RunMode::Lock),
        (RunMode::Mutex, RunMode::AtMostOnce),
    ]
    .into_iter()
    .enumerate()
    {
        let key = t.key(&format!("k{at}"))?;
        let mut claim = t.client(&key).mode(current).wins().await?;
        t.client(&key).mode(asked).is_misused().await?;
        if current == RunMode::Lock {
            // A done key is live too.
            expect(&mut claim, &t.client(&key).completes(), HolderWrite::Recorded).await?;
            t.client(&key).mode(asked).is_misused().await?;
        }
        if current == RunMode::Mutex {
            // A released key is not live, so another execution mode can claim it.
            expect(&mut claim, &Op::Release(Ended::Fresh), HolderWrite::Recorded).await?;
            t.client(&key).mode(asked).crashes().await?;
            t.client(&key).mode(current).is_misused().await?;
        }
    }
    let key = t.key("shared")?;
    t.client(&key).mode(RunMode::Lock).crashes().await?;
    t.client(&key).mode(RunMode::AtMostOnce).is_held().await.map(drop)
}

pub(super) async fn the_lease_and_ttl_in_the_record_count(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut holder = t.client(&key).wins().await?;
    t.rewrite(&mut holder, |record| record.aged = LONG / 2).await?;
    let impatient = t.client(&key).lease(LONG / 4).ttl(MOMENT);
    impatient.is_held().await?;
    expect(&mut holder, &impatient.completes(), HolderWrite::Recorded).await?;
    t.wait_for_expiry(&key).await?;
    impatient.is_done().await.map(drop)
}

/// A clock that is wrong by a constant time.
#[derive(Debug)]
struct Skewed {
    inner: Arc<dyn Clock>,
    ahead: Duration,
    behind: Duration,
}

impl Clock for Skewed {
    fn wall(&self) -> SystemTime {
        self.inner.wall() + self.ahead - self.behind
    }

    fn monotonic(&self) -> Duration {
        self.inner.monotonic()
    }
}

const HALF_A_DAY: Duration = Duration::from_secs(12 * 60 * 60);

fn ahead(t: &Trial) -> Arc<dyn Clock> {
    Arc::new(Skewed { inner: t.store().clock().clone(), ahead: HALF_A_DAY, behind: Duration::ZERO })
}

fn behind(t: &Trial) -> Arc<dyn Clock> {
    Arc::new(Skewed { inner: t.store().clock().clone(), ahead: Duration::ZERO, behind: HALF_A_DAY })
}

pub(super) async fn client_clocks_do_not_matter(t: &Trial) -> Result<(), Breach> {
    let early = |key| t.client(key).clock(behind(t));
    let late = |key| t.client(key).clock(ahead(t));
    let live = t.key("live")?;
    early(&live).crashes().await?;
    late(&live).is_held().await?;
    let lapsed = t.key("lapsed")?;
    t.expire(&mut late(&lapsed).wins().await?).await?;
    early(&lapsed).crashes().await?;
    let done = t.key("done")?;
    let mut claim = early(&done).wins().await?;
    expect(&mut claim, &t.client(&done).completes(), HolderWrite::Recorded).await?;
    late(&done).is_done().await.map(drop)
}

/// Checks that the fence in the record has risen.
async fn rises(t: &Trial, claim: &Claim, before: &mut u64, what: &str) -> Result<(), Breach> {
    let fence = t.current(&claim.entry.key).await?.record.fence;
    must!(fence > *before, "{what} changed the fence from {before} to {fence}");
    *before = fence;
    Ok(())
}

pub(super) async fn a_fence_rises_even_if_a_clock_is_behind(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    // The first clock is half a day ahead, so the others must raise the fence that they read.
    let mut claim = t.client(&key).clock(ahead(t)).wins().await?;
    let mut fence = claim.record.fence;
    let others = t.client(&key).ttl(MOMENT);
    for _ in 0..2 {
        expect(&mut claim, &Op::Release(Ended::Failed), HolderWrite::Recorded).await?;
        rises(t, &claim, &mut fence, "a release").await?;
        claim = others.wins().await?;
        rises(t, &claim, &mut fence, "a claim after a release").await?;
        t.expire(&mut claim).await?;
        claim = others.wins().await?;
        rises(t, &claim, &mut fence, "a take-over").await?;
    }
    expect(&mut claim, &others.completes(), HolderWrite::Recorded).await?;
    must!(t.current(&key).await?.record.fence == fence, "a completion changed the fence");
    t.wait_for_expiry(&key).await?;
    claim = others.wins().await?;
    rises(t, &claim, &mut fence, "a claim after the ttl").await
}

pub(super) async fn a_fence_rises_across_deletion(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut fence = 0;
    for _ in 0..3 {
        let claim = t.client(&key).wins().await?;
        rises(t, &claim, &mut fence, "a claim after a deletion").await?;
        t.subject().forget(&key).await;
        // A fence counts microseconds, so the next claim needs a later time.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

pub(super) async fn data_and_unknown_fields_survive_the_lease(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut kept = Record { state: State::Released, format: 101, ..t.record() };
    kept.data = Bytes::from_static(b"some steps");
    kept.unknown.insert("colour".into(), json!("blue"));
    let mut poller = t.poller("the first record is written");
    while t.store().swap(&key, None, &kept).await.is_err_and(|error| error.is_transient()) {
        poller.wait().await?;
    }
    let client = t.client(&key);
    let ops = [Op::Renew, Op::Release(Ended::Failed), Op::Renew, client.completes()];
    let mut claim = None;
    for op in ops {
        let mut held: Claim = match claim.take() {
            Some(claim) => claim,
            None => client.wins().await?,
        };
        put(&mut held, &op).await?;
        if !matches!(op, Op::Release(_)) {
            claim = Some(held);
        }
        let current = t.current(&key).await?.record;
        must!(current.format == kept.format, "after {op:?} the format is {}", current.format);
        // The data are the steps of work that may run again.
        let data = if op.ends().is_some() { &[][..] } else { &kept.data };
        must!(current.data == data, "after {op:?} the data is {:?}", current.data);
        must!(current.unknown == kept.unknown, "after {op:?} the unknown fields are {:?}", current.unknown);
    }
    Ok(())
}
