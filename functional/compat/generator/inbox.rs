//! The events that stay in the inbox, wait for a timer or have a version, and their later copies.

use pushonce::inbox::Signalled::{Late, Sent};
use pushonce::inbox::{Discarded, Inbox, ReplayOutcome};
use pushonce::key::{IntoKey as _, Key};
use serde_json::json;

use crate::recording::Handler::{
    self, FailInStep, IgnoreFailedStep, Publish, Reject, RenameStep, RetryLater, RunSteps, Succeed,
};
use crate::recording::Request;
use crate::requests::{Script, event};
use crate::shop::Shop;

/// An event is named `CONSUMER:KEY:NUMBER`. That is also its message id, and its payload has the number as a version.
pub(crate) fn request(name: &str, handler: Handler) -> Request {
    let [consumer, key, number] = name.split(':').collect::<Vec<_>>()[..] else { panic!("{name}") };
    let data = json!({ "id": key, "version": number.parse::<u32>().unwrap() });
    Request { handler, ..event(&format!("/{consumer}"), name, &data) }
}

pub(crate) fn key(consumer: &str, text: &str) -> Key {
    (consumer, text).into_key().unwrap()
}

/// The id of the stored request that has `name` as its message id, or as its id in the dead-letter topic.
pub(crate) async fn request_id(shop: &Shop, name: &str) -> String {
    let failures = Inbox::new(&shop.store).failures().await.unwrap().found;
    let mut requests = failures.into_iter().filter_map(|failure| failure.request);
    let id = Some(name.to_owned());
    requests.find(|request| request.source_message_id == id || request.message_id == id).expect(name).id
}

impl Script {
    /// The operator acts through the shop's store, because the CLI would write today's date into the rows.
    pub(crate) async fn add_inbox(&mut self) {
        let inbox = Inbox::new(&self.shop.store);
        self.add_shared_keys().await;
        self.add_closed_events(&inbox).await;
        self.add_payload_checks(&inbox).await;
        self.add_versions().await;
        self.add_timers(&inbox).await;
        self.add_other_paths().await;
        self.add_findings().await;

        let fields = request("fields:filtered:1", FailInStep);
        let path = "/fields?pageToken=2&email=ada&apiKey=k".to_owned();
        self.send("stored and omitted fields", Request { path, ..fields }).await;
        self.run_event("inbox:published:1", Publish).await;
    }

    pub(crate) async fn run_event(&mut self, name: &str, handler: Handler) {
        self.send(name, request(name, handler)).await;
    }

    pub(crate) async fn store_event(&mut self, name: &str) {
        self.send_without_run(name, request(name, RunSteps)).await;
    }

    pub(crate) fn deliver_later(&mut self, names: &[&str]) {
        for name in names {
            self.send_later(name, request(name, RunSteps));
        }
    }

    async fn add_shared_keys(&mut self) {
        self.run_event("inbox:shared:1", FailInStep).await;
        self.run_event("inbox:shared:2", FailInStep).await;
        self.deliver_later(&["inbox:shared:2", "inbox:shared:1"]);

        self.run_event("inbox:recovered:1", FailInStep).await;
        self.run_event("inbox:recovered:2", RunSteps).await;
        self.deliver_later(&["inbox:recovered:1"]);

        self.run_event("letters:rejected:1", Reject).await;
        self.store_event("letters:rejected:2").await;
        self.deliver_later(&["letters:rejected:1", "letters:rejected:2", "letters:rejected:3"]);

        self.run_event("letters:incomplete:1", IgnoreFailedStep).await;
        self.deliver_later(&["letters:incomplete:1"]);
    }

    async fn add_closed_events(&mut self, inbox: &Inbox) {
        self.run_event("letters:discarded:1", Reject).await;
        let discarded = inbox.discard(&request_id(&self.shop, "letters:discarded:1").await).await.unwrap();
        assert!(matches!(discarded, Discarded::Discarded(_)));
        self.deliver_later(&["letters:discarded:1"]);

        // The commands act on the last four.
        for name in ["cancelled", "erased", "to-cancel", "to-erase", "to-forget", "to-repeat"] {
            self.run_event(&format!("inbox:{name}:1"), FailInStep).await;
        }
        self.run_event("inbox:to-skip:1", Handler::LoseStepValue).await;
        inbox.cancel(&key("inbox", "cancelled")).await.unwrap();
        inbox.erase(&[key("inbox", "erased")]).await.unwrap();
        self.deliver_later(&["inbox:cancelled:1", "inbox:cancelled:2", "inbox:erased:1"]);
    }

    async fn add_payload_checks(&mut self, inbox: &Inbox) {
        self.run_event("inbox-checked:failing:1", FailInStep).await;
        self.store_event("inbox-checked:failing:2").await;
        self.deliver_later(&[
            "inbox-checked:failing:2",
            "inbox-checked:failing:1",
            "inbox-checked:failing:2",
        ]);

        // The key is done with another payload, so the second event can only run under a key of its own.
        self.run_event("inbox-checked:taken:1", Succeed).await;
        self.store_event("inbox-checked:taken:2").await;
        self.shop.set_handler(FailInStep);
        let replay = inbox.replay(request_id(&self.shop, "inbox-checked:taken:2").await).from_start();
        assert_eq!(replay.send(self.shop.app.clone()).await.unwrap().outcome, ReplayOutcome::Failed);
        self.shop.take_effects();
        self.deliver_later(&["inbox-checked:taken:1"]);
    }

    async fn add_versions(&mut self) {
        self.run_event("versions:current:2", Succeed).await;
        self.deliver_later(&["versions:current:1"]);
        let tie = event("/versions", "tie", &json!({ "id": "current", "version": 2 }));
        self.send_later("a tie", tie);
        self.deliver_later(&["versions:current:3"]);

        self.run_event("versions:overtaken:1", FailInStep).await;
        self.run_event("versions:overtaken:2", Succeed).await;
        self.deliver_later(&["versions:overtaken:1"]);
    }

    async fn add_other_paths(&mut self) {
        for consumer in ["inbox", "shared"] {
            let name = format!("{consumer}:two-paths:2");
            let moved = Request { path: format!("/v1/{consumer}"), ..request(&name, RunSteps) };
            self.run_event(&format!("{consumer}:two-paths:1"), Succeed).await;
            self.send_without_run(&name, moved.clone()).await;
            self.send_later(&name, moved);
        }
    }

    async fn add_findings(&mut self) {
        for name in ["renamed", "to-dismiss", "to-rename"] {
            self.run_event(&format!("audited:{name}:1"), FailInStep).await;
        }
        for name in ["audited:renamed:1", "audited:to-dismiss:1"] {
            self.send(&format!("{name}, renamed"), request(name, RenameStep)).await;
        }
        self.run_event("audited:story:1", RunSteps).await;
        self.deliver_later(&["audited:renamed:1", "audited:story:1", "audited:to-rename:1"]);
    }

    async fn add_timers(&mut self, inbox: &Inbox) {
        let signal =
            async |text| inbox.signal(&key("approvals", text), "paid", &json!({ "by": text })).await.unwrap();
        // These come first, because every timer fires: one wait times out, and one replaced event ends.
        self.run_event("approvals:expired:1", RunSteps).await;
        self.run_event("bookings:ended:1", RunSteps).await;
        self.run_event("bookings:ended:2", Succeed).await;
        self.run_event("reviews:escalated:1", RunSteps).await;
        self.store_event("deferred:backoff:1").await;
        self.shop.wake(FailInStep).await;

        for name in ["waiting", "signalled", "to-signal"] {
            self.run_event(&format!("approvals:{name}:1"), RunSteps).await;
        }
        for (text, expected) in [("signalled", Sent), ("early", Sent), ("taken", Sent), ("expired", Late)] {
            assert_eq!(signal(text).await, expected);
        }
        self.run_event("approvals:taken:1", FailInStep).await;
        self.deliver_later(&["approvals:waiting:1", "approvals:early:1", "approvals:taken:1"]);

        for name in ["waiting", "to-signal"] {
            self.run_event(&format!("reviews:{name}:1"), RunSteps).await;
        }
        self.deliver_later(&["reviews:escalated:1", "reviews:waiting:1"]);

        self.run_event("bookings:moved:1", RunSteps).await;
        self.run_event("bookings:moved:2", RunSteps).await;
        self.run_event("bookings:failed:1", Handler::LoseStepValue).await;
        self.run_event("bookings:failed:2", Succeed).await;
        self.deliver_later(&[
            "bookings:ended:1",
            "bookings:moved:1",
            "bookings:moved:2",
            "bookings:failed:1",
        ]);

        self.store_event("deferred:unrun:1").await;
        self.run_event("retries:later:1", RetryLater).await;
        for name in ["sleeping", "to-wake", "to-cancel"] {
            self.run_event(&format!("trials:{name}:1"), RunSteps).await;
        }
        self.store_event("trials:sleeping:2").await;
        self.deliver_later(&[
            "deferred:backoff:1",
            "deferred:unrun:1",
            "retries:later:1",
            "trials:sleeping:1",
            "trials:sleeping:2",
            "trials:sleeping:3",
        ]);
    }
}
