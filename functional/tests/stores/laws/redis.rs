//! Redis: a single server, a promoted replica, and a cluster of three nodes.

use pushonce::Store;
use std::sync::{Arc, Mutex};

use pushonce::key::{IntoKey, Key};
use pushonce::store::{Backend, BoxFuture};
use pushonce_redis::Redis;
use pushonce_testing::laws::{LAWS, Law, Reports, Subject, Waiver};

use crate::laws::forwarder::Forwarder;
use crate::laws::redis_server::{RedisCluster, RedisServer};
use crate::laws::{report, waivers};
use crate::redis::{fresh, name, with_prefix};

struct OnRedis {
    server: &'static str,
    store: Arc<Redis>,
    raw: Raw,
    _own: Option<RedisServer>,
}

/// Access to the same records without the store.
struct Raw {
    url: String,
    prefix: String,
}

impl Raw {
    fn of(url: impl Into<String>) -> Self {
        Self { url: url.into(), prefix: fresh() }
    }

    async fn delete(&self, key: &Key) {
        let mut delete = redis::cmd("DEL");
        delete.arg(name(&self.prefix, key));
        if self.url.contains("cluster=true") {
            let client = redis::cluster::ClusterClient::new([&*self.url]).unwrap();
            delete.exec_async(&mut client.get_async_connection().await.unwrap()).await.unwrap();
        } else {
            let client = redis::Client::open(&*self.url).unwrap();
            delete.exec_async(&mut client.get_multiplexed_async_connection().await.unwrap()).await.unwrap();
        }
    }
}

impl OnRedis {
    fn at(server: &'static str, url: String) -> Self {
        let raw = Raw::of(url);
        let store = Arc::new(with_prefix(&raw.url, &raw.prefix));
        Self { server, store, raw, _own: None }
    }

    /// On a server of its own, because a list scans the keys of all other tests too.
    fn single() -> Self {
        let server = RedisServer::start(&[]);
        let subject = Self::at("redis", server.url());
        Self { _own: Some(server), ..subject }
    }
}

impl Subject for OnRedis {
    fn store(&self) -> Store {
        self.store.clone().into()
    }

    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
        Box::pin(self.raw.delete(key))
    }

    fn reports_current(&self) -> Reports {
        Reports::Swaps
    }

    fn waives(&self) -> &'static [Waiver] {
        waivers::of(self.server)
    }

    fn passed(&self, law: &Law) {
        report::law(self.server, law.name());
    }

    fn waived(&self, law: &Law, _: &str) {
        report::waived(self.server, law.name());
    }
}

mod single {
    pushonce_testing::laws!(super::OnRedis::single());
}

/// Each law gets a store that wrote to the old primary, and then meets the promoted replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_replica_conforms() {
    let old = RedisServer::start(&[]);
    let new = old.replica();
    let endpoint = Forwarder::to(old.port);
    let key = "written before the failover".into_key().unwrap();
    let mut subjects = Vec::new();
    for _ in LAWS {
        let raw = Raw::of(new.url());
        let store = Arc::new(with_prefix(endpoint.url(), &raw.prefix));
        pushonce::lock(&key, &store).run(async { Ok(()) }).await.unwrap();
        subjects.push(OnRedis { server: "redis-failover", store, raw, _own: None });
    }
    endpoint.switch(new.port);
    new.promote(&old);
    for OnRedis { store, .. } in &subjects {
        // Its open connection leads to the old primary, which is a replica now.
        let error = store.read(&key).await.unwrap_err();
        assert!(error.is_transient() && error.to_string().contains("READONLY"), "{error}");
        assert!(store.read(&key).await.unwrap().is_some(), "the record from before the failover is lost");
    }
    let subjects = Mutex::new(subjects);
    super::check_all(async || subjects.lock().unwrap().pop().expect("one store for each law")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_conforms() {
    let cluster = RedisCluster::start();
    super::check_all(async || OnRedis::at("redis-cluster", cluster.url())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_valkey_conforms() {
    let url = functional::sql::variable("PUSHONCE_TEST_VALKEY");
    super::check_all(async || OnRedis::at("valkey", url.clone())).await;
}
