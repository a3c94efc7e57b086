//! The page of a waiting event, and each handler's counts.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::post;
use functional::client;
use functional::local_server::LocalServer;
use http::Request;
use pushonce::key::json_pointer;
use pushonce::{Ack, IdempotentLayer, Lease};
use serde_json::json;

use super::HOUR;
use super::browser::Page;
use super::hostile_text::{MARKUP, assert_is_plain_text};
use super::server::Console;
use crate::command::fixture::Asked;

#[tokio::test]
async fn a_waiting_event_is_signalled_run_or_cancelled_and_its_handler_is_counted() {
    let (asked, ended) = (Asked::sqlite().await, Arc::<Mutex<Vec<_>>>::default());
    let noted = ended.clone();
    let handler = move |lease: Lease| async move {
        let paid: Option<u32> = lease.wait_for(MARKUP, 72 * HOUR).await?;
        noted.lock().unwrap().push((lease.key().text().to_owned(), paid));
        Ok::<_, pushonce::Failure>(Ack)
    };
    let layer = IdempotentLayer::without_env("trials", &asked.store).key(json_pointer("/id")).timers();
    let app = Router::new().route("/", post(handler).layer(layer));
    pushonce::timer::start(&app).unwrap();
    let server = LocalServer::start(app).await;
    let send = async |id: &str| {
        let request = Request::post("/").body(json!({ "id": id }).to_string().into()).unwrap();
        client::send(server.address, request).await.unwrap().status()
    };
    for id in ["ada", "bo", "cy"] {
        assert_eq!(send(id).await, 202);
    }
    let console = Console::start(&asked.variables, &["--write", "--url", &server.url("")]).await;
    let page = Page::open(&console).await;
    page.click("3 waiting").await;
    page.expect(".row", MARKUP).await;
    assert_is_plain_text(&page).await;
    page.click("trials:ada").await;
    page.expect(".steps .busy", "waits until").await;
    assert_eq!(page.texts(".heading button").await, ["Cancel event…", "Run now…", "Signal…"]);
    page.click("Signal…").await;
    assert_is_plain_text(&page).await;
    assert_eq!(page.texts("dialog label").await, ["Value"], "a name that isn't typed can't be mistyped");
    page.fill("[name=value]", "yes").await;
    page.click("Send").await;
    page.expect("dialog [role=alert]", r#"as in "yes"."#).await;
    page.fill("[name=value]", "7").await;
    page.click("Send").await;
    page.expect("#notices [role=status]", "Sent the signal").await;
    page.expect(".summary .badge", "done").await;

    page.search("bo").await;
    page.click("Run now…").await;
    page.click("Run now").await;
    page.expect("#replay .badge", "1 succeeded").await;
    page.search("cy").await;
    page.click("Cancel event…").await;
    page.expect("dialog", "would be cancelled (it is waiting)").await;
    assert_is_plain_text(&page).await;
    page.click("Cancel event").await;
    page.expect(".summary .badge", "cancelled").await;
    assert_eq!(*ended.lock().unwrap(), [("ada".to_owned(), Some(7)), ("bo".to_owned(), None)]);

    assert_eq!(send("ada").await, 204);
    asked.store.flush_activity().await;
    page.click("Overview").await;
    page.expect("#handlers .row", "trials00201").await;
    page.expect("#handlers .named", " UTC").await;
    assert_is_plain_text(&page).await;
    page.finish("console for a waiting event").await;
}
