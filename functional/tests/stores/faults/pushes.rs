//! A push still runs once if its claim and its completion lose their connections.

use std::sync::Arc;

use axum::body::Body;
use axum::{Router, routing::post};
use pushonce::store::record::State;
use pushonce::{Ack, Failure, IdempotentLayer, Lease};
use tower::ServiceExt as _;

use crate::faults::fixture::{CLAIMED, DONE, Runs, settled};
use crate::faults::proxy::Proxy;
use crate::faults::site::Site;
use crate::support::key;
use functional::on_servers;

on_servers! {
    wire {
        a_push_with_cut_connections_runs_once
    }
}

async fn a_push_with_cut_connections_runs_once(site: &Site) {
    let proxy = Arc::new(site.proxy().await);
    let (store, direct) = (site.store_at(&proxy.address()), site.store());
    let cuts: [fn(&Proxy, &str); 2] =
        [|proxy, write| proxy.cut_before(write), |proxy, write| proxy.cut_after(write)];
    for (at, cut) in cuts.into_iter().enumerate() {
        let (key, runs) = (key(format!("po-{at}")), Runs::default());
        let (counted, inside, wire) = (runs.clone(), direct.clone(), proxy.clone());
        let handler = move |lease: Lease| async move {
            counted.run(inside, lease).await;
            cut(&wire, DONE);
            Ok::<_, Failure>(Ack)
        };
        let layer = IdempotentLayer::new("orders", store.clone());
        let app: Router = Router::new().route("/", post(handler).layer(layer));
        cut(&proxy, CLAIMED);
        for (status, outcome) in [(200, "ran"), (204, "duplicate")] {
            let body = format!(r#"{{"message":{{"messageId":"{}","data":""}}}}"#, key.text());
            let push = http::Request::post("/").body(Body::from(body)).unwrap();
            let answer = app.clone().oneshot(push).await.unwrap();
            let found = answer.headers()["pushonce-outcome"].to_str().unwrap();
            assert_eq!((answer.status().as_u16(), found), (status, outcome), "cut {at}");
        }
        assert!(!proxy.is_waiting(), "a cut was not made");
        settled(&direct, &key, State::Done).await;
        assert_eq!(runs.count(), 1);
    }
}
