//! The findings of the audit, and the story of a done key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::routing::post;
use functional::client;
use functional::local_server::LocalServer;
use http::Request;
use pushonce::key::json_pointer;
use pushonce::{Ack, IdempotentLayer, Lease};
use serde_json::json;

use super::browser::Page;
use super::hostile_text::assert_is_plain_text;
use super::server::Console;
use crate::command::fixture::Asked;

/// It has no closing tag, because the audit ignores a name with a `/`.
const RENAMED: &str = "<img src=x><b>pay";

#[tokio::test]
async fn a_renamed_step_is_shown_as_a_finding_until_it_is_dismissed() {
    let (asked, deployed) = (Asked::sqlite().await, Arc::<AtomicBool>::default());
    let release = deployed.clone();
    let handler = move |lease: Lease| async move {
        let is_deployed = release.load(Ordering::SeqCst);
        lease.run_step(if is_deployed { RENAMED } else { "charge" }, async |_| Ok::<_, String>(())).await?;
        let shipped = if is_deployed { Ok(()) } else { Err("the carrier is down".to_owned()) };
        lease.run_step("ship", async |_| shipped).await?;
        Ok::<_, pushonce::Failure>(Ack)
    };
    let layer = IdempotentLayer::without_env("orders", &asked.store).key(json_pointer("/id"));
    let server = LocalServer::start(Router::new().route("/", post(handler).layer(layer))).await;
    let send = async |id: &str| {
        let request = Request::post("/").body(json!({ "id": id }).to_string().into()).unwrap();
        client::send(server.address, request).await.unwrap().status()
    };
    let run_across_deploy = async |id: &str| {
        deployed.store(false, Ordering::SeqCst);
        assert!(send(id).await.is_server_error());
        deployed.store(true, Ordering::SeqCst);
        assert!(send(id).await.is_success());
    };
    run_across_deploy("po-1").await;
    let finding = format!("ran {RENAMED}, and never reached the finished charge");
    let console = Console::start(&asked.variables, &["--write"]).await;
    let page = Page::open(&console).await;
    page.expect("h1", "1 finding needs attention").await;
    page.expect("#findings .row", &finding).await;
    assert_is_plain_text(&page).await;

    // A finding that arrives after the dialog has opened stays.
    page.click("Dismiss all 1…").await;
    page.expect("dialog", "Dismiss 1 finding?").await;
    run_across_deploy("po-2").await;
    page.click("Dismiss").await;
    page.expect("#findings .row", "orders:po-2").await;
    run_across_deploy("po-3").await;
    page.click("Events").await;
    page.click("Overview").await;
    page.click("2 keys of orders").await;
    page.click("orders:po-3").await;
    page.click("Dismiss…").await;
    page.click("Dismiss").await;
    page.click("Overview").await;
    page.click("orders:po-2").await;
    page.expect(".panel .note", &finding).await;
    assert_eq!(page.texts(".steps .good .mono").await, ["charge", RENAMED, "ship"]);
    page.expect(".timeline > .failing .steps .good", "the last run left it out").await;
    assert_eq!(page.texts(".heading button").await, ["Erase key…", "Reset key…"]);
    assert_is_plain_text(&page).await;

    page.click("Dismiss…").await;
    page.click("Dismiss").await;
    page.click("Overview").await;
    page.expect("h1", "Nothing needs attention").await;
    page.search("po-2").await;
    page.expect(".summary .badge", "done").await;
    assert_eq!(page.texts(".panel .note").await, [""; 0]);
    page.finish("console findings").await;
}
