//! A fake of the payment, warehouse, mail and order services that the example calls.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::{Json, Router, routing::any};
use functional::local_server;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Call {
    pub(super) tenant: String,
    pub(super) service: String,
    pub(super) idempotency_key: Option<String>,
    pub(super) body: Value,
}

#[derive(Default)]
pub(super) struct FakeServices {
    /// The service whose first call waits for `resume`.
    pub(super) held: &'static str,
    pub(super) resume: Notify,
    /// The status of the first shipment. Later ones succeed.
    pub(super) first_shipment: StatusCode,
    pub(super) calls: watch::Sender<Vec<Call>>,
}

impl FakeServices {
    /// Returns the URL.
    pub(super) async fn serve(self: Arc<Self>) -> String {
        let app = Router::new().route("/{tenant}/{service}", any(respond)).with_state(self);
        format!("http://{}", local_server::serve(app).await)
    }

    pub(super) async fn await_held_call(&self) {
        let mut calls = self.calls.subscribe();
        calls.wait_for(|calls| calls.iter().any(|call| call.service == self.held)).await.unwrap();
    }

    pub(super) fn called(&self) -> Vec<String> {
        self.calls.borrow().iter().map(|call| call.service.clone()).collect()
    }
}

async fn respond(
    State(fake): State<Arc<FakeServices>>,
    Path((tenant, service)): Path<(String, String)>,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> (StatusCode, Json<Value>) {
    let is_first = !fake.called().contains(&service);
    let idempotency_key = headers.get("idempotency-key").map(|key| key.to_str().unwrap().to_owned());
    fake.calls
        .send_modify(|calls| calls.push(Call { tenant, service: service.clone(), idempotency_key, body }));
    if is_first && service == fake.held {
        fake.resume.notified().await;
    }
    let status = if is_first && service == "shipments" { fake.first_shipment } else { StatusCode::OK };
    (status, Json(json!({ "id": format!("{service}-1") })))
}
