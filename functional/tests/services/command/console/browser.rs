//! Drives the page in headless Chromium. Each action waits until it is possible.

use std::time::Duration;

use fantoccini::elements::Element;
use fantoccini::error::CmdError;
use fantoccini::key::Key;
use fantoccini::{Client, ClientBuilder, Locator};
use functional::report;
use functional::wait::DEADLINE;
use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::server::Console;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Page {
    pub(super) client: Client,
}

impl Page {
    /// A new browser with these flags.
    pub(super) async fn blank(flags: &[&str]) -> Self {
        let driver = std::env::var("PUSHONCE_TEST_BROWSER").expect("run this with functional/with-servers");
        let mut args =
            vec!["--headless", "--disable-background-networking", "--no-first-run", "--window-size=1280,900"];
        // Chromium has no sandbox for root.
        if rustix::process::getuid().is_root() {
            args.push("--no-sandbox");
        }
        args.extend(flags);
        let capabilities = [("goog:chromeOptions".to_owned(), json!({ "args": args }))].into_iter().collect();
        let mut builder = ClientBuilder::new(HttpConnector::new());
        Self { client: builder.capabilities(capabilities).connect(&driver).await.unwrap() }
    }

    pub(super) async fn open(console: &Console) -> Self {
        let page = Self::blank(&[]).await;
        page.go(console, &console.token).await;
        page
    }

    pub(super) async fn go(&self, console: &Console, fragment: &str) {
        self.client.goto(&format!("http://{}/#{fragment}", console.host)).await.unwrap();
    }

    pub(super) async fn eval(&self, expression: &str) -> Value {
        self.client.execute(&format!("return {expression}"), Vec::new()).await.unwrap()
    }

    /// The text of each element that matches, as it is now.
    pub(super) async fn texts(&self, selector: &str) -> Vec<String> {
        let texts =
            format!("[...document.querySelectorAll({})].map((it) => it.textContent)", json!(selector));
        serde_json::from_value(self.eval(&texts).await).unwrap()
    }

    /// Waits for an element that matches and contains this text.
    pub(super) async fn expect(&self, selector: &str, text: &str) {
        let deadline = Instant::now() + DEADLINE;
        while !self.texts(selector).await.iter().any(|found| found.contains(text)) {
            self.pause(deadline, &format!("{text:?} in {selector}")).await;
        }
    }

    /// Clicks the link or button with exactly this text, in the dialog if one is open.
    pub(super) async fn click(&self, text: &str) {
        // A dialog's buttons move when its dry run arrives, so a click before that could miss.
        let is_ready = "[not(//dialog//*[.='Checking…'])]";
        // While a view is read again, its buttons still describe the old rows.
        let is_current = "[ancestor::dialog or not(//dialog or //main[@aria-busy='true'])]";
        let control = format!("//*[self::a or self::button][.='{text}']{is_ready}{is_current}");
        self.act(Locator::XPath(&control), async |element| element.click().await).await;
    }

    pub(super) async fn click_first(&self, selector: &str) {
        self.act(Locator::Css(selector), async |element| element.click().await).await;
    }

    pub(super) async fn fill(&self, selector: &str, text: &str) {
        self.act(Locator::Css(selector), async |input| {
            input.clear().await?;
            input.send_keys(text).await
        })
        .await;
    }

    pub(super) async fn search(&self, text: &str) {
        self.fill("#query", &format!("{text}{}", char::from(Key::Enter))).await;
    }

    /// Types into whatever has the focus.
    pub(super) async fn press(&self, keys: &str) {
        self.client.active_element().await.unwrap().send_keys(keys).await.unwrap();
    }

    /// Holds back the page's commands that begin with these words, until it evaluates `release()`.
    pub(super) async fn hold(&self, words: &[&str]) {
        let script = "const [words, send] = [arguments[0], fetch], gate = Promise.withResolvers();
            window.release = gate.resolve;
            window.fetch = async (path, request) => {
                if (words.every((word, at) => JSON.parse(request.body ?? '[]')[at] === word)) {
                    document.body.dataset.held = '';
                    await gate.promise;
                }
                return send(path, request);
            };";
        self.client.execute(script, vec![json!(words)]).await.unwrap();
    }

    /// Sets the size of the page, without the window's frame.
    pub(super) async fn resize(&self, width: u32, height: u32) {
        let frame = self.eval("[outerWidth - innerWidth, outerHeight - innerHeight]").await;
        let [left, top]: [u32; 2] = serde_json::from_value(frame).unwrap();
        self.client.set_window_size(width + left, height + top).await.unwrap();
    }

    /// Closes the browser, and reports that the test has passed.
    pub(super) async fn finish(self, test: &str) {
        self.client.close().await.unwrap();
        report::test("browser", test);
    }

    /// Retries, because a refresh may replace the element after it is found.
    async fn act(&self, locator: Locator<'_>, action: impl AsyncFn(Element) -> Result<(), CmdError>) {
        let deadline = Instant::now() + DEADLINE;
        while let Err(error) = async { action(self.client.find(locator).await?).await }.await {
            self.pause(deadline, &format!("{locator:?} ({error})")).await;
        }
    }

    async fn pause(&self, deadline: Instant, awaited: &str) {
        assert!(
            Instant::now() < deadline,
            "no {awaited} on:\n{}",
            self.eval("document.body.innerText").await
        );
        sleep(POLL_INTERVAL).await;
    }
}
