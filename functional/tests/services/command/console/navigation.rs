//! Links, paging, search and the keyboard.

use fantoccini::key::Key;

use super::browser::Page;
use super::server::Console;
use crate::command::fixture::Asked;
use crate::command::site::Site;
use crate::command::webhook_shop::WebhookShop;

#[tokio::test]
async fn each_page_of_a_group_has_a_link_without_the_token() {
    let asked = Asked::sqlite().await;
    let shop = WebhookShop::stripe(&asked.store);
    shop.send_orders(60).await;
    let mut console = Console::start(&asked.variables, &[]).await;
    let page = Page::blank(&[]).await;
    page.go(&console, "/").await;
    page.expect("[role=alert]", "open the URL that `pushonce console` has printed").await;
    page.go(&console, &console.token).await;
    page.expect("h1", "60 events need attention").await;
    page.press(&format!("j{}", char::from(Key::Enter))).await;
    page.expect(".pager", "1–50 of 60").await;
    let mut keys = page.texts(".row-link").await;
    page.click("Replay all 60…").await;
    page.expect(
        "dialog code",
        "--all --consumer=payments --step=send-receipt '--error=no template for order *'",
    )
    .await;
    page.click("Close").await;

    page.click("Next").await;
    page.expect(".pager", "51–60 of 60").await;
    keys.extend(page.texts(".row-link").await);
    keys.sort();
    keys.dedup();
    assert_eq!(keys.len(), 60);
    let link = page.client.current_url().await.unwrap();
    assert!(!link.as_str().contains(&console.token), "{link}");
    page.client.refresh().await.unwrap();
    page.expect(".pager", "51–60 of 60").await;
    page.client.back().await.unwrap();
    page.expect(".pager", "1–50 of 60").await;

    let tab = page.client.new_window(true).await.unwrap();
    page.client.switch_to_window(tab.handle).await.unwrap();
    page.client.goto(link.as_str()).await.unwrap();
    page.expect(".pager", "51–60 of 60").await;
    page.press("[").await;
    page.expect(".pager", "1–50 of 60").await;

    console.process.kill_9().await;
    page.click("Refresh").await;
    page.expect("[role=alert]", "This view is out of date").await;
    page.finish("console links").await;
}

#[tokio::test]
async fn a_key_is_found_as_it_is_displayed_or_by_a_part() {
    let asked = Asked::sqlite().await;
    asked.many(1199).await;
    asked.done("orders", "refund-77").await;
    asked.done("invoices", "4.acme|6.in-123").await;
    let console = Console::start(&asked.variables, &[]).await;
    let page = Page::open(&console).await;
    page.expect("h1", "Nothing needs attention").await;
    page.expect("#unseen", "its subscription or its dead-letter topic").await;
    page.press("/").await;
    page.press(&format!("invoices:acme | in-123{}", char::from(Key::Enter))).await;
    page.expect(".timeline", "Succeeded").await;

    page.search("refund-77").await;
    page.expect("h1", "orders:refund-77").await;
    page.search("--nothing").await;
    page.expect(".empty", "Unknown without a scan").await;
    page.click("Scan all records").await;
    page.expect(".empty", "No event has this key or id").await;
    page.search("acme").await;
    page.expect("h1", "acme").await;
    page.click("Scan all records").await;
    page.expect("main", "All keys were scanned").await;
    assert_eq!(page.texts(".row-link").await, ["invoices:acme | in-123"]);

    page.click("Events").await;
    page.click("done").await;
    page.expect(".pager", "1–50 of 1,000 or more").await;
    page.click("Read up to 5,000").await;
    page.expect(".pager", "1–50 of 1,201").await;
    page.click_first("summary").await;
    page.fill("[name=consumer]", "invoices").await;
    page.click("Apply").await;
    page.expect(".pager", "1–1 of 1").await;
    page.finish("console search").await;
}

#[tokio::test]
async fn a_store_that_bills_reads_is_read_only_on_request() {
    let site = Site::datastore_emulator().await;
    let asked = Asked::of(&site);
    asked.done("orders", "po-1").await;
    let console = Console::start(&asked.variables, &["--emulator"]).await;
    let page = Page::open(&console).await;
    page.expect("footer", "refreshes only on request").await;
    page.eval("void (window.timers = 0, window.setTimeout = window.setInterval = () => ++timers)").await;
    page.click("Scan all records").await;
    page.expect("dialog", "bills each read").await;
    page.click("Scan").await;
    page.expect("main", "The last scan added 0 failures").await;
    assert_eq!(page.eval("timers").await, 0);
    assert_eq!(page.texts("[role=alert]").await, [""; 0]);
    page.finish("console on a billed store").await;
}
