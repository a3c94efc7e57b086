//! Runs instances of the example `orders` on one store, with one vendor, and sends pushes to them.

use std::time::Duration;

use functional::wait::{self, DEADLINE};
use pushonce::key::IntoKey as _;
use pushonce::store;
use pushonce::store::Version;
use pushonce_testing::Push;
use pushonce_testing::support::deadline::Deadline;
use tokio::task::JoinHandle;

use crate::surroundings::client;
use crate::surroundings::process::Instance;
use crate::surroundings::server::Server;
use crate::surroundings::supplier::Supplier;

/// Pushes a message and returns the outcome; `None` if there was no answer. Hangs up on drop.
pub(crate) fn push(to: &Instance, message: &Push) -> impl Future<Output = Option<String>> + use<> {
    let answer = client::send(to.address(), message.request());
    async { Some(answer.await.ok()?.headers().get("pushonce-outcome")?.to_str().unwrap().to_owned()) }
}

/// Pushes a message until it is acked and returns the outcome.
pub(crate) async fn push_until_acked(to: &Instance, message: &Push) -> String {
    let acked = async || push(to, message).await.filter(|outcome| ["ran", "duplicate"].contains(&&**outcome));
    wait::poll(DEADLINE, Duration::from_millis(20), acked).await.expect("the message is acked")
}

pub(crate) fn message(id: &str) -> Push {
    Push::empty().id(id)
}

/// The Redis of the instances, and the vendor that they call for each message.
pub(crate) struct Fleet {
    redis: Server,
    pub(crate) vendor: Supplier,
}

impl Fleet {
    pub(crate) async fn start() -> Self {
        Self { redis: Server::start("redis").await, vendor: Supplier::start().await }
    }

    pub(crate) async fn instance(&self, name: &str, lease: &str, variables: &[(&str, &str)]) -> Instance {
        let (store, vendor) = (self.redis.url(), self.vendor.url("/"));
        let own = [("PUSHONCE_STORE", &*store), ("SUPPLIER_URL", &vendor), ("PUSHONCE_LEASE_SECONDS", lease)];
        let variables = [&own[..], variables].concat();
        Instance::start("orders", name, &variables).await
    }

    /// Pushes a message until its handler has called the vendor, which answers only when it is released.
    pub(crate) async fn begin(&self, instance: &Instance, id: &str) -> JoinHandle<Option<String>> {
        let before = self.vendor.effects().len();
        self.vendor.hold();
        let deadline = Deadline::until("the handler has begun");
        loop {
            deadline.check();
            let mut pushed = tokio::spawn(push(instance, &message(id)));
            tokio::select! {
                _ = self.vendor.await_effects(DEADLINE, |effects| effects.len() > before) => return pushed,
                // A claim has a third of its lease, which may be short. Pub/Sub would deliver the message again.
                outcome = &mut pushed => {
                    let outcome = outcome.unwrap();
                    assert!(matches!(outcome.as_deref(), Some("unavailable" | "in-progress")), "{outcome:?}");
                }
            }
        }
    }

    pub(crate) async fn version(&self, id: &str) -> Version {
        let store = store::connect(&self.redis.url()).unwrap();
        store.read(&("messages", id).into_key().unwrap()).await.unwrap().unwrap().version
    }
}
