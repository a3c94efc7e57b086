//! Reset, cancel, redrive and discard.

use functional::pubsub::PubSub;
use functional::wait::DEADLINE;
use pushonce::key::IntoKey as _;
use pushonce::store::Status;
use pushonce_testing::Push;

use super::HOUR;
use super::browser::Page;
use super::server::Console;
use crate::command::fixture::Asked;

#[tokio::test]
async fn an_operator_finds_a_held_key_and_frees_it() {
    let asked = Asked::sqlite().await;
    asked.held("orders", "po-1", HOUR).await;
    asked.done("orders", "po-2").await;
    asked.freed("orders", "po-3").await;
    let console = Console::start(&asked.variables, &["--write"]).await;
    let page = Page::open(&console).await;
    page.expect("h1", "Nothing needs attention").await;
    assert_eq!(page.texts(".bar nav a:not([hidden])").await, ["Overview", "Events"]);
    page.click("Events").await;
    page.click("running").await;
    page.expect(".pager", "1–1 of 1").await;
    page.click("orders:po-1").await;
    page.click("Reset key…").await;
    page.expect("dialog", "may run twice").await;
    page.click("Reset key").await;
    page.expect(".summary", "reset").await;
    let key = ("orders", "po-1").into_key().unwrap();
    assert_eq!(asked.store.inspect(&key).await.unwrap().unwrap().status, Status::Released);
    page.finish("console").await;
}

#[tokio::test]
async fn a_task_is_cancelled_and_dead_letters_are_redriven_or_discarded() {
    let (asked, pubsub) = (Asked::sqlite().await, PubSub::from_env("console").await);
    pubsub.topic("t").await;
    pubsub.pull_from("s", "t").await;
    asked.submitted("po-1").await;
    pubsub.topic("unused").await;
    let source = pubsub.resource("subscriptions", "s");
    let first = Push::bytes(b"first".as_slice()).id("m-1");
    let redriven = asked.received(first.attribute("CloudPubSubDeadLetterSourceSubscription", &source)).await;
    let discarded = asked.received(Push::bytes(b"second".as_slice()).id("m-2")).await;
    let console = Console::start(&asked.variables, &["--write", "--emulator"]).await;
    let page = Page::open(&console).await;
    page.click("Tasks").await;
    page.click_first("a[href^='#/task?']").await;
    page.click("Cancel task…").await;
    page.click("Cancel task").await;
    page.expect("dd", "cancelled").await;

    page.click("Events").await;
    page.click(&redriven).await;
    page.click("Redrive…").await;
    page.fill("[name=topic]", &pubsub.resource("topics", "missing")).await;
    page.click("Check").await;
    page.expect("dialog .note", "doesn't exist").await;
    page.click("Redrive").await;
    page.expect("dialog [role=alert]", "").await;
    // Each topic gets a dry run of its own before anything is published.
    page.fill("[name=topic]", &pubsub.resource("topics", "unused")).await;
    page.click("Check").await;
    page.expect("dialog .note", "Nobody gets the copies").await;
    assert_eq!(asked.failed().await.len(), 2);
    page.fill("[name=topic]", &pubsub.resource("topics", "t")).await;
    page.click("Check").await;
    page.click("Redrive").await;
    page.expect(".summary", "redriven").await;
    pubsub.pull("s", DEADLINE).await;
    pubsub.delete("s").await;

    page.click("Events").await;
    page.click(&discarded).await;
    page.click("Discard…").await;
    page.click("Discard").await;
    page.expect(".summary", "discarded").await;
    page.finish("console actions").await;
}
