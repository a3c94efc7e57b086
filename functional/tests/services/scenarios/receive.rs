//! `pushonce receive` loses no message, takes none that isn't a dead letter, and finds the key of each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::routing::post;
use functional::process::{Process, plain};
use functional::programs::program;
use functional::pubsub::{Message, PubSub, Push};
use functional::report;
use functional::site::Site;
use functional::wait::{self, DEADLINE};
use pushonce::inbox::Inbox;
use pushonce::pubsub::dead_letter::{DELIVERY_COUNT, PUBLISH_TIME, SUBSCRIPTION, SUBSCRIPTION_PROJECT};
use pushonce::{Ack, DeadLetter, Delivery, Failure, IdempotentLayer, Lease};
use pushonce_testing::support::fake_topic::FakeTopic;

use super::stage::POLL;
use super::terminal::Terminal;

const LETTERS: usize = 250;

async fn subscription_with(pubsub: &PubSub, messages: Vec<Message>) -> String {
    pubsub.topic("dead").await;
    pubsub.pull_from("dead", "dead").await;
    pubsub.publish_all("dead", messages).await;
    pubsub.resource("subscriptions", "dead")
}

fn letter(number: usize) -> Message {
    Message::new(format!("po-{number}")).attribute(SUBSCRIPTION, "orders-push")
}

#[tokio::test]
async fn a_kill_or_a_failing_store_loses_no_dead_letter() {
    let (site, pubsub) = (Site::datastore_emulator().await, PubSub::from_env("receive").await);
    let name = subscription_with(&pubsub, (0..LETTERS).map(letter).collect()).await;
    let (terminal, receive) =
        (Terminal { variables: site.variables() }, format!("pushonce receive {name} --emulator"));
    let outage = format!("DATASTORE_EMULATOR_HOST=127.0.0.1:{} {receive}", functional::process::free_port());
    terminal.expect(&outage, 2, "stays in the subscription").await;

    let mut command = plain(&program("pushonce"));
    command.args(["receive", &name, "--emulator"]).envs(site.variables());
    let mut killed = Process::start("receive", command);
    killed.await_log(DEADLINE, ": stored").await;
    killed.kill_9().await;

    // A busy emulator may take longer than one run to redeliver the messages of the killed one.
    let is_complete = async || {
        terminal.expect(&receive, 0, "doesn't prove that the subscription is empty").await;
        Inbox::new(site.store()).failures().await.unwrap().found.len() == LETTERS
    };
    assert!(wait::until(DEADLINE, POLL, is_complete).await);
    let redrive = "pushonce redrive --all --topic projects/p/topics/t --dry-run --emulator --subscription";
    terminal.expect(&format!("{redrive} orders-push"), 0, &format!("Never ran: {LETTERS}.")).await;
    terminal.expect(&format!("{redrive} orders"), 0, "It has some of orders-push").await;
    report::test("pubsub-emulator", "a_kill_or_a_failing_store_loses_no_dead_letter");
}

#[tokio::test]
async fn a_dry_run_or_a_typo_acks_nothing() {
    let site = Site::datastore_emulator().await;
    let terminal = Terminal { variables: site.variables() };
    let (dry, live) = tokio::join!(PubSub::from_env("dry"), PubSub::from_env("live"));
    let letters = subscription_with(&dry, (0..LETTERS).map(letter).collect()).await;
    let republished = Message::new("po-2").attribute(SUBSCRIPTION, &live.name("dead"));
    let orders = subscription_with(&live, vec![Message::new("po-1"), republished]).await;
    let (dry_run, typo) = (
        format!("pushonce receive {letters} --emulator --dry-run"),
        format!("pushonce receive {orders} --emulator"),
    );
    let stored = format!("{LETTERS} dead letters would be stored");
    tokio::join!(
        terminal.expect(&dry_run, 0, &stored),
        terminal.expect(&typo, 1, "2 other messages stay unacked")
    );
    for (pubsub, count) in [(&dry, LETTERS), (&live, 2)] {
        let mut ids = BTreeSet::new();
        let are_back = async || {
            ids.extend(pubsub.left("dead").await.iter().map(|left| left["message"]["messageId"].to_string()));
            ids.len() == count
        };
        assert!(wait::until(DEADLINE, POLL, are_back).await, "{} of {count}", ids.len());
    }
    assert_eq!(Inbox::new(site.store()).failures().await.unwrap().found.len(), 0);

    live.topic("orders").await;
    live.push("push", "orders", "http://127.0.0.1:1/", Push::new().dead_letter("dead", 5)).await;
    let receive = |name| format!("pushonce receive {} --emulator", live.resource("subscriptions", name));
    terminal.expect(&receive("push"), 1, "pushes to a service. Its dead letters go to").await;
    terminal.expect(&receive("missing"), 2, "doesn't exist").await;
    report::test("pubsub-emulator", "a_dry_run_or_a_typo_acks_nothing");
}

#[tokio::test]
async fn a_dead_letter_resumes_after_another_message_has_rejected_its_key() {
    const PUBLISHED: &str = "2026-01-02T11:22:33.044Z";
    const ORDER: &str = r#"{"id":"po-1"}"#;
    let (site, pubsub) = (Site::datastore_emulator().await, PubSub::from_env("rejected").await);
    let charges = Arc::new(AtomicUsize::new(0));
    let counted = charges.clone();
    let handler = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
        lease.run_step("charge", async |_| Ok::<_, String>(counted.fetch_add(1, Ordering::Relaxed))).await?;
        match delivery.message_id() {
            Some("first") => Err(Failure::new("a bug")),
            Some("second") => Err(DeadLetter::new("no such article").into()),
            _ => Ok(Ack),
        }
    };
    let layer = IdempotentLayer::without_env("orders", site.store()).key("/id");
    let app = Router::new().route("/", post(handler).layer(layer));
    let order = |id| pushonce_testing::Push::bytes(ORDER).id(id).subscription("projects/p/subscriptions/s");
    assert_eq!(order("first").publish_time(PUBLISHED).attempt(5).send(&app).await.status, 500);

    let source =
        [(SUBSCRIPTION, "s"), (SUBSCRIPTION_PROJECT, "p"), (DELIVERY_COUNT, "5"), (PUBLISH_TIME, PUBLISHED)];
    let forwarded = source.iter().fold(Message::new(ORDER), |all, (name, value)| all.attribute(name, value));
    let receive =
        format!("pushonce receive {} --emulator", subscription_with(&pubsub, vec![forwarded]).await);
    Terminal { variables: site.variables() }.expect(&receive, 0, ": stored").await;
    let inbox = Inbox::new(site.store());
    let id = inbox.failures().await.unwrap().found.remove(0).request.unwrap().id;
    assert_eq!(order("second").send(&app).await.status, 200);

    let topic = FakeTopic::new();
    inbox.redrive(id).to(&topic.publisher(), "projects/p/topics/t").await.unwrap();
    let attributes = topic.messages().remove(0).attributes.into_iter();
    let copy = attributes.fold(order("copy"), |push, (name, value)| push.attribute(name, value));
    assert_eq!((copy.send(&app).await.status.as_u16(), charges.load(Ordering::Relaxed)), (200, 1));
    assert_eq!(inbox.failures().await.unwrap().found.len(), 0);
    report::test("pubsub-emulator", "a_dead_letter_resumes_after_another_message_has_rejected_its_key");
}
