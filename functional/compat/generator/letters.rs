//! Messages that Pub/Sub gives up on: those that may run, those that are redriven, and those that are held back.

use std::sync::Arc;

use pushonce::__private::letters::Origins;
use pushonce::inbox::{Inbox, RedriveError};
use pushonce::publish::Publisher;
use pushonce_testing::support::payload::Push;
use serde_json::{Value, json};

use crate::inbox::request_id;
use crate::message::{Message, full_name};
use crate::recording::Handler::{FailInStep, HangInStep, RunSteps, Succeed};
use crate::recording::Request;
use crate::requests::{Script, post};

const TOPIC: &str = "projects/p1/topics/linked";
/// Before the crash of the key without an origin, which holds back every unknown message of its own time.
const EARLIER: &str = "2026-12-17T08:00:00.000Z";
const PUBSUB_MAX_ATTRIBUTES: usize = 100;

fn linked(id: &str) -> Message {
    Message::new("linked-push", "/linked", id)
}

fn forwarded(id: &str) -> Message {
    Message::new("forwarded-push", "/forwarded", id)
}

impl Script {
    pub(crate) async fn add_letters(&mut self) {
        // It would join the letters below with their requests too.
        self.add_retried_twin().await;
        self.add_failed_messages().await;
        self.add_redriven_copies().await;
        self.add_letters_that_may_run().await;
        self.add_twins().await;
        self.add_old_letters().await;
        self.add_crowded_letter().await;
        self.add_letter_without_an_origin().await;
    }

    async fn receive(&mut self, message: &Message, letter: &str) {
        self.send_without_run(letter, message.forward(letter)).await;
    }

    /// A dead letter gets the reason for its hold from the first replay.
    async fn hold_back(&mut self, letter: &str, path: &str) {
        let replay = Inbox::new(&self.shop.store).replay(request_id(&self.shop, letter).await);
        let replayed = replay.path(path.parse().unwrap()).send(self.shop.app.clone()).await.unwrap();
        assert!(replayed.detail.as_ref().unwrap().contains("held back"), "{letter}: {replayed:?}");
    }

    async fn add_failed_messages(&mut self) {
        for name in ["unreceived", "received"] {
            self.send(&format!("last attempt, {name}"), linked(name).push(FailInStep)).await;
        }
        self.receive(&linked("received"), "letter-received").await;
        self.send_later("linked letter, unreceived", linked("unreceived").forward("letter-unreceived"));
    }

    async fn add_redriven_copies(&mut self) {
        let original = linked("redriven");
        self.send("last attempt, redriven", original.push(FailInStep)).await;
        self.receive(&original, "letter-redriven").await;

        let publisher: Arc<dyn Publisher> = self.shop.journal.clone();
        let redrive = Inbox::new(&self.shop.store).redrive(request_id(&self.shop, "letter-redriven").await);
        let of_topic = ["linked-push", "sibling-push"].map(full_name);
        let _ = redrive.among(of_topic.into()).to(&publisher, TOPIC).await.unwrap();
        self.shop.take_effects();
        let attributes = json!(self.shop.journal.published.lock().unwrap().pop().unwrap().attributes);

        let copy = Message { id: "copy-1".to_owned(), attributes, ..original };
        let second_copy = Message { id: "copy-2".to_owned(), ..copy.clone() };
        let on_sibling = Message { subscription: "sibling-push", path: "/pubsub", ..copy.clone() };
        self.send_later("redriven copy-1", copy.push(RunSteps));
        self.send_later("redriven copy-2", second_copy.push(RunSteps));
        self.send_later("redriven copy on a sibling", on_sibling.push(RunSteps));

        self.receive(&on_sibling, "letter-of-sibling").await;
        self.hold_back("letter-of-sibling", "/pubsub").await;
    }

    /// No command has looked for their keys yet.
    async fn add_letters_that_may_run(&mut self) {
        let crashed = Message { attributes: json!({ "shop": "north" }), ..forwarded("crashed") };
        self.send("last attempt, crashed", crashed.push(HangInStep)).await;
        self.receive(&crashed, "letter-crashed").await;

        let unseen = Message { published_at: EARLIER, ..forwarded("unseen") };
        self.receive(&unseen, "letter-unseen").await;

        let duplicate = Message { id: "m-1".to_owned(), path: "/distinct", ..forwarded("duplicate") };
        self.send("lost ack under a business key", duplicate.push(Succeed)).await;
        self.receive(&duplicate, "letter-duplicate").await;

        let unchecked = forwarded("unchecked");
        self.send("lost ack, unchecked", unchecked.push(Succeed)).await;
        self.receive(&unchecked, "letter-unchecked").await;
    }

    async fn add_twins(&mut self) {
        let done = forwarded("done");
        self.send("lost ack", done.push(Succeed)).await;
        self.receive(&done, "letter-done").await;
        self.hold_back("letter-done", "/forwarded").await;
        self.send_later("a held letter once more", done.forward("letter-done"));
        self.send_later("the message of a held letter", done.push(RunSteps));

        // Both arrive at the same time, so the one with the higher id counts as the later one.
        let twice = Message { published_at: EARLIER, ..forwarded("twice") };
        self.receive(&twice, "letter-twice-1").await;
        self.receive(&twice, "letter-twice-2").await;
        let first = request_id(&self.shop, "letter-twice-1").await;
        let second = request_id(&self.shop, "letter-twice-2").await;
        self.hold_back(if first < second { "letter-twice-2" } else { "letter-twice-1" }, "/forwarded").await;

        let taken = forwarded("taken");
        self.send("last attempt, taken", taken.push(FailInStep)).await;
        self.receive(&taken, "letter-taken-1").await;
        let replay = Inbox::new(&self.shop.store).replay(request_id(&self.shop, "letter-taken-1").await);
        self.replay(replay, FailInStep).await;
        self.receive(&taken, "letter-taken-2").await;
        self.hold_back("letter-taken-2", "/forwarded").await;
    }

    /// The letter joins the request of an equal message, which Pub/Sub then retries with success.
    async fn add_retried_twin(&mut self) {
        let retried = forwarded("retried");
        self.send("a twin fails", retried.push(FailInStep)).await;
        self.receive(&retried, "letter-retried").await;
        assert!(Origins::new(&self.shop.store).join_requests().await.unwrap());
        self.send("a twin succeeds", retried.push(Succeed)).await;
        self.hold_back("letter-retried", "/forwarded").await;
    }

    async fn add_old_letters(&mut self) {
        let old = Message { published_at: "2026-12-01T09:00:00.000Z", ..forwarded("old") };
        self.receive(&old, "letter-old").await;
        self.hold_back("letter-old", "/forwarded").await;

        // Only the route knows its TTL, because the subscription has no key. The route stores no reason.
        let brief = Message::new("short-ttl-push", "/short-ttl", "brief");
        self.receive(&Message { published_at: EARLIER, ..brief }, "letter-brief").await;
    }

    async fn add_crowded_letter(&mut self) {
        let attributes: Value =
            (0..PUBSUB_MAX_ATTRIBUTES).map(|number| (format!("a{number}"), "1")).collect();
        let crowded = Message::new("crowded-push", "/forwarded", "crowded");
        self.receive(&Message { attributes, published_at: EARLIER, ..crowded }, "letter-crowded").await;

        let publisher: Arc<dyn Publisher> = self.shop.journal.clone();
        let redrive = Inbox::new(&self.shop.store).redrive(request_id(&self.shop, "letter-crowded").await);
        let redriven = redrive.in_command(Origins::new(&self.shop.store), true).to(&publisher, TOPIC).await;
        assert!(matches!(redriven, Err(RedriveError::HeldBack)), "{redriven:?}");
    }

    async fn add_letter_without_an_origin(&mut self) {
        let without_subscription = post("/forwarded", Push::json(r#"{"message":{"messageId":"17"}}"#));
        self.send("a crash without an origin", Request { handler: HangInStep, ..without_subscription }).await;
        self.receive(&forwarded("unmarked"), "letter-unmarked").await;
        self.hold_back("letter-unmarked", "/forwarded").await;
    }
}
