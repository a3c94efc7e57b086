//! Where a step publishes an event.

use bytes::Bytes;

use crate::store::{BoxError, BoxFuture};

/// Where [`Lease::publish`](crate::lease::Lease::publish) sends an event. `pushonce::publish::Topic` implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a topic",
    label = "expected a `pushonce::publish::Topic`",
    note = "create one at startup with `Topic::new(publisher, \"projects/p/topics/t\")`"
)]
pub trait Destination: Send + Sync {
    /// Publishes once, and returns the message's id.
    #[doc(hidden)]
    fn send(&self, event: OutgoingEvent) -> BoxFuture<'_, Result<String, BoxError>>;
}

impl<D: Destination> Destination for &D {
    fn send(&self, event: OutgoingEvent) -> BoxFuture<'_, Result<String, BoxError>> {
        (**self).send(event)
    }
}

#[expect(missing_docs, reason = "internal to the pushonce crates")]
pub struct OutgoingEvent {
    pub id: String,
    pub data: Bytes,
    pub traceparent: Option<String>,
}

impl std::fmt::Debug for OutgoingEvent {
    // Without the payload.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OutgoingEvent").field("id", &self.id).finish_non_exhaustive()
    }
}
