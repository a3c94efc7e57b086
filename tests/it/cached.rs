//! Tests of `Cached`: which records it keeps, for how long, and which calls it answers.

use pushonce::Store;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use pushonce::store::Backend;
use pushonce::store::record::{Progress, Receipt, Record, State};
use pushonce::store::{Cached, Memory, Standing, Stored, Swap, Version};
use pushonce::store::{Force, Reset};
use pushonce::{Key, RunError, at_most_once, lock, mutex};
use pushonce_testing::ManualClock;
use pushonce_testing::chaos::{Chaos, Fault, On};
use pushonce_testing::own::faulty_store::FaultyStore;
use tokio::sync::Notify;

use crate::fixture::{SECOND, World, key};

const HALF_A_MINUTE: Duration = Duration::from_secs(30);

/// Two caches over one store that counts its calls.
struct Caches {
    clock: ManualClock,
    memory: Arc<Memory>,
    inner: Arc<Chaos>,
    here: Store,
    there: Store,
}

fn world() -> Caches {
    let (World { memory, chaos: inner, store }, clock) = World::manual();
    let cache = || Store::new(Cached::new(&store)).with_clock(Arc::new(clock.clone()));
    Caches { here: cache(), there: cache(), memory, inner, clock }
}

/// Two caches, and a key that was completed through `here`.
async fn completed_here() -> (Caches, Key) {
    let (w, key) = (world(), key("po-1"));
    assert!(w.runs(&w.here, &key).await);
    (w, key)
}

impl Caches {
    /// Whether the work ran.
    async fn runs(&self, store: &Store, key: &Key) -> bool {
        match lock(key, store).run(async { Ok(()) }).await {
            Ok(()) => true,
            Err(RunError::Skipped(_)) => false,
            Err(error) => panic!("{error}"),
        }
    }

    /// The store calls that a duplicate costs.
    async fn duplicate(&self, store: &Store, key: &Key) -> u64 {
        self.inner.take();
        assert!(!self.runs(store, key).await, "a duplicate ran");
        let trips = self.inner.take();
        trips.reads + trips.swaps
    }

    /// The record in the store, without the caches.
    async fn stored(&self, key: &Key) -> Stored {
        self.memory.read(key).await.unwrap().unwrap()
    }
}

fn receipt(progress: Progress) -> Receipt {
    Receipt { progress, at: 1, message: None, delivery: None, result: None }
}

#[tokio::test]
async fn a_burst_of_redeliveries_costs_no_trip() {
    let (w, key) = completed_here().await;
    w.inner.take();
    let burst = join_all((0..100).map(|_| w.runs(&w.here, &key))).await;
    assert!(!burst.contains(&true));
    let trips = w.inner.take();
    assert_eq!((trips.reads, trips.swaps), (0, 0));
    w.clock.advance(HALF_A_MINUTE);
    assert_eq!(w.duplicate(&w.here, &key).await, 1);
}

#[tokio::test]
async fn a_key_read_as_done_needs_no_second_read() {
    let (w, key) = completed_here().await;
    // The record that a lost create returns is not cached.
    assert_eq!(w.duplicate(&w.there, &key).await, 1);
    assert_eq!(w.duplicate(&w.there, &key).await, 1);
    w.there.read(&key).await.unwrap();
    assert_eq!(w.duplicate(&w.there, &key).await, 0);
    // The time counts from the read, not from the completion.
    w.clock.advance(HALF_A_MINUTE - SECOND);
    assert_eq!(w.duplicate(&w.there, &key).await, 0);
    w.clock.advance(SECOND);
    assert_eq!(w.duplicate(&w.there, &key).await, 1);
}

#[tokio::test]
async fn a_reset_clears_the_local_cache_at_once() {
    let (w, key) = completed_here().await;
    w.there.read(&key).await.unwrap();
    assert_eq!(w.here.reset(&key, Force::No).await.unwrap(), Reset::Freed);
    assert_eq!(w.duplicate(&w.there, &key).await, 0);
    w.clock.advance(HALF_A_MINUTE - SECOND);
    assert_eq!(w.duplicate(&w.there, &key).await, 0);
    assert!(w.runs(&w.here, &key).await);
    let rerun = w.stored(&key).await.version;
    w.clock.advance(SECOND);
    assert_eq!(w.duplicate(&w.there, &key).await, 1);
    assert_eq!(w.stored(&key).await.version, rerun);
}

#[tokio::test]
async fn a_reset_reaches_other_caches_after_half_a_minute() {
    let (w, key) = completed_here().await;
    assert_eq!(w.there.reset(&key, Force::No).await.unwrap(), Reset::Freed);
    assert!(!w.runs(&w.here, &key).await);
    w.clock.advance(HALF_A_MINUTE);
    assert!(w.runs(&w.here, &key).await);
}

#[tokio::test]
async fn the_cache_forgets_after_the_ttl_and_after_a_suspension() {
    let w = world();
    let short = key("short");
    let guard = || lock(&short, &w.here).ttl(10 * SECOND);
    guard().run(async { Ok(()) }).await.unwrap();
    w.clock.advance(10 * SECOND - Duration::from_millis(1));
    assert!(guard().run(async { Ok(()) }).await.is_err());
    w.clock.advance(Duration::from_millis(1));
    guard().run(async { Ok(()) }).await.unwrap();

    let key = key("suspended");
    assert!(w.runs(&w.here, &key).await);
    // Only the wall clock advances.
    w.clock.ahead(HALF_A_MINUTE);
    assert_eq!(w.duplicate(&w.here, &key).await, 1);
    w.clock.behind(HALF_A_MINUTE * 100);
    assert_eq!(w.duplicate(&w.here, &key).await, 1);
}

#[tokio::test]
async fn a_cached_record_ages() {
    let (w, key) = completed_here().await;
    w.clock.advance(5 * SECOND);
    w.there.read(&key).await.unwrap();
    w.clock.advance(5 * SECOND);
    let next = w.stored(&key).await.record;
    let ask = Record { state: State::Claimed, ..next };
    for (store, age) in [(&w.here, 10 * SECOND), (&w.there, 10 * SECOND)] {
        let Swap::Lost(Standing::Is(known)) = store.swap(&key, None, &ask).await.unwrap() else {
            panic!("the key is not known to be done")
        };
        assert_eq!(known.age, age);
        assert_eq!(known.version, w.stored(&key).await.version);
    }
}

#[tokio::test]
async fn unfinished_and_rejected_keys_are_not_cached() {
    let w = world();
    let started = key("started");
    let marked = || at_most_once(&started, &w.here);
    assert!(marked().run(async { Err::<(), _>("no".into()) }).await.is_err());
    for _ in 0..2 {
        w.here.read(&started).await.unwrap();
        assert_eq!(w.duplicate(&w.here, &started).await, 1);
    }

    let rejected = key("rejected");
    assert!(w.runs(&w.there, &rejected).await);
    let done = w.stored(&rejected).await;
    for progress in [Some(Progress::Rejected), None] {
        let stored = w.stored(&rejected).await;
        let next =
            Record { receipt: progress.map(receipt), token: stored.record.token, ..done.record.clone() };
        let Swap::Written(_) = w.here.swap(&rejected, Some(&stored.version), &next).await.unwrap() else {
            panic!("lost")
        };
        w.here.read(&rejected).await.unwrap();
        assert_eq!(w.duplicate(&w.here, &rejected).await, 1);
    }

    let finished = key("finished");
    at_most_once(&finished, &w.here).run(async { Ok(()) }).await.unwrap();
    assert_eq!(w.duplicate(&w.here, &finished).await, 0);
}

#[tokio::test]
async fn large_records_and_unknown_fields_are_not_cached() {
    let w = world();
    for (text, data, unknown, trips) in [
        ("small", vec![0; 1000], None, 0),
        ("large", vec![0; 1100], None, 1),
        (&*"k".repeat(2000), vec![], None, 1),
        ("newer", vec![], Some(("colour".to_owned(), "blue".into())), 1),
    ] {
        let key = key(text);
        assert!(w.runs(&w.there, &key).await);
        let stored = w.stored(&key).await;
        let mut next = Record { data: data.into(), ..stored.record };
        next.unknown.extend(unknown);
        let _ = w.here.swap(&key, Some(&stored.version), &next).await.unwrap();
        w.here.read(&key).await.unwrap();
        assert_eq!(w.duplicate(&w.here, &key).await, trips, "{}", &text[..5]);
    }
}

#[tokio::test]
async fn the_cache_never_exceeds_its_size() {
    let w = world();
    let few: Arc<Cached> = Arc::new(Cached::new(w.inner.clone()).entries(NonZeroUsize::new(64).unwrap()));
    let store: Store = few.clone().into();
    for at in 0..2000 {
        assert!(w.runs(&store, &key(&format!("po-{at}"))).await);
    }
    let mut known = 0;
    for at in 0..2000 {
        known += usize::from(w.duplicate(&store, &key(&format!("po-{at}"))).await == 0);
    }
    assert!((1..=64).contains(&known), "{known} of 64 places are taken");
    // The newest key is still cached.
    assert!(w.runs(&store, &key("last")).await);
    assert_eq!(w.duplicate(&store, &key("last")).await, 0);
}

#[tokio::test]
async fn a_failed_write_clears_the_cache() {
    let w = world();
    let key = key("po-1");
    for fault in
        [None, Some(Fault::Fail), Some(Fault::LoseBefore), Some(Fault::LoseAnswer), Some(Fault::Refuse)]
    {
        w.memory.forget(&key);
        assert!(w.runs(&w.here, &key).await);
        let stored = w.stored(&key).await;
        assert_eq!(w.duplicate(&w.here, &key).await, 0);
        let old = Version::number(u64::MAX);
        let seen = if fault.is_none() { &old } else { &stored.version };
        if let Some(fault) = fault {
            w.inner.next(On::Swap, fault);
        }
        let _ = w.here.swap(&key, Some(seen), &stored.record).await;
        assert!(!w.inner.has_next());
        assert_eq!(w.duplicate(&w.here, &key).await, 1, "{fault:?}");
    }
}

#[tokio::test]
async fn only_claims_are_answered_from_the_cache() {
    let (w, key) = completed_here().await;
    // The cache does not know of this deletion.
    w.memory.forget(&key);
    assert!(w.here.read(&key).await.unwrap().is_none());

    assert!(w.runs(&w.here, &key).await);
    let done = w.stored(&key).await.record;
    w.memory.forget(&key);
    // An undo creates a released record, so that a late claim fails.
    let undo = Record { state: State::Released, ..done };
    assert!(matches!(w.here.swap(&key, None, &undo).await.unwrap(), Swap::Written(_)));
    assert_eq!(w.stored(&key).await.record.state, State::Released);
}

#[tokio::test]
async fn a_mutex_bypasses_the_cache() {
    let (w, key) = completed_here().await;
    assert_eq!(w.there.reset(&key, Force::No).await.unwrap(), Reset::Freed);
    // The cached record would make this misuse, because a lock has completed the key.
    mutex(&key, &w.here).run(async { Ok(()) }).await.unwrap();
}

#[tokio::test]
async fn a_write_with_a_cached_version_can_lose() {
    let (w, key) = completed_here().await;
    let done = w.stored(&key).await;
    assert_eq!(w.there.reset(&key, Force::No).await.unwrap(), Reset::Freed);
    let ask = Record { state: State::Claimed, ..done.record.clone() };
    let Swap::Lost(Standing::Is(known)) = w.here.swap(&key, None, &ask).await.unwrap() else {
        panic!("the key is not known to be done")
    };
    assert_eq!(known.version, done.version);
    assert!(matches!(w.here.swap(&key, Some(&known.version), &ask).await.unwrap(), Swap::Lost(_)));
    // The lost write has cleared the cache.
    assert!(w.runs(&w.here, &key).await);
}

/// Makes a call wait until the test opens it.
#[derive(Debug, Default)]
struct Gate {
    closed: AtomicBool,
    reached: Notify,
    open: Notify,
}

impl Gate {
    /// Makes the next call wait.
    fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    async fn pass(&self) {
        if self.closed.swap(false, Ordering::SeqCst) {
            self.reached.notify_one();
            self.open.notified().await;
        }
    }
}

/// A cache whose store can delay the response of a read at the first gate, and a write at the second.
fn slow() -> (Store, Arc<Memory>, [Arc<Gate>; 2]) {
    let (memory, gates) = (Arc::new(Memory::new()), <[Arc<Gate>; 2]>::default());
    let [after_read, before_write] = gates.clone();
    let slow = FaultyStore::over(&memory).on_read(async move |read| {
        let found = read.send().await;
        after_read.pass().await;
        found
    });
    let slow = slow.on_swap(async move |write| {
        before_write.pass().await;
        write.send().await
    });
    (Store::new(Cached::new(slow.build())), memory, gates)
}

#[tokio::test]
async fn a_read_before_a_write_is_not_cached() {
    let (store, _, [gate, _]) = slow();
    let key = key("po-1");
    lock(&key, &store).run(async { Ok(()) }).await.unwrap();
    gate.close();
    let read = async { store.read(&key).await.unwrap().unwrap().record.state };
    let resets = async {
        gate.reached.notified().await;
        let answer = store.reset(&key, Force::No).await;
        gate.open.notify_one();
        answer.unwrap()
    };
    assert_eq!(tokio::join!(read, resets), (State::Done, Reset::Freed));
    lock(&key, &store).run(async { Ok(()) }).await.unwrap();
}

#[tokio::test]
async fn a_read_during_a_write_is_not_cached() {
    let (store, _, [read, written]) = slow();
    let key = key("po-1");
    lock(&key, &store).run(async { Ok(()) }).await.unwrap();
    written.close();
    let reads = async {
        written.reached.notified().await;
        read.close();
        store.read(&key).await.unwrap().unwrap().record.state
    };
    let resets = async {
        let answer = store.reset(&key, Force::No).await;
        read.open.notify_one();
        answer.unwrap()
    };
    let in_this_order = async {
        read.reached.notified().await;
        written.open.notify_one();
    };
    assert_eq!(tokio::join!(reads, resets, in_this_order), (State::Done, Reset::Freed, ()));
    lock(&key, &store).run(async { Ok(()) }).await.unwrap();
}

#[tokio::test]
async fn a_write_clears_the_cache_before_it_ends() {
    let (store, memory, [_, gate]) = slow();
    let key = key("po-1");
    lock(&key, &store).run(async { Ok(()) }).await.unwrap();
    gate.close();
    let claims = async {
        gate.reached.notified().await;
        // A cached record would skip this run.
        memory.forget(&key);
        let ran = lock(&key, &store).run(async { Ok(()) }).await;
        gate.open.notify_one();
        ran.unwrap();
    };
    let (answer, ()) = tokio::join!(store.reset(&key, Force::No), claims);
    assert_eq!(answer.unwrap(), Reset::Overtaken);
}
