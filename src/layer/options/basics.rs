//! The options that every route needs.

use std::sync::Arc;

use super::{IdempotentLayer, Options};
use crate::key_rule::KeyRule;
use crate::layer::any_body::AnyBody;
use crate::layer::config::{Config, InvalidLayer};
use crate::sender::Sender;
use crate::sizing::Sizing;
use pushonce_core::__private::env::Env;
use pushonce_core::execution::Settings;
use pushonce_core::store::Store;

/// Cloud Run's default request timeout is 300 s, and a handler that outlives its request loses its CPU.
const CLOUD_RUN_TIME_LIMIT: std::time::Duration = std::time::Duration::from_secs(270);

/// # Every route
impl IdempotentLayer {
    /// A layer that runs the handler once for each message id. It reads [the environment](Self#the-environment).
    pub fn new(consumer: impl AsRef<str>, store: impl Into<Store>) -> Self {
        let defaults = Self::without_env(consumer, store).options;
        let mut options = Options { reads_env: true, subscription: Sizing::from_env(), ..defaults };
        let env = Env::read();
        if env.is_cloud_run_service {
            options.settings.time_limit = CLOUD_RUN_TIME_LIMIT;
        }
        if let Ok(Some(Sizing { lease, time_limit, ttl, .. })) = options.subscription {
            let time_limit =
                if matches!(env.sizing[1], Ok(Some(_))) { time_limit } else { options.settings.time_limit };
            options.settings = Settings { lease, time_limit, ttl, ..options.settings };
        }
        Self { options }
    }

    /// Treats a 2xx as a failure if it is a whole HTML page, such as a login page, so that the sender retries. This is the
    /// default.
    pub fn strict(mut self) -> Self {
        self.options.is_strict = true;
        self
    }

    /// Turns [`strict`](Self::strict) off, for a handler whose success is an HTML page. A step that fails or doesn't finish
    /// still fails the run, unless the handler calls [`accept_failure`](crate::Lease::accept_failure).
    pub fn lenient(mut self) -> Self {
        self.options.is_strict = false;
        self
    }

    /// Sets the rule that finds a message's key. Pass a pointer into the JSON data, such as `"/order/id"`, or a [`KeyRule`],
    /// such as [`attribute`](crate::key::attribute). The default is [`message_id`](crate::key::message_id), so a message that is
    /// published twice gets two keys.
    ///
    /// `["/shop", "/id"]` joins two values, and `path_param("tenant").and("/id")` keeps tenants apart: see
    /// [`key`](crate::key). A second call replaces the rule, and logs a warning.
    pub fn key(mut self, rule: impl Into<KeyRule>) -> Self {
        if std::mem::replace(&mut self.options.explicit.key, true) {
            self.options.explicit.repeated = Some("key");
        }
        self.options.key = rule.into();
        self
    }

    /// Sets who sends this route's requests. The default is Pub/Sub or Eventarc. See [`sender`](crate::sender).
    pub fn sender(mut self, sender: impl Sender) -> Self {
        self.options.sender = Some(Arc::new(sender));
        self
    }

    /// Lets the layer share a `ServiceBuilder` or a tuple with middleware that changes the body type, as most tower-http
    /// layers do. Call it after all other options. You don't need it if you add each layer with a separate `.layer(..)`.
    ///
    /// ```
    /// use axum::{Router, routing::post};
    /// use pushonce::{Ack, IdempotentLayer, Store};
    /// use tower::ServiceBuilder;
    ///
    /// # let [limit, trace] = [(); 2].map(|()| tower::layer::util::Identity::new());
    /// let once = IdempotentLayer::new("charge", Store::memory()).key("/id");
    /// let stack = ServiceBuilder::new().layer(limit).layer(once.any_body()).layer(trace);
    /// let app: Router = Router::new().route("/charge", post(async || Ack).layer(stack));
    /// ```
    #[doc(alias("ServiceBuilder", "tower_http"))]
    pub fn any_body(self) -> AnyBody {
        AnyBody(self)
    }

    /// Validates the options, and returns the error with which `Router::layer` would panic.
    ///
    /// # Errors
    /// [`InvalidLayer`] says what to correct. Do not start the service.
    pub fn check(&self) -> Result<(), InvalidLayer> {
        Config::validate(self.options.clone()).map(drop)
    }

    /// As [`new`](Self::new), but configured only by its setters: it reads no environment variable.
    ///
    /// **It checks no push token**, even on Cloud Run or with `PUSHONCE_PUSH_AUTH` set, so wrap the route in a
    /// `PushAuthLayer` or your own authentication. It also ignores `PUSHONCE_DISABLED`, and isn't checked against the
    /// subscription's retry policy.
    pub fn without_env(consumer: impl AsRef<str>, store: impl Into<Store>) -> Self {
        Self { options: Options::new(consumer.as_ref(), store.into()) }
    }
}
