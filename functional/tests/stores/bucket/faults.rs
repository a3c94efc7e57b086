//! Network and server errors: whether a write may have happened, and that handlers still run once.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use pushonce::lock;
use pushonce::store::Backend;
use pushonce::store::{StoreError, Version};
use pushonce_bucket::Bucket;
use pushonce_testing::support::deadline::Deadline;

use crate::bucket::fake_answers::{FakeAnswers, Instead};
use crate::bucket::s3::S3;
use crate::bucket::{existing, full_text, is_lost, key, record, report, shared, written};
use crate::support::{WAIT_TIMEOUT, assert_duplicate, time_out};

/// A store that reaches the real server through a faulty proxy.
async fn behind_a_fake() -> (S3, FakeAnswers, Bucket) {
    let s3 = S3::start().await;
    let fake = FakeAnswers::before(&s3.host).await;
    let store = s3.builder(&fake.host()).request_timeout(WAIT_TIMEOUT).build().unwrap();
    (s3, fake, store)
}

/// The error of a call that gets this answer. Checks that its request is sent only once.
async fn error_of<T: Debug>(
    fake: &FakeAnswers,
    answer: Instead,
    call: impl Future<Output = Result<T, StoreError>>,
) -> StoreError {
    let mut sent = 0;
    let has_arrived = || {
        sent += fake.take().len();
        sent > 0
    };
    let ended =
        if answer == Instead::Silence { time_out(WAIT_TIMEOUT, call, has_arrived).await } else { call.await };
    assert_eq!(sent + fake.take().len(), 1, "{answer:?} was sent again");
    ended.unwrap_err()
}

#[tokio::test]
async fn each_error_says_whether_the_write_may_have_happened() {
    let (_s3, fake, store) = behind_a_fake().await;
    let seen = written(store.swap(&key("update"), None, &record(1)).await.unwrap());
    fake.take();
    for (answer, may_have_written) in [
        (Instead::Answer(429, "TooManyRequests"), false),
        (Instead::Answer(429, ""), false),
        (Instead::Answer(503, "SlowDown"), false),
        (Instead::Answer(503, "ServiceUnavailable"), true),
        (Instead::Answer(500, "InternalError"), true),
        (Instead::Answer(502, ""), true),
        (Instead::CutBefore, true),
        (Instead::Silence, true),
    ] {
        for (key, seen) in [(key("create"), None), (key("update"), Some(&seen))] {
            fake.next_writes([answer]);
            let error = error_of(&fake, answer, store.swap(&key, seen, &record(2))).await;
            assert!(error.is_transient(), "{answer:?}: {error:?}");
            assert_eq!(error.may_have_written(), may_have_written, "{answer:?}: {error:?}");
        }
        fake.next_reads([answer]);
        let error = error_of(&fake, answer, store.read(&key("update"))).await;
        assert!(error.is_transient() && !error.may_have_written(), "{answer:?}: {error:?}");
    }
    assert_eq!(existing(&store, &key("update")).await.record, record(1));
    report::test("s3", "each_error_says_whether_the_write_may_have_happened");
}

#[tokio::test]
async fn a_conflict_is_a_lost_swap() {
    let (_s3, fake, store) = behind_a_fake().await;
    fake.next_writes([Instead::Answer(409, "ConditionalRequestConflict")]);
    assert!(is_lost(&store.swap(&key("k"), None, &record(1)).await.unwrap()));
    assert!(store.read(&key("k")).await.unwrap().is_none());
    let seen = written(store.swap(&key("k"), None, &record(1)).await.unwrap());
    fake.next_writes([Instead::Answer(409, "ConditionalRequestConflict"), Instead::Answer(404, "NoSuchKey")]);
    for _ in 0..2 {
        assert!(is_lost(&store.swap(&key("k"), Some(&seen), &record(2)).await.unwrap()));
    }
    let _ = written(store.swap(&key("k"), Some(&seen), &record(2)).await.unwrap());
    report::test("s3", "a_conflict_is_a_lost_swap");
}

#[tokio::test]
async fn a_key_with_a_lost_answer_runs_once() {
    for cut in [Instead::CutBefore, Instead::CutAfter] {
        // First cut the claim, then the completion.
        for at in 0..2 {
            let (_s3, fake, store) = behind_a_fake().await;
            super::assert_runs_once(&shared(store), fake, cut, at).await;
        }
    }
    report::test("s3", "a_key_with_a_lost_answer_runs_once");
}

#[tokio::test]
async fn a_lost_answer_is_not_retried_by_the_store() {
    let (_s3, fake, store) = behind_a_fake().await;
    fake.next_writes([Instead::CutAfter]);
    let error = store.swap(&key("k"), None, &record(1)).await.unwrap_err();
    assert!(error.may_have_written(), "{error:?}");
    let stored = existing(&store, &key("k")).await;
    assert_eq!(stored.record, record(1));
    // The HTTP client must not retry by itself.
    assert_eq!(fake.take().iter().filter(|(method, _)| *method == Method::PUT).count(), 1);
    report::test("s3", "a_lost_answer_is_not_retried_by_the_store");
}

#[tokio::test]
async fn a_run_survives_a_restart_of_the_server() {
    let (s3, fake, store) = behind_a_fake().await;
    let host = fake.host();
    let store = shared(store);
    let (probe, k) = (store.clone(), key("probe"));
    let back = Arc::new(std::sync::Mutex::new(None));
    let (upstream, keep) = (s3.host.clone(), back.clone());
    let work = async move {
        // The server disappears between the claim and the completion.
        drop(fake);
        let deadline = Deadline::until("the connection is refused");
        let error = loop {
            deadline.check();
            // A closing connection may still take the request, so its result is unknown.
            match probe.swap(&k, None, &record(1)).await {
                Err(error) if !error.may_have_written() => break error,
                Err(error) => assert!(error.is_transient(), "{error:?}"),
                Ok(swap) => panic!("the stopped server answered {swap:?}"),
            }
        };
        assert!(error.is_transient(), "{error:?}");
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(500)).await;
            *keep.lock().unwrap() = Some(FakeAnswers::before_at(&host, &upstream).await);
        });
        Ok(())
    };
    lock(key("po-1"), &store).run(work).await.unwrap();
    assert_duplicate(&store, &key("po-1")).await;
    assert!(s3.store().read(&key("probe")).await.unwrap().is_none());
    report::test("s3", "a_run_survives_a_restart_of_the_server");
}

#[tokio::test]
async fn the_check_leaves_no_objects_behind() {
    let s3 = S3::start().await;
    let store = s3.store();
    store.check().await.unwrap();
    let listing = store.list(&Default::default(), &Default::default()).await.unwrap();
    assert!(listing.found.is_empty() && listing.next.is_none(), "{listing:?}");
    report::test("s3", "the_check_leaves_no_objects_behind");
}

/// The errors of all calls of a store.
async fn every_call(store: &Bucket) -> Vec<StoreError> {
    let (k, version) = (key("k"), Version::text("\"0\"\n"));
    let calls = [
        store.read(&k).await.map(drop),
        store.check().await,
        store.swap(&k, None, &record(1)).await.map(drop),
        store.swap(&k, Some(&version), &record(1)).await.map(drop),
        store.list(&Default::default(), &Default::default()).await.map(drop),
    ];
    calls.into_iter().map(|call| call.expect_err("the call must fail")).collect()
}

#[tokio::test]
async fn invalid_credentials_are_refused_and_never_shown() {
    let s3 = S3::start().await;
    let wrong = s3.client(&s3.host).with_secret_access_key("pa55w0rd").with_token("t0ken");
    let unknown = s3.client(&s3.host).with_access_key_id("nobody").with_secret_access_key("pa55w0rd");
    for client in [wrong, unknown] {
        let store = Bucket::s3(client).build().unwrap();
        for error in every_call(&store).await {
            assert!(matches!(error, StoreError::Refused { .. }), "{error:?}");
            assert!(full_text(&error).contains("the credentials are not valid"), "{}", full_text(&error));
            let all = format!("{} {error:?} {store:?}", full_text(&error));
            assert!(!all.contains("pa55w0rd") && !all.contains("t0ken"), "{all}");
        }
    }
    report::test("s3", "invalid_credentials_are_refused_and_never_shown");
}

// The fake answers, because our server creates missing buckets.
#[tokio::test]
async fn permanent_errors_are_refused_by_every_call() {
    let (_s3, fake, store) = behind_a_fake().await;
    for (status, code, remedy) in
        [(404, "NoSuchBucket", "there is no such bucket"), (403, "AccessDenied", "s3:PutObject")]
    {
        let answer = Instead::Answer(status, code);
        fake.next_reads([answer; 3]);
        fake.next_writes([answer; 2]);
        for error in every_call(&store).await {
            assert!(matches!(error, StoreError::Refused { .. }), "{code}: {error:?}");
            assert!(error.to_string().contains(remedy), "{code}: {error}");
        }
    }
    report::test("s3", "permanent_errors_are_refused_by_every_call");
}
