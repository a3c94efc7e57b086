//! `Topic`: where a handler publishes its own events.

use std::sync::Arc;

use super::{InvalidTopic, Message, Publisher};
use crate::delivery::PUBLISHER_TRACE;
use crate::key_rule::{EVENT_ID, EVENT_SEAL, seal};
use pushonce_core::__private::OutgoingEvent;
use pushonce_core::lease::Destination;
use pushonce_core::store::{BoxError, BoxFuture};

/// A topic and its publisher, for [`Lease::publish`](crate::Lease::publish). Cheap to clone.
///
/// ```
/// use axum::extract::State;
/// use pushonce::{Ack, Lease, PubSub, publish::Topic};
///
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Order { id: String }
/// async fn placed(State(orders): State<Topic>, lease: Lease, PubSub(order): PubSub<Order>) -> pushonce::Result {
///     lease.publish("announce", orders.ordered(&order.id), &order).await?;
///     Ok(Ack)
/// }
/// # let _ = axum::routing::post::<_, _, Topic>(placed);
/// ```
#[derive(Clone)]
pub struct Topic {
    publisher: Arc<dyn Publisher>,
    name: Arc<str>,
    ordering_key: Option<String>,
}

impl Topic {
    /// The topic `name` (`projects/p/topics/t`).
    ///
    /// # Errors
    /// [`InvalidTopic`] if no topic can have this name. Don't start the service.
    pub fn new(publisher: Arc<dyn Publisher>, name: impl Into<Arc<str>>) -> Result<Self, InvalidTopic> {
        let name = name.into();
        publisher.check(&name)?;
        Ok(Self { publisher, name, ordering_key: None })
    }

    /// The same topic, for events with this ordering key of 1 to 1,024 bytes.
    #[must_use]
    pub fn ordered(&self, key: impl Into<String>) -> Self {
        Self { ordering_key: Some(key.into()), ..self.clone() }
    }
}

impl Destination for Topic {
    fn send(&self, event: OutgoingEvent) -> BoxFuture<'_, Result<String, BoxError>> {
        let attributes = [
            (EVENT_ID, Some(event.id)),
            (EVENT_SEAL, Some(seal(&event.data))),
            (PUBLISHER_TRACE, event.traceparent),
        ];
        let message = Message {
            data: event.data,
            attributes: attributes
                .into_iter()
                .filter_map(|(name, value)| Some((name.to_owned(), value?)))
                .collect(),
            ordering_key: self.ordering_key.clone(),
        };
        Box::pin(async move { Ok(self.publisher.publish(&self.name, &message).await?.to_string()) })
    }
}

impl std::fmt::Debug for Topic {
    // Without the ordering key, which may be personal.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Topic").field("name", &self.name).finish_non_exhaustive()
    }
}
