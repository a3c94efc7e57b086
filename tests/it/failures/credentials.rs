//! A stored request has no credentials.

use axum::routing::any;
use http::HeaderValue;
use pushonce::sender::{Algorithm, CloudTasks, EventBridge, EventGrid, Sender, SignedWebhook};
use std::sync::Arc;

use super::Shop;
use crate::fixture::{World, app, http, send};

const SECRET: &str = "s3cr3t";

#[tokio::test]
async fn well_known_and_sensitive_headers_are_left_out() {
    let (world, shop) = (World::new(), Shop::default());
    let app = app(shop.route(), world.layer().sender(CloudTasks).keep_requests());
    let credentials = [
        "authorization",
        "proxy-authorization",
        "x-serverless-authorization",
        "cookie",
        "x-api-key",
        "x-gitlab-token",
        "x-goog-iap-jwt-assertion",
        "cf-access-client-secret",
        "x-hub-signature",
        "x-auth-key",
        "ocp-apim-subscription-key",
        "x-amzn-oidc-data",
    ];
    let own = [
        ("x-cloudtasks-queuename", "q"),
        ("x-cloudtasks-taskname", "t"),
        ("x-author", "ada"),
        ("x-event-key", "push"),
    ];
    let headers: Vec<_> = credentials.iter().map(|name| (*name, SECRET)).chain(own).collect();
    let mut request =
        http(&format!("POST /?page=2&access_token={SECRET}&key={SECRET}&code={SECRET}"), &headers, "{}");
    let mut marked = HeaderValue::from_static(SECRET);
    marked.set_sensitive(true);
    request.headers_mut().insert("x-gateway", marked);
    assert_eq!(send(&app, request).await.status, 500);
    assert!(!serde_json::to_string(&world.letter().await).unwrap().contains(SECRET));
    world.replay(&app).await;
    let (head, delivery) = shop.last();
    assert_eq!((head.uri.query(), delivery.attribute("x-author")), (Some("page=2"), Some("ada")));
    assert_eq!(head.headers["x-event-key"], "push");
}

#[tokio::test]
async fn the_place_of_a_senders_secret_is_left_out_whatever_its_name() {
    let declared =
        |place| SignedWebhook::secret(SECRET).algorithm(Algorithm::Equal).signature(place).id("/id");
    let senders: [Arc<dyn Sender>; 5] = [
        Arc::new(EventBridge::api_key("x-open", SECRET)),
        Arc::new(EventGrid::header("x-open", SECRET)),
        Arc::new(declared("header:x-open")),
        Arc::new(EventGrid::query("open", SECRET)),
        Arc::new(declared("query:open")),
    ];
    for (index, sender) in senders.into_iter().enumerate() {
        let world = World::new();
        let app =
            app(any(async || http::StatusCode::BAD_GATEWAY), world.layer().sender(sender).keep_requests());
        let body = r#"{"id":"1","topic":"t"}"#;
        let request = match index {
            0..3 => http("POST /", &[("x-open", SECRET), ("x-forwarded-uri", SECRET)], body),
            _ => http(&format!("POST /?open={SECRET}"), &[], body),
        };
        assert_eq!(send(&app, request).await.outcome(), "failed", "{index}");
        assert!(!serde_json::to_string(&world.letter().await).unwrap().contains(SECRET), "{index}");
    }
}

#[tokio::test]
async fn an_unwrapped_push_keeps_its_attributes_but_not_a_gateways_key() {
    let world = World::new();
    let headers = [("x-goog-pubsub-message-id", "1"), ("reset-token", "data"), ("x-api-key", SECRET)];
    send(&app(Shop::default().route(), world.layer().keep_requests()), http("POST /", &headers, "{}")).await;
    let letter = world.letter().await;
    assert_eq!(letter.attributes["reset-token"], "data");
    assert!(!serde_json::to_string(&letter).unwrap().contains(SECRET));
}
