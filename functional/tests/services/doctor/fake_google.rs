//! A fake of what the Pub/Sub emulator lacks: IAM policies, Resource Manager, Cloud Run and Cloud Tasks. It forwards every other
//! read to the emulator.

use std::collections::HashMap;
use std::net::{SocketAddr, ToSocketAddrs as _};

use axum::extract::State;
use axum::{Json, Router};
use functional::client;
use functional::local_server::LocalServer;
use http::{Method, StatusCode, Uri};
use serde_json::{Value, json};

use super::setup::SERVICE;

/// Response bodies by path.
#[derive(Clone, Default)]
pub(super) struct FakeGoogle(HashMap<String, Value>);

impl FakeGoogle {
    pub(super) fn at(&mut self, path: &str) -> &mut Value {
        self.0.entry(path.to_owned()).or_default()
    }

    pub(super) fn service(&mut self) -> &mut Value {
        self.at(&format!("/v2/{SERVICE}"))
    }

    pub(super) fn policy(&mut self, path: &str) -> &mut Value {
        self.at(&format!("{path}:getIamPolicy"))
    }

    /// Replaces the policy with one binding.
    pub(super) fn bind(&mut self, path: &str, role: &str, member: &str) {
        *self.policy(path) = json!({ "bindings": [{ "role": role, "members": [member] }] });
    }

    pub(super) fn deny(&mut self, path: &str) {
        *self.at(path) =
            json!({ "error": { "code": 403, "status": "PERMISSION_DENIED", "message": "denied" } });
    }

    /// Returns the server, and the variables that point the CLI at it.
    pub(super) async fn start(&self) -> (LocalServer, Vec<(&'static str, String)>) {
        let server = LocalServer::start(Router::new().fallback(respond).with_state(self.clone())).await;
        let variables = vec![("PUBSUB_EMULATOR_HOST", server.address.to_string())];
        (server, variables)
    }
}

pub(super) fn emulator() -> SocketAddr {
    std::env::var("PUBSUB_EMULATOR_HOST").unwrap().to_socket_addrs().unwrap().next().unwrap()
}

async fn respond(State(fake): State<FakeGoogle>, method: Method, uri: Uri) -> (StatusCode, Json<Value>) {
    let is_post = ["/v3/", "/queues/", "/serviceAccounts/"].iter().any(|part| uri.path().contains(part))
        && uri.path().ends_with(":getIamPolicy");
    assert_eq!(method, if is_post { Method::POST } else { Method::GET }, "{uri}");
    let Some(body) = fake.0.get(uri.path()) else {
        let (status, body) = client::json(emulator(), Method::GET, &uri.to_string(), None).await.unwrap();
        return (status, Json(body));
    };
    let code = body["error"]["code"].as_u64().unwrap_or(200);
    (StatusCode::from_u16(code.try_into().unwrap()).unwrap(), Json(body.clone()))
}
