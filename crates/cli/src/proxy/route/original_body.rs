//! `original-body`: the service gets the bytes that were signed, instead of each event in them.

use std::sync::Arc;

use axum::extract::Request;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use pushonce::__private::OriginalBody;
use pushonce::Delivery;
use pushonce::sender::{Content, Sender};
use pushonce_core::key::join;
use pushonce_core::key::spaces::hash;

use super::adapted::adapt;

pub(super) async fn add_slot(mut request: Request) -> Request {
    request.extensions_mut().insert(OriginalBody::default());
    request
}

pub(in crate::proxy) fn restore(request: &mut Request) {
    let slot = request.extensions_mut().remove::<OriginalBody>();
    let Some((body, media)) = slot.and_then(|slot| slot.0.get().cloned()) else { return };
    request.headers_mut().insert(CONTENT_LENGTH, body.len().into());
    if let Some(media) = media {
        request.headers_mut().insert(CONTENT_TYPE, media);
    }
    *request.body_mut() = body.into();
}

/// A sender whose requests are never split. A single event keeps its key, and a batch is keyed by all of its ids.
pub(super) fn unsplit(sender: Arc<dyn Sender>) -> Arc<dyn Sender> {
    adapt(sender, |request, content| {
        if let Some(OriginalBody(slot)) = request.head.extensions.get() {
            let _ = slot.set((request.body.clone(), request.head.headers.get(CONTENT_TYPE).cloned()));
        }
        Ok(match content? {
            Content::Events(events) if events.len() > 1 => {
                Delivery::new(batch_id(&events), request.body.clone()).into()
            }
            content => content,
        })
    })
}

fn batch_id(events: &[Delivery]) -> Option<String> {
    let mut ids =
        events.iter().map(|event| event.message_id().map(str::to_owned)).collect::<Option<Vec<_>>>()?;
    ids.sort();
    Some(format!("batch-{}", hash(&join(&ids))))
}
