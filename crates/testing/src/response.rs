//! The response to a push.

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use http_body::Body;
use http_body_util::BodyExt as _;

use pushonce::Outcome;
use pushonce_core::store::BoxError;
use pushonce_rehearsal::Reply;

/// The response to a [`Push`](super::Push).
#[derive(Debug, Clone)]
#[non_exhaustive]
#[doc(alias = "response")]
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The outcome in the header `pushonce-outcome`. `None` if no layer responded.
    pub outcome: Option<Outcome>,
    /// All headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
    /// Why the message failed or was rejected, as the log has it. `None` if the response came over a connection.
    pub error: Option<String>,
}

impl Answer {
    pub(super) async fn read<R>(response: Response<R>) -> Result<Self, BoxError>
    where
        R: Body<Error: Into<BoxError>>,
    {
        let (parts, body) = response.into_parts();
        let Reply { outcome, error, .. } = Reply::read(&parts).unwrap_or_else(|why| crate::fail_test(why));
        let body = body.collect().await.map_err(Into::into)?.to_bytes();
        Ok(Self { status: parts.status, outcome, headers: parts.headers, body, error })
    }

    /// The body as text, without the line break at its end.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).trim_end().to_owned()
    }

    /// Whether Pub/Sub takes the response as an ack: the status is 102, 200, 201, 202 or 204. After any other
    /// status, it delivers the message again.
    pub fn acked(&self) -> bool {
        matches!(self.status.as_u16(), 102 | 200 | 201 | 202 | 204)
    }
}
