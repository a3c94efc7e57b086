//! On Firestore, the handler's writes and the key's completion are one commit.

use std::sync::Arc;

use axum::Router;
use functional::firestore::{DATABASE, Native};
use pushonce::error::CommitError;
use pushonce::store::{Backend as _, BoxError};
use pushonce::{IdempotentLayer, Lease};
use pushonce_datastore::firestore::v1::precondition::ConditionType;
use pushonce_datastore::firestore::v1::write::Operation;
use pushonce_datastore::firestore::{CommitExt as _, Firestore, v1};
use pushonce_testing::support::reported::{DUPLICATE, RAN, ROLLED_BACK, push};

use crate::cutting_proxy::{Cut, Proxy};

/// A service whose store connects to `host`. Its handler gets the number of the run.
fn app<W>(
    native: &Native,
    host: &str,
    work: impl Fn(Native, Lease, u32) -> W + Clone + Send + Sync + 'static,
) -> Router
where
    W: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let layer = IdempotentLayer::new("orders", Arc::new(native.builder(host).build().unwrap()));
    super::router(native.clone(), layer, work)
}

async fn counts(native: &Native) -> Vec<usize> {
    native.counters().await.into_values().collect()
}

#[tokio::test]
async fn writes_and_their_key_are_committed_together() {
    let native = Native::start();
    let app = app(&native, &native.host, async |native, lease, run| {
        let mut request = native.increment("stock");
        if run == 0 {
            request.database.clear();
        } else {
            let begin = v1::BeginTransactionRequest { database: DATABASE.into(), ..Default::default() };
            let begin = functional::firestore::as_owner(begin);
            request.transaction = native.raw().begin_transaction(begin).await?.into_inner().transaction;
        }
        Ok(lease.commit(request).await?)
    });
    for (id, count) in [("alone", 1), ("in a transaction", 2)] {
        assert_eq!((push(&app, id).await, push(&app, id).await), (RAN, DUPLICATE), "{id}");
        assert_eq!(counts(&native).await, [count]);
    }
}

#[tokio::test]
async fn each_step_is_committed_once() {
    let native = Native::start();
    let app = app(&native, &native.host, async |native, lease, run| {
        let first = lease
            .run_step_in_transaction("a", async |_| Ok::<_, BoxError>((native.increment("a"), run)))
            .await?;
        assert_eq!(first, 0);
        if run == 0 {
            return Err("later".into());
        }
        lease.run_step_in_transaction("b", async |_| Ok::<_, BoxError>((native.increment("b"), ()))).await?;
        Ok(lease.commit(native.increment("c")).await?)
    });
    assert_eq!((push(&app, "m").await, counts(&native).await), (ROLLED_BACK, vec![1]));
    assert_eq!((push(&app, "m").await, push(&app, "m").await), (RAN, DUPLICATE));
    assert_eq!(counts(&native).await, [1, 1, 1]);
}

#[tokio::test]
async fn a_false_precondition_of_the_handler_commits_nothing() {
    let native = Native::start();
    let app = app(&native, &native.host, async |native, lease, run| {
        let mut request = native.increment("stock");
        request.writes.extend(native.increment("order").writes);
        let exists = ConditionType::Exists(run == 0);
        request.writes[1].current_document = Some(v1::Precondition { condition_type: Some(exists) });
        let committed = lease.commit(request).await;
        assert_eq!(matches!(committed, Err(CommitError::RolledBack { .. })), run == 0, "{committed:?}");
        Ok(())
    });
    assert_eq!((push(&app, "m").await, counts(&native).await), (ROLLED_BACK, vec![]));
    assert_eq!((push(&app, "m").await, counts(&native).await), (RAN, vec![1, 1]));
}

#[tokio::test]
async fn a_replaced_holder_commits_nothing() {
    let native = Native::start();
    let app = app(&native, &native.host, async |native, lease, _| {
        let mut request = native.increment("stock");
        lease.completion::<Firestore>().await?.execute(&mut request).await?;
        let (store, key) = (native.store(), lease.key());
        let seen = store.read(key).await?.unwrap();
        let _ = store.swap(key, Some(&seen.version), &functional::emulator::record(7)).await?;
        let refused = native.raw().commit(functional::firestore::as_owner(request)).await.unwrap_err();
        assert!(refused.message().contains("base version"), "{refused:?}");
        Ok(())
    });
    assert_ne!(push(&app, "m").await, RAN);
    assert_eq!(counts(&native).await, [0; 0]);
}

#[tokio::test]
async fn a_commit_without_a_response_counts_once() {
    for cut in [Cut::Before, Cut::Silent] {
        let native = Native::start();
        let proxy = Proxy::start(native.host.clone()).await;
        proxy.cut_next(cut, "counters");
        let host = proxy.host();
        let app =
            app(&native, &host, async |native, lease, _| Ok(lease.commit(native.increment("stock")).await?));
        push(&app, "m").await;
        push(&app, "m").await;
        assert!(proxy.was_cut());
        assert_eq!((push(&app, "m").await, counts(&native).await), (DUPLICATE, vec![1]), "{cut:?}");
    }
}

#[tokio::test]
async fn writes_outside_the_handlers_documents_are_refused() {
    let native = Native::start();
    let app = app(&native, &native.host, async |native, lease, _| {
        let completion = lease.completion::<Firestore>().await?;
        let deleting = |name: String| {
            let write = v1::Write { operation: Some(Operation::Delete(name)), ..Default::default() };
            v1::CommitRequest { writes: vec![write], ..Default::default() }
        };
        let other = "projects/p1/databases/other";
        for (bad, expected) in [
            (v1::CommitRequest { database: other.into(), ..native.increment("a") }, "another database"),
            (deleting(format!("{other}/documents/app/a")), "must begin with"),
            (deleting("orders/1".into()), "must begin with"),
            (deleting(native.name("a")), "the store's own collection"),
        ] {
            let mut request = bad.clone();
            let refused = completion.execute(&mut request).await.unwrap_err();
            assert!(format!("{refused:?}").contains(expected), "{refused:?}");
            assert_eq!(request, bad);
        }
        Ok(())
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
}

#[tokio::test]
async fn a_run_that_has_lost_its_entity_commits_nothing() {
    let native = Native::start();
    let store = pushonce::Store::new(native.store());
    let layer = super::serial(&store);
    let app = super::router(native.clone(), layer, async move |native, lease, run| {
        super::freeze(&store, &lease, run == 0).await?;
        Ok(lease.commit(native.increment("stock")).await?)
    });
    assert_eq!((super::outcome(&app, "m").await, counts(&native).await), ("failed", vec![]));
    assert_eq!((super::outcome(&app, "m").await, counts(&native).await), ("ran", vec![1]));
}
