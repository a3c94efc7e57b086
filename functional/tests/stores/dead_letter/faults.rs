//! Store errors and lost answers while a dead letter is received, redriven or discarded.

use pushonce::Store;
use std::sync::Arc;

use pushonce::inbox::{Discarded, NotKept, RedriveError, Redriven};
use pushonce_submit::dead_letter::{Received, receiver};
use pushonce_testing::chaos::{Chaos, Fault, On};

use crate::dead_letter::fixture::{
    TOPIC, delivery, fake_topic, keep, plain, published, rejected, rejected_key, shown,
};

fn world() -> (Store, Arc<Chaos>) {
    let memory: Store = Store::memory();
    (memory.clone(), Chaos::new(memory))
}

// For the store, this looks like a crash between the publish and the mark.
#[tokio::test]
async fn an_unmarked_redrive_is_reported_and_repaired() {
    let (memory, chaos) = world();
    rejected_key(&memory, "po-1").await;
    let id = keep(&memory, &rejected("m-1", "po-1", "d-1")).await;
    let (topics, publisher) = fake_topic();
    let letters = plain(chaos.clone().into());
    chaos.always(On::Complete, Fault::Fail);
    let failed = letters.redrive(&id).to(&publisher, TOPIC).await;
    let Err(RedriveError::NotMarked { message_id, .. }) = &failed else { panic!("{failed:?}") };
    assert_eq!((&**message_id, topics.count()), ("1", 1));
    assert!(shown(&letters, &id).await.is_open());
    chaos.heal();
    assert_eq!(published(letters.redrive(&id).to(&publisher, TOPIC).await.unwrap()).message_id, "2");
    assert!(matches!(letters.redrive(&id).to(&publisher, TOPIC).await, Ok(Redriven::Before(_))));
    assert_eq!(topics.count(), 2);
}

// If the first copy has succeeded meanwhile, there is no second publish.
#[tokio::test]
async fn a_successful_redrive_is_not_repeated() {
    let (memory, chaos) = world();
    let key = rejected_key(&memory, "po-1").await;
    let id = keep(&memory, &rejected("m-1", "po-1", "d-1")).await;
    let (topics, publisher) = fake_topic();
    let letters = plain(chaos.clone().into());
    chaos.always(On::Complete, Fault::Fail);
    letters.redrive(&id).to(&publisher, TOPIC).await.unwrap_err();
    chaos.heal();
    pushonce::lock(&key, &memory).run(async { Ok(()) }).await.unwrap();
    let refused = letters.redrive(&id).to(&publisher, TOPIC).await;
    assert!(matches!(refused, Err(RedriveError::Done { .. })), "{refused:?}");
    assert_eq!(topics.count(), 1);
    assert!(matches!(letters.discard(&id).await, Ok(Discarded::Discarded(_))));
}

#[tokio::test]
async fn a_lost_answer_at_any_write_changes_nothing() {
    for lost in 0.. {
        let (memory, chaos) = world();
        rejected_key(&memory, "po-1").await;
        let (topics, publisher) = fake_topic();
        let receiver = receiver(chaos.clone());
        for write in 0..20 {
            chaos.next(
                On::Swap,
                if write == lost { Fault::LoseAnswer } else { Fault::Stall(std::time::Duration::ZERO) },
            );
        }
        let received = receiver.keep(&delivery(&rejected("m-1", "po-1", "d-1"))).await.unwrap();
        assert!(matches!(received, Received::Kept(_)), "write {lost}: {received:?}");
        let letters = plain(chaos.clone().into());
        let id = &received.entry().id;
        let republished = published(letters.redrive(id).to(&publisher, TOPIC).await.unwrap());
        let entry = shown(&letters, id).await;
        assert_eq!((entry.redriven, topics.count()), (Some(republished), 1), "write {lost}");
        let swaps = chaos.trips().swaps;
        if lost >= swaps {
            assert!(swaps >= 5, "only {swaps} writes");
            break;
        }
    }
}

#[tokio::test]
async fn an_outage_neither_acks_nor_publishes() {
    let (memory, chaos) = world();
    let id = keep(&memory, &rejected("m-1", "po-1", "d-1")).await;
    let (topics, publisher) = fake_topic();
    let letters = plain(chaos.clone().into());
    chaos.always(On::Any, Fault::Fail);
    let kept = receiver(chaos.clone()).keep(&delivery(&rejected("m-2", "po-1", "d-1"))).await;
    assert!(matches!(kept, Err(NotKept::Store(_))), "{kept:?}");
    let redriven = letters.redrive(&id).to(&publisher, TOPIC).await;
    assert!(matches!(redriven, Err(RedriveError::Store(_))), "{redriven:?}");
    letters.redrive(&id).dry_run().to(&publisher, TOPIC).await.unwrap_err();
    letters.discard(&id).await.unwrap_err();
    letters.show(&id).await.unwrap_err();
    assert_eq!(topics.count(), 0);
    chaos.heal();
    assert!(shown(&letters, &id).await.is_open());
}

#[tokio::test]
async fn a_dry_run_writes_nothing() {
    let (memory, chaos) = world();
    let key = rejected_key(&memory, "po-1").await;
    let id = keep(&memory, &rejected("m-1", "po-1", "d-1")).await;
    let (topics, publisher) = fake_topic();
    let would = plain(chaos.clone().into()).redrive(&id).dry_run().to(&publisher, TOPIC).await.unwrap();
    let expected = Redriven::WouldPublish { topic: TOPIC.to_owned(), key: Some(key), task: None, bytes: 13 };
    assert_eq!((would, topics.count()), (expected, 0));
    assert_eq!(chaos.trips().swaps, 0);
}
