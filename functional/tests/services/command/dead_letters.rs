//! Tests the commands for a received dead letter: show, redrive to the real emulator, and discard.

use functional::listing::all_pages;
use functional::wait::DEADLINE;
use pushonce::inbox::Inbox;
use pushonce_submit::Tasks;
use pushonce_submit::dead_letter::receiver;
use pushonce_testing::Push;
use serde_json::json;

use crate::command::fixture::{Asked, assert_fields, column};
use crate::command::program::{Ran, run_with};
use crate::command::pubsub::PubSub;
use crate::command::site::Site;

const DATA: &[u8] = b"{\"card\":\"visa\"}\x1b[31m\xff";

/// A dead letter of the subscription `orders-push`.
fn given_up(id: &str) -> Push {
    with_data(id, DATA)
}

fn with_data(id: &str, data: &'static [u8]) -> Push {
    let push = Push::bytes(data).id(id).subscription("projects/p/subscriptions/orders-dead");
    push.attribute("CloudPubSubDeadLetterSourceSubscription", "orders-push")
        .attribute("CloudPubSubDeadLetterSourceSubscriptionProject", "p")
        .attribute("CloudPubSubDeadLetterSourceDeliveryCount", "5")
        .attribute("po_id", "po\u{1b}[31m")
}

impl Asked {
    /// Stores a dead letter and returns its id.
    pub(crate) async fn received(&self, push: Push) -> String {
        let router = receiver(self.store.clone()).follow(Tasks::new(self.store.clone())).router();
        let before = self.ids().await;
        assert_eq!(push.send(&router).await.status, 204);
        self.ids().await.into_iter().find(|id| !before.contains(id)).unwrap()
    }

    async fn ids(&self) -> Vec<String> {
        let letters = Inbox::new(self.store.clone());
        let listed =
            all_pages(async |page| letters.letters(&page).await.map(|it| (it.found, it.next)).unwrap());
        listed.await.into_iter().map(|entry| entry.unwrap().id).collect()
    }
}

#[tokio::test]
async fn a_dead_letter_is_shown_without_its_data() {
    let asked = Asked::sqlite().await;
    let id = asked.received(given_up("m-1")).await;

    let (code, shown) = asked.json(&["show", &id]).await;
    assert_eq!(code, 0);
    let expected = json!({
        "id": id, "state": "kept", "source": "attempts", "message_id": "m-1",
        "subscription": "projects/p/subscriptions/orders-push", "attempts": 5,
        "attributes": {"po_id": "po\u{1b}[31m"}, "data_len": DATA.len(), "whole": true, "data": null,
    });
    assert_fields(&shown["request"], &expected);
    for arguments in [&["list"][..], &["show", &id], &["list", "--json"]] {
        let out = asked.stdout(arguments).await;
        assert!(out.contains(&id) && !out.contains("visa") && !out.contains('\u{1b}'), "{out}");
    }
}

#[tokio::test]
async fn a_dead_letters_data_is_written_only_on_request() {
    let asked = Asked::sqlite().await;
    let id = asked.received(given_up("m-1")).await;

    let folder = std::env::temp_dir();
    let file = folder.join(format!("{id}-{}", std::process::id()));
    let file_name = file.to_str().unwrap();
    let out = asked.stdout(&["show", &id, "--data", file_name]).await;
    assert!(out.contains(&id) && !out.contains("visa"), "{out}");
    assert_eq!(std::fs::read(&file).unwrap(), DATA);
    std::fs::remove_file(&file).unwrap();

    let mut command = crate::command::program::program(&["show", &id, "--data", "-"], &asked.variables);
    let output = command.output().unwrap();
    assert_eq!((output.status.code(), &*output.stdout, &*output.stderr), (Some(0), DATA, &b""[..]));

    asked.run(&["show", &id, "--data", "no/such/folder/file"]).await.assert_error_line(2);

    // Discarding deletes the data.
    assert_eq!(asked.run(&["discard", &id]).await.code, 0);
    for to in ["-", file_name] {
        asked.run(&["show", &id, "--data", to]).await.assert_error_line(1);
    }
    assert!(!file.exists());
}

#[tokio::test]
async fn a_discarded_letter_stays_listed_and_is_not_redriven() {
    let asked = Asked::sqlite().await;
    let id = asked.received(given_up("m-1")).await;
    let other = asked.received(given_up("m-2")).await;

    assert_eq!(asked.lines(&["discard", &id]).await[0]["outcome"], "changed");
    let (code, printed) = asked.json(&["discard", "dl-0"]).await;
    assert_eq!((code, &printed["outcome"]), (1, &json!("refused")));
    assert_eq!(column(&asked.listed("discarded").await, "id"), [&id]);
    assert_eq!(column(&asked.listed("dead-lettered").await, "id"), [&other]);
    let topic = ["--topic", "projects/p/topics/t"];
    let printed = asked.run(&[&["redrive", &id, "dl-0", "--json"], &topic[..]].concat()).await;
    assert_eq!((printed.code, &*printed.err), (1, ""));
    assert_eq!(outcomes(&printed), ["refused", "refused"]);
}

fn outcomes(ran: &Ran) -> Vec<String> {
    column(&ran.json_lines(), "outcome").into_iter().map(str::to_owned).collect()
}

/// Redrives to the real emulator, from any store.
pub(crate) async fn a_redrive_publishes_once_and_moves_the_task(site: &Site) {
    let pubsub = PubSub::from_env(&format!("command-{}", site.name)).await;
    pubsub.topic("t").await;
    pubsub.pull_from("s", "t").await;
    let topic = pubsub.resource("topics", "t");
    let asked = Asked::of(site);
    let task = asked.submitted("po-1").await;
    let data = br#"{"order":"po-1"}"#;
    let id = asked.received(with_data("m-1", data).attribute("task-id", &*task)).await;
    let state = async || asked.json(&["tasks", "get", &task]).await.1["state"].clone();
    assert_eq!(state().await, "failed");

    let redrive = ["redrive", &id, "--topic", &topic];
    let (code, mut would) = asked.json(&[&redrive[..], &["--dry-run"]].concat()).await;
    let detail = would.as_object_mut().unwrap().remove("detail").unwrap();
    assert!(detail.as_str().unwrap().starts_with("would be published to"), "{detail}");
    let expected = json!({
        "id": id, "outcome": "would-publish", "topic": topic, "task": task, "bytes": data.len(),
    });
    assert_eq!((code, would, state().await), (0, expected, json!("failed")));

    let out = asked.stdout(&redrive).await;
    assert!(out.contains(&format!("\n{id}: published to {topic} as message ")), "{out}");
    assert_eq!(state().await, "processing");
    let pulled = pubsub.pull("s", DEADLINE).await;
    assert_fields(&pulled["attributes"], &json!({ "po_id": "po\u{1b}[31m", "task-id": task }));

    let (code, again) = asked.json(&redrive).await;
    assert_eq!((code, &again["outcome"], &again["message_id"]), (0, &json!("before"), &pulled["messageId"]));
    // A redriven letter can't be discarded.
    let (code, printed) = asked.json(&["discard", &id]).await;
    assert_eq!((code, &printed["outcome"]), (1, &json!("refused")));
    pubsub.delete("s").await;
}

#[tokio::test]
async fn a_redrive_can_be_limited_to_one_subscription() {
    let pubsub = PubSub::from_env("command-all").await;
    pubsub.topic("t").await;
    let topic = pubsub.resource("topics", "t");
    let asked = Asked::sqlite().await;
    for id in ["m-1", "m-2", "m-3"] {
        asked.received(given_up(id)).await;
    }
    let other = given_up("m-4").attribute("CloudPubSubDeadLetterSourceSubscription", "mail-push");
    let other = asked.received(other).await;
    let all = ["redrive", "--all", "--subscription", "orders-push", "--topic", &topic, "--json"];
    let dry = asked.run(&[&all[..], &["--dry-run"]].concat()).await;
    assert_eq!((dry.code, outcomes(&dry)), (0, vec!["would-publish".to_owned(); 3]));
    let printed = asked.run(&all).await;
    assert_eq!((printed.code, outcomes(&printed)), (0, vec!["published".to_owned(); 3]));
    asked.run(&all).await.assert_prints(0, "");
    let kept = asked.listed("dead-lettered").await;
    assert_eq!((kept.len(), &kept[0]["id"]), (1, &json!(other)));
}

#[tokio::test]
async fn a_redrive_stops_when_publishing_fails() {
    let pubsub = PubSub::from_env("command-no-topic").await;
    let topic = pubsub.resource("topics", "nowhere");
    let asked = Asked::sqlite().await;
    let ids = [asked.received(given_up("m-1")).await, asked.received(given_up("m-2")).await];
    let printed = asked.run(&["redrive", &ids[0], &ids[1], "--topic", &topic, "--json"]).await;
    assert_eq!((printed.code, outcomes(&printed)), (2, vec!["failed".to_owned()]), "{}", printed.err);
    assert_eq!(printed.err.lines().count(), 1, "{}", printed.err);
    assert!(printed.err.contains(&format!("not published to {topic}")), "{}", printed.err);
    let kept = asked.listed("dead-lettered").await;
    assert_eq!(kept.len(), 2);
}

#[tokio::test]
async fn an_invalid_publisher_is_code_2_and_changes_nothing() {
    let asked = Asked::sqlite().await;
    let id = asked.received(given_up("m-1")).await;
    let variables = [asked.variables.clone(), vec![("PUBSUB_EMULATOR_HOST", "no host".to_owned())]].concat();
    let arguments = ["redrive", &id, "--topic", "projects/p/topics/t"];
    run_with(&arguments, &variables, b"").assert_error_line(2);
    assert_eq!(asked.listed("dead-lettered").await.len(), 1);
}

#[tokio::test]
async fn an_unreadable_letter_does_not_stop_a_redrive() {
    let asked = Asked::sqlite().await;
    let mut ids = Vec::new();
    for id in ["m-1", "m-2", "m-3"] {
        ids.push(asked.received(given_up(id)).await);
    }
    let spoil = "UPDATE pushonce SET document = 'no record' WHERE name LIKE $1";
    let spoilt =
        sqlx::query(spoil).bind(format!("%dead-letters:{}", ids[1])).execute(&asked.file().await).await;
    assert_eq!(spoilt.unwrap().rows_affected(), 1);
    let all = ["redrive", "--all", "--subscription", "orders-push", "--dry-run", "--json"];
    let printed = asked.run(&[&all[..], &["--topic", "projects/p/topics/t"]].concat()).await;
    assert_eq!((printed.code, outcomes(&printed)), (2, vec!["would-publish".to_owned(); 2]));
    assert!(printed.err.contains("is not a record") && printed.err.lines().count() == 1, "{}", printed.err);
}
