//! A request through the proxy, with what its service does. The generator compiles this file against the recorded release.

use std::path::Path;

use functional::client;
use functional::programs::program;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::proxy::{Proxy, TIMEOUT, step};
use super::recording::{Request, to_latin1};

pub(crate) const SECRET: &str = "s3cr3t";

#[derive(Serialize, Deserialize)]
pub(crate) struct Proxied {
    pub(crate) name: String,
    pub(crate) observed: Value,
    pub(crate) request: Request,
    /// The service's calls of the step protocol: a method, a name with its query, and a body.
    pub(crate) steps: Vec<(String, String, String)>,
    /// What the service returns.
    pub(crate) status: u16,
    /// Whether a timer calls the service, which may be after the response.
    #[serde(default)]
    pub(crate) is_deferred: bool,
}

pub(crate) async fn start(folder: &Path) -> Proxy {
    let routes = folder.join("routes.toml").display().to_string();
    let variables = [("SECRET", SECRET), ("PUSHONCE_PASS_THROUGH", "true")];
    Proxy::start(&program("pushonce"), &["--routes", &routes], &variables).await
}

impl Proxied {
    /// What the sender, the service and Pub/Sub see.
    pub(crate) async fn observe(&self, proxy: &Proxy) -> Value {
        let mut request = self.request.to_http();
        request.headers_mut().insert("x-hold", 1.into());
        let (published, mut runs) = (proxy.pubsub.asked().len(), Vec::new());
        let mut response = std::pin::pin!(client::send(client::local(proxy.port), request));
        let mut arrivals = proxy.arrivals.lock().await;
        let mut responded = None;
        while responded.is_none() || (self.is_deferred && runs.is_empty()) {
            let (run, status) = tokio::select! {
                response = &mut response, if responded.is_none() => {
                    responded = Some(response.unwrap());
                    continue;
                }
                arrival = tokio::time::timeout(TIMEOUT, arrivals.recv()) => arrival.expect(&self.name).unwrap(),
            };
            let mut steps = Vec::new();
            for (method, name, body) in &self.steps {
                steps.push(step(&run, method, name, body).await);
            }
            let (uri, body) = (run.uri().to_string(), to_latin1(run.body()));
            runs.push(
                json!({ "uri": uri, "body": body, "headers": own_headers(run.headers()), "steps": steps }),
            );
            status.send(self.status).unwrap();
        }
        let response = responded.unwrap();
        json!({
            "status": response.status().as_u16(),
            "headers": own_headers(response.headers()),
            "runs": runs,
            "published": proxy.pubsub.asked().len() - published,
        })
    }
}

fn own_headers(headers: &HeaderMap) -> Map<String, Value> {
    let own = headers.iter().filter(|(name, _)| name.as_str().starts_with("pushonce-"));
    own.map(|(name, value)| (name.to_string(), value.to_str().unwrap().into())).collect()
}
