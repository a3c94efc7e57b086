//! `Message`: what each format of a push decodes into.

use std::sync::Arc;

use bytes::Bytes;

use super::attributes::Attributes;
use super::payload::Payload;

/// The message of a delivery from any sender.
#[derive(Clone)]
pub(crate) struct Message {
    pub(crate) id: Option<Arc<str>>,
    /// Not parsed yet.
    pub(crate) publish_time: Option<Bytes>,
    pub(crate) ordering_key: Option<Arc<str>>,
    pub(crate) attributes: Attributes,
    pub(crate) payload: Payload,
    pub(crate) subscription: Option<Arc<str>>,
    pub(crate) attempt: Option<u32>,
}

impl Message {
    /// A message that has only data.
    pub(crate) fn bare(data: Bytes) -> Self {
        Self {
            id: None,
            publish_time: None,
            ordering_key: None,
            attributes: Attributes::default(),
            payload: Payload::Raw(data),
            subscription: None,
            attempt: None,
        }
    }
}
