//! `Context`: what the sender and the layer know about a delivery, apart from its message.

use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use http::request::Parts;

use super::{Delivery, Field};

#[derive(Clone, Default)]
pub(super) struct Context {
    origin: Option<Box<Origin>>,
    /// The values of the request that the layer's rules read.
    fields: Vec<(Field, String)>,
    period: Option<Box<str>>,
    /// The path that the route puts before its keys, under `keys_per_route`.
    route: Option<Box<str>>,
    /// Set if a replay delivers a dead letter of a topic: when that was stored. It is admitted like Pub/Sub's next attempt.
    letter_received_at: Option<DateTime<Utc>>,
}

/// What a sender knows about an event that a key rule must not drop. No request can set it.
#[derive(Clone)]
pub(crate) enum Origin {
    /// A client of an API.
    Client {
        caller: Option<String>,
        /// The former id of this request, under which it may be stored, if that differs.
        former_id: Option<String>,
        /// The id with the credentials of its query, under which it may be stored too.
        id_with_credentials: Option<Arc<str>>,
    },
    /// A forced run of Cloud Scheduler, which has the headers of the next tick.
    ForcedRun,
    /// An authenticated request without an id. It runs unguarded unless the rule finds a key.
    #[cfg_attr(not(feature = "webhooks"), expect(dead_code, reason = "only webhooks send these"))]
    Unidentified,
    /// A signed request that checks the endpoint. Its sender needs the handler's response.
    #[cfg_attr(not(feature = "webhooks"), expect(dead_code, reason = "only webhooks send these"))]
    Handshake,
    /// A command or a button of Slack, which is never retried, and acked only by 200. It has an id if it is to be deferred.
    #[cfg_attr(not(feature = "webhooks"), expect(dead_code, reason = "only webhooks send these"))]
    Command,
    /// A modal or an option lookup of Slack, which needs the handler's response.
    #[cfg_attr(not(feature = "webhooks"), expect(dead_code, reason = "only webhooks send these"))]
    Dialog,
    /// A stored request that an operator runs again, and when it first arrived.
    Replay { received_at: DateTime<Utc> },
    /// The same for a timer.
    Wake { received_at: DateTime<Utc> },
}

impl Delivery {
    /// The same delivery with these values of its request, for key rules.
    pub(crate) fn with_fields(mut self, fields: &[Field], head: &Parts) -> Self {
        let has_form = fields.iter().any(|field| matches!(field, Field::Form(_)));
        let data = if has_form { self.glance().unwrap_or_default() } else { Bytes::new() };
        let values = fields.iter().filter_map(|field| Some((field.clone(), field.read(head, &data)?)));
        Arc::make_mut(&mut self.0).context.fields = values.collect();
        self
    }

    pub(crate) fn with_period(mut self, period: Option<String>) -> Self {
        Arc::make_mut(&mut self.0).context.period = period.map(Into::into);
        self
    }

    /// The calendar period in the route's key, such as `2026-10-25`. Work on this period and not on the current date,
    /// because a retry may come after midnight.
    pub fn period(&self) -> Option<&str> {
        self.0.context.period.as_deref()
    }

    pub(crate) fn with_route(mut self, path: String) -> Self {
        Arc::make_mut(&mut self.0).context.route = Some(path.into());
        self
    }

    pub(crate) fn route(&self) -> Option<&str> {
        self.0.context.route.as_deref()
    }

    pub(crate) fn field(&self, wanted: &Field) -> Option<&str> {
        self.0.context.fields.iter().find(|(field, _)| field == wanted).map(|(_, value)| value.as_str())
    }

    pub(crate) fn is_unidentified(&self) -> bool {
        matches!(
            self.origin(),
            Some(Origin::Unidentified | Origin::Handshake | Origin::Command | Origin::Dialog)
        ) && self.message_id().is_none()
    }

    pub(crate) fn with_origin(mut self, origin: Origin) -> Self {
        Arc::make_mut(&mut self.0).context.origin = Some(Box::new(origin));
        self
    }

    pub(crate) fn origin(&self) -> Option<&Origin> {
        self.0.context.origin.as_deref()
    }

    /// Whether `pushonce replay` has started this delivery. It is the original one, without its credentials.
    pub fn is_replay(&self) -> bool {
        self.is_stored_replay() || self.0.context.letter_received_at.is_some()
    }

    pub(crate) fn of_letter(mut self, received_at: DateTime<Utc>) -> Self {
        Arc::make_mut(&mut self.0).context.letter_received_at = Some(received_at);
        self
    }

    /// Whether it is the replay of a request that its route has stored.
    pub(crate) fn is_stored_replay(&self) -> bool {
        matches!(self.origin(), Some(Origin::Replay { .. }))
    }

    /// Whether it is rebuilt from a stored request, for a replay or a timer.
    pub(crate) fn is_restored(&self) -> bool {
        matches!(self.origin(), Some(Origin::Replay { .. } | Origin::Wake { .. }))
    }

    /// For a replay or a timer's wake, when its event first arrived. The header `pushonce-received-at` has the same in RFC 3339.
    pub fn received_at(&self) -> Option<DateTime<Utc>> {
        match self.origin() {
            Some(Origin::Replay { received_at } | Origin::Wake { received_at }) => Some(*received_at),
            _ => self.0.context.letter_received_at,
        }
    }
}
