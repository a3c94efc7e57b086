//! Faults between Pub/Sub and the layer: lost requests, answers and acks, simultaneous copies, and broken connections.

use std::time::Duration;

use pushonce::Outcome;
use pushonce_testing::{Ending, PushFault, SimulationReport};

use crate::fixture::{Diary, World, secs};
use crate::simulator::fixture::{bare, endings, order, outcomes, sent};

/// Delivers one message whose first delivery has a fault. The handler takes a second.
async fn first(fault: PushFault) -> (SimulationReport, usize) {
    let (world, diary) = (World::paused(), Diary::default());
    let mut simulator = world
        .subscription(diary.noting(secs(1)))
        .dead_letter_after(5)
        .faults(move |id, attempt| (id == "m-1" && attempt == 1).then_some(fault));
    let report = simulator.publish(order("m-1", "po-1")).run().await;
    assert_eq!(report.acked, ["m-1"], "{report}");
    (report, diary.count("m-1"))
}

#[tokio::test(start_paused = true)]
async fn a_lost_request_counts_as_a_nack() {
    let (report, runs) = first(PushFault::LostRequest).await;
    assert_eq!(endings(&report, "m-1"), [Ending::RequestLost, Ending::Acked], "{report}");
    assert_eq!((outcomes(&report, "m-1"), runs), (vec![None, Some(Outcome::Ran)], 1));
    assert_eq!(sent(&report, "m-1"), [0, 10].map(secs));
}

#[tokio::test(start_paused = true)]
async fn after_a_lost_answer_the_redelivery_is_a_duplicate() {
    let (report, runs) = first(PushFault::LostAnswer).await;
    assert_eq!(endings(&report, "m-1"), [Ending::AnswerLost, Ending::Acked], "{report}");
    assert_eq!(outcomes(&report, "m-1"), [Some(Outcome::Ran), Some(Outcome::Duplicate)]);
    assert_eq!((sent(&report, "m-1"), runs), ([0, 11].map(secs).to_vec(), 1));
}

#[tokio::test(start_paused = true)]
async fn a_broken_connection_does_not_stop_the_handler() {
    let (report, runs) = first(PushFault::HangUp(Duration::from_millis(300))).await;
    assert_eq!(endings(&report, "m-1"), [Ending::HungUp, Ending::Acked], "{report}");
    assert_eq!((outcomes(&report, "m-1")[1], runs), (Some(Outcome::Duplicate), 1));
    // If the connection breaks after the answer, nothing happens.
    let (report, _) = first(PushFault::HangUp(secs(2))).await;
    assert_eq!(endings(&report, "m-1"), [Ending::Acked], "{report}");
}

#[tokio::test(start_paused = true)]
async fn of_two_simultaneous_copies_one_runs() {
    let (report, runs) = first(PushFault::Twin).await;
    assert_eq!(endings(&report, "m-1"), [Ending::Acked, Ending::Nacked], "{report}");
    assert_eq!(outcomes(&report, "m-1"), [Some(Outcome::Ran), Some(Outcome::InProgress)]);
    assert_eq!((sent(&report, "m-1"), runs), ([0, 0].map(secs).to_vec(), 1));
}

#[tokio::test(start_paused = true)]
async fn after_a_lost_ack_the_redelivery_is_a_duplicate() {
    let (report, runs) = first(PushFault::LostAck).await;
    assert_eq!(endings(&report, "m-1"), [Ending::Acked, Ending::Acked], "{report}");
    assert_eq!(outcomes(&report, "m-1"), [Some(Outcome::Ran), Some(Outcome::Duplicate)]);
    assert_eq!((sent(&report, "m-1"), runs), ([0, 10].map(secs).to_vec(), 1));

    // A lost ack counts as a missed deadline, so even an acked message can be dead-lettered.
    let mut simulator = bare(&[200]).dead_letter_after(1).fault_rate(PushFault::LostAck, 1.0);
    let report = simulator.publish(order("m-1", "po-1")).run().await;
    assert_eq!(
        (report.acked.len(), report.dead_letters.len(), report.deliveries.len()),
        (0, 1, 1),
        "{report}"
    );
}

#[tokio::test(start_paused = true)]
async fn every_message_runs_once_despite_all_faults() {
    for seed in 0..10 {
        let (world, diary) = (World::paused(), Diary::default());
        let mut simulator = world
            .subscription(diary.noting(secs(7)))
            .backoff_factor(0.5..=1.5)
            .reordering(secs(60))
            .outstanding(20)
            .seed(seed);
        let cut = PushFault::HangUp(secs(3));
        for fault in [PushFault::LostRequest, PushFault::LostAnswer, cut, PushFault::Twin, PushFault::LostAck]
        {
            simulator = simulator.fault_rate(fault, 0.15);
        }
        let ids: Vec<_> = (0..100).map(|number| format!("m-{number}")).collect();
        for id in &ids {
            simulator.publish(order(id, "po-1"));
        }
        let report = simulator.run().await;
        assert!(report.all_acked() && report.acked.len() == 100, "seed {seed}: {report}");
        for id in &ids {
            assert_eq!(diary.count(id), 1, "seed {seed}, {id}: {report}");
        }
        let seen = |ending: &Ending| report.deliveries.iter().any(|attempt| attempt.ending == *ending);
        for ending in [Ending::RequestLost, Ending::AnswerLost, Ending::HungUp, Ending::Nacked] {
            assert!(seen(&ending), "seed {seed}: no {ending:?}");
        }
    }
}
