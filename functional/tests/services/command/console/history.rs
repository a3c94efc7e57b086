//! A search finds an order as it is now, and its page says what has happened to it.

use axum::Router;
use axum::routing::post;
use pushonce::key::json_pointer;
use pushonce::{Failure, IdempotentLayer, PubSub};
use pushonce_testing::Push;
use serde_json::{Value, json};

use super::browser::Page;
use super::server::Console;
use crate::command::fixture::Asked;
use crate::command::site::Site;

async fn order(layer: IdempotentLayer, id: &str, error: Option<&str>) {
    let error = error.map(str::to_owned);
    let handler = async move |_: PubSub<Value>| error.map_or(Ok(()), |error| Err(Failure::new(error)));
    let app: Router = Router::new().route("/", post(handler).layer(layer.key(json_pointer("/id"))));
    Push::json(&json!({ "id": id, "card": "visa" })).send(&app).await;
}

async fn open(page: &Page, key: &str) {
    page.search(key).await;
    page.expect("main:has(.columns) h1", key).await;
}

/// The store bills reads, so no automatic refresh hides an outdated view.
#[tokio::test]
async fn a_search_and_an_orders_page_tell_what_has_happened() {
    let site = Site::datastore_emulator().await;
    let asked = Asked::of(&site);
    let layer = |consumer| IdempotentLayer::without_env(consumer, &asked.store);
    let console = Console::start(&asked.variables, &["--write", "--emulator"]).await;
    let page = Page::open(&console).await;
    page.expect("h1", "Nothing needs attention").await;
    page.search("po-77").await;
    page.expect(".empty", "No event has this key or id").await;
    order(layer("orders"), "po-77", Some("Traceback:\n\tline 7")).await;
    asked.await_failures(1).await;
    page.click("Overview").await;
    page.expect("h1", "1 event needs attention").await;
    page.search("po-77").await;
    page.expect(".timeline .error", "Traceback:\n  line 7").await;
    page.expect(".summary", "Traceback: line 7").await;
    page.expect("pre", "visa").await;
    order(layer("orders"), "po-77", None).await;
    page.search("po-77").await;
    page.expect(".summary .badge", "done").await;
    page.expect(".panel", "The event is done, so its payload is not kept").await;
    assert!(!page.texts("main").await[0].contains("visa"));

    order(layer("mail").at_most_once(), "acme/po-77", Some("SMTP 535")).await;
    asked.await_failures(1).await;
    page.search("po-77").await;
    page.expect(".row-link", "mail:acme/po-77").await;
    assert_eq!(page.texts(".row-link").await, ["orders:po-77", "mail:acme/po-77"]);
    page.expect(".note", "These events match the text").await;
    page.search("o-7").await;
    page.expect("h1", "Search: o-7").await;
    page.expect(".note", "None of these events matches exactly").await;
    assert_eq!((page.texts(".row-link").await.len(), page.texts(".empty").await.len()), (2, 0));

    page.click("mail:acme/po-77").await;
    page.expect(".summary .badge", "lost").await;
    page.click("Cancel event…").await;
    page.click("Cancel event").await;
    page.expect(".summary .badge", "cancelled").await;
    page.click("Reset key…").await;
    page.click("Reset key").await;
    page.expect(".timeline h3", "Discarded or reset").await;
    assert!(page.texts(".timeline h3").await.contains(&"Cancelled".to_owned()));
    order(layer("mail").at_most_once(), "acme/po-77", None).await;
    page.click("Refresh").await;
    page.expect(".summary", "but its key has succeeded").await;

    order(layer("orders"), "po-1", None).await;
    open(&page, "orders:po-1").await;
    page.click("Reset key…").await;
    page.click("Reset key").await;
    page.expect(".summary .badge", "reset").await;
    assert_eq!(page.texts(".timeline h3").await, ["Succeeded", "Reset"]);

    order(layer("orders"), "po-2", None).await;
    let succeeded_at = asked.key("orders:po-2").await["receipt"]["at"].clone();
    open(&page, "orders:po-2").await;
    page.click("Erase key…").await;
    page.click("Erase key").await;
    page.expect(".timeline h3", "Erased").await;
    assert_eq!(page.eval("document.querySelector('.timeline .good time').dateTime").await, succeeded_at);
    page.finish("console tells an order's history").await;
}

#[tokio::test]
async fn an_erasure_reports_each_subscriptions_run() {
    let (asked, (begun, mut has_begun)) = (Asked::sqlite().await, tokio::sync::watch::channel(false));
    let hang = async move || {
        begun.send_replace(true);
        std::future::pending::<pushonce::Result>().await
    };
    let fail = async || -> pushonce::Result { Err(Failure::new("declined")) };
    let app = Router::new().route("/a", post(fail)).route("/b", post(hang));
    let app = app.layer(IdempotentLayer::without_env("c", &asked.store));
    let push = |route: &str| {
        let push = Push::json(&json!({})).id("m-1").path(format!("/{route}"));
        push.subscription(format!("projects/p/subscriptions/{route}"))
    };
    assert_eq!(push("a").send(&app).await.status, 500);
    asked.await_failures(1).await;
    let erase = async {
        has_begun.wait_for(|has_begun| *has_begun).await.unwrap();
        let console = Console::start(&asked.variables, &["--write"]).await;
        let page = Page::open(&console).await;
        page.click("Events").await;
        page.click("c:m-1").await;
        page.click("Erase key…").await;
        page.click("Erase key").await;
        page.expect("dialog [role=alert]", "c:m-1: erased and cancelled (it was failing)").await;
        page.expect("dialog [role=alert]", "erased and cancelled (it was running)").await;
        page.finish("console reports each erased run").await;
    };
    let running = async {
        push("b").send(&app).await;
        std::future::pending::<()>().await;
    };
    tokio::select! { () = erase => {}, () = running => {} }
}
