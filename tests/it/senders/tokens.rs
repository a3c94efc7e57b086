//! The tokens of Google's senders and of Event Grid, in front of the layer.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::{get, post};
use pushonce::IdempotentLayer;
use pushonce::oidc::PushAuthLayer;
use pushonce::sender::{CloudScheduler, CloudTasks, EventGrid, EventarcAdvanced, Sender};
use tokio::net::TcpListener;

use super::fixture::{changed, sent, world};
use crate::fixture::send;

const TENANT: &str = "8c1f6a52-0000-4000-8000-7d6e5f4a3b2c";

/// Serves the keys that have signed the recorded tokens.
async fn keys(set: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let app: Router = Router::new().route("/", get(async move || set));
    tokio::spawn(async move { axum::serve(listener, app).await });
    url
}

#[tokio::test]
async fn recorded_tokens_are_accepted_and_refused_as_each_sender_needs_it() {
    let google = keys(include_str!("../../payloads/senders/google-jwks.json")).await;
    let entra = keys(include_str!("../../payloads/senders/entra-jwks.json")).await;
    let (world, clock) = world(0);
    let of = |account: &str| {
        let account = format!("{account}@kestrel-orders-demo.iam.gserviceaccount.com");
        PushAuthLayer::verify(["https://orders-worker-demo.a.run.app"], [account]).keys_url(&google)
    };
    let event_grid = PushAuthLayer::entra(TENANT, ["api://kestrel-orders-hooks"]).keys_url(&entra);
    let cases: [(&str, PushAuthLayer, Arc<dyn Sender>, u16); 4] = [
        ("cloud-tasks", of("tasks"), Arc::new(CloudTasks), 401),
        ("cloud-scheduler", of("scheduler"), Arc::new(CloudScheduler), 401),
        // These two would drop the event after a 401.
        ("eventarc-advanced", of("pipeline").sender(EventarcAdvanced), Arc::new(EventarcAdvanced), 500),
        ("event-grid", event_grid, Arc::new(EventGrid::new()), 500),
    ];
    for (name, auth, sender, refused) in cases {
        let auth = auth.clock(Arc::new(clock.clone()));
        let once = IdempotentLayer::new(name, world.store.clone()).sender(sender);
        let app = Router::new().route("/", post(async || ()).layer((auth, once)));
        let file = format!("{name}-1");
        assert_eq!(sent(&app, &file).await.result(), (200, "ran"), "{name}");
        let without = changed(&file, |push| drop(push.headers.remove("authorization")));
        assert_eq!(send(&app, without).await.result(), (refused, "unauthorized"), "{name}");
        clock.ahead(Duration::from_secs(2 * 3600));
        assert_eq!(sent(&app, &file).await.result(), (refused, "unauthorized"), "{name}: expired");
        clock.ahead(Duration::ZERO);
    }
}
