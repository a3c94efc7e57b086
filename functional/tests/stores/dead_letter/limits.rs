//! Size limits of dead letters, and how long they are kept.

use pushonce::Store;
use pushonce_core::key::spaces::Space;
use std::sync::Arc;
use std::time::Duration;

use pushonce::inbox::{Discarded, Inbox, RedriveError};
use pushonce::store::{Memory, Swap};
use pushonce_submit::dead_letter::{Received, receiver};
use pushonce_testing::{ManualClock, Push};

use crate::dead_letter::fixture::{TOPIC, all, delivery, fake_topic, forwarded, keep, published};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn large(bytes: usize) -> Push {
    Push::bytes(vec![0xff; bytes]).id("d-1").subscription("projects/p/subscriptions/dead")
}

#[tokio::test]
async fn a_dead_letter_of_any_size_is_kept_and_redriven() {
    let topic = format!("projects/{}/topics/{}", "p".repeat(30), "t".repeat(255));
    let with_attributes =
        |push| (0..99).fold(push, |push: Push, n| push.attribute(format!("a{n}"), "v".repeat(1024)));
    // Around the size at which the data moves into chunks, and Pub/Sub's limit.
    let sizes = (44..=48).map(|kib| kib * 1024).chain([10_000_000]);
    for (push, bytes, attributes) in
        sizes.map(|bytes| (large(bytes), bytes, 1)).chain([(with_attributes(large(1)), 1, 100)])
    {
        let store = Store::memory();
        let (letters, (topics, publisher)) = (Inbox::new(&store), fake_topic());
        let id = keep(&store, &push).await;
        assert!(matches!(receiver(store).keep(&delivery(&push)).await, Ok(Received::Copy(_))));
        published(letters.redrive(&id).to(&publisher, &topic).await.unwrap());
        let message = topics.messages().pop().unwrap();
        assert!(message.data == vec![0xff; bytes] && message.attributes.len() == attributes, "{bytes}");
        assert!(all(&letters).await[0].is_redriven());
    }
}

#[tokio::test]
async fn an_older_entry_without_its_data_is_completed_by_the_redelivery() {
    let store = Store::memory();
    let (letters, (_, publisher)) = (Inbox::new(&store), fake_topic());
    let id = keep(&store, &large(100_000)).await;
    // As release 0.1.0 has written it.
    let key = Space::Letters.key(&id).unwrap();
    let mut stored = store.read(&key).await.unwrap().unwrap();
    let mut entry: serde_json::Value = serde_json::from_slice(&stored.record.data).unwrap();
    entry.as_object_mut().unwrap().remove("chunks").unwrap();
    stored.record.data = entry.to_string().into();
    assert!(matches!(store.swap(&key, Some(&stored.version), &stored.record).await, Ok(Swap::Written(_))));
    let redriven = letters.redrive(&id).to(&publisher, TOPIC).await;
    assert!(matches!(redriven, Err(RedriveError::TooLarge { bytes: 100_000, .. })), "{redriven:?}");
    keep(&store, &large(100_000)).await;
    assert!(letters.show(&id).await.unwrap().unwrap().data.is_some());
}

#[tokio::test]
async fn a_dead_letter_is_kept_for_thirty_days() {
    let clock = ManualClock::new();
    let memory = Arc::new(Memory::with_clock(Arc::new(clock.clone())));
    let store = Store::from(memory).with_clock(Arc::new(clock.clone()));
    let letters = Inbox::new(&store);
    let (_, publisher) = fake_topic();
    let [redriven, discarded] =
        [keep(&store, &forwarded("d-1")).await, keep(&store, &forwarded("d-2")).await];
    clock.advance(20 * DAY);
    published(letters.redrive(&redriven).to(&publisher, TOPIC).await.unwrap());
    assert!(matches!(letters.discard(&discarded).await, Ok(Discarded::Discarded(_))));
    clock.advance(10 * DAY - Duration::from_secs(1));
    assert_eq!(all(&letters).await.len(), 2);
    clock.advance(Duration::from_secs(1));
    assert_eq!(all(&letters).await, []);
    assert_eq!(letters.show(&redriven).await.unwrap(), None);
    assert_eq!(letters.discard(&discarded).await.unwrap(), Discarded::Unknown);
    let over = letters.redrive(&redriven).to(&publisher, TOPIC).await;
    assert!(matches!(over, Err(RedriveError::Unknown { .. })), "{over:?}");
    // After that, the same message is a new dead letter.
    let again = receiver(store).keep(&delivery(&forwarded("d-1"))).await.unwrap();
    assert!(matches!(again, Received::Kept(_)), "{again:?}");
}

#[tokio::test]
async fn a_redrive_never_exceeds_a_hundred_attributes() {
    let memory = Arc::new(Memory::new());
    let letters = Inbox::new(memory.clone());
    let store: Store = memory.into();
    let (topics, publisher) = fake_topic();
    let with = |count: usize, id: &str| {
        (0..count).fold(Push::bytes("x").id(id), |push, n| push.attribute(format!("a{n}"), "v"))
    };
    for (count, published_with) in [(99, 100), (100, 100)] {
        let id = keep(&store, &with(count, &count.to_string())).await;
        published(letters.redrive(&id).to(&publisher, TOPIC).await.unwrap());
        assert_eq!(topics.messages().pop().unwrap().attributes.len(), published_with);
    }
}
