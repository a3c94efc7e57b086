//! On Datastore, the handler adds the key's completion to its own transactional commit.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use gcloud_sdk::google::datastore::v1 as pb;
use gcloud_sdk::google::datastore::v1::commit_request::{Mode, TransactionSelector};
use gcloud_sdk::google::datastore::v1::datastore_client::DatastoreClient;
use gcloud_sdk::google::datastore::v1::key::PathElement;
use gcloud_sdk::google::datastore::v1::mutation::Operation;
use gcloud_sdk::google::datastore::v1::read_options::ConsistencyType;
use gcloud_sdk::google::datastore::v1::run_query_request::QueryType;
use gcloud_sdk::google::datastore::v1::transaction_options;
use gcloud_sdk::tonic::transport::Channel;
use pushonce::error::CommitError;
use pushonce::key::IntoKey as _;
use pushonce::store::record::{Ended, State};
use pushonce::store::{Backend as _, BoxError};
use pushonce::{IdempotentLayer, Lease, lock};
use pushonce_core::execution::DEFAULT_LEASE;
use pushonce_core::lease::Completion;
use pushonce_datastore::{CommitExt as _, Datastore};
use tokio::sync::oneshot;

use super::emulator::{Emulator, PROJECT};
use crate::clock::skip;
use crate::cutting_proxy::{Cut, Proxy};
use crate::support::{LONG_LEASE, WAIT_TIMEOUT};
use functional::aging::expire_lease;
use functional::on_both_emulators;
use pushonce_testing::support::reported::{DUPLICATE, RAN, RAN_LOUDLY, ROLLED_BACK, UNAVAILABLE, push};

/// A store, and a client for the handler's own entities.
struct Scene {
    store: Arc<Datastore>,
    namespace: String,
    api: DatastoreClient<Channel>,
}

impl Scene {
    async fn of(emulator: &Emulator) -> Arc<Self> {
        Self::through(emulator, &emulator.host).await
    }

    /// The handler connects to `host`, such as a proxy.
    async fn through(emulator: &Emulator, host: &str) -> Arc<Self> {
        let channel = Channel::from_shared(format!("http://{host}")).unwrap().connect_lazy();
        let api = DatastoreClient::new(channel);
        Arc::new(Self { store: Arc::new(emulator.store()), namespace: emulator.namespace.clone(), api })
    }

    fn layer(&self) -> IdempotentLayer {
        IdempotentLayer::new("orders", self.store.clone())
    }

    fn app<F, W>(self: &Arc<Self>, layer: IdempotentLayer, work: F) -> Router
    where
        F: FnOnce(Arc<Self>, Lease, u32) -> W + Clone + Send + Sync + 'static,
        W: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        super::router(self.clone(), layer, work)
    }

    /// A single-use transaction with one effect. The server chooses the entity's id, so that a repeat is visible.
    fn single_use(&self) -> pb::CommitRequest {
        let read_write = transaction_options::Mode::ReadWrite(transaction_options::ReadWrite::default());
        let options = pb::TransactionOptions { mode: Some(read_write) };
        self.request(TransactionSelector::SingleUseTransaction(options))
    }

    /// The same in a transaction that has begun and has read an entity.
    async fn begun(&self) -> Result<pb::CommitRequest, BoxError> {
        let request = pb::BeginTransactionRequest {
            project_id: PROJECT.into(),
            ..pb::BeginTransactionRequest::default()
        };
        let transaction = self.api.clone().begin_transaction(request).await?.into_inner().transaction;
        let read = pb::LookupRequest {
            project_id: PROJECT.into(),
            keys: vec![self.key(Some("an order"))],
            read_options: Some(pb::ReadOptions {
                consistency_type: Some(ConsistencyType::Transaction(transaction.clone())),
            }),
            ..pb::LookupRequest::default()
        };
        self.api.clone().lookup(read).await?;
        Ok(self.request(TransactionSelector::Transaction(transaction)))
    }

    fn request(&self, transaction: TransactionSelector) -> pb::CommitRequest {
        let effect = pb::Entity { key: Some(self.key(None)), ..pb::Entity::default() };
        pb::CommitRequest {
            project_id: PROJECT.into(),
            mode: Mode::Transactional.into(),
            transaction_selector: Some(transaction),
            mutations: vec![pb::Mutation {
                operation: Some(Operation::Insert(effect)),
                ..pb::Mutation::default()
            }],
            ..pb::CommitRequest::default()
        }
    }

    fn key(&self, name: Option<&str>) -> pb::Key {
        let id_type =
            name.map(|name| gcloud_sdk::google::datastore::v1::key::path_element::IdType::Name(name.into()));
        pb::Key {
            partition_id: Some(self.partition()),
            path: vec![PathElement { kind: "effect".into(), id_type }],
        }
    }

    fn partition(&self) -> pb::PartitionId {
        pb::PartitionId {
            project_id: PROJECT.into(),
            namespace_id: self.namespace.clone(),
            ..pb::PartitionId::default()
        }
    }

    async fn commit(&self, request: pb::CommitRequest) -> Result<(), BoxError> {
        self.api.clone().commit(request).await?;
        Ok(())
    }

    async fn effects(&self, emulator: &Emulator) -> usize {
        let kind = vec![pb::KindExpression { name: "effect".into() }];
        let request = pb::RunQueryRequest {
            project_id: PROJECT.into(),
            partition_id: Some(self.partition()),
            query_type: Some(QueryType::Query(pb::Query { kind, ..pb::Query::default() })),
            ..pb::RunQueryRequest::default()
        };
        let mut direct = DatastoreClient::connect(format!("http://{}", emulator.host)).await.unwrap();
        direct.run_query(request).await.unwrap().into_inner().batch.unwrap().entity_results.len()
    }

    async fn state_of(&self, id: &str) -> (State, Ended, u32) {
        let stored = self.store.read(&("orders", id).into_key().unwrap()).await.unwrap().unwrap();
        (stored.record.state, stored.record.ended, stored.record.runs)
    }
}

/// The effect of a message, committed with its key.
async fn effect(scene: Arc<Scene>, lease: Lease) -> Result<(), BoxError> {
    let completion = lease.completion::<Datastore>().await?;
    let mut request = scene.single_use();
    completion.execute(&mut request).await?;
    scene.commit(request).await
}

async fn an_effect_and_its_key_are_committed_together(emulator: Emulator) {
    let scene = Scene::of(&emulator).await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        let completion = lease.completion::<Datastore>().await?;
        let mut request = if run == 0 { scene.begun().await? } else { scene.single_use() };
        completion.execute(&mut request).await?;
        scene.commit(request).await
    });
    for (id, effects) in [("begun", 1), ("single use", 2)] {
        assert_eq!(push(&app, id).await, RAN, "{id}");
        assert_eq!(scene.state_of(id).await, (State::Done, Ended::Fresh, 0));
        assert_eq!(push(&app, id).await, DUPLICATE, "{id}");
        assert_eq!(scene.effects(&emulator).await, effects);
    }
}

/// Each run fails after one more step, and the last one commits the key too.
async fn each_step_is_committed_once(emulator: Emulator) {
    let scene = Scene::of(&emulator).await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        for number in 0..3 {
            let work = async |_| Ok::<_, BoxError>((scene.single_use(), run));
            assert_eq!(lease.run_step_in_transaction(format!("step {number}"), work).await?, number);
            if run == number {
                return Err("later".into());
            }
        }
        // One run can commit several steps and the key.
        for name in ["last", "very last"] {
            lease
                .run_step_in_transaction(name, async |_| Ok::<_, BoxError>((scene.single_use(), ())))
                .await?;
        }
        Ok(lease.commit(scene.single_use()).await?)
    });
    for effects in 1..=3 {
        assert_eq!(push(&app, "m").await, ROLLED_BACK);
        assert_eq!(scene.effects(&emulator).await, effects);
    }
    assert_eq!((push(&app, "m").await, push(&app, "m").await), (RAN, DUPLICATE));
    assert_eq!(scene.effects(&emulator).await, 6);
}

async fn a_datastore_rollback_is_nacked_despite_a_success(emulator: Emulator) {
    let scene = Scene::of(&emulator).await;
    let app = scene.app(scene.layer(), |scene, lease, run| async move {
        if run > 0 {
            return effect(scene, lease).await;
        }
        let completion = lease.completion::<Datastore>().await?;
        let mut request = scene.begun().await?;
        completion.execute(&mut request).await?;
        let Some(TransactionSelector::Transaction(transaction)) = request.transaction_selector else {
            panic!("a transaction that has begun");
        };
        let rollback =
            pb::RollbackRequest { project_id: PROJECT.into(), transaction, ..pb::RollbackRequest::default() };
        scene.api.clone().rollback(rollback).await?;
        Ok(())
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    assert_eq!(scene.state_of("m").await, (State::Released, Ended::Failed, 1));
    assert_eq!(push(&app, "m").await, RAN);
    assert_eq!(push(&app, "m").await, DUPLICATE);
    assert_eq!(scene.effects(&emulator).await, 1);
}

async fn a_replaced_holder_commits_nothing(emulator: Emulator) {
    for careless in [false, true] {
        let scene = Scene::of(&emulator).await;
        let id = format!("m-{careless}");
        let (begun, has_begun) = oneshot::channel();
        let begun = Arc::new(std::sync::Mutex::new(Some(begun)));
        let app = scene.app(scene.layer().lease(LONG_LEASE), move |scene, lease, _| async move {
            let completion = lease.completion::<Datastore>().await?;
            let mut request = scene.single_use();
            completion.execute(&mut request).await?;
            begun.lock().unwrap().take().unwrap().send(()).unwrap();
            let replaced = async {
                while scene.store.read(lease.key()).await.unwrap().unwrap().record.fence == lease.fence() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            };
            tokio::time::timeout(WAIT_TIMEOUT, replaced).await?;
            let committed = scene.commit(request).await;
            assert!(committed.is_err(), "a replaced holder has committed");
            if careless { Ok(()) } else { committed }
        });
        let old_holder = tokio::spawn({
            let id = id.clone();
            async move { push(&app, &id).await }
        });
        has_begun.await.unwrap();
        let (go, gone) = oneshot::channel::<()>();
        // Another instance.
        let store = pushonce_testing::chaos::Chaos::new(&scene.store);
        let key = ("orders", id.as_str()).into_key().unwrap();
        expire_lease(&scene.store.clone().into(), &key).await;
        let new_holder = tokio::spawn(async move {
            lock(key, &store).wait(WAIT_TIMEOUT).run(async move { Ok(gone.await?) }).await
        });
        assert_eq!(old_holder.await.unwrap(), UNAVAILABLE, "{careless}");
        assert_eq!(scene.state_of(&id).await, (State::Claimed, Ended::Unknown, 1));
        go.send(()).unwrap();
        new_holder.await.unwrap().unwrap();
        assert_eq!(scene.effects(&emulator).await, 0);
    }
}

async fn a_commit_after_the_answer_fails(emulator: Emulator) {
    let scene = Scene::of(&emulator).await;
    let kept = Arc::new(std::sync::Mutex::new(None));
    let keep = kept.clone();
    let app = scene.app(scene.layer(), move |scene, lease, _| async move {
        let completion = lease.completion::<Datastore>().await?;
        let mut request = scene.single_use();
        completion.execute(&mut request).await?;
        *keep.lock().unwrap() = Some(request);
        Ok(())
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
    let late = kept.lock().unwrap().take().unwrap();
    scene.commit(late).await.expect_err("the version has changed");
    assert_eq!((scene.effects(&emulator).await, scene.state_of("m").await.0), (0, State::Released));
}

async fn an_error_after_the_commit_is_acked_and_logged(emulator: Emulator) {
    let scene = Scene::of(&emulator).await;
    let app = scene.app(scene.layer(), |scene, lease, _| async move {
        effect(scene, lease).await?;
        Err("after the commit".into())
    });
    assert_eq!(push(&app, "m").await, RAN_LOUDLY);
    assert_eq!(push(&app, "m").await, DUPLICATE);
    assert_eq!((scene.effects(&emulator).await, scene.state_of("m").await.0), (1, State::Done));
}

async fn a_lost_commit_answer_trusts_the_record(emulator: Emulator) {
    for (cut, careless) in
        [(Cut::Before, false), (Cut::Before, true), (Cut::Silent, false), (Cut::Silent, true)]
    {
        // Only the handler uses the proxy. Its commit contains the kind `effect`.
        let proxy = Arc::new(Proxy::start(emulator.host.clone()).await);
        let scene = Scene::through(&emulator, &proxy.host()).await;
        let before = scene.effects(&emulator).await;
        let app = scene.app(scene.layer(), move |scene, lease, run| async move {
            if run == 0 {
                proxy.cut_next(cut, "effect");
            }
            let has_arrived = async {
                while scene.state_of(lease.key().text()).await.0 != State::Done {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            let is_silent = run == 0 && cut == Cut::Silent;
            let committed = tokio::select! {
                committed = effect(scene.clone(), lease.clone()) => committed,
                () = has_arrived, if is_silent => Err("no response".into()),
            };
            assert!(proxy.was_cut() && committed.is_err() == (run == 0), "{committed:?}");
            if careless { Ok(()) } else { committed }
        });
        let id = format!("{cut:?}-{careless}");
        let (first, again) = match (cut, careless) {
            (Cut::Before, _) => (ROLLED_BACK, RAN),
            (_, true) => (RAN, DUPLICATE),
            (_, false) => (RAN_LOUDLY, DUPLICATE),
        };
        assert_eq!(push(&app, &id).await, first, "{id}");
        assert_eq!(push(&app, &id).await, again, "{id}");
        assert_eq!(scene.effects(&emulator).await, before + 1, "{id}");
        assert_eq!(scene.state_of(&id).await.0, State::Done);
    }
}

async fn a_commit_without_a_transaction_is_refused(emulator: Emulator) {
    let scene = Scene::of(&emulator).await;
    let app = scene.app(scene.layer(), |scene, lease, _| async move {
        let completion: Completion<Datastore> = lease.completion::<Datastore>().await?;
        let good = scene.single_use();
        for bad in [
            pb::CommitRequest { mode: Mode::NonTransactional.into(), ..good.clone() },
            pb::CommitRequest { transaction_selector: None, ..good.clone() },
            pb::CommitRequest { database_id: "other".into(), ..good.clone() },
            pb::CommitRequest { project_id: "other".into(), ..good.clone() },
        ] {
            let mut request = bad.clone();
            let refused = completion.execute(&mut request).await.unwrap_err();
            assert!(matches!(refused, CommitError::RolledBack { source: Some(_) }), "{refused:?}");
            assert_eq!(request, bad);
        }
        Ok(())
    });
    assert_eq!(push(&app, "m").await, ROLLED_BACK);
}

async fn a_renewed_lease_commits(emulator: Emulator) {
    let scene = Scene::of(&emulator).await;
    let app = scene.app(scene.layer(), |scene, lease, _| async move {
        // Wait for a renewal, so that the claim's first version is outdated.
        let version =
            async || scene.store.read(lease.key()).await.map(|stored| stored.map(|found| found.version));
        let claimed = version().await?;
        skip(DEFAULT_LEASE / 3).await;
        let renewed = async {
            while version().await? == claimed {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Ok::<_, BoxError>(())
        };
        tokio::time::timeout(WAIT_TIMEOUT, renewed).await??;
        effect(scene.clone(), lease).await
    });
    assert_eq!(push(&app, "m").await, RAN);
    assert_eq!(push(&app, "m").await, DUPLICATE);
    assert_eq!(scene.effects(&emulator).await, 1);
}

async fn a_run_that_has_lost_its_entity_commits_nothing(emulator: Emulator) {
    let scene = Scene::of(&emulator).await;
    let store = pushonce::Store::from(scene.store.clone());
    let layer = super::serial(&store);
    let app = scene.app(layer, move |scene, lease, run| async move {
        super::freeze(&store, &lease, run == 0).await?;
        Ok(lease.commit(scene.single_use()).await?)
    });
    for (outcome, effects) in [("failed", 0), ("ran", 1)] {
        assert_eq!((super::outcome(&app, "m").await, scene.effects(&emulator).await), (outcome, effects));
    }
}

/// The paused run has opened the connection that the other event needs.
async fn a_rehearsal_overlaps_two_runs(emulator: Emulator) {
    use pushonce_testing::{Effects, Push, rehearse_together};
    let app = async |effects: Effects| {
        let handler = async move |pushonce::PubSub(name): pushonce::PubSub<String>| -> pushonce::Result {
            effects.record(format!("{name} reads"));
            effects.may_fail("busy")?;
            effects.record(format!("{name} writes"));
            Ok(pushonce::Ack)
        };
        let layer = IdempotentLayer::new("orders", Arc::new(Emulator::at(&emulator.host).store()));
        Router::new().route("/", axum::routing::post(handler).layer(layer))
    };
    let has_overlapped = std::cell::Cell::new(false);
    let note = |run: &pushonce_testing::History| {
        has_overlapped
            .set(has_overlapped.get() || run.effects == ["a reads", "b reads", "b writes", "a writes"]);
        true
    };
    rehearse_together([("a", Push::json("a")), ("b", Push::json("b"))], app).check(note).await;
    assert!(has_overlapped.get());
}

on_both_emulators! {
    a_rehearsal_overlaps_two_runs
    a_run_that_has_lost_its_entity_commits_nothing
    an_effect_and_its_key_are_committed_together
    each_step_is_committed_once
    a_datastore_rollback_is_nacked_despite_a_success
    a_replaced_holder_commits_nothing
    a_commit_after_the_answer_fails
    an_error_after_the_commit_is_acked_and_logged
    a_lost_commit_answer_trusts_the_record
    a_commit_without_a_transaction_is_refused
    a_renewed_lease_commits
}
