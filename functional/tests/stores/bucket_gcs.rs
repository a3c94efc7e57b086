//! The store on a fake Google Cloud Storage, which takes one write per second of an object.

use functional::{fake_answers, fake_gcs, report};
use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::{Router, routing::post};
use fake_answers::{FakeAnswers, Instead};
use fake_gcs::FakeGcs;
use futures_util::future::join_all;
use pushonce::guard::RunError;
use pushonce::key::{IntoKey, Key};
use pushonce::store::record::State;
use pushonce::store::{Backend, Filter, Page, Standing, StoreError, Swap};
use pushonce::{IdempotentLayer, Outcome, lock};
use pushonce_bucket::{Bucket, BucketBuilder};
use pushonce_submit::{SubmitError, Submitter};
use pushonce_testing::Push;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::log::Log;
use tracing::Level;

use crate::bucket::{assert_runs_once, record};
use crate::clock::slowly_while;
use crate::support::{assert_duplicate, key, list_keys, written};

const RACERS: u128 = 20;

fn builder(host: &str) -> BucketBuilder {
    // The fake has the client's clock.
    Bucket::gcs(fake_gcs::client(host)).clock_margin(Duration::ZERO)
}

fn store(fake: &FakeGcs) -> Store {
    Arc::new(builder(&fake.host()).build().unwrap()).into()
}

async fn state(store: &Store, key: &Key) -> State {
    store.read(key).await.unwrap().expect("the key has a record").record.state
}

#[tokio::test]
async fn a_quick_success_is_recorded_before_run_returns() {
    let fake = FakeGcs::start().await;
    let store = store(&fake);
    for at in 0..3 {
        let key = key(at.to_string());
        lock(&key, &store).run(async { Ok(()) }).await.unwrap();
        // The success is recorded before `run` returns, not in the background.
        assert_eq!(state(&store, &key).await, State::Done);
        assert_duplicate(&store, &key).await;
    }
    assert!(fake.put_off() <= 1, "writes are paced after the first 429");
    report::test("fake-gcs", "a_quick_success_is_recorded_before_run_returns");
}

#[tokio::test]
async fn a_push_with_a_quick_handler_is_recorded() {
    let fake = FakeGcs::start().await;
    let store = store(&fake);
    let ran = Arc::new(AtomicUsize::new(0));
    let counts = ran.clone();
    let handler = post(move || async move {
        counts.fetch_add(1, Ordering::SeqCst);
        StatusCode::OK
    });
    let app = Router::new().route("/", handler.layer(IdempotentLayer::new("charge", store.clone())));
    let push = Push::json(&serde_json::json!({ "order": 1 }));
    // The completion must come within a second of the claim.
    let first = slowly_while(|| fake.put_off() == 0, push.send(&app)).await;
    assert_eq!((first.status, first.outcome), (StatusCode::OK, Some(Outcome::Ran)));
    let second = push.send(&app).await;
    assert_eq!((second.status, second.outcome), (StatusCode::NO_CONTENT, Some(Outcome::Duplicate)));
    assert!(fake.put_off() > 0, "the completion did not hit the rate limit, so the test proves nothing");
    assert_eq!(ran.load(Ordering::SeqCst), 1);
    report::test("fake-gcs", "a_push_with_a_quick_handler_is_recorded");
}

#[tokio::test]
async fn quick_steps_succeed_in_one_run() {
    let fake = FakeGcs::start().await;
    let work = async |lease: pushonce::Lease| {
        for step in ["reserve", "charge", "mail"] {
            lease.run_step(step, async |_| Ok::<_, String>(())).await?;
        }
        Ok(())
    };
    lock(key("po-1"), store(&fake)).run_with(work).await.unwrap();
    assert!(fake.put_off() <= 1, "{} writes were refused", fake.put_off());
    report::test("fake-gcs", "quick_steps_succeed_in_one_run");
}

#[tokio::test]
async fn a_claim_right_after_a_release_wins_within_seconds() {
    let fake = FakeGcs::start().await;
    let store = store(&fake);
    let key = key("po-1");
    let fails = async { Err::<(), _>("no".into()) };
    assert!(matches!(lock(&key, &store).run(fails).await, Err(RunError::Work(_))));
    assert_eq!(state(&store, &key).await, State::Released);
    let mut put_off = 0;
    let deadline = Deadline::until("the claim wins");
    loop {
        deadline.check();
        match lock(&key, &store).run(async { Ok(()) }).await {
            Ok(()) => break,
            // Retry, like a push that was answered 503.
            Err(RunError::Store(error)) if error.is_transient() && !error.may_have_written() => put_off += 1,
            other => panic!("after {put_off} times: {other:?}"),
        }
    }
    assert_eq!(state(&store, &key).await, State::Done);
    report::test("fake-gcs", "a_claim_right_after_a_release_wins_within_seconds");
}

#[tokio::test]
async fn a_rate_limited_write_has_not_happened() {
    let fake = FakeGcs::with_pace(Duration::from_secs(3600)).await;
    let version = written(store(&fake).swap(&key("k"), None, &record(1)).await.unwrap());
    // Another instance, which doesn't know of that write.
    let store = store(&fake);
    for seen in [None, Some(&version)] {
        let before = fake.put_off();
        let error = store.swap(&key("k"), seen, &record(1)).await.unwrap_err();
        assert!(error.is_transient() && !error.may_have_written(), "{error:?}");
        assert_eq!(fake.put_off(), before + 1);
    }
    assert_eq!(store.read(&key("k")).await.unwrap().unwrap().version, version);
    report::test("fake-gcs", "a_rate_limited_write_has_not_happened");
}

#[tokio::test]
async fn one_of_twenty_racing_writes_wins() {
    let fake = FakeGcs::without_pace().await;
    let store = store(&fake);
    for round in 0..50 {
        let key = key(round.to_string());
        let mut seen = None;
        for _ in 0..2 {
            let records: Vec<_> = (1..=RACERS).map(record).collect();
            let swaps = join_all(records.iter().map(|next| store.swap(&key, seen.as_ref(), next))).await;
            let mut winners: Vec<_> = swaps
                .into_iter()
                .filter_map(|swap| match swap.unwrap() {
                    Swap::Written(version) => Some(version),
                    Swap::Lost(Standing::Unknown) => None,
                    Swap::Lost(other) => panic!("a bucket can't know the current record: {other:?}"),
                })
                .collect();
            assert_eq!(winners.len(), 1, "round {round}");
            seen = winners.pop();
            assert_eq!(store.read(&key).await.unwrap().map(|stored| stored.version), seen);
        }
    }
    report::test("fake-gcs", "one_of_twenty_racing_writes_wins");
}

#[tokio::test]
async fn a_key_with_a_lost_answer_runs_once() {
    for cut in [Instead::CutBefore, Instead::CutAfter] {
        for at in 0..2 {
            let fake = FakeGcs::without_pace().await;
            let wire = FakeAnswers::before(&fake.host()).await;
            let store = Store::new(builder(&wire.host()).build().unwrap());
            assert_runs_once(&store, wire, cut, at).await;
        }
    }
    report::test("fake-gcs", "a_key_with_a_lost_answer_runs_once");
}

#[tokio::test]
async fn a_list_continues_over_the_servers_pages() {
    let fake = FakeGcs::without_pace().await;
    let store = builder(&fake.host()).build().unwrap();
    let mut keys: Vec<_> = (0..10).map(|at| key(at.to_string())).collect();
    keys.push(("mail", "a").into_key().unwrap());
    for key in &keys {
        let _ = store.swap(key, None, &record(1)).await.unwrap();
    }
    for limit in [2, 7, 100] {
        let mut all = list_keys(&store, &Filter::default(), limit).await;
        let mut right: Vec<_> = keys.iter().map(ToString::to_string).collect();
        all.sort();
        right.sort();
        assert_eq!(all, right, "{limit}");
    }
    report::test("fake-gcs", "a_list_continues_over_the_servers_pages");
}

#[tokio::test]
async fn a_server_without_conditional_writes_fails_the_check() {
    let fake = FakeGcs::without_pace().await;
    builder(&fake.host()).build().unwrap().check().await.unwrap();
    let wire = FakeAnswers::before(&fake.host()).await;
    wire.drop_header("x-goog-if-generation-match");
    let refused = builder(&wire.host()).build().unwrap().check().await.unwrap_err();
    assert!(matches!(refused, StoreError::Refused { .. }), "{refused:?}");
    assert!(refused.to_string().contains("can't replace an object on a condition"), "{refused}");

    // A store from the caller's client is checked before its first write.
    let client = fake_gcs::client(&wire.host()).build().unwrap();
    let store: Store = Arc::new(Bucket::new(Arc::new(client), "handed-in").unwrap()).into();
    let ran = lock(key("po-1"), &store).run(async { Ok(()) }).await;
    assert!(matches!(ran, Err(RunError::Store(StoreError::Refused { .. }))), "{ran:?}");
    assert!(store.read(&key("po-1")).await.unwrap().is_none());
    report::test("fake-gcs", "a_server_without_conditional_writes_fails_the_check");
}

#[tokio::test]
async fn an_object_is_readable_json() {
    let fake = FakeGcs::without_pace().await;
    let store = builder(&fake.host()).prefix("ledger/eu").build().unwrap();
    let _ = store.swap(&key("po-1"), None, &record(1)).await.unwrap();
    let found = store.list(&Filter::default(), &Page::default()).await.unwrap().found;
    assert_eq!(found.len(), 1);
    let hash = "a19de901db2bd3757edcb47545ffca7ad6418b310af301943081b91d46093e56";
    let object = fake.object(&format!("ledger/eu/orders/{hash}.json"));
    let (content_type, body) = object.expect("an object at the documented path");
    assert_eq!(content_type, "application/json");
    assert!(body.starts_with(b"{\n"));
    report::test("fake-gcs", "an_object_is_readable_json");
}

#[tokio::test]
async fn a_google_bucket_logs_its_write_limit() {
    let (log, _guard) = Log::capture();
    builder("127.0.0.1:1").build().unwrap();
    let warnings: Vec<_> = log.lines().into_iter().filter(|line| line.level == Level::WARN).collect();
    let said = format!("{warnings:?}");
    assert_eq!(warnings.len(), 1, "{said}");
    for part in [
        "about one write per second of one object",
        "GoogleCloudStorage(fake-bucket)",
        "another store for short work",
    ] {
        assert!(said.contains(part), "{said}");
    }
}

#[tokio::test]
async fn a_submission_waits_for_the_write_limit_of_its_key() {
    let fake = FakeGcs::start().await;
    let submitter = Submitter::new(store(&fake), FakeTopic::new(), "projects/p/topics/tasks");
    let submit = || submitter.submit("charge", &1).idempotency_key("k").send();
    let submitted = slowly_while(|| fake.put_off() == 0, submit()).await.unwrap();
    assert!(!submitted.duplicate && fake.put_off() > 0, "{submitted:?}");
    // The SHA-256 of `11.type:charge|1.k`.
    let key = "pushonce/idempotency/type:charge/a12ffb8a07715e01d05aa056f960ec33103bdb5839c1a993844ea3c797a250d1.json";
    let id = submitted.task.task_id.to_string();
    let task = format!("pushonce/tasks/{}/{id}.json", &id[id.len() - 1..]);
    for name in [key, &task] {
        let (_, body) = fake.object(name).unwrap_or_else(|| panic!("{name}"));
        let shown = serde_json::from_slice::<serde_json::Value>(&body).unwrap()["shown"].take();
        assert_eq!(
            (&shown["state"], &shown["task_id"]),
            (&"processing".into(), &id.clone().into()),
            "{name}"
        );
    }
    let again = submit().await.unwrap_err();
    assert!(matches!(again, SubmitError::InProgress { task_id, .. } if task_id == submitted.task.task_id));
    report::test("fake-gcs", "a_submission_waits_for_the_write_limit_of_its_key");
}
