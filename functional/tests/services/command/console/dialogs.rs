//! An action applies only to what its dialog has described, and can be stopped.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse as _;
use axum::routing::post;
use functional::client;
use functional::local_server::LocalServer;
use functional::wait::DEADLINE;
use http::StatusCode;
use pushonce::key::json_pointer;
use pushonce::{Ack, IdempotentLayer, Lease};
use serde_json::json;
use tokio::time::timeout;

use super::HOUR;
use super::browser::Page;
use super::server::Console;
use crate::command::fixture::Asked;
use crate::command::webhook_shop::{Mail, WebhookShop};

/// The CLI prints its no-break space escaped.
const FIRST_WAIT: &str = "approved/Ada\u{a0}Lovelace";

/// Signals the order as `show` prints that command, and waits until the order has reached its second wait.
async fn approve(asked: &Asked, order: &str) {
    let shown = asked.stdout(&["show", order]).await;
    let name = shown.split_once("`pushonce signal ").unwrap().1.split('\'').nth(1).unwrap();
    assert_eq!(name, r"approved/Ada\u{a0}Lovelace");
    let listed = asked.lines(&["list", "--step", name]).await;
    assert!(listed.iter().any(|event| event["display"] == order), "{listed:?}");
    asked.run(&["signal", order, name, "1"]).await.assert_out(0, "Sent");
    let waits = async { while asked.json(&["show", order]).await.1["signal"] != "paid" {} };
    timeout(DEADLINE, waits).await.expect("the second wait");
}

#[tokio::test]
async fn an_action_on_a_wait_that_has_ended_is_refused() {
    let (asked, ended) = (Arc::new(Asked::sqlite().await), Arc::<Mutex<Vec<_>>>::default());
    let noted = ended.clone();
    let handler = move |lease: Lease| async move {
        let approved: Option<u32> = lease.wait_for(FIRST_WAIT, HOUR).await?;
        let paid: Option<u32> = lease.wait_for("paid", HOUR).await?;
        noted.lock().unwrap().push((approved, paid));
        Ok::<_, pushonce::Failure>(Ack)
    };
    let layer = IdempotentLayer::without_env("orders", &asked.store).key(json_pointer("/id")).timers();
    let app = Router::new().route("/", post(handler).layer(layer));
    pushonce::timer::start(&app).unwrap();
    let is_busy = Arc::<AtomicBool>::default();
    let (busy, other_operator) = (is_busy.clone(), asked.clone());
    let gateway = from_fn(move |request: Request, next: Next| {
        let (is_busy, asked) = (busy.swap(false, Ordering::SeqCst), other_operator.clone());
        async move {
            if !is_busy {
                return next.run(request).await;
            }
            approve(&asked, "orders:retried").await;
            StatusCode::SERVICE_UNAVAILABLE.into_response()
        }
    });
    let server = LocalServer::start(app.layer(gateway)).await;
    for id in ["run", "cancelled", "signalled", "retried"] {
        let request = http::Request::post("/").body(json!({ "id": id }).to_string().into()).unwrap();
        assert_eq!(client::send(server.address, request).await.unwrap().status(), 202);
    }
    let console = Console::start(&asked.variables, &["--write", "--url", &server.url("")]).await;
    let page = Page::open(&console).await;
    for (order, button, verb) in [
        ("orders:run", "Run now…", "Run now"),
        ("orders:cancelled", "Cancel event…", "Cancel event"),
        ("orders:signalled", "Signal…", "Send"),
    ] {
        page.search(order).await;
        page.expect("h1", order).await;
        page.click(button).await;
        approve(&asked, order).await;
        if verb == "Send" {
            page.fill("[name=value]", "2").await;
        }
        page.click(verb).await;
        page.expect("dialog [role=alert]", "the event has changed").await;
        page.click("Back").await;
        page.expect(".summary", "waits for the signal paid").await;
    }

    // The signal arrives between two tries of the replay.
    page.search("orders:retried").await;
    page.expect("h1", "orders:retried").await;
    page.click("Run now…").await;
    is_busy.store(true, Ordering::SeqCst);
    page.click("Run now").await;
    page.expect("#replay .problems", "its wait has ended meanwhile").await;
    assert_eq!(asked.lines(&["list", "--status", "waiting", "--step", "paid"]).await.len(), 4);
    assert_eq!(*ended.lock().unwrap(), []);
    page.finish("console refuses a changed event").await;
}

#[tokio::test]
async fn a_bulk_action_skips_changed_events_and_can_be_stopped() {
    let asked = Asked::sqlite().await;
    let shop = WebhookShop::stripe(&asked.store);
    shop.send_orders(104).await;
    asked.await_failures(104).await;
    let console = Console::start(&asked.variables, &["--write", "--url", &shop.url]).await;
    let page = Page::open(&console).await;
    page.click("Events").await;
    page.click_first("#select-all").await;
    page.click("Discard 104…").await;
    page.expect("dialog .note", "Dry run of the first 100").await;
    page.hold(&["discard", "--"]).await;
    page.click("Discard").await;
    page.expect("[data-held] dialog [role=status]", "0 of 104 discarded…").await;
    page.click("Back").await;
    page.expect("body:not(:has(dialog))", "").await;
    page.eval("release()").await;
    page.expect("#notices", "Only 100 of 104 were discarded. Closing the dialog has stopped it.").await;
    let left = asked.failed().await;
    assert_eq!(left.len(), 4);

    let change = async |index: usize, error: &str| {
        shop.send(&json!({ "id": left[index]["key"], "error": error })).await;
    };
    page.click("Replay all 4…").await;
    change(0, "another error").await;
    shop.ledger.mail.send_replace(Mail::Waits);
    let begun = *shop.ledger.mails_begun.borrow();
    page.click("Replay").await;
    page.expect("#replay", "Left out: 1 event that had changed").await;
    let mut mails = shop.ledger.mails_begun.subscribe();
    timeout(DEADLINE, mails.wait_for(|count| *count == begun + 3)).await.unwrap().unwrap();
    page.click("Stop").await;
    page.expect("#replay h2", "Replay stopped").await;
    shop.ledger.mail.send_replace(Mail::Fails);
    let ended = async { while asked.failed().await.iter().any(|event| event["is_running"] == true) {} };
    timeout(DEADLINE, ended).await.unwrap();

    page.click("Discard 4…").await;
    change(1, "a third error").await;
    page.click("Discard").await;
    page.expect("#notices", "Only 3 of 4 were discarded. The others had changed meanwhile.").await;
    assert_eq!(asked.failed().await[0]["key"], left[1]["key"]);
    page.finish("console stops a bulk action").await;
}
