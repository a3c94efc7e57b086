//! `pushonce console --demo`, from which `make pictures` draws `docs/console.png`.

use std::path::Path;

use functional::wait::DEADLINE;

use super::browser::Page;
use super::server::Console;

const PICTURE_WIDTH: u32 = 1200;

#[tokio::test]
async fn the_demo_has_failures_that_can_be_replayed() {
    let mut console = Console::start(&[], &["--demo"]).await;
    let page = Page::blank(&["--force-device-scale-factor=1.5", "--hide-scrollbars"]).await;
    page.go(&console, &console.token).await;
    // A stuck run is listed once its lease has expired.
    for kind in ["failing", "stuck", "dead-lettered", "lost"] {
        page.expect(".row .badge", kind).await;
    }
    if let Some(folder) = std::env::var_os("PUSHONCE_PICTURES") {
        let height = page
            .eval("Math.ceil(document.querySelector('#handlers').getBoundingClientRect().bottom) + 14")
            .await;
        page.resize(PICTURE_WIDTH, serde_json::from_value(height).unwrap()).await;
        std::fs::write(Path::new(&folder).join("console.png"), page.client.screenshot().await.unwrap())
            .unwrap();
    }
    page.expect("#handlers .named", " UTC").await;
    page.click("unknown SKU *").await;
    page.click_first(".heading .primary").await;
    page.click("Replay").await;
    page.expect("#replay .badge", "succeeded").await;
    page.expect(".empty", "No open failure has this error").await;
    // The demo deletes its store when it is asked to stop.
    console.process.term();
    assert!(console.process.ended(DEADLINE).await.success());
    page.finish("console demo").await;
}
