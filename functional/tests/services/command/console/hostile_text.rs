//! User text stays text, in the page and in the commands that it suggests.

use functional::process::plain;
use functional::programs;
use pushonce_core::unseen::is_unseen;
use pushonce_testing::Push;
use serde_json::{Value, json};

use super::browser::Page;
use super::server::Console;
use crate::command::fixture::Asked;
use crate::command::webhook_shop::WebhookShop;

pub(super) const MARKUP: &str = "<img src=x><b>bold</b>";

/// Also checks that nothing is wider than the window.
pub(super) async fn assert_is_plain_text(page: &Page) {
    assert_eq!(page.texts("img, b").await, [""; 0]);
    let shown = [
        page.texts("title, main, dialog").await.concat(),
        page.eval(TOOLTIPS).await.as_str().unwrap().to_owned(),
    ];
    // Only a block of code keeps its line breaks.
    let blocks = page.texts("pre").await;
    let shown =
        blocks.iter().fold(shown.concat(), |shown, block| shown.replace(block, &block.replace('\n', "")));
    assert!(!shown.contains(is_unseen), "{shown:?}");
    for width in [500, 1280] {
        page.resize(width, 800).await;
        assert_eq!(page.eval(OVERFLOWING).await, json!([]), "at {width} pixels");
    }
}

const TOOLTIPS: &str = "[...document.querySelectorAll('[title]')].map((it) => it.title).join()";
const OVERFLOWING: &str = "[...document.querySelectorAll('html, .card, .heading, dialog')]\
    .filter((it) => it.scrollWidth > it.clientWidth + 1).map((it) => it.className || it.tagName)";

/// Runs the command that the page suggests in a shell, and returns the first JSON value that it prints.
async fn run_suggested(page: &Page, selector: &str, asked: &Asked, options: &str) -> Value {
    let line = page.texts(selector).await.remove(0);
    let mut shell = plain("sh".as_ref());
    shell.arg("-c").arg(format!("pushonce() {{ \"$CLI\" \"$@\"; }}; {line} --json {options}"));
    let output = shell.env("CLI", programs::program("pushonce")).envs(asked.variables.clone()).output();
    let output = output.await.unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().next().unwrap().unwrap()
}

#[tokio::test]
async fn markup_invisible_characters_and_long_text_are_shown_as_text() {
    let asked = Asked::sqlite().await;
    let shop = WebhookShop::stripe(&asked.store);
    let key = format!("it's $(echo x) {MARKUP}\u{202e}&#%{}", "k".repeat(150));
    let error = format!("{MARKUP}\u{202e}\u{1b}[31m `x` {}", "w".repeat(400));
    shop.send(&json!({ "id": key, "error": error, "step": "<b>\u{200b}step" })).await;
    let console = Console::start(&asked.variables, &[]).await;
    let page = Page::open(&console).await;

    page.expect(".row-link", MARKUP).await;
    page.expect(".row-link", "`x`").await;
    page.expect(".row .step .mono", "<b>\\u{200b}step").await;
    assert_is_plain_text(&page).await;
    page.click_first(".row-link").await;
    page.expect(".row-link", "payments:it's").await;
    assert_is_plain_text(&page).await;
    page.click_first(".row-link").await;
    page.expect(".timeline .error", &format!("{MARKUP}\\u{{202e}}\\u{{1b}}[31m")).await;
    assert_is_plain_text(&page).await;
    assert_eq!(run_suggested(&page, "main code", &asked, "").await["key"], key);

    // A read-only console shows the command instead of replaying.
    assert_eq!(page.texts(".heading button").await, ["Replay…"]);
    page.click("Replay…").await;
    page.expect("dialog code", "pushonce replay").await;
    let report = run_suggested(&page, "dialog code", &asked, "--dry-run").await;
    assert_eq!((&report["key"], &report["outcome"]), (&json!(key), &json!("would-replay")));

    let push = Push::bytes(b"<b>data</b>\0\x1b".as_slice()).attribute("<b>\u{202e}", "<img>\u{7}");
    page.go(&console, &format!("/event?id={}", asked.received(push).await)).await;
    page.expect("pre", "<b>data</b>\\u{0}\\u{1b}").await;
    page.expect("dt", "<b>\\u{202e}").await;
    page.expect("dd", "<img>\\u{7}").await;
    assert_is_plain_text(&page).await;

    let escaped = "import('/page/text.js').then(({ escapeUnseen }) => [...Array(0x110000).keys()]\
        .filter((code) => escapeUnseen(String.fromCodePoint(code)) !== String.fromCodePoint(code)))";
    let unseen: Vec<_> = ('\0'..=char::MAX).filter(|c| is_unseen(*c)).map(u32::from).collect();
    assert_eq!(page.eval(escaped).await, json!(unseen), "the page and the CLI escape the same characters");
    page.finish("console shows text as text").await;
}
