//! Each deprecated forward for code written against commit 81f5436 has its effect.
#![expect(deprecated, reason = "the forwards are the subject")]

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pushonce::Clock as _;
use pushonce::store::{Memory, Page};
use pushonce_submit::Submitter;
use pushonce_submit::dead_letter::{DeadLetterPage, DeadLetters, receiver};
use pushonce_testing::own::fake_topic::FakeTopic;
use pushonce_testing::{ManualClock, Push};

#[tokio::test]
async fn a_task_is_stamped_by_the_given_clock() {
    let clock = Arc::new(ManualClock::new());
    let submitter = Submitter::new(Arc::new(Memory::new()), FakeTopic::new(), "tasks").clock(clock.clone());
    let task = submitter.submit("charge", &7).send().await.unwrap().task;
    assert_eq!(SystemTime::from(task.created_at), clock.wall());
}

#[tokio::test]
async fn a_dead_letter_is_stamped_by_the_given_clock() {
    let (store, clock) = (Arc::new(Memory::new()), Arc::new(ManualClock::new()));
    let app: axum::Router = receiver(store.clone()).clock(clock.clone()).router();
    assert!(Push::json(&7).send(&app).await.acked());
    let letters = DeadLetters::new(store).clock(clock.clone());
    let DeadLetterPage { mut found, .. } = letters.list(&Page::default()).await.unwrap();
    let entry = found.remove(0).unwrap();
    assert_eq!(SystemTime::from(entry.received_at), clock.wall());

    clock.advance(Duration::from_secs(60));
    let _ = letters.discard(&entry.id).await.unwrap();
    let entry = letters.show(&entry.id).await.unwrap().unwrap();
    assert_eq!(entry.discarded_at.map(SystemTime::from), Some(clock.wall()));
}
