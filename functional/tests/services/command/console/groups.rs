//! Failures are grouped by their cause, and a replay of a group reports how it has ended.

use axum::Router;
use functional::local_server::LocalServer;
use http::StatusCode;
use serde_json::json;

use super::browser::Page;
use super::server::Console;
use crate::command::fixture::{Asked, column};
use crate::command::webhook_shop::WebhookShop;

#[tokio::test]
async fn each_cause_is_one_group_even_in_a_batch() {
    let asked = Asked::sqlite().await;
    let mut shop = WebhookShop::stripe(&asked.store);
    for (id, step, error) in [
        ("a", "mail/ada", "the mailer is down"),
        ("b", "mail/bo", "the mailer is down"),
        ("c", "mailbox", "status_code=429"),
        ("d", "mailbox", "status_code=401"),
        ("e", "print", "no template receipt_v2"),
        ("f", "print", "no template invoice_v1"),
    ] {
        shop.send(&json!({ "id": format!("evt_{id}"), "step": step, "error": error })).await;
    }
    asked.await_failures(6).await;
    let groups = asked.lines(&["failures"]).await;
    assert_eq!(column(&groups, "step"), ["print", "print", "mailbox", "mailbox", "mail"]);
    for (step, count) in [("mail", 2), ("mail/bo", 1), ("mai", 0)] {
        assert_eq!(asked.lines(&["list", "--step", step]).await.len(), count, "{step}");
    }
    let console = Console::start(&asked.variables, &["--write", "--url", &shop.url]).await;
    let page = Page::open(&console).await;
    page.expect("h1", "6 events need attention").await;
    assert_eq!(
        page.texts("#failures .row td").await[..5],
        ["the mailer is down", "payments", "mail", "failing", "2"]
    );
    assert_eq!(page.texts("#failures .row-link").await.len(), 5);
    shop.deploy_fix(&asked.store).await;
    page.click("the mailer is down").await;
    page.click("Replay all 2…").await;
    page.click("Replay").await;
    page.expect("#replay .badge", "2 succeeded").await;

    // Only one of two ids gets a report, as when --prefer-newest has chosen among a key's events.
    let id = asked.failed().await.remove(0)["id"].clone();
    page.expect("#replay h2", "Replay finished").await;
    let replay = format!(
        "import('/page/replay.js').then((it) => it.startReplay([{id}, {id}], 10, ['--bulk', '--prefer-newest']))"
    );
    page.eval(&replay).await;
    assert_eq!(page.texts("#replay h2, #replay .summary").await, ["Replay finished", "2 of 21 succeeded"]);

    let down = LocalServer::start(Router::new().fallback(async || StatusCode::SERVICE_UNAVAILABLE)).await;
    let console = Console::start(&asked.variables, &["--write", "--url", &down.url("")]).await;
    page.go(&console, &format!("{}/event?key=payments:evt_c", console.token)).await;
    page.click("Replay…").await;
    page.click("Replay").await;
    page.expect("#replay .problems", "once the service is healthy").await;
    page.finish("console groups").await;
}
