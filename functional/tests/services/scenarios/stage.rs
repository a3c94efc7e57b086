//! The set-up of a scenario: a store, the Pub/Sub emulator, a supplier, and instances of the service.

use functional::wait::{self, DEADLINE};
use pushonce::Store;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use pushonce::key::{IntoKey, Key};
use pushonce::store::Stored;
use pushonce::store::record::State;

use crate::leases::LONG_LEASE;
use crate::scenarios::client::InFlight;
use crate::scenarios::front::Front;
use crate::scenarios::process::Instance;
use crate::scenarios::pubsub::{Message, PubSub, Push};
use crate::scenarios::site::Site;
use crate::scenarios::supplier::Supplier;
use crate::scenarios::{client, report};

pub(crate) const POLL: Duration = Duration::from_millis(50);

pub(crate) struct Stage {
    scenario: &'static str,
    /// The server with the records.
    pub(crate) site: Site,
    /// A store on the same records, for checks.
    pub(crate) store: Store,
    /// The outside service that the handlers call.
    pub(crate) supplier: Supplier,
    pub(crate) pubsub: PubSub,
    subscriptions: Mutex<Vec<&'static str>>,
}

impl Stage {
    pub(crate) async fn set(scenario: &'static str, site: Site) -> Self {
        Self {
            scenario,
            store: site.store(),
            site,
            supplier: Supplier::start().await,
            pubsub: PubSub::from_env(scenario).await,
            subscriptions: Mutex::default(),
        }
    }

    /// Starts an instance of the service, whose leases expire only when they are aged.
    pub(crate) async fn instance(&self, name: &str) -> Instance {
        self.instance_with_lease(name, LONG_LEASE).await
    }

    pub(crate) async fn instance_with_lease(&self, name: &str, lease: Duration) -> Instance {
        let mut variables = self.site.variables();
        variables.extend([
            ("SUPPLIER_URL", self.supplier.url("/supply")),
            ("PUSHONCE_LEASE_SECONDS", lease.as_secs().to_string()),
            ("PUSHONCE_TTL_SECONDS", "3600".to_owned()),
            // The tests search the logs.
            ("NO_COLOR", "1".to_owned()),
        ]);
        let variables: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
        Instance::start("orders", name, &variables).await
    }

    /// Creates a push subscription, which `passed` deletes.
    pub(crate) async fn subscribe(&self, name: &'static str, topic: &str, endpoint: &str, options: Push) {
        self.pubsub.push(name, topic, endpoint, options).await;
        self.subscriptions.lock().expect("no test panics with this lock").push(name);
    }

    /// Creates the topic `orders`, with a subscription that pushes to this endpoint.
    pub(crate) async fn push_orders_to(&self, endpoint: &str, options: Push) {
        self.pubsub.topic("orders").await;
        self.subscribe("charge", "orders", endpoint, options).await;
    }

    /// Publishes order `po-1` to a new topic whose subscription pushes to the front. Returns the message id.
    pub(crate) async fn publish_to(&self, front: &Front, options: Push) -> String {
        self.push_orders_to(&front.url("/"), options).await;
        self.pubsub.publish("orders", order("po-1")).await
    }

    /// Sends the scenario's first push, and waits until the supplier holds the request of its handler.
    pub(crate) async fn begin(&self, on: &Instance, request: Request<Bytes>) -> InFlight {
        self.supplier.hold();
        let pushed = client::send_in_background(on.address(), request);
        self.supplier.await_effects(DEADLINE, |effects| effects.len() == 1).await;
        pushed
    }

    /// Waits until the key's record has this state, and returns it.
    pub(crate) async fn await_state(&self, key: &Key, state: State) -> Stored {
        let mut last = None;
        let reached = wait::poll(DEADLINE, POLL, async || {
            last = self.store.read(key).await.expect("the store answers");
            last.clone().filter(|stored| stored.record.state == state)
        });
        reached.await.unwrap_or_else(|| panic!("{key} is not {state:?} after {DEADLINE:?}: {last:?}"))
    }

    pub(crate) async fn record(&self, key: &Key) -> Stored {
        self.store.read(key).await.expect("the store answers").expect("the key has a record")
    }

    /// Counts the scenario as passed. Call it at the end.
    pub(crate) async fn passed(self) {
        let subscriptions = self.subscriptions.into_inner().expect("no test panics with this lock");
        let pushed = !subscriptions.is_empty();
        for subscription in subscriptions {
            self.pubsub.delete(subscription).await;
        }
        report::test(self.site.name, self.scenario);
        if pushed {
            report::test("pubsub-emulator", self.scenario);
        }
    }
}

/// A key of the consumers `messages` (route `/`), `status` (route `/status`) or `orders`.
pub(crate) fn key(consumer: &str, text: &str) -> Key {
    (consumer, text).into_key().expect("a key")
}

/// Waits for the response to a push, and returns its status and outcome.
pub(crate) async fn finish(push: InFlight) -> (u16, String) {
    client::status_and_outcome(&push.answer().await.expect("an answer"))
}

/// A push of a message of order `po-1` with this id.
pub(crate) fn by_hand(path: &str, message_id: &str) -> Request<Bytes> {
    order("po-1").request(path, message_id, 1)
}

pub(crate) fn order(po_id: &str) -> Message {
    Message::new(format!("{{\"po_id\":\"{po_id}\"}}")).attribute("po_id", po_id)
}

/// Writes a test for each scenario and server: every server that several processes can share, both emulators of
/// Datastore, or only one.
macro_rules! scenarios {
    ($(on every: $($every:ident)*;)? $(on both: $($both:ident)*;)? $(on one: $($one:ident)*)?) => {
        mod datastore_emulator {
            crate::scenarios::stage::scenarios!(@ datastore_emulator $($($every)*)? $($($both)*)? $($($one)*)?);
        }
        mod firestore_emulator {
            crate::scenarios::stage::scenarios!(@ firestore_emulator $($($every)*)? $($($both)*)?);
        }
        $(crate::scenarios::stage::scenarios! { [redis postgres sqlite mariadb s3 fake_gcs] [$($every)*] })?
    };
    ([$($server:ident)*] $scenarios:tt) => {
        $(mod $server { crate::scenarios::stage::scenarios! { $server $scenarios } })*
    };
    ($server:ident [$($scenario:ident)*]) => {
        crate::scenarios::stage::scenarios!(@ $server $($scenario)*);
    };
    (@ $server:ident $($scenario:ident)*) => {
        $(
            #[tokio::test]
            async fn $scenario() {
                let site = crate::scenarios::site::Site::$server().await;
                let stage = crate::scenarios::stage::Stage::set(stringify!($scenario), site).await;
                super::$scenario(&stage).await;
                stage.passed().await;
            }
        )*
    };
}
pub(crate) use scenarios;
