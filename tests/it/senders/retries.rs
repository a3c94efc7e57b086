//! The first instance crashes while it handles an event. Which senders lose the event?

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Request;
use pushonce::sender::Sender;
use pushonce::{Delivery, IdempotentLayer, Store};
use pushonce_testing::chaos::{Chaos, Fault, On};
use pushonce_testing::support::hmac::{signature, signed};
use pushonce_testing::support::payload::Push as Recorded;
use pushonce_testing::{Push, PushFault, PushSimulator, Retries};
use tower::{ServiceExt as _, service_fn};

use super::fixture::{SLACK, STANDARD_WEBHOOKS, STRIPE, counted, layer, of, senders, sent, world};
use crate::fixture::Runs;
use crate::fixture::World;

/// The recorded request, signed for this time if its sender signs the time.
fn request(name: &str, now: SystemTime) -> Request<Body> {
    let time = now.duration_since(UNIX_EPOCH).unwrap().as_secs().to_string();
    let push = Recorded::file(&format!("senders/{name}-1.http"));
    let body = String::from_utf8(push.body.to_vec()).unwrap();
    of(match name {
        "stripe" => {
            let signature = signed(STRIPE, &format!("{time}.{body}"));
            push.replace("stripe-signature", &format!("t={time},v1={signature}"))
        }
        "slack" => {
            let signature = format!("v0={}", signed(SLACK, &format!("v0:{time}:{body}")));
            push.replace("x-slack-request-timestamp", &time).replace("x-slack-signature", &signature)
        }
        "standard-webhooks" => {
            let secret = BASE64_STANDARD.decode(STANDARD_WEBHOOKS.trim_start_matches("whsec_")).unwrap();
            let id = push.headers["webhook-id"].to_str().unwrap().to_owned();
            let signature = signature(&secret, &format!("{id}.{time}.{body}"));
            let signature = format!("v1,{}", BASE64_STANDARD.encode(signature));
            push.replace("webhook-timestamp", &time).replace("webhook-signature", &signature)
        }
        _ => push,
    })
}

/// Returns after which time the event was handled, or `None` if it was lost.
async fn survives(name: &'static str, sender: &Arc<dyn Sender>, retries: Retries) -> Option<Duration> {
    let world = World::paused();
    // A crashed instance writes nothing more.
    let dying = Chaos::new(world.store.clone());
    let app = |store: Store, route| {
        let layer = IdempotentLayer::new("orders", store).sender(sender.clone());
        Router::new().route("/", axum::routing::MethodRouter::layer(route, layer))
    };
    let crashes = app(world.behind(&dying), post(async |_: Delivery| std::future::pending::<()>().await));
    let well = app(world.store.clone(), post(async |_: Delivery| ()));
    let first = Arc::new(AtomicBool::new(true));
    let service = service_fn(move |request: Request<Body>| {
        let instance = if first.swap(false, Ordering::SeqCst) { &crashes } else { &well }.clone();
        async move { Ok::<_, Infallible>(instance.oneshot(request).await.unwrap()) }
    });
    for call in [On::Renew, On::Complete, On::Release] {
        dying.always(call, Fault::LoseBefore);
    }
    let mut simulator = PushSimulator::new(service)
        .retries(retries)
        .requests(move |_, _, now| request(name, now))
        .faults(|_, attempt| (attempt == 1).then_some(PushFault::HangUp(Duration::from_millis(10))));
    let report = simulator.publish(Push::empty()).run().await;
    report.all_acked().then_some(report.elapsed)
}

#[tokio::test]
async fn only_github_loses_the_event_of_a_crashed_handler() {
    let retries = |name| match name {
        "cloud-tasks" => Retries::cloud_tasks(),
        "cloud-scheduler" => Retries::cloud_scheduler(),
        "eventarc-advanced" => Retries::eventarc_advanced(),
        "standard-webhooks" => Retries::standard_webhooks(),
        "stripe" => Retries::stripe(),
        "github" => Retries::github(),
        "shopify" => Retries::shopify(),
        "slack" => Retries::slack(),
        "sendgrid" => Retries::send_grid(),
        "sns" => Retries::sns(),
        "eventbridge" => Retries::event_bridge(),
        _ => Retries::event_grid(),
    };
    let senders = senders().await;
    // SNS fetches its certificate now, because time can't stand still while a socket is read.
    let (_, sns) = senders.iter().find(|(name, _)| *name == "sns").unwrap();
    sent(&counted(&Runs::default(), layer(&world(0).0, "first", sns)), "sns-1").await;
    tokio::time::pause();
    let mut lost = Vec::new();
    for (name, sender) in senders.iter().filter(|(name, _)| !["svix", "idempotency-key"].contains(name)) {
        match survives(name, sender, retries(name)).await {
            Some(time) => println!("{name}: handled after {} s", time.as_secs()),
            None => lost.push(*name),
        }
    }
    assert_eq!(lost, ["github"]);
}
