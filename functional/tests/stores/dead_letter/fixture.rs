//! Shared helpers: pushes of dead letters, a publisher that can fail, and rejected keys.

use pushonce::Store;
use pushonce_testing::support::deadline::Deadline;
use std::sync::Arc;

use pushonce::inbox::{Inbox, Redriven, Republished, StoredRequest};
use pushonce::key::Key;
use pushonce::publish::Publisher;
use pushonce::store::record::{Id, Progress, Record};
use pushonce::store::{Page, Swap};
use pushonce::{Delivery, lock};
use pushonce_submit::dead_letter::receiver;
use pushonce_testing::Push;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::faulty_store::FaultyStore;

use crate::dead_letter::site::Site;
use crate::support::key;

/// The topic of the original messages, which is also the target of redrives.
pub(crate) const TOPIC: &str = "projects/p/topics/orders";
const DATA: &str = r#"{"po":"po-1"}"#;

/// A message that Pub/Sub has forwarded after ten attempts, with this id.
pub(crate) fn forwarded(message_id: &str) -> Push {
    of_source(Push::bytes(DATA).id(message_id), "10")
}

/// The message `source`, which the handler of `orders` has rejected. `message_id` is the id of its dead letter.
pub(crate) fn rejected(source: &str, key: &str, message_id: &str) -> Push {
    of_source(Push::bytes(DATA).id(message_id), "2")
        .attribute("pushonce-dead-letter-reason", format!("no such article in {key}"))
        .attribute("pushonce-dead-letter-consumer", "orders")
        .attribute("pushonce-dead-letter-key", key)
        .attribute("pushonce-source-message-id", source)
}

fn of_source(push: Push, attempts: &str) -> Push {
    push.attribute("po_id", "po-1")
        .attribute("CloudPubSubDeadLetterSourceDeliveryCount", attempts)
        .attribute("CloudPubSubDeadLetterSourceSubscription", "orders-push")
        .attribute("CloudPubSubDeadLetterSourceSubscriptionProject", "p")
        .attribute("CloudPubSubDeadLetterSourceTopicPublishTime", "2026-01-02T11:22:33.044+00:00")
        .subscription("projects/p/subscriptions/orders-dead-push")
}

pub(crate) fn delivery(push: &Push) -> Delivery {
    let (parts, body) = push.request::<bytes::Bytes>().into_parts();
    Delivery::decode(&parts.headers, body).unwrap()
}

/// Receives a dead letter, and returns its id.
pub(crate) async fn keep(store: &Store, push: &Push) -> String {
    receiver(store.clone()).keep(&delivery(push)).await.unwrap().entry().id.clone()
}

/// The dead letters of a site, with new connections.
pub(crate) fn letters(site: &Site) -> Inbox {
    Inbox::new(site.store())
}

/// The dead letters of a store that can't list.
pub(crate) fn plain(store: Store) -> Inbox {
    Inbox::new(FaultyStore::over(store).listing_nothing().build())
}

/// Lists all dead letters, in pages.
pub(crate) async fn all(letters: &Inbox) -> Vec<StoredRequest> {
    let mut page = Page { after: None, limit: 2 };
    let mut all = Vec::new();
    let deadline = Deadline::until("the listing ends");
    loop {
        deadline.check();
        let listed = letters.letters(&page).await.unwrap();
        all.extend(listed.found.into_iter().map(Result::unwrap));
        match listed.next {
            Some(next) => page.after = Some(next),
            None => break,
        }
    }
    all.sort_by(|a, b| a.message_id.cmp(&b.message_id));
    all
}

pub(crate) async fn shown(letters: &Inbox, id: &str) -> StoredRequest {
    letters.show(id).await.unwrap().expect("the dead letter is kept")
}

#[track_caller]
pub(crate) fn published(redriven: Redriven) -> Republished {
    let Redriven::Published(republished) = redriven else { panic!("not published: {redriven:?}") };
    republished
}

/// The same topic twice: for the test, and for a redrive.
pub(crate) fn fake_topic() -> (Arc<FakeTopic>, Arc<dyn Publisher>) {
    let topic = FakeTopic::new();
    (topic.clone(), topic)
}

/// A key of `orders` with a recorded success.
pub(crate) async fn done(store: &Store, text: &str) -> Key {
    let key = key(text);
    lock(&key, store).run(async { Ok(()) }).await.unwrap();
    key
}

/// A key of `orders` whose handler has rejected the message `m-1`.
pub(crate) async fn rejected_key(store: &Store, text: &str) -> Key {
    let key = done(store, text).await;
    let stored = store.read(&key).await.unwrap().unwrap();
    let mut record = Record { token: Id::from_bits(7), ..stored.record };
    let receipt = record.receipt.as_mut().unwrap();
    (receipt.progress, receipt.message) = (Progress::Rejected, Some("m-1".into()));
    assert!(matches!(store.swap(&key, Some(&stored.version), &record).await, Ok(Swap::Written(_))));
    key
}
