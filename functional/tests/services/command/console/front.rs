//! A fake of Identity-Aware Proxy, which signs a header for each request, and of Google's metadata server.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::routing::get;
use axum::{Json, Router};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use functional::client;
use functional::local_server::LocalServer;
use serde_json::{Value, json};

pub(super) const AUDIENCE: &str = "/projects/1/locations/europe-west1/services/shop-console";
pub(super) const HEADER: &str = "x-goog-iap-jwt-assertion";

pub(super) struct Google {
    key: Arc<EcdsaKeyPair>,
    pub(super) address: SocketAddr,
    /// The audience of each ID token that was asked for.
    pub(super) audiences: Arc<Mutex<Vec<String>>>,
    servers: Vec<LocalServer>,
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) fn claims(email: &str) -> Value {
    json!({
        "iss": "https://cloud.google.com/iap", "aud": AUDIENCE, "sub": "accounts.google.com:1", "email": email,
        "iat": now(), "exp": now() + 600,
    })
}

fn sign(key: &EcdsaKeyPair, claims: &Value) -> String {
    let signed =
        format!("{}.{}", encode(r#"{"alg":"ES256","kid":"k1","typ":"JWT"}"#), encode(claims.to_string()));
    format!("{signed}.{}", encode(key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap()))
}

impl Google {
    pub(super) async fn start() -> Self {
        let key = Arc::new(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap());
        let (x, y) = key.public_key().as_ref()[1..].split_at(32);
        let jwk = json!({ "kid": "k1", "kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "x": encode(x), "y": encode(y) });
        let audiences = Arc::<Mutex<Vec<String>>>::default();
        let (asked, signer) = (audiences.clone(), key.clone());
        let identity = async move |uri: http::Uri| {
            let audience = uri.query().unwrap().split('&').find_map(|pair| pair.strip_prefix("audience="));
            asked.lock().unwrap().extend(audience.map(str::to_owned));
            (
                functional::fake_metadata::FLAVOR,
                sign(&signer, &json!({ "aud": audience, "exp": now() + 3600 })),
            )
        };
        let router = Router::new()
            .route("/keys", get(Json(json!({ "keys": [jwk] }))))
            .route("/computeMetadata/v1/instance/service-accounts/default/identity", get(identity));
        let server = LocalServer::start(router).await;
        Self { key, address: server.address, audiences, servers: vec![server] }
    }

    pub(super) fn sign(&self, claims: &Value) -> String {
        sign(&self.key, claims)
    }

    /// A front through which this person reaches the console.
    pub(super) async fn sign_in(&mut self, email: &'static str, console: SocketAddr) -> SocketAddr {
        let key = self.key.clone();
        let forward = async move |request: Request| {
            let (mut head, body) = request.into_parts();
            head.headers.insert(HEADER, sign(&key, &claims(email)).parse().unwrap());
            let request = Request::from_parts(head, to_bytes(body, usize::MAX).await.unwrap());
            let mut response = client::send(console, request).await.unwrap();
            response.headers_mut().remove("transfer-encoding");
            response.map(Body::from)
        };
        let server = LocalServer::start(Router::new().fallback(forward)).await;
        let address = server.address;
        self.servers.push(server);
        address
    }
}
