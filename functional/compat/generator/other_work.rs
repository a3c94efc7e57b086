//! Other work under a used key: another event, a second route, a reused message id, and a copied event id.

use pushonce::inbox::{Discarded, Inbox, Replay, ReplayOutcome};
use pushonce::store::Force;
use serde_json::{Value, json};

use crate::inbox::{key, request_id};
use crate::message::Message;
use crate::recording::Handler::{self, FailInStep, Reject, RunSteps, Succeed};
use crate::requests::Script;

/// A message to a route whose key is `/id`.
fn order(path: &'static str, id: &str, data: &str) -> Message {
    Message { data: data.to_owned(), ..Message::new("orders-push", path, id) }
}

/// The same message, as a second subscription pushes it to another path of the same layer.
fn on_second_route(message: &Message, path: &'static str) -> Message {
    Message { subscription: "second-push", path, ..message.clone() }
}

impl Script {
    pub(crate) async fn add_other_work(&mut self) {
        let inbox = Inbox::new(&self.shop.store);
        self.add_other_events(&inbox).await;
        self.add_corrections(&inbox).await;
        self.add_restarts(&inbox).await;
        self.add_contents().await;
        self.add_second_routes().await;
        self.add_reused_message_id().await;
        self.add_copied_event_id().await;
    }

    /// Runs the key's first event, and sends a second one, which is held.
    async fn hold_second_event(&mut self, key: &str, first: Handler) {
        self.run_event(&format!("distinct:{key}:1"), first).await;
        self.store_event(&format!("distinct:{key}:2")).await;
    }

    pub(crate) async fn replay(&mut self, replay: Replay, handler: Handler) {
        self.shop.set_handler(handler);
        let expected = if handler == FailInStep { ReplayOutcome::Failed } else { ReplayOutcome::Succeeded };
        assert_eq!(replay.send(self.shop.app.clone()).await.unwrap().outcome, expected);
        self.shop.take_effects();
    }

    async fn add_other_events(&mut self, inbox: &Inbox) {
        for (key, first) in [("done", Succeed), ("failing", FailInStep), ("rejected", Reject)] {
            self.hold_second_event(key, first).await;
            for number in [2, 1, 3] {
                self.deliver_later(&[&format!("distinct:{key}:{number}")]);
            }
        }

        self.hold_second_event("discarded", Succeed).await;
        let discarded = inbox.discard(&request_id(&self.shop, "distinct:discarded:2").await).await.unwrap();
        assert!(matches!(discarded, Discarded::Discarded(_)));
        self.deliver_later(&["distinct:discarded:2"]);

        // A route that stores nothing has markers, and nacks the other event.
        self.run_event("unstored:failing:1", FailInStep).await;
        self.deliver_later(&["unstored:failing:2", "unstored:failing:1"]);

        inbox.cancel(&key("distinct", "unseen")).await.unwrap();
        self.deliver_later(&["distinct:unseen:1"]);
    }

    async fn add_corrections(&mut self, inbox: &Inbox) {
        for (key, handler) in [("corrected", RunSteps), ("correcting", FailInStep)] {
            self.hold_second_event(key, FailInStep).await;
            let id = request_id(&self.shop, &format!("distinct:{key}:2")).await;
            self.replay(inbox.replay(id).as_correction(), handler).await;
            for number in [1, 2, 3] {
                self.deliver_later(&[&format!("distinct:{key}:{number}")]);
            }
        }

        self.run_event("distinct:reset:1", Succeed).await;
        let _ = inbox.reset(&key("distinct", "reset"), Force::No).await.unwrap();
        self.deliver_later(&["distinct:reset:2", "distinct:reset:1"]);
    }

    async fn add_restarts(&mut self, inbox: &Inbox) {
        for (key, handler) in [("restarted", RunSteps), ("restarting", FailInStep)] {
            self.hold_second_event(key, Succeed).await;
            let id = request_id(&self.shop, &format!("distinct:{key}:2")).await;
            self.replay(inbox.replay(id).from_start(), handler).await;
            self.deliver_later(&[&format!("distinct:{key}:2")]);
        }
    }

    /// Each later message has a new id, so only the stored content can tell whether it is a duplicate.
    async fn add_contents(&mut self) {
        let first = order("/distinct", "json", r#"{"id":1001,"cents":5,"lines":["é"]}"#);
        self.send("content", first.push(Succeed)).await;
        for (name, data) in [
            ("the same bytes", &*first.data),
            ("another formatting", "\u{feff}{ \"lines\": [\"\\u00e9\"],\r\n \"cents\": 5.0, \"id\": 1001 }"),
            ("another spelling of its key", r#"{"id":1.001e3,"cents":5,"lines":["é"]}"#),
            ("another value", r#"{"id":1001,"cents":6,"lines":["é"]}"#),
            ("one more member", r#"{"id":1001,"cents":5,"lines":["é"],"sent":2}"#),
        ] {
            self.send_later(&format!("content, {name}"), order("/distinct", name, data).push(RunSteps));
        }
        let changed = Message { data: r#"{"id":1001,"retry":1}"#.to_owned(), ..first };
        self.send_later("content, a retry with other data", changed.push(RunSteps));

        let typed = |id, kind| Message {
            attributes: json!({ "eventType": kind }),
            ..order("/distinct", id, r#"{"id":"typed"}"#)
        };
        self.send("type", typed("typed-1", "created").push(Succeed)).await;
        self.send_later("the same type", typed("typed-2", "created").push(RunSteps));
        self.send_later("another type", typed("typed-3", "deleted").push(RunSteps));

        let compared = |id, cents: u32| {
            order("/compared", id, &json!({ "id": "po-1", "cents": cents, "sent": id }).to_string())
        };
        self.send("compared member", compared("compared-1", 5).push(Succeed)).await;
        self.send_later("the same compared member", compared("compared-2", 5).push(RunSteps));
        self.send_later("another compared member", compared("compared-3", 6).push(RunSteps));
    }

    async fn add_second_routes(&mut self) {
        for (id, first, second) in [("both", Succeed, Succeed), ("each-fails", FailInStep, FailInStep)] {
            let message = Message::new("first-push", "/fanned", id);
            let other = on_second_route(&message, "/v1/fanned");
            self.send(&format!("first route, {id}"), message.push(first)).await;
            self.send(&format!("second route, {id}"), other.push(second)).await;
            self.send_later(&format!("second route, {id}"), other.push(RunSteps));
            self.send_later(&format!("first route, {id}"), message.push(RunSteps));
        }
        let message = Message::new("first-push", "/fanned", "first-only");
        self.send("first route only", message.push(Succeed)).await;
        self.send_later("a late second route", on_second_route(&message, "/v1/fanned").push(RunSteps));

        // Under a business key, the second route's message is held.
        let message = Message::new("first-push", "/distinct", "two-routes");
        let other = on_second_route(&message, "/v1/distinct");
        self.send("first route with a business key", message.push(Succeed)).await;
        self.send_without_run("second route with a business key", other.push(RunSteps)).await;
        self.send_later("second route with a business key", other.push(RunSteps));
    }

    async fn add_reused_message_id(&mut self) {
        let first = Message::new("first-push", "/fanned", "reused");
        let later = Message { published_at: "2026-12-17T09:00:05.000Z", ..first.clone() };
        let other = Message { data: "other".to_owned(), ..later.clone() };
        self.send("a message id", first.push(Succeed)).await;
        self.send("a reused message id", other.push(FailInStep)).await;
        self.send_later("a reused message id", other.push(RunSteps));
        self.send_later("a message id with another time", later.push(RunSteps));
    }

    /// A service has split an event that pushonce has published, and has copied its attributes to each part.
    async fn add_copied_event_id(&mut self) {
        let publisher = self.first.iter().find(|exchange| exchange.name == "inbox:published:1").unwrap();
        let effects = publisher.observed["effects"].as_array().unwrap();
        let published: Value =
            effects.iter().find(|effect| effect["attributes"].is_object()).unwrap().clone();
        let part = |id: &str, data: &str| Message {
            data: data.to_owned(),
            attributes: published["attributes"].clone(),
            ..Message::new("first-push", "/fanned", id)
        };
        let whole = published["data"].as_str().unwrap();
        self.send("a published event", part("whole-1", whole).push(Succeed)).await;
        self.send("its first part", part("part-1", r#"{"line":1}"#).push(Succeed)).await;
        self.send_later("a published event", part("whole-2", whole).push(RunSteps));
        self.send_later("its first part", part("part-2", r#"{"line":1}"#).push(RunSteps));
        self.send_later("its second part", part("part-3", r#"{"line":2}"#).push(RunSteps));
    }
}
