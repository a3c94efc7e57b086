//! The events that a test's set-up has sent and that still wait. Their timers fire, but their runs meet no fault and are no
//! part of the history.

use axum::Router;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::response::Response;
use pushonce::__private::letters::GRANT_HEADER;
use pushonce::__private::timer::Manual;
use pushonce::Outcome;
use pushonce_core::outcome::HEADER;
use tower_service::Service as _;

use crate::Failed;

pub(crate) struct Earlier {
    app: Router,
    requests: Vec<String>,
}

impl Earlier {
    pub(crate) async fn of(app: &Router, timers: &Manual) -> Result<Self, Failed> {
        let requests = Box::pin(timers.requests())
            .await
            .map_err(|error| format!("the timers can't be read: {error}"))?;
        Ok(Self { app: app.clone(), requests })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(crate) fn owns(&self, wake: &Request) -> bool {
        let grant = wake.headers().get(GRANT_HEADER).map_or(&[][..], HeaderValue::as_bytes);
        self.requests.iter().any(|id| grant.windows(id.len()).any(|part| part == id.as_bytes()))
    }

    /// The response says `skipped`, like that of any wake which has not run the rehearsed event.
    pub(crate) async fn wake(&self, wake: Request) -> Response {
        let Ok(mut response) = self.app.clone().call(wake).await;
        response.headers_mut().insert(HEADER, HeaderValue::from_static(Outcome::Skipped.name()));
        response
    }
}
