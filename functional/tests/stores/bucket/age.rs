//! The age of an object is never too high, even if a clock is wrong.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use pushonce::guard::{RunError, Skip};
use pushonce::lock;
use pushonce::store::{Backend as _, Clock};
use pushonce_bucket::Bucket;

use crate::bucket::s3::{S3, name};
use crate::bucket::{existing, key, record, report, shared, written};
use crate::support::SetClock;

const HOUR: Duration = Duration::from_secs(60 * 60);
/// The documented delay: the clock margin, and one second because objects have times in whole seconds.
const LATE: Duration = Duration::from_secs(6);

/// A wall clock that is ahead of the machine's, or behind it.
#[derive(Debug)]
struct WrongClock {
    ahead: Duration,
    behind: Duration,
}

impl Clock for WrongClock {
    fn wall(&self) -> SystemTime {
        SystemTime::now() + self.ahead - self.behind
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

#[tokio::test]
async fn a_take_over_waits_for_the_lease_and_the_clock_margin() {
    let objects = Arc::new(InMemory::new());
    let clock = SetClock::to(SystemTime::now());
    let store = Bucket::builder(objects.clone()).clock(Arc::new(clock.clone())).build().unwrap();
    let lease = Duration::from_secs(30);
    let crashes = lock(key("po-1"), shared_twin(&objects, &clock))
        .lease(lease)
        .time_limit(Duration::from_millis(1))
        .run::<(), _>(std::future::pending());
    crashes.await.unwrap_err();
    let modified = objects.head(&name("pushonce", &key("po-1"))).await.unwrap().last_modified;
    let at = |since: Duration| clock.set(SystemTime::from(modified) + since);
    for (since, age) in [
        (Duration::ZERO, Duration::ZERO),
        (LATE, Duration::ZERO),
        (LATE + Duration::from_secs(4), Duration::from_secs(4)),
        (LATE + lease, lease),
    ] {
        at(since);
        assert_eq!(existing(&store, &key("po-1")).await.age, age, "{since:?}");
    }
    // With a client clock before the time of the object.
    clock.set(SystemTime::from(modified) - HOUR);
    assert_eq!(existing(&store, &key("po-1")).await.age, Duration::ZERO);

    let store = shared(store);
    let take_over = || lock(key("po-1"), &store).wait(Duration::ZERO).run(async { Ok(()) });
    at(LATE + lease - Duration::from_millis(1));
    let early = take_over().await;
    assert!(matches!(early, Err(RunError::Skipped(Skip::InProgress { .. }))), "{early:?}");
    at(LATE + lease);
    take_over().await.unwrap();
    report::test("object-store-memory", "a_take_over_waits_for_the_lease_and_the_clock_margin");
}

/// Another store over the same objects.
fn shared_twin(objects: &Arc<InMemory>, clock: &SetClock) -> pushonce::Store {
    shared(Bucket::builder(objects.clone()).clock(Arc::new(clock.clone())).build().unwrap())
}

#[tokio::test]
async fn a_client_with_a_wrong_clock_takes_no_live_key() {
    let s3 = S3::start().await;
    let seen = written(s3.store().swap(&key("po-1"), None, &record(1)).await.unwrap());
    for (ahead, behind) in [(HOUR, Duration::ZERO), (Duration::ZERO, HOUR)] {
        let clock = Arc::new(WrongClock { ahead, behind });
        let store = s3.builder(&s3.host).clock(clock).build().unwrap();
        let age = existing(&store, &key("po-1")).await.age;
        assert!(age < HOUR / 2, "by a clock {ahead:?} ahead and {behind:?} behind it is {age:?} old");
        let store = shared(store);
        let holder = lock(key("live"), shared(s3.store())).run({
            let store = store.clone();
            async move {
                let other = lock(key("live"), &store).wait(Duration::ZERO).run(async { Ok(()) }).await;
                assert!(matches!(other, Err(RunError::Skipped(Skip::InProgress { .. }))), "{other:?}");
                Ok(())
            }
        });
        holder.await.unwrap();
        s3.delete(&key("live")).await;
    }
    assert_eq!(existing(&s3.store(), &key("po-1")).await.version, seen);
    report::test("s3", "a_client_with_a_wrong_clock_takes_no_live_key");
}
