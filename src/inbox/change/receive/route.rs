//! The HTTP route of a receiver.

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use http::StatusCode;

use super::{NotKept, Received, Receiver};
use crate::extract;
use crate::inbox::StoredRequest;
use crate::push_auth::PushAuth;
use pushonce_core::chain::{OneLine, chain};
use pushonce_core::key::{Key, KeyInLogs, hidden};

impl Receiver {
    /// The route at `/`. Nest it at the subscription's push path. It accepts every shape of a push, and checks the push
    /// token as `PUSHONCE_PUSH_AUTH` says.
    ///
    /// It acks with 204 once a dead letter is kept. It returns 400 if the request is not a push or has no
    /// message id, and 503 if the store fails. Each push logs one line,
    /// without the payload and with a hash of the key.
    ///
    /// # Panics
    /// If the variables for the check of the token are wrong.
    #[expect(clippy::panic, reason = "a configuration error at start, as documented")]
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        let auth = PushAuth::from_env(None).unwrap_or_else(|error| panic!("invalid receiver: {error}"));
        Router::new().route("/", post(receive)).with_state((self, auth))
    }
}

async fn receive(State((receiver, auth)): State<(Receiver, Option<PushAuth>)>, request: Request) -> Response {
    let (mut parts, body) = request.into_parts();
    if let Some(auth) = auth
        && let Err(answer) = auth.admit(&mut parts).await
    {
        return answer.map(Body::from);
    }
    let request = Request::from_parts(parts, body);
    let delivery = match extract::read(request).await {
        Ok(delivery) => delivery,
        Err(refused) => {
            tracing::error!(event = "refused", error = chain(&refused), "not a push of a dead letter");
            return refused.into_response();
        }
    };
    match receiver.keep(&delivery).await {
        Ok(Received::Kept(entry)) => log_kept(&entry),
        Ok(Received::Copy(entry)) => {
            let message_id = delivery.message_id();
            tracing::info!(
                event = "dead-letter-copy",
                dead_letter = entry.id,
                message_id,
                state = entry.state_name(),
                "copy of dead letter {}, which is {}",
                entry.id,
                entry.state_name()
            );
        }
        Err(not_kept) => {
            let error = chain(&not_kept);
            let (message_id, subscription) = (delivery.message_id(), delivery.subscription());
            tracing::error!(
                event = "dead-letter-not-kept",
                message_id,
                subscription,
                error,
                "dead letter not acked: {}",
                OneLine(&error)
            );
            return status_of(&not_kept).into_response();
        }
    }
    StatusCode::NO_CONTENT.into_response()
}

fn status_of(error: &NotKept) -> StatusCode {
    match error {
        NotKept::Unnamed | NotKept::Data(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn log_kept(entry: &StoredRequest) {
    // The key is always hashed here, because this route doesn't know the layer's setting.
    let key = entry.named_key().map(|key| key.in_logs(KeyInLogs::Hashed));
    let reason = entry.reason.as_deref().map(|reason| hidden(&key, reason));
    tracing::warn!(
        event = "dead-letter-kept",
        dead_letter = entry.id,
        source = %entry.source,
        consumer = entry.consumer,
        key = key.as_ref().map(Key::to_string),
        message_id = entry.message_id,
        source_message_id = entry.source_message_id,
        subscription = entry.subscription,
        attempts = entry.attempts,
        reason,
        "dead letter {}: {}",
        entry.id,
        OneLine(reason.as_deref().unwrap_or("all delivery attempts failed")),
    );
}
