//! Redis: a single server (`PUSHONCE_TEST_REDIS`), a promoted replica, and a cluster of three nodes.

use pushonce::Store;
use std::sync::{Arc, Mutex, OnceLock};

use pushonce::key::{IntoKey, Key};
use pushonce::store::{Backend, BoxFuture};
use pushonce_redis::Redis;
use pushonce_testing::laws::{LAWS, Law, Reports, Subject, Waiver};
use tokio::runtime::Runtime;

use crate::laws::forwarder::Forwarder;
use crate::laws::redis_server::{RedisCluster, RedisServer};
use crate::laws::{report, waivers};
use crate::redis::{fresh, name, shared, with_prefix};

struct OnRedis {
    server: &'static str,
    store: Arc<Redis>,
    raw: Raw,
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
        Self { server, store, raw }
    }

    fn single() -> Self {
        Self::at("redis", shared())
    }

    fn cluster() -> Self {
        static CLUSTER: OnceLock<RedisCluster> = OnceLock::new();
        Self::at("redis-cluster", CLUSTER.get_or_init(RedisCluster::start).url())
    }

    /// A store that wrote to the old primary and now meets the promoted replica.
    async fn promoted() -> Self {
        static FAILOVER: OnceLock<Failover> = OnceLock::new();
        // On another thread, because a runtime can't block inside a runtime.
        let failover = FAILOVER.get_or_init(|| std::thread::spawn(Failover::start).join().unwrap());
        let connected = failover.connected.lock().unwrap().pop();
        let Connected { store, raw, .. } = connected.expect("one store for each law");
        // Its open connection leads to the old primary, which is a replica now.
        let error = store.read(&before()).await.unwrap_err();
        assert!(error.is_transient() && error.to_string().contains("READONLY"), "{error}");
        let stored = store.read(&before()).await.unwrap();
        assert!(stored.is_some(), "the record from before the failover is lost");
        Self { server: "redis-failover", store, raw }
    }
}

fn before() -> Key {
    "written before the failover".into_key().unwrap()
}

/// A primary that has failed over to its replica, and stores that were connected before.
struct Failover {
    _servers: [RedisServer; 2],
    /// Keeps the old connections open.
    _runtime: Runtime,
    connected: Mutex<Vec<Connected>>,
}

struct Connected {
    store: Arc<Redis>,
    raw: Raw,
    _endpoint: Forwarder,
}

impl Failover {
    fn start() -> Self {
        let old = RedisServer::start(&[]);
        let new = old.replica();
        let runtime = Runtime::new().unwrap();
        let connected: Vec<_> = LAWS.iter().map(|_| Connected::to(&old, &new, &runtime)).collect();
        for connected in &connected {
            connected._endpoint.switch(new.port);
        }
        new.promote(&old);
        Self { _servers: [old, new], _runtime: runtime, connected: Mutex::new(connected) }
    }
}

impl Connected {
    fn to(old: &RedisServer, new: &RedisServer, runtime: &Runtime) -> Self {
        let endpoint = Forwarder::to(old.port);
        let raw = Raw::of(new.url());
        let store = Arc::new(with_prefix(endpoint.url(), &raw.prefix));
        let written: Store = store.clone().into();
        runtime.block_on(pushonce::lock(before(), &written).run(async { Ok(()) })).unwrap();
        Self { store, raw, _endpoint: endpoint }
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

mod failover {
    pushonce_testing::laws!(super::OnRedis::promoted().await);
}

mod cluster {
    pushonce_testing::laws!(super::OnRedis::cluster());
}

#[test]
fn the_newest_valkey_conforms() {
    super::check_all(|| {
        Box::pin(async {
            Arc::new(OnRedis::at("valkey", functional::sql::variable("PUSHONCE_TEST_VALKEY"))) as _
        })
    });
}
