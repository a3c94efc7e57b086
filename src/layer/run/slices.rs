//! Ends a delivery between two steps, and publishes the rest of its work.

use bytes::Bytes;
use http::{Response, StatusCode};

use super::end::RunEnd;
use super::handler::Unsuccessful;
use super::republish::{InvalidMessage, RepublishError, copy_message, prove, publish};
use crate::key_rule::CONTINUED_KEY;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::publish::Message;
use pushonce_core::lease::{Continued, Lease, UnconfirmedClaim};
use pushonce_core::outcome::{Outcome, Verdict};
use pushonce_core::store::BoxError;

/// Runs the handler, but drops it between two steps if it sleeps or has used up its time for this delivery (its slice).
pub(super) async fn until_next_slice(
    handler: impl Future<Output = Result<Response<Bytes>, Unsuccessful>>,
    lease: &Lease,
) -> Result<Response<Bytes>, Unsuccessful> {
    tokio::select! {
        biased;
        result = handler => result,
        () = lease.holder().rested() => Err(Unsuccessful::SliceEnded),
    }
}

pub(super) async fn publish_next_slice(
    config: &Config,
    event: &Event,
    lease: Option<&Lease>,
) -> (RunEnd, BoxError) {
    let Some((publisher, topic)) = &config.next_slices else { return (RunEnd::Continued, Continued.into()) };
    let published =
        async { publish(&**publisher, topic, next_slice(config, event), prove(lease).await?).await };
    match published.await {
        Ok(()) | Err(UnconfirmedClaim::Committed) => (RunEnd::Continued, Continued.into()),
        Err(UnconfirmedClaim::Unknown(why)) => {
            let verdict = Verdict::new(Outcome::Failed, StatusCode::INTERNAL_SERVER_ERROR);
            let error =
                RepublishError { what: "not published for the next slice", why, source: Continued.into() };
            (RunEnd::Failed { verdict, response: Response::default() }, error.into())
        }
    }
}

/// Copies the message, and adds an attribute with the key under which the next delivery finds the finished steps. A key can
/// be too long for an attribute, so only the consumer is written if the key rule can derive the key again.
fn next_slice(config: &Config, event: &Event) -> Result<Message, InvalidMessage> {
    // The next delivery can't derive the key if it changes with each publish (a message id), or if the current rule didn't
    // produce it (a replay under an old key).
    let key = event.key().filter(|_| config.key.is_of_delivery() || !event.has_derived_key);
    let text = key.map(pushonce_core::key::Key::text).unwrap_or_default();
    copy_message(config, &event.delivery, [(CONTINUED_KEY.to_owned(), format!("{}:{text}", config.consumer))])
}
