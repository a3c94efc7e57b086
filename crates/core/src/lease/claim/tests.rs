//! How often a claim tries, how long it waits, and how it gives up.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::*;
use crate::key::{Consumer, Key};
use crate::lease::{Claims, Op};
use crate::random;
use crate::store::chaos::{Chaos, Fault, On};
use crate::store::record::Ended;
use crate::store::{Backend, BoxFuture, Memory, Store};
use crate::time::Clock;

fn entry(store: impl Into<Store>) -> Arc<Entry> {
    let key = Key::new(Consumer::default(), "k").unwrap();
    Arc::new(Entry { store: store.into(), key })
}

fn ask(mode: RunMode) -> ClaimRequest {
    ClaimRequest::new(mode, Duration::from_secs(900), Duration::from_secs(900), random::id())
}

#[tokio::test(start_paused = true)]
async fn a_transient_read_error_is_tried_again_for_a_while() {
    for (fault, times, reads, won) in [
        (Fault::Fail, 1, 2, true),
        (Fault::Fail, MAX_ATTEMPTS, MAX_ATTEMPTS + 1, true),
        (Fault::Fail, MAX_ATTEMPTS + 1, MAX_ATTEMPTS + 1, false),
        (Fault::Refuse, 1, 1, false),
    ] {
        let chaos = Chaos::new(Arc::new(Memory::new()));
        for _ in 0..times {
            chaos.next(On::Read, fault);
        }
        // A mutex reads first.
        let claimed = claim(entry(chaos.clone()), ask(RunMode::Mutex)).await;
        assert_eq!(matches!(claimed, Ok(Ok(_))), won, "{fault:?} {times}: {claimed:?}");
        assert_eq!(chaos.take().reads, u64::from(reads), "{fault:?} {times}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_takes_too_long_says_why_its_write_failed() {
    let chaos = Chaos::new(Arc::new(Memory::new()));
    chaos.next(On::Swap, Fault::Fail);
    chaos.always(On::Read, Fault::Stall(Duration::from_secs(60)));
    let error = claim(entry(chaos.clone()), ask(RunMode::Lock)).await.unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(error.to_string().contains("not confirmed within 10s"), "{error}");
    assert!(cause.contains("unavailable"), "{cause}");
}

#[tokio::test(start_paused = true)]
async fn an_error_says_that_no_claim_can_have_landed() {
    let chaos = Chaos::new(Arc::new(Memory::new()));
    chaos.always(On::Swap, Fault::Fail);
    let error = claim(entry(chaos.clone()), ask(RunMode::Lock)).await.unwrap_err();
    assert!(error.is_transient() && !error.may_have_written(), "{error:?}");
    // The last write needs no read, because it can't have landed.
    assert_eq!(
        (chaos.trips().swaps, chaos.trips().reads),
        (u64::from(MAX_ATTEMPTS), u64::from(MAX_ATTEMPTS) - 1)
    );
}

/// A store that doesn't return the current record when a swap is lost.
#[derive(Debug, Default)]
struct Silent {
    memory: Memory,
    /// Whether another run always claims and releases the key first.
    rival: bool,
    /// How many swaps are lost for no reason.
    lost: AtomicU32,
}

impl Backend for Silent {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        self.memory.read(key)
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            if self.lost.load(Ordering::Relaxed) > 0 {
                self.lost.fetch_sub(1, Ordering::Relaxed);
                return Ok(Swap::Lost(Standing::Unknown));
            }
            if self.rival {
                let theirs = Record { state: State::Released, holder: None, ..next.clone() };
                assert!(matches!(self.memory.swap(key, seen, &theirs).await?, Swap::Written(_)));
            }
            Ok(match self.memory.swap(key, seen, next).await? {
                Swap::Lost(_) => Swap::Lost(Standing::Unknown),
                written @ Swap::Written(_) => written,
            })
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_key_is_reported_without_a_pause() {
    let entry = entry(Arc::new(Silent::default()));
    let holder = at_work(claim(entry.clone(), ask(RunMode::Lock)).await);
    let began = Instant::now();
    let second = claim(entry, ask(RunMode::Lock)).await;
    assert!(matches!(second, Ok(Err(ClaimDenied::Held { .. }))), "{second:?}");
    assert_eq!(began.elapsed(), Duration::ZERO);
    drop(holder);
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_always_loses_gives_up() {
    let began = Instant::now();
    let store = Arc::new(Silent { rival: true, ..Silent::default() });
    let error = claim(entry(store), ask(RunMode::Lock)).await.unwrap_err();
    assert!(error.is_transient(), "{error:?}");
    assert!(began.elapsed() >= Duration::from_millis(100), "{:?}", began.elapsed());
}

#[test]
fn a_claim_can_be_dropped_outside_of_a_runtime() {
    // The memory store answers at once.
    let claimed = claim(entry(Arc::new(Memory::new())), ask(RunMode::Lock)).now_or_never();
    assert!(matches!(claimed, Some(Ok(Ok(_)))), "{claimed:?}");
    drop(claimed);
}

fn at_work(claimed: Result<Result<Claim, ClaimDenied>, StoreError>) -> Claim {
    let Ok(Ok(mut claim)) = claimed else { panic!("not won: {claimed:?}") };
    claim.begin();
    claim
}

#[tokio::test(start_paused = true)]
async fn a_late_first_write_is_undone_after_later_ones_failed() {
    let memory = Arc::new(Memory::new());
    let chaos = Chaos::new(memory.clone());
    chaos.next(On::Swap, Fault::Late(Duration::from_secs(60)));
    chaos.always(On::Swap, Fault::Fail);
    let entry = entry(chaos.clone());
    assert!(claim(entry.clone(), ask(RunMode::Lock)).await.is_err());
    chaos.heal();
    tokio::time::sleep(Duration::from_secs(120)).await;
    let latest = memory.read(&entry.key).await.unwrap().map(|stored| stored.record.state);
    assert_eq!(latest, Some(State::Released), "the undo kept the late claim from landing");
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_lost_to_another_needs_no_undo() {
    let memory = Arc::new(Memory::new());
    let chaos = Chaos::new(memory.clone());
    let holder = at_work(claim(entry(memory), ask(RunMode::Lock)).await);
    chaos.next(On::Swap, Fault::LoseBefore);
    let second = claim(entry(chaos.clone()), ask(RunMode::Lock)).await;
    assert!(matches!(second, Ok(Err(ClaimDenied::Held { .. }))), "{second:?}");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(chaos.trips().swaps, 1);
    drop(holder);
}

#[tokio::test(start_paused = true)]
async fn an_undo_ends_when_its_claim_can_no_longer_land() {
    let memory = Arc::new(Memory::new());
    let chaos = Chaos::new(memory.clone());
    chaos.always(On::Swap, Fault::LoseBefore);
    assert!(claim(entry(chaos.clone()), ask(RunMode::Lock)).await.is_err());
    // While the undo fails, another run takes the key.
    let holder = at_work(claim(entry(memory.clone()), ask(RunMode::Lock)).await);
    chaos.heal();
    chaos.take();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(chaos.take().swaps, 1);
    let latest = memory.read(&holder.entry.key).await.unwrap();
    assert_eq!(latest.map(|stored| stored.version), Some(holder.version.clone()));
}

#[tokio::test(start_paused = true)]
async fn a_swap_lost_without_a_conflict_is_tried_again() {
    let silent = Arc::new(Silent::default());
    let lose = |swaps| silent.lost.store(swaps, Ordering::Relaxed);
    lose(2);
    let mut first = at_work(claim(entry(silent.clone()), ask(RunMode::Lock)).await);
    lose(2);
    assert_eq!(first.write(&Op::Release(Ended::Failed)).await.unwrap(), HolderWrite::Recorded);
    let released = silent.memory.read(&first.entry.key).await.unwrap().unwrap();

    // An undo must do the same, or the abandoned claim could still land.
    let chaos = Chaos::new(silent.clone());
    chaos.always(On::Claim, Fault::LoseBefore);
    lose(2);
    assert!(claim(entry(chaos), ask(RunMode::Lock)).await.is_err());
    tokio::time::sleep(Duration::from_secs(10)).await;
    let latest = silent.memory.read(&first.entry.key).await.unwrap().unwrap();
    assert_eq!((latest.record.state, silent.lost.load(Ordering::Relaxed)), (State::Released, 0));
    assert_ne!(latest.version, released.version);
}

/// A clock that a test moves, in milliseconds.
#[derive(Debug, Default)]
struct Hands(AtomicU64);

impl Clock for Hands {
    fn wall(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000) + self.monotonic()
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

/// A store whose machine is suspended in each of the first writes.
#[derive(Debug)]
struct Suspended {
    memory: Memory,
    clock: Arc<Hands>,
    naps: u32,
    nap: u64,
    writes: AtomicU32,
}

impl Backend for Suspended {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        self.memory.read(key)
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        if self.writes.fetch_add(1, Ordering::Relaxed) < self.naps {
            self.clock.0.fetch_add(self.nap, Ordering::Relaxed);
        }
        self.memory.swap(key, seen, next)
    }
}

#[tokio::test]
async fn a_claim_is_renewed_until_more_than_half_of_its_lease_is_left() {
    for (mode, naps, nap, writes, won) in [
        (RunMode::Lock, 1, 449, 1, true),
        (RunMode::Lock, 1, 450, 2, true),
        (RunMode::Lock, 2, 450, 3, true),
        (RunMode::Lock, 3, 450, 3, false),
        (RunMode::AtMostOnce, 1, 450, 1, true),
    ] {
        let clock = Arc::new(Hands::default());
        let memory = Memory::with_clock(clock.clone());
        let backend =
            Arc::new(Suspended { memory, clock: clock.clone(), naps, nap, writes: AtomicU32::new(0) });
        let request =
            ClaimRequest::new(mode, Duration::from_millis(900), Duration::from_secs(900), random::id());
        let claimed = claim(entry(Store::from(backend.clone()).with_clock(clock)), request).await;
        assert_eq!(matches!(claimed, Ok(Ok(_))), won, "{mode} {naps} {nap}: {claimed:?}");
        assert_eq!(backend.writes.load(Ordering::Relaxed), writes, "{mode} {naps} {nap}");
    }
}

#[tokio::test]
async fn work_begins_only_if_half_of_both_leases_is_left() {
    let clock = Arc::new(Hands::default());
    let store = Store::new(Memory::with_clock(clock.clone())).with_clock(clock.clone());
    let claimed = async |key: &str| {
        let key = Key::new(Consumer::default(), key).unwrap();
        let request = ClaimRequest::new(
            RunMode::Lock,
            Duration::from_millis(900),
            Duration::from_secs(900),
            random::id(),
        );
        at_work(claim(Arc::new(Entry { store: store.clone(), key }), request).await)
    };
    for (key_first, millis, fresh) in [(true, 449, true), (true, 450, false), (false, 450, false)] {
        let first = claimed(&format!("first {key_first} {millis}")).await;
        clock.0.fetch_add(millis, Ordering::Relaxed);
        let second = claimed(&format!("second {key_first} {millis}")).await;
        let (key, entity) = if key_first { (first, second) } else { (second, first) };
        assert_eq!(Claims::new(key, Some(entity)).are_fresh(), fresh, "{key_first} {millis}");
    }
}
