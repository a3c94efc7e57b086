//! The options that say what a duplicate is.

use std::time::Duration;

use http::{Method, StatusCode};

use super::{IdempotentLayer, PayloadCheck};
use pushonce_core::store::record::RunMode;

/// # Decide what counts as a duplicate
impl IdempotentLayer {
    /// How long a completed key is remembered, so that duplicates are skipped. The default is 7 days (Pub/Sub's retention),
    /// or 30 days if the key is Stripe's event id. A TTL shorter than the sender's retry window logs a warning.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.settings.ttl = ttl;
        self.options.explicit.ttl = true;
        self
    }

    /// What happens to a message whose key was used with another payload. By default it is acked, kept and listed.
    pub fn payload_check(mut self, check: PayloadCheck) -> Self {
        (self.options.check, self.options.explicit.check) = (check, true);
        self
    }

    /// Names the members of the data that tell two events with one key apart, as JSON pointers. By default the whole data
    /// counts. Use it if a publisher stamps each copy of an event with a new time.
    ///
    /// ```
    /// use pushonce::{IdempotentLayer, Store};
    ///
    /// let once = IdempotentLayer::new("charge", Store::memory()).key("/id").compare(["/cents", "/lines"]);
    /// # once.check().unwrap();
    /// ```
    ///
    /// If a message has none of them, its whole data counts. Startup fails with a [`payload_check`](Self::payload_check).
    pub fn compare(mut self, members: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.compared.extend(members.into_iter().map(Into::into));
        self
    }

    /// Gives each path under this layer its own keys, so that two routes both run for one business key. Without it, the
    /// second route's event is kept and listed. Under the default key, both routes run anyway.
    ///
    /// The path becomes the first part of each key, as in `shop:/charge | po-1`, and of each entity of
    /// [`serialize`](Self::serialize) that has no scope. A route that moves to another path therefore forgets its keys. Each
    /// message costs one more read, by which a route finds the work that it has done without this option.
    ///
    /// ```
    /// use axum::{Router, routing::post};
    /// use pushonce::{IdempotentLayer, Store};
    ///
    /// let app: Router = Router::new()
    ///     .route("/charge", post(async || "charged"))
    ///     .route("/email", post(async || "sent"))
    ///     .route_layer(IdempotentLayer::new("shop", &Store::memory()).key("/id").keys_per_route());
    /// ```
    pub fn keys_per_route(mut self) -> Self {
        self.options.has_keys_per_route = true;
        self
    }

    /// Declares that several URL paths share this consumer's keys on purpose. For example, an order that is sent to both
    /// `/v1/orders` and `/v2/orders` should run only once.
    ///
    /// Without it, a second subscription's route runs too under the default key. Otherwise the second path's event is listed.
    pub fn shared_consumer(mut self) -> Self {
        self.options.shares_consumer = true;
        self
    }

    /// Also guards these methods, such as PUT and PATCH. Default: POST, or the methods of the [sender](Self::sender).
    ///
    /// An added method becomes part of the key, so a PUT is not a duplicate of a POST. If the key is only a resource's id, a
    /// second PUT to that resource is skipped. To avoid that, include a version or a request id in the key rule.
    pub fn guard_methods(mut self, methods: impl IntoIterator<Item = Method>) -> Self {
        self.options.methods.extend(methods);
        self
    }

    /// Runs the handler even for a message without a key. Such a message runs on every delivery and has no
    /// [`Lease`](crate::Lease), but it still waits for other messages of its [entity](Self::serialize). By default a message
    /// without a key gets 422, which is a nack, and the handler does not run.
    pub fn allow_unguarded(mut self) -> Self {
        self.options.allow_unguarded = true;
        self
    }

    /// Marks each key as used before its handler runs, and never runs it again. A failure or a crash loses the work.
    pub fn at_most_once(mut self) -> Self {
        self.options.settings.mode = RunMode::AtMostOnce;
        self
    }

    /// The status for a duplicate, and for any other request that is acked without a run: 200, 201, 202 or 204. The default
    /// is 204, or 200 for a `SignedWebhook`. Startup fails if the sender stores responses (`IdempotencyKey`).
    pub fn duplicate_status(mut self, status: StatusCode) -> Self {
        self.options.duplicate_status = Some(status);
        self
    }
}
