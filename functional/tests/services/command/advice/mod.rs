//! Follows every piece of advice, for each status on each kind of route.

mod mistakes;
mod shop;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use functional::pubsub::{Message, PubSub};
use functional::wait::DEADLINE;
use functional::{markers, root};
use futures_util::{StreamExt as _, stream};
use pushonce::inbox::EventStatus;
use pushonce_testing::Push;
use serde_json::{Value, json};

use self::shop::{Shop, wait_until};

/// A route, what happens to an order there, and its status then.
const CASES: [(&str, &str, &str); 29] = [
    ("plain", "fail", "failing"),
    ("plain", "hang", "running"),
    ("plain", "ignore", "failing"),
    ("plain", "succeed", "done"),
    ("plain", "crash", "stuck"),
    ("plain", "reject", "dead-lettered"),
    ("plain", "go to a topic", "dead-lettered"),
    ("max_failures", "fail", "dead-lettered"),
    ("keep_requests", "fail", "failing"),
    ("keep_requests", "lose a value", "failing"),
    ("keep_requests", "lack a key", "failing"),
    ("keep_requests", "hang", "running"),
    ("keep_requests", "ignore", "failing"),
    ("keep_requests", "fail, then cancel", "cancelled"),
    ("keep_requests", "fail, then discard", "discarded"),
    ("keep_requests", "reject, then discard", "discarded"),
    ("keep_requests", "crash", "stuck"),
    ("keep_requests, newest", "fail, then a newer one", "stale"),
    ("keep_requests, newest", "fail, then be overtaken", "failing"),
    ("keep_requests, newest", "reject, then be overtaken", "dead-lettered"),
    ("at_most_once", "fail", "lost"),
    ("at_most_once, keep_requests", "fail", "lost"),
    ("timers", "sleep", "waiting"),
    ("timers", "wait", "waiting"),
    ("timers", "wait, then a wrong signal", "failing"),
    ("timers", "sleep, then discard", "discarded"),
    ("deferred", "fail", "failing"),
    ("deferred", "lose a value", "failing"),
    ("deferred", "fail, then discard", "discarded"),
];

const MEANINGS: [(&str, &str); 11] = [
    ("failing", "the last run failed, and the sender or a [timer](timers.md) may retry the event"),
    ("stuck", "the handler crashed, never started, or missed its scheduled time"),
    ("dead-lettered", "nobody retries this [dead letter](failures.md#dead-letters) any more"),
    ("lost", "an `at_most_once` run failed or crashed, so [check downstream](runbook.md#lost)"),
    (
        "incomplete",
        "the event was acked without one of its steps, as when the handler fails after [its commit](one-transaction.md)",
    ),
    ("running", "the handler is running, or crashed and its lease hasn't expired yet"),
    ("waiting", "the event is acked, and waits for a timer or a [signal](signals.md)"),
    ("stale", "a [newer event](newest.md) has replaced this one"),
    ("done", "the handler has succeeded"),
    ("cancelled", "the key was cancelled"),
    ("discarded", "the event was discarded or redriven, or its key was reset"),
];

/// Tried in each case, whether it is offered or not.
const COMMANDS: [&str; 6] = ["replay", "replay --now", "cancel", "discard", "reset", "erase"];

struct Walk {
    shop: Shop,
    pubsub: PubSub,
    case: (&'static str, &'static str, &'static str),
}

/// An order in the status of its case.
struct Order {
    id: String,
    push: Push,
    /// What an operator would give `show`.
    target: String,
}

impl Walk {
    async fn prepare(&self, number: usize) -> Order {
        let (Self { shop, case: (_, story, status), .. }, id) = (self, format!("it's <b>{number}"));
        let (does, then) = story.split_once(", then ").unwrap_or((story, ""));
        let (mut push, mut target) = (Shop::order(&id, does), format!("orders:{id}"));
        match does {
            "hang" => {
                drop(tokio::spawn(push.send(&shop.app)));
                wait_until("the first step", async || shop.count(&id, "charged") > 0).await;
            }
            "crash" => shop.crash(self.case.0, &id).await,
            "go to a topic" => target = shop.asked.received(push.clone()).await,
            "lack a key" => {
                (push, target) =
                    (Push::bytes(b"no JSON".as_slice()).id(format!("m-{number}")), format!("m-{number}"));
                push.send(&shop.app).await;
            }
            _ => drop(push.send(&shop.app).await),
        }
        match then {
            "" => {}
            "a wrong signal" => shop.asked.run(&["signal", &target, "paid"]).await.assert_out(0, "Sent"),
            "a newer one" | "be overtaken" => {
                let newer =
                    json!({ "id": id, "event": format!("newer {number}"), "version": 2, "does": "succeed" });
                // An event that has finished a step doesn't count as stale.
                if then == "a newer one" {
                    shop.asked.run(&["reset", &target, "--drop-steps"]).await;
                }
                Push::json(&newer).send(&shop.app).await;
            }
            command => {
                shop.await_status(
                    &target,
                    BTreeMap::from([("fail", "failing"), ("sleep", "waiting"), ("reject", "dead-lettered")])
                        [does],
                )
                .await;
                let _paused = shop.wakes.write().await;
                shop.asked.run(&[command, &target]).await.assert_out(0, command);
            }
        }
        shop.await_status(&target, status).await;
        Order { id, push, target }
    }

    /// Runs a command after its dry run, and returns the report of the real one.
    async fn run_as_predicted(&self, order: &Order, command: &str) -> Value {
        let (shop, context) = (&self.shop, format!("{:?}: {command}", self.case));
        let dry = shop.follow(command, &["--dry-run", "--json"]).await;
        if command.starts_with("pushonce replay") {
            shop.fix(&order.id);
        }
        let real = shop.follow(command, &["--json"]).await;
        assert_eq!((dry.code, &*dry.err, &*real.err), (real.code, "", ""), "{context}: {dry:?} {real:?}");
        let (mut predicted, report) = (dry.json_lines().remove(0), real.json_lines().remove(0));
        for (would, did) in
            [("would-change", "changed"), ("would-replay", "succeeded"), ("would-publish", "published")]
        {
            if predicted["outcome"] == would {
                predicted["outcome"] = did.into();
            }
        }
        for field in ["outcome", "consequence", "deleted_steps", "deleted_requests"] {
            assert_eq!(predicted[field], report[field], "{context}: {predicted} {report}");
        }
        report
    }

    /// A refusal must not advise what is refused too.
    async fn try_unoffered(&self, order: &Order, command: &str) {
        let _paused = self.shop.wakes.write().await;
        let quoted = format!("'{}'", order.target.replace('\'', r"'\''"));
        let report = self.run_as_predicted(order, &format!("pushonce {command} {quoted}")).await;
        let detail = report["detail"].as_str().filter(|_| report["outcome"] == "refused").unwrap_or_default();
        // `list` takes no target, and refuses nothing.
        for advised in
            detail.split('`').filter(|text| text.starts_with("pushonce ") && *text != "pushonce list")
        {
            let advised = match advised.split(' ').count() {
                2 => format!("{advised} {quoted}"),
                _ => advised.to_owned(),
            };
            let ran = self.shop.follow(&self.fill_in(&advised), &["--dry-run"]).await;
            assert_eq!(ran.code, 0, "{:?}: {command} advises {advised}: {ran:?}", self.case);
        }
    }

    fn fill_in(&self, command: &str) -> String {
        let command = command
            .replace(" VALUE", " 7")
            .replace(" SUBSCRIPTION", &format!(" {} --emulator", self.pubsub.resource("subscriptions", "s")))
            .replace(" TOPIC", &format!(" {}", self.pubsub.resource("topics", "t")));
        match command.starts_with("pushonce redrive") && !command.contains("--topic") {
            true => format!("{command} --topic {}", self.pubsub.resource("topics", "t")),
            false => command,
        }
    }

    async fn follow_offer(&self, order: &Order, index: usize) {
        let paused = self.shop.wakes.write().await;
        let offer = &self.shop.show(&order.target).await["actions"][index];
        let (shop, id, command) = (&self.shop, &*order.id, self.fill_in(offer["command"].as_str().unwrap()));
        let context = format!("{:?}: {offer}", self.case);
        if offer["arguments"][0] == "signal" {
            shop.follow(&command, &[]).await.assert_out(0, "Sent");
        } else {
            let report = self.run_as_predicted(order, &command).await;
            assert!(
                ["changed", "succeeded", "published"].contains(&report["outcome"].as_str().unwrap()),
                "{context}: {report}"
            );
            assert!(
                report["consequence"].is_null() || report["consequence"] == offer["consequence"],
                "{context}: {report}"
            );
        }
        shop.fix(id);
        drop(paused);
        let (key, mut charges) = (format!("orders:{id}"), 1);
        match offer["label"].as_str().unwrap() {
            "Replay" | "Run now" | "Signal" => {}
            "Redrive" => {
                let copy = self.pubsub.pull("s", DEADLINE).await;
                let message = Message::new(STANDARD.decode(copy["data"].as_str().unwrap()).unwrap());
                let attributes = copy["attributes"].as_object().unwrap().iter();
                let message = attributes
                    .fold(message, |message, (name, value)| message.attribute(name, value.as_str().unwrap()));
                let request =
                    message.request("/", copy["messageId"].as_str().unwrap(), 1).map(axum::body::Body::from);
                tower::ServiceExt::oneshot(shop.app.clone(), request).await.unwrap();
            }
            "Skip step" | "Reset step" => {
                if self.case.1.ends_with("signal") {
                    shop.asked.run(&["signal", &key, "paid", "7"]).await.assert_out(0, "Sent");
                }
                charges += usize::from(offer["summary"].as_str().unwrap().contains("repeats"));
                shop.asked.run(&["replay", &key]).await;
            }
            _ => return self.check_resend(order, offer).await,
        }
        shop.await_status(&key, "done").await;
        assert_eq!((shop.count(id, "charge"), shop.count(id, "mail")), (charges, 1), "{context}");
    }

    /// Checks what the action has promised of a copy, and what `show` now says of it.
    async fn check_resend(&self, order: &Order, offer: &Value) {
        let (shop, context) = (&self.shop, format!("{:?}: {offer}", self.case));
        let (calls, page) = (shop.count(&order.id, "call"), shop.show(&order.target).await);
        let outcome = order.push.send(&shop.app).await.outcome;
        let is_skipped = matches!(
            outcome,
            Some(pushonce::Outcome::Duplicate | pushonce::Outcome::Stale | pushonce::Outcome::Lost)
        );
        let detail = page["detail"].as_str().unwrap_or_default();
        assert!(
            !detail.contains(if is_skipped { "delivery runs" } else { "skipped" }),
            "{context}: {outcome:?} after {page}"
        );
        match offer["resend"].as_str() {
            Some("runs") if !is_skipped => {
                wait_until(&context, async || shop.count(&order.id, "call") > calls).await;
            }
            Some("skipped") if is_skipped => assert_eq!(shop.count(&order.id, "call"), calls, "{context}"),
            None => {}
            Some(_) => panic!("{context}: the copy is {outcome:?}"),
        }
    }
}

/// Returns the status, and each suggested command without its target.
async fn walk(case: (&'static str, &'static str, &'static str)) -> (&'static str, Vec<String>) {
    let walk = Walk { shop: Shop::start(case.0).await, pubsub: PubSub::from_env("advice").await, case };
    walk.pubsub.topic("t").await;
    walk.pubsub.pull_from("s", "t").await;
    let first = walk.prepare(0).await;
    let paused = walk.shop.wakes.write().await;
    let (text, page) =
        (walk.shop.asked.stdout(&["show", &first.target]).await, walk.shop.show(&first.target).await);
    drop(paused);
    let offers = page["actions"].as_array().unwrap();
    let (mut suggested, mut others) = (Vec::new(), COMMANDS.to_vec());
    for (index, offer) in offers.iter().enumerate() {
        let words = offer["arguments"]
            .as_array()
            .unwrap()
            .iter()
            .map(|word| word.as_str().unwrap().split('=').next().unwrap());
        let command = words.filter(|word| *word != "--force").collect::<Vec<_>>().join(" ");
        assert_eq!(
            text.contains(offer["command"].as_str().unwrap()),
            offer["is_suggested"] == true,
            "{text}"
        );
        others.retain(|other| *other != command);
        suggested.extend((offer["is_suggested"] == true).then_some(command));
        let order = walk.prepare(index + 1).await;
        walk.follow_offer(&order, index).await;
    }
    for (index, command) in others.into_iter().enumerate() {
        // A replay of a running event only waits for it.
        if case.2 != "running" || !command.starts_with("replay") {
            let order = walk.prepare(index + 100).await;
            walk.try_unoffered(&order, command).await;
            walk.shop.fix(&order.id);
        }
    }
    walk.shop.fix(&first.id);
    walk.pubsub.delete("s").await;
    (case.2, suggested)
}

/// `PUSHONCE_WRITE_DOCS=1` puts the table into the page.
#[tokio::test(flavor = "multi_thread")]
async fn each_action_does_what_it_says_and_the_manual_lists_the_suggested_ones() {
    let walked: Vec<_> = stream::iter(CASES).map(walk).buffered(4).collect().await;
    let mut table = "| status | meaning | `show` may suggest |\n|---|---|---|\n".to_owned();
    for (status, meaning) in MEANINGS {
        let mut commands = Vec::new();
        for command in walked.iter().filter(|(own, _)| *own == status).flat_map(|(_, commands)| commands) {
            commands.extend(Some(format!("`{command}`")).filter(|command| !commands.contains(command)));
        }
        commands.sort();
        table += &format!("| `{status}` | {meaning} | {} |\n", commands.join(", "));
    }
    for status in EventStatus::ALL.iter().map(|status| status.name()) {
        // Only a handler with `commit` ends as incomplete, and the tests of that method have the case.
        assert!(status == "incomplete" || walked.iter().any(|(own, _)| *own == status), "{status}");
        assert!(table.contains(&format!("`{status}`")), "{status}");
    }
    let file = root().join("docs/cli.md");
    let page = std::fs::read_to_string(&file).unwrap();
    match std::env::var_os("PUSHONCE_WRITE_DOCS") {
        Some(_) => std::fs::write(file, markers::filled(&page, "statuses", &table)).unwrap(),
        None => assert_eq!(page, markers::filled(&page, "statuses", &table)),
    }
}
