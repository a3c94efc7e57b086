//! `original-body`: the service gets the bytes that were signed, instead of each event in them.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Method, StatusCode};
use pushonce::__private::{OriginalBody, Signing};
use pushonce::sender::{self, Content, NotAccepted, Patience, Sender};
use pushonce::{Delivery, Outcome};
use pushonce_core::key::join;
use pushonce_core::key::spaces::hash;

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
#[derive(Debug)]
pub(super) struct Unsplit(pub(super) Arc<dyn Sender>);

impl Sender for Unsplit {
    fn read(&self, request: &sender::Request<'_>) -> Result<Content, NotAccepted> {
        if let Some(OriginalBody(slot)) = request.head.extensions.get() {
            let _ = slot.set((request.body.clone(), request.head.headers.get(CONTENT_TYPE).cloned()));
        }
        Ok(match self.0.read(request)? {
            Content::Events(events) if events.len() > 1 => {
                Delivery::new(batch_id(&events), request.body.clone()).into()
            }
            content => content,
        })
    }

    fn status(&self, outcome: Outcome, status: StatusCode) -> StatusCode {
        self.0.status(outcome, status)
    }

    fn patience(&self) -> Patience {
        self.0.patience()
    }

    fn resend_window(&self) -> Duration {
        self.0.resend_window()
    }

    fn check(&self) -> Result<(), &'static str> {
        self.0.check()
    }

    fn sends(&self, method: &Method) -> bool {
        self.0.sends(method)
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        self.0.sign(request)
    }

    fn has_google_token(&self) -> bool {
        self.0.has_google_token()
    }

    fn retries_differ(&self) -> bool {
        self.0.retries_differ()
    }

    fn defers_commands(&self) -> bool {
        self.0.defers_commands()
    }

    fn wants_answers(&self) -> bool {
        self.0.wants_answers()
    }
}

fn batch_id(events: &[Delivery]) -> Option<String> {
    let mut ids =
        events.iter().map(|event| event.message_id().map(str::to_owned)).collect::<Option<Vec<_>>>()?;
    ids.sort();
    Some(format!("batch-{}", hash(&join(&ids))))
}
