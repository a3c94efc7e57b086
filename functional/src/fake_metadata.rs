//! A fake metadata server that gives access tokens like Cloud Run's, after a list of faults.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;

use crate::local_server::LocalServer;

/// Google's library rejects a response without this header.
pub const FLAVOR: [(&str, &str); 1] = [("metadata-flavor", "Google")];

const TOKEN: &str = r#"{"access_token":"t","expires_in":3599,"token_type":"Bearer"}"#;

/// What happens instead of the normal answer.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    Status(StatusCode),
    Garbage,
    /// Answers with a token after this delay.
    Late(Duration),
}

/// Dropping it stops the server.
#[derive(Debug)]
pub struct FakeMetadata(LocalServer);

impl FakeMetadata {
    pub async fn start(first: impl IntoIterator<Item = Fault>) -> Self {
        let first: VecDeque<_> = first.into_iter().collect();
        let app = Router::new()
            .fallback(async |first| (FLAVOR, token(first).await))
            .with_state(Arc::new(Mutex::new(first)));
        Self(LocalServer::start(app).await)
    }

    /// The value for `GCE_METADATA_HOST`.
    pub fn host(&self) -> String {
        self.0.address.to_string()
    }
}

async fn token(State(first): State<Arc<Mutex<VecDeque<Fault>>>>) -> (StatusCode, &'static str) {
    let next = first.lock().unwrap().pop_front();
    match next {
        Some(Fault::Status(status)) => (status, "a fake error"),
        Some(Fault::Garbage) => (StatusCode::OK, "<html>Sign in to the hotel's network</html>"),
        Some(Fault::Late(by)) => {
            tokio::time::sleep(by).await;
            (StatusCode::OK, TOKEN)
        }
        None => (StatusCode::OK, TOKEN),
    }
}
